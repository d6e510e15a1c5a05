//! Takes a running failover through the gates that stand before the power-off of its old node (`rules/gates.rs`).

use super::StopProgress;
use crate::model::{Command, Plan, Step, Waiting};
use crate::planner::{PlanContext, PlanOutput};
use crate::policy::Policy;
use crate::rules::gates::checks::{Checks, StopChecks};
use crate::rules::gates::{self, GateInput, Trigger};
use crate::state::NodeRecord;
use crate::state::dependencies::Comparison;
use crate::state::node::neighbours::Clearance;

/// A failover that has not fenced its old node yet.
pub(in crate::planner) struct RunningFailover<'a, 'state> {
    pub(in crate::planner) context: &'a PlanContext<'state>,
    pub(in crate::planner) plan: &'a Plan,
    pub(in crate::planner) policy: &'a Policy,
    pub(in crate::planner) from: &'a NodeRecord,
    /// What this pass has planned so far.
    pub(in crate::planner) output: &'a PlanOutput,
}

impl PlanContext<'_> {
    /// True if the state and the limits would let the cluster fence the old node for its fault.
    pub(in crate::planner) fn may_fence_for_fault(
        &self,
        plan: &Plan,
        policy: &Policy,
        from: &NodeRecord,
    ) -> bool {
        self.pass_gates_of_plan(plan, policy, from, Trigger::StopWithFault, Checks::StateOnly).is_ok()
    }

    fn pass_gates_of_plan(
        &self,
        plan: &Plan,
        policy: &Policy,
        from: &NodeRecord,
        trigger: Trigger,
        checks: Checks,
    ) -> Result<(), Waiting> {
        let input = GateInput {
            state: self.state,
            now: self.wall,
            trigger,
            cause: &plan.decision.cause,
            instance: self.state.carried(plan),
            from,
            brakes: &policy.brakes,
            limits: &|| self.failure_counts().limits_beside(&from.node.name, &policy.brakes),
        };
        gates::pass(&input, checks).map(drop)
    }
}

impl RunningFailover<'_, '_> {
    pub(in crate::planner) fn pass_gates(&self, trigger: Trigger) -> Result<(), Waiting> {
        self.context.pass_gates_of_plan(self.plan, self.policy, self.from, trigger, Checks::Stop(self))
    }

    /// `None` if no holder process was asked to stop.
    fn progress(&self) -> Result<Option<StopProgress>, Waiting> {
        let Some(stop) = self.plan.service_stop() else { return Ok(None) };
        self.context.stop_progress(self.plan, self.policy, stop, self.from).map(Some)
    }

    /// Closes a gate whose only effect is that the holder gets more time.
    fn keep_waiting_if(&self, must_wait: bool) -> Result<(), Waiting> {
        if must_wait && let Some(progress) = self.progress()? {
            return Err(progress.into_waiting(self.from));
        }
        Ok(())
    }
}

impl StopChecks for RunningFailover<'_, '_> {
    fn check_nobody_at_work(&self) -> Result<(), Waiting> {
        let Some((progress, stop)) = self.progress()?.zip(self.plan.service_stop()) else { return Ok(()) };
        let Some(record) = self.context.state.moved_by(self.plan) else { return Ok(()) };
        super::check_nobody_at_work(&progress, stop, record, self.from)
    }

    fn check_stop_is_over(&self) -> Result<(), Waiting> {
        match self.progress()? {
            Some(progress) if !progress.is_over() => Err(progress.into_waiting(self.from)),
            Some(_) | None => Ok(()),
        }
    }

    fn check_lease(&self) -> Result<(), Waiting> {
        self.keep_waiting_if(!self.context.leader_state.lease.has_lease(self.context.now))
    }

    fn check_no_other_stop_ends(&self) -> Result<(), Waiting> {
        let ends_stop = |it: &Command| matches!(it, Command::Lead { step: Step::Resolve { .. }, .. });
        let state = self.context.state;
        let is_about_to_fence_another = |it: &Plan| {
            it.decision.from != self.from.node.name && it.has_failed_stop() && !state.awaits_neighbours(it)
        };
        let has_ended = state.running().any(is_about_to_fence_another);
        self.keep_waiting_if(has_ended || self.output.commands.iter().any(ends_stop))
    }

    fn check_quorum(&self) -> Result<(), Waiting> {
        // A node that has released the instance stays on, and so does its member.
        if self.plan.is_released() {
            return Ok(());
        }
        self.context.may_stop(&self.from.node.name).map(drop)
    }

    fn check_neighbours(&self, clearance: Clearance) -> Result<(), Waiting> {
        if self.plan.is_released() {
            return Ok(());
        }
        self.context.state.check_neighbours(self.from, self.plan.decision.instance.as_ref(), clearance)
    }

    fn check_storage_reports(&self) -> Result<(), Waiting> {
        let state = self.context.state;
        let Some(record) = state.carried(self.plan) else { return Ok(()) };

        match state.compare_storage_faults(record) {
            Some(Comparison::NodeFault(spares)) => {
                self.context.check_reports_fresh(&record.node, spares.into_keys())
            }
            Some(_) | None => Ok(()),
        }
    }
}
