//! What the leader and a holder tell each other of the node's watchdog, and of the lease that it enforces.

use crate::base::primitives::{LogIndex, MemberId, Millis};
use crate::control::node_lease::{LeaseTimes, RESET_TOLERANCE};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use utoipa::ToSchema;

/// The name that `softdog` gives itself (drivers/watchdog/softdog.c).
pub const SOFTDOG: &str = "Software Watchdog";

/// A watchdog as it is armed. A drill counts only for the same values.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
pub struct WatchdogDevice {
    pub path: String,
    /// The name that its driver gives it.
    pub driver: String,
    pub timeout: Millis,
}

impl WatchdogDevice {
    pub fn is_softdog(&self) -> bool {
        self.driver == SOFTDOG
    }
}

impl fmt::Display for WatchdogDevice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}, timeout {})", self.path, self.driver, self.timeout)
    }
}

/// The lease without which a node holds nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
pub struct LeaseTerms {
    /// A majority of these members must grant it.
    pub voters: BTreeSet<MemberId>,
    /// It begins only while this watchdog is armed.
    pub device: WatchdogDevice,
    pub lease: Millis,
    pub release: Millis,
}

impl LeaseTerms {
    pub fn times(&self) -> LeaseTimes {
        LeaseTimes { lease: self.lease, release: self.release, timeout: self.device.timeout }
    }

    pub fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WatchdogOrder {
    /// The log index of the terms, which the holder returns in [`WatchdogReport::follows`]. 0 if the node has never had any.
    pub revision: LogIndex,
    /// `None`: the node needs no lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub terms: Option<LeaseTerms>,
    /// Has a node that holds nothing let its watchdog reset it, once for each token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill: Option<LogIndex>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct WatchdogReport {
    /// The watchdog that is armed and fed now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub device: Option<WatchdogDevice>,
    /// Why none is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
    /// The revision of the order whose terms are the only ones that the node follows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub follows: Option<LogIndex>,
    /// No majority has granted a lease for as long as one lasts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_grants: bool,
    /// The last drill that has ended on this machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drill: Option<WatchdogDrillReport>,
}

impl WatchdogReport {
    pub(super) fn sentences(&self) -> impl Iterator<Item = &str> {
        let devices = self.device.iter().chain(self.drill.iter().map(|it| &it.device));
        devices.flat_map(|it| [&it.path, &it.driver]).chain(&self.fault).map(String::as_str)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WatchdogDrillReport {
    pub token: LogIndex,
    pub device: WatchdogDevice,
    pub outcome: WatchdogDrillOutcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum WatchdogDrillOutcome {
    /// The machine has booted again. It last wrote to its disk so long after the last feed.
    Reset { after: Millis },
    /// It still ran when the reset was overdue.
    Survived,
    /// The process that feeds the watchdog was ended.
    Interrupted,
}

impl WatchdogDrillReport {
    /// How long the reset took.
    ///
    /// # Errors
    /// Why the drill has failed.
    pub fn reset_time(&self) -> Result<Millis, String> {
        let timeout = self.device.timeout;
        match self.outcome {
            WatchdogDrillOutcome::Reset { after } if after.0.abs_diff(timeout.0) <= RESET_TOLERANCE.0 => {
                Ok(after)
            }
            WatchdogDrillOutcome::Reset { after } => Err(format!(
                "the machine or its disk stopped {} after the last feed, not {timeout}",
                after.rounded()
            )),
            WatchdogDrillOutcome::Survived => Err(format!(
                "{} did not reset the machine in time; enable it in the firmware, or choose another device",
                self.device
            )),
            WatchdogDrillOutcome::Interrupted => {
                Err("ha-agent-watchdog was ended during the drill".to_owned())
            }
        }
    }
}
