//! What the holder and the feeder tell each other. The next version reads these after an upgrade, so a new field needs a default.

use serde::{Deserialize, Serialize};
use vocabulary::{LeaseTerms, LogIndex, Millis, WatchdogDevice, WatchdogDrillReport, WatchdogOrder};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FeederTask {
    pub order: WatchdogOrder,
    /// Since when the holder has had something, or has been about to take it. `None`: an inspection has shown that it has nothing.
    pub needed_since: Option<Millis>,
}

/// A lease that the watchdog enforces. It may have ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Lease {
    /// As in the task that it is for.
    pub needed_since: Millis,
    pub revision: LogIndex,
    pub terms: LeaseTerms,
    pub until: Millis,
}

impl Lease {
    /// True once the node has had its time to let go. Nothing renews the lease then.
    pub fn is_overdue(&self, now: Millis) -> bool {
        now.0 > self.until.0.saturating_add(self.terms.release.0)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeederState {
    pub written_at: Millis,
    /// The watchdog that is armed, or why none is.
    pub device: Result<WatchdogDevice, String>,
    pub lease: Option<Lease>,
    pub lacks_grants: bool,
    pub drill: Option<WatchdogDrillReport>,
}
