//! An operator's choice to let a node's watchdog complete a fence (`docs/devices/watchdog.md`).

use crate::base::primitives::Millis;
use core::ops::RangeInclusive;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Lower: a shorter outage of the network or of the members stops the service. Higher: a failover without the BMC takes longer.
const LEASE: Millis = Millis::secs(10);
/// The node also has the watchdog's timeout for it. Lower: a node with much to write out is reset. Higher: as for the lease.
const RELEASE: Millis = Millis::secs(7);
/// A node asks once a second, and a shorter lease would end with a few lost datagrams.
const ALLOWED: RangeInclusive<Millis> = Millis::secs(5)..=Millis::secs(600);

/// The node's watchdog as its last fencing level.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct WatchdogLevel {
    /// Let the watchdog complete a fence. The node then stops its service when it does not reach a majority of the members.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fence: bool,
    /// How long the node keeps its service without a majority of the members (default: 10s).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<Millis>,
    /// How long it may then take to let go, before its watchdog is no longer fed (default: 7s).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<Millis>,
    /// Accept `softdog`, which does not reset a machine whose kernel is frozen.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_softdog: bool,
}

impl WatchdogLevel {
    pub fn is_empty(&self) -> bool {
        *self == WatchdogLevel::default()
    }

    pub fn lease(&self) -> Millis {
        self.lease.unwrap_or(LEASE)
    }

    pub fn release(&self) -> Millis {
        self.release.unwrap_or(RELEASE)
    }

    /// # Errors
    /// The key that is out of its range.
    pub fn check(&self) -> Result<(), String> {
        for (key, time) in [("lease", self.lease()), ("release", self.release())] {
            if !ALLOWED.contains(&time) {
                let (min, max) = ALLOWED.into_inner();
                return Err(format!("watchdog.{key} is {time}; choose a time from {min} to {max}"));
            }
        }
        Ok(())
    }
}
