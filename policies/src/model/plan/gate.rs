//! The names of the gates, and what is recorded of them. `rules/gates.rs` has their table.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A condition for beginning a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum GateName {
    NotCancelled,
    Dependencies,
    Order,
    Armed,
    Maintenance,
    SeenRunning,
    Hold,
    FencesInFlight,
    FencesPer10Min,
    PartsFree,
    Starting,
    Disk,
    Finish,
    Instance,
    Spare,
    Partner,
    Mode,
    Quorum,
    Fault,
    Neighbours,
}

/// The status of one gate when a failover was withheld.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GateStatus {
    pub name: GateName,
    /// Whether the gate is open. `None` if only the leader could evaluate this gate, and the leader stopped at an earlier gate.
    pub open: Option<bool>,
    /// The policy's limit, if the gate has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
}

/// What an open gate has found, as a decision records it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Gate {
    /// What was checked.
    #[schema(value_type = String)]
    pub name: GateLabel,
    pub found: String,
}

impl Gate {
    pub fn new(name: GateLabel, found: impl Into<String>) -> Gate {
        Gate { name, found: found.into() }
    }
}

/// The heading of a finding. One gate can have several: `Mode` records the window and the approval.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum GateLabel {
    Order,
    Armed,
    Maintenance,
    Hold,
    #[serde(rename = "fences in flight")]
    FencesInFlight,
    #[serde(rename = "fences in ten minutes")]
    FencesPer10Min,
    Data,
    Service,
    Instance,
    #[serde(rename = "wishes")]
    Preferences,
    #[serde(rename = "last resort")]
    LastResort,
    Window,
    Approval,
    Quorum,
    Fault,
    #[serde(rename = "spare's test")]
    SparesTest,
    /// A heading of another release. It is kept, so that all members have the same state.
    #[serde(untagged)]
    Other(String),
}
