//! The stored state of comparisons between a local disk and its copy.

use crate::policy::window::second;
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;
use vocabulary::*;

/// A comparison that was ordered and has not finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PendingVerification {
    pub order: VerifyOrder,
    /// The progress; `None` until the disk guard has begun the comparison.
    pub percent: Option<u8>,
}

/// The result of the last comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VerificationResult {
    pub id: LogIndex,
    pub at: Wall,
    /// How much data differs; `None` if the disk guard cannot compare.
    pub differing: Option<Bytes>,
}

impl VerificationResult {
    pub fn is_identical(&self) -> bool {
        self.differing == Some(Bytes(0))
    }
}

impl fmt::Display for PendingVerification {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let doing = if self.order.repair { "repairing and comparing" } else { "comparing" };
        match self.percent {
            Some(percent) => write!(f, "{doing}, {percent} %"),
            None => write!(f, "{doing} begins when disk and mirror copy are in sync"),
        }
    }
}

impl fmt::Display for VerificationResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = second(self.at);
        match self.differing {
            Some(Bytes(0)) => write!(f, "disk and mirror copy were identical at {at}"),
            Some(size) => write!(f, "disk and mirror copy differed in up to {size} at {at}"),
            None => write!(
                f,
                "disk and mirror copy were not compared at {at}, because ha-agent on the node is too old"
            ),
        }
    }
}
