//! The times after which a node that gets no lease has let go of its service, or has been reset (`docs/development/architecture.md`).

use crate::base::primitives::Millis;
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;

/// How far a watchdog's reset may be from its timeout. Intel's counts in steps of 0.6 s.
pub const RESET_TOLERANCE: Millis = Millis::secs(1);
/// The timeouts from the last allowed feed to the reset. The feeding process may be paused for one between its clock and its write. It may be
/// killed at the end of the next, and Linux feeds a watchdog that is closed (`watchdog_release` in drivers/watchdog/watchdog_dev.c).
const TIMEOUTS_UNTIL_RESET: u64 = 3;
/// The wait grows by 1/50, for a node whose clock is 2 % slower than the leader's. Quartz clocks differ by less than 0.02 %.
const CLOCK_RATE_PART: u64 = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
pub struct LeaseTimes {
    /// How long a lease lasts, from the sending of the newest request that a majority has granted.
    pub lease: Millis,
    /// How long the watchdog is still fed after that, so that the node can let go.
    pub release: Millis,
    /// The watchdog's timeout.
    pub timeout: Millis,
}

impl LeaseTimes {
    /// From the last allowed feed to the reset, at the latest.
    pub fn reset(&self) -> Millis {
        Millis(self.timeout.0.saturating_add(RESET_TOLERANCE.0).saturating_mul(TIMEOUTS_UNTIL_RESET))
    }

    /// How long a majority must have refused the lease, on the leader's clock. It is rounded up to whole seconds.
    pub fn wait(&self) -> Millis {
        let on_node = self.lease.0.saturating_add(self.release.0).saturating_add(self.reset().0);
        let on_leader = on_node.saturating_add(on_node.div_ceil(CLOCK_RATE_PART));
        Millis(on_leader.div_ceil(1000).saturating_mul(1000))
    }
}

impl fmt::Display for LeaseTimes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LeaseTimes { lease, release, timeout } = self;
        write!(f, "lease {lease}, release {release}, and {} for a watchdog of {timeout}", self.reset())
    }
}
