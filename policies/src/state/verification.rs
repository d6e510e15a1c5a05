//! Whether the state can be trusted to say what runs where. `apply/orders/verify.rs` says how that changes.

use crate::state::{ClusterState, Order};
use serde::{Deserialize, Serialize};
use vocabulary::*;

/// Whether the state can be trusted to say what runs where (`verify.rs`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verification {
    /// The state was verified by this log entry, which armed the cluster; 0 if verification was never needed.
    Done(LogIndex),
    Due(Order),
}

impl Default for Verification {
    fn default() -> Self {
        Verification::Done(LogIndex(0))
    }
}

impl Verification {
    pub(super) fn was_never_due(&self) -> bool {
        *self == Verification::default()
    }
}

impl ClusterState {
    /// Why the state is not trusted, if it is not.
    pub fn unverified(&self) -> Option<&Order> {
        match &self.verification {
            Verification::Due(order) => Some(order),
            Verification::Done(_) => None,
        }
    }

    /// The log entry that verified the state, or 0 if that was never needed. `None` while the state is not trusted.
    pub(crate) fn verified_at(&self) -> Option<LogIndex> {
        match self.verification {
            Verification::Due(_) => None,
            Verification::Done(index) => Some(index),
        }
    }
}
