//! The steps that end an outage, each stronger than the one before.

use crate::base::primitives::Millis;
use core::fmt;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum EscalationStep {
    Restart,
    Kill,
    Move,
    Fence,
}

impl fmt::Display for EscalationStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            EscalationStep::Restart => "restart",
            EscalationStep::Kill => "kill",
            EscalationStep::Move => "move",
            EscalationStep::Fence => "fence",
        })
    }
}

/// What a holder does next for a service that is down. For a move, it reports the service as failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HolderEscalation {
    pub step: EscalationStep,
    /// From the first report that has it. It does not count down, because each new report is a log entry.
    pub after: Millis,
}
