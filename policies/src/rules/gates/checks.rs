//! The gates that need more than the state: observations, the leader's clock, or the choice of a spare.
//!
//! They are traits because `apply` reads the table too, so the table cannot name the planner or the coverage. Both must answer a new gate.

use super::Passage;
use crate::model::{Gate, Waiting};
use crate::state::node::neighbours::Clearance;

/// Who answers those gates.
#[derive(Clone, Copy)]
pub(crate) enum Checks<'a> {
    Failover(&'a dyn FailoverChecks),
    Stop(&'a dyn StopChecks),
    /// Nobody: only the gates of the state and the limits are passed.
    StateOnly,
}

/// The gates of a failover that has not begun (`planner/decision/checks.rs`, `query/coverage/builder/forecast.rs`).
pub(crate) trait FailoverChecks {
    /// The node has had its time to come up.
    fn check_has_started(&self) -> Passage;

    /// The spare can start from data that the policy or an operator accepts.
    fn check_data(&self) -> Passage;

    /// No step is known to fail. A node that is dead is left all the same.
    fn check_would_finish(&self) -> Passage;

    /// What the decision records about the instance's condition.
    fn describe_instance(&self) -> Vec<Gate>;

    fn check_spare(&self) -> Passage;

    /// The node's silence is not part of a wider outage.
    fn check_failed_alone(&self) -> Passage;

    /// The policy's mode and windows let the cluster act.
    fn check_acting_mode(&self) -> Passage;

    /// The cluster can do without the member on the node.
    fn check_quorum(&self) -> Passage;

    /// In a move for a fault, the node and the spare have just repeated their reports.
    fn check_fault_reports(&self) -> Passage;
}

/// The gates of a running failover that has not fenced its old node yet (`planner/service/power_off.rs`).
pub(crate) trait StopChecks {
    /// Cutting the power would interrupt no file system check, and no person who uses the volume.
    fn check_nobody_at_work(&self) -> Result<(), Waiting>;

    /// The stop has timed out or failed, or cannot succeed.
    fn check_stop_is_over(&self) -> Result<(), Waiting>;

    /// The leader has its lease, so the holder's report could have reached it.
    fn check_lease(&self) -> Result<(), Waiting>;

    /// The limits do not count a stop that is being given up, and it cannot succeed any more. So only one at a time takes that step.
    fn check_no_other_stop_ends(&self) -> Result<(), Waiting>;

    /// The cluster can do without the member on the node.
    fn check_quorum(&self) -> Result<(), Waiting>;

    /// If the node's storage fails, the node and a spare that reaches that storage have just repeated their reports.
    fn check_storage_reports(&self) -> Result<(), Waiting>;

    /// The node's other instances have come this far with leaving it, or the node keeps its power anyway.
    fn check_neighbours(&self, clearance: Clearance) -> Result<(), Waiting>;
}
