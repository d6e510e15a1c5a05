//! What an order's newest failover means for the order.
//!
//! No event says that a failover is stuck for now, or that a check is yet to pass. So this is read from the state.

use crate::model::plan::{Phase, Plan};
use crate::state::InstanceRecord;
use crate::state::service_health::{ServiceCondition, ServiceHealth};
use vocabulary::Milestone;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailoverStatus {
    Running,
    /// The failover is done, but the service has not passed its check yet.
    AwaitingCheck,
    Done,
    /// It needs an operator.
    Stuck,
    /// It was cancelled or aborted.
    Abandoned,
    /// The instance has moved, but its service does not start.
    StartFailed,
    /// The service started, and failed before it passed its check.
    ServiceFailed,
    /// A later failover came before the check passed.
    MovedAgain,
}

impl FailoverStatus {
    /// For an order that is done when the instance runs on the spare.
    pub fn of_move(plan: &Plan, record: &InstanceRecord, health: Option<&ServiceHealth>) -> FailoverStatus {
        match plan.phase {
            Phase::Done => FailoverStatus::of_check(plan, record, health),
            Phase::Failed => FailoverStatus::StartFailed,
            Phase::Cancelled | Phase::Aborted => FailoverStatus::Abandoned,
            Phase::Reserved
            | Phase::Stopping
            | Phase::Fencing
            | Phase::Moving
            | Phase::Starting
            | Phase::Replaced => FailoverStatus::of_unfinished(plan),
        }
    }

    /// For an order that is done once the fence is proven, whatever becomes of the instance.
    pub fn of_fence(plan: &Plan) -> FailoverStatus {
        match plan.phase {
            Phase::Moving | Phase::Starting | Phase::Done | Phase::Replaced | Phase::Failed => {
                FailoverStatus::Done
            }
            Phase::Cancelled | Phase::Aborted => FailoverStatus::Abandoned,
            Phase::Reserved | Phase::Stopping | Phase::Fencing => FailoverStatus::of_unfinished(plan),
        }
    }

    fn of_unfinished(plan: &Plan) -> FailoverStatus {
        if plan.stuck.is_some() { FailoverStatus::Stuck } else { FailoverStatus::Running }
    }

    /// A failover is done when the units have started, but the order only when the service's check passes.
    fn of_check(plan: &Plan, record: &InstanceRecord, health: Option<&ServiceHealth>) -> FailoverStatus {
        let has_check = plan.service_start().is_some() && !record.instance.all_checks().is_empty();
        let has_passed = plan.reached() == Some(Milestone::CheckPassed);
        let has_failed = health.is_some_and(|it| it.condition == ServiceCondition::Failed);

        if has_passed || !has_check {
            FailoverStatus::Done
        } else if record.epoch > plan.epoch {
            FailoverStatus::MovedAgain
        } else if record.epoch == plan.epoch && has_failed {
            FailoverStatus::ServiceFailed
        } else {
            FailoverStatus::AwaitingCheck
        }
    }
}
