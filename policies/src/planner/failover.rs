//! Takes a running failover through its phases.

mod forensics;
mod watchdog;

use crate::model::*;
use crate::planner::service::power_off::RunningFailover;
use crate::planner::{PlanContext, PlanOutput};
use crate::policy::Policy;
use crate::rules::gates::Trigger;
use crate::rules::leader_state::deadlines::Excuse;
use crate::state::NodeRecord;
use crate::state::node::neighbours::Clearance;
use crate::state::steps::failover::{ATTACH, END_LEASE, ISOLATE, POWER_OFF, RESTORE, SHUT_DOWN, StepRule};
use vocabulary::*;

/// Minimum time for a shutdown that is sent again, enough for two BMC reads. Lower: a shutdown that has just finished is missed. Higher: a
/// hung node is fenced later.
pub(crate) const SHUTDOWN_RECHECK_MIN: Millis = Millis(2_000);

impl<'a> PlanContext<'a> {
    /// Plans the next steps of a running failover.
    pub(super) fn advance(&self, plan: &Plan, output: &mut PlanOutput) {
        let Some(record) = self.state.policy_of_plan(plan) else { return };
        let (policy, before) = (&record.policy, output.commands.len());
        match plan.phase {
            Phase::Reserved | Phase::Stopping if let Some(action) = self.pending_stop(plan) => {
                self.stop_service(plan, policy, &action, output);
            }
            Phase::Reserved | Phase::Stopping | Phase::Fencing => self.stop_old_node(plan, policy, output),
            Phase::Moving | Phase::Starting if self.state.has_fenced_spare(plan) => {
                self.leave_fenced_spare(plan, policy, output);
            }
            Phase::Moving | Phase::Starting if let Some(reason) = self.second_writer(plan) => {
                output.wait(Subject::Plan(plan.id), reason);
            }
            Phase::Moving | Phase::Starting if let Some(reason) = self.unblocked_writer(plan) => {
                output.wait(Subject::Plan(plan.id), reason);
            }
            Phase::Moving if let Some(reason) = self.unread_entry(plan) => {
                output.wait(Subject::Plan(plan.id), reason);
            }
            // A failover in place gives the node its volumes back, so no isolation protects against a false power reading. Wait while the
            // node shows life.
            Phase::Moving if self.must_be_off(plan) && self.shows_life(&plan.decision.from) => {
                output
                    .wait(Subject::Plan(plan.id), Waiting::StillRunning { node: plan.decision.from.clone() });
            }
            Phase::Moving if let Some(reason) = self.undrained_fence(plan) => {
                output.wait(Subject::Plan(plan.id), reason);
            }
            Phase::Moving => self.hand_over(plan, policy, output),
            Phase::Starting => self.start(plan, policy, output),
            Phase::Done | Phase::Replaced | Phase::Cancelled | Phase::Failed | Phase::Aborted => return,
        }
        // A plan that makes progress is not stuck, and its reasons are about to change.
        if output.commands.len() == before {
            let is_overdue = self.is_overdue(plan, policy);
            if is_overdue {
                self.explain_abstention(plan, output);
            }
            self.update_stuck(plan, is_overdue, output);
        }
    }

    /// True if the node is about to get its instance back, and its fence rests on its power being off. That ends with the first power-on,
    /// for whichever of its instances.
    fn must_be_off(&self, plan: &Plan) -> bool {
        let rests_on_power =
            plan.decision.is_in_place() && !plan.proof.as_ref().is_some_and(FenceProof::rests_on_watchdog);

        let fenced_at = plan.proof.iter().flat_map(FenceProof::rests_on).max().unwrap_or(LogIndex(plan.id.0));
        let power_on = Action::PowerOn { node: plan.decision.from.clone() };
        let mut of_siblings = self.state.siblings(plan).flat_map(|it| &it.intents);
        rests_on_power && !of_siblings.any(|it| it.action == power_on && it.token > fenced_at)
    }

    /// Plans for an instance whose new node is fenced for another. In a failover in place, that fence is the last sibling's.
    fn leave_fenced_spare(&self, plan: &Plan, policy: &Policy, output: &mut PlanOutput) {
        // The lease refuses these steps, which ends them. The fence may be waiting for that (R5).
        for intent in plan.intents.iter().filter(|it| it.end.is_none() && !it.action.is_for_holder()) {
            if StepRule::of(plan, &intent.action).is_some_and(|rule| rule.phase == plan.phase) {
                self.run_step(plan, policy, &intent.action, output);
            }
        }

        match self.state.plan_leaving(&plan.decision.from).filter(|_| plan.decision.is_in_place()) {
            Some(sibling) => output.wait(Subject::Plan(plan.id), Waiting::PlanRunning { plan: sibling.id }),
            None => self.give_up(plan, output),
        }
    }

    /// Shuts the old node down or fences it, as far as the gates allow.
    fn stop_old_node(&self, plan: &Plan, policy: &Policy, output: &mut PlanOutput) {
        let Some(from) = self.state.old_node_of(plan) else { return };
        let shutdown = self.pending_shutdown(plan, policy);

        let needs_no_fence = plan.is_released() && ISOLATE.ready(self.state, plan).is_empty();
        let becomes_fence = plan.phase == Phase::Stopping && shutdown.is_none() && !needs_no_fence;
        let may_have_waited = plan.phase == Phase::Reserved
            && from.is_shared()
            && !from.is_down()
            && plan.decision.shutdown.is_none();
        let trigger = if may_have_waited && plan.decision.cause != Cause::Ordered {
            Trigger::AfterNeighbours
        } else if plan.has_failed_stop() {
            Trigger::StopFailed
        } else if becomes_fence {
            Trigger::StopEnded
        } else {
            Trigger::FenceStep
        };

        let failover = RunningFailover { context: self, plan, policy, from, output };
        if let Err(reason) = failover.pass_gates(trigger) {
            return output.wait(Subject::Plan(plan.id), reason);
        }

        match shutdown {
            Some((action, limit)) => self.run_step_within(plan, policy, &action, limit, output),
            None => self.fence(plan, policy, from, output),
        }
    }

    /// A drain's clean shutdown and the time left for it; `None` once the shutdown has ended.
    /// A fence always follows, because anything could power the node on again.
    fn pending_shutdown(&self, plan: &Plan, policy: &Policy) -> Option<(Action, Millis)> {
        let action = SHUT_DOWN.ready(self.state, plan).pop().filter(|action| !plan.ended(action))?;
        let left = (SHUT_DOWN.limit)(plan, policy).0.saturating_sub(self.elapsed_in(plan).counted.0);
        Some((action, Millis(left).max(SHUTDOWN_RECHECK_MIN)))
    }

    /// Fences the old node: power, volumes and ports in parallel. Places the instance once the fence is proven.
    fn fence(&self, plan: &Plan, policy: &Policy, from: &NodeRecord, output: &mut PlanOutput) {
        self.power_off(plan, policy, output);
        for action in &ISOLATE.ready(self.state, plan) {
            self.run_step(plan, policy, action, output);
        }

        let tried = self.power_off_tried(plan, from);
        match self.state.prove_fence(plan, from, policy, tried) {
            Ok(_) => output.propose(self.leader, Step::Place { plan: plan.id, tried }),
            Err(reason) => {
                self.await_proof(plan, policy, reason, output);
                self.end_lease(plan, policy, from, output);
            }
        }
    }

    /// One failover of a node sends the diagnosis and the power-off, and the others cite them.
    fn power_off(&self, plan: &Plan, policy: &Policy, output: &mut PlanOutput) {
        let needs_power_off = |it: &&Plan| {
            let is_seen_off = self.state.power_offs_for(it).iter().any(|it| it.is_done());
            !it.is_released() && !is_seen_off && self.pending_stop(it).is_none()
        };
        let has_not_tried =
            |it: &Plan| !it.intents.iter().any(|it| matches!(it.action, Action::PowerOff { .. }));
        let waiting = self.state.plans_leaving(&plan.decision.from).filter(needs_power_off);
        let Some(sender) = waiting.min_by_key(|it| (has_not_tried(it), it.phase != Phase::Fencing, it.id))
        else {
            return;
        };

        if sender.id != plan.id {
            if sender.stuck.is_none() && needs_power_off(&plan) {
                let steps = vec![format!("power off {} in failover {}", plan.decision.from, sender.id)];
                output.wait(Subject::Plan(plan.id), Waiting::InFlight { steps });
            }
        } else if !self.before_power(plan, policy, output)
            && let Some(action) = POWER_OFF.current_alternative(self.state, plan)
        {
            self.run_step(plan, policy, &action, output);
        }
    }

    /// Counts from the first power-off, so that the preceding wait for older commands is not included.
    fn power_off_tried(&self, plan: &Plan, from: &NodeRecord) -> Millis {
        let first = if from.node.fencing.is_empty() {
            plan.intents.first()
        } else {
            self.state.power_offs_for(plan).first().copied()
        };
        first.map_or(Millis(0), |first| self.leader_state.age(first.token, self.now))
    }

    fn await_proof(&self, plan: &Plan, policy: &Policy, missing: Waiting, output: &mut PlanOutput) {
        let unproven = plan.intents.iter().filter(|intent| intent.is_unproven());
        let steps: Vec<String> = unproven.map(|intent| intent.action.to_string()).collect();
        if !steps.is_empty() && plan.powered_off().is_none() {
            output.wait(Subject::Plan(plan.id), Waiting::IsolationUnproven { steps });
        }
        // With a watchdog, nobody has to confirm the power.
        let has_watchdog = !END_LEASE.ready(self.state, plan).is_empty();
        if !has_watchdog || !matches!(missing, Waiting::PowerProofMissing { .. }) {
            output.wait(Subject::Plan(plan.id), missing);
        }

        // Last, so that a failing preemption is what a stuck failover names.
        self.preempt(plan, policy, output);
    }

    /// Gives the spare the instance's resources, then starts it.
    fn hand_over(&self, plan: &Plan, policy: &Policy, output: &mut PlanOutput) {
        let restores = RESTORE.ready(self.state, plan);
        let actions = ATTACH.ready(self.state, plan);
        for action in restores.iter().chain(&actions) {
            if !self.snapshot(plan, policy, action, output) {
                self.run_step(plan, policy, action, output);
            }
        }
        if restores.iter().chain(&actions).all(|action| plan.did(action)) {
            self.start(plan, policy, output);
        } else if self.elapsed_in(plan).has_reached(policy.takeover.start_deadline) {
            self.give_up(plan, output);
        }
    }

    /// Gives up on a spare that does not come up. Failovers only roll forward (R4): the spare hands the instance back or is fenced, and the
    /// next spare is taken.
    pub(super) fn give_up(&self, plan: &Plan, output: &mut PlanOutput) {
        if !self.leader_state.lease.has_lease(self.now) {
            return;
        }
        let (Some(record), Some(spare)) = (self.state.moved_by(plan), self.state.spare_of(plan)) else {
            return;
        };

        // The spare may recover while it keeps its power for its other instances (R11), so the failover is not replaced before they have left.
        let check_neighbours = |decision: Decision| {
            if decision.shutdown.is_none() {
                self.state.check_neighbours(spare, decision.instance.as_ref(), Clearance::GiveUpSpare)?;
            }
            Ok(decision)
        };
        match self.decide(record, spare, Cause::DidNotStart).and_then(check_neighbours) {
            Err(reason) => output.wait(Subject::Plan(plan.id), reason),
            Ok(decision) => {
                let decision = Box::new(decision);
                output.propose(self.leader, Step::Replace { plan: plan.id, decision });
            }
        }
    }

    /// True if the plan's phase has taken longer than it should, whoever is at fault.
    fn is_overdue(&self, plan: &Plan, policy: &Policy) -> bool {
        let limit = match plan.phase {
            Phase::Reserved | Phase::Fencing => policy.fencing.level_deadline,
            Phase::Stopping => plan.decision.shutdown.unwrap_or_default(),
            Phase::Moving => policy.takeover.step_deadline,
            Phase::Starting => policy.takeover.start_deadline,
            Phase::Done | Phase::Replaced | Phase::Cancelled | Phase::Failed | Phase::Aborted => {
                return false;
            }
        };
        self.leader_state.in_phase(plan.id, self.now) >= limit
    }

    /// Says why an overdue node is not given up. A holder's stop says that by itself.
    fn explain_abstention(&self, plan: &Plan, output: &mut PlanOutput) {
        if self.pending_stop(plan).is_none()
            && let Some(deadline) = self.deadline_of(plan)
            && self.elapsed(&deadline).excuse == Some(Excuse::MembersAbstain)
        {
            output.wait(Subject::Plan(plan.id), self.abstention_reason(&deadline.node));
        }
    }

    /// Marks a running plan as stuck once its phase is overdue, and clears the mark again.
    fn update_stuck(&self, plan: &Plan, is_overdue: bool, output: &mut PlanOutput) {
        let reasons = output.waiting.get(&Subject::Plan(plan.id)).map_or(&[][..], Vec::as_slice);
        let has = |progress| reasons.iter().any(|it| it.properties().progress == progress);

        // A plan whose stop has failed stays in that phase while another plan of the node sends the power-off.
        let awaits_sibling =
            plan.phase == Phase::Stopping && self.state.siblings(plan).any(|it| it.phase.is_before_proof());
        let has_no_errors = awaits_sibling || plan.intents.iter().all(|intent| intent.trouble().is_none());
        let goes_on = has(PlanProgress::GoesOn)
            || (has_no_errors && has(PlanProgress::Attempt))
            || reasons.iter().any(|it| self.are_neighbours_leaving(it));
        let obstacle = reasons.iter().rfind(|it| it.properties().progress == PlanProgress::Stuck);
        let reason = if goes_on { None } else { obstacle.map(|it| plan.wait_text(it)) };

        match (is_overdue && !has(PlanProgress::Unlimited), &plan.stuck, reason) {
            (true, stuck, Some(reason)) if stuck.as_ref() != Some(&reason) => {
                output.propose(self.leader, Step::MarkStuck { plan: plan.id, why: Some(reason) });
            }
            (false, Some(_), _) => output.propose(self.leader, Step::MarkStuck { plan: plan.id, why: None }),
            (_, _, _) => {}
        }
    }
}
