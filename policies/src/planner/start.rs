//! Starts the spare and detects when the instance runs on it.

use super::*;
use crate::rules::judge::is_alive_for_enough;
use crate::state::steps::failover::{BOOT, POWER_ON, RESTART};
use vocabulary::{AccessEffect, Observation, Outcome, ProbeResult, UnknownReason};

/// Deployment attempts on one spare before the next spare, if any, is taken. Lower: a spare is given up just because a cloud service
/// restarted midway. Higher: a longer outage.
const DEPLOY_TRIES_MAX: usize = 2;

impl PlanContext<'_> {
    /// Starts the spare and waits for its first sign of life in the new epoch.
    pub(super) fn start(&self, plan: &Plan, policy: &Policy, output: &mut PlanOutput) {
        if plan.decision.stays_stopped {
            return self.leave_stopped(plan, policy, output);
        }
        let spare = plan.decision.spare.as_ref().and_then(|spare| self.state.nodes.get(spare));
        let is_held = self.state.carried(plan).is_some_and(|it| it.instance.is_held());
        if is_held && let Some(spare) = spare {
            return self.start_service(plan, policy, spare, output);
        }
        let Some((spare, action)) = spare.zip(self.start_step(plan, policy)) else {
            return;
        };
        let started = plan.intents.iter().find(|intent| intent.action == action && intent.is_done());
        if let Some(seen) = self.sign_of_life(plan, policy, spare, started) {
            return output.propose(self.leader, Step::Finish { plan: plan.id, seen });
        }
        if plan.decision.start == StartMethod::Kexec && action.access_effect() == AccessEffect::Removes {
            let (node, after) = (spare.node.name.clone(), policy.takeover.kexec_max);
            output.wait(Subject::Plan(plan.id), Waiting::StartsCold { node, epoch: plan.epoch, after });
        }
        self.run_step(plan, policy, &action, output);
        if started.is_some() {
            let reason = Waiting::FirstHeartbeat { node: spare.node.name.clone(), epoch: plan.epoch };
            output.wait(Subject::Plan(plan.id), reason);
        }
        if self.is_start_late(plan, policy) || self.cannot_deploy(plan) {
            self.give_up(plan, output);
        }
    }

    /// Leaves the instance stopped. Only a hot spare needs more steps: a power-off and the boot source.
    fn leave_stopped(&self, plan: &Plan, policy: &Policy, output: &mut PlanOutput) {
        let steps =
            RESTART.current_alternative(self.state, plan).into_iter().chain(BOOT.ready(self.state, plan));
        let Some(action) = steps.into_iter().find(|action| !plan.did(action)) else {
            let seen = "the instance stays stopped".to_owned();
            return output.propose(self.leader, Step::Finish { plan: plan.id, seen });
        };
        self.run_step(plan, policy, &action, output);
        if self.is_start_late(plan, policy) {
            self.give_up(plan, output);
        }
    }

    /// True once a deployment of the spare has failed and the retry has failed or was refused. Waiting would not help.
    fn cannot_deploy(&self, plan: &Plan) -> bool {
        let Some(boot) = self.state.boot_action(plan) else { return false };
        let mut failed =
            plan.intents.iter().filter(|intent| intent.action == boot && intent.trouble().is_some());
        let has_failed =
            |intent: &Intent| matches!(intent.end, Some((Outcome::Unknown(UnknownReason::Failed { .. }), _)));
        failed.clone().count() >= DEPLOY_TRIES_MAX && failed.any(has_failed)
    }

    /// True once the spare has had its time to start. That of a spare that is power-cycled begins when the power-off can no longer take
    /// effect. A hot spare is power-cycled before it is given up.
    pub(super) fn is_start_late(&self, plan: &Plan, policy: &Policy) -> bool {
        let cooling_down = match plan.restarted_first() {
            Some(_) => policy.fencing.power_effect_max,
            None if plan.decision.start == StartMethod::Kexec => return false,
            None => Millis(0),
        };

        let limit = Millis(cooling_down.0.saturating_add(policy.takeover.start_deadline.0));
        plan.phase == Phase::Starting && self.elapsed_in(plan).has_reached(limit)
    }

    /// The next action that starts the spare. A hot spare is told to kexec. If no heartbeat arrives in time, the spare is powered off, and
    /// is powered on again once the power-off is confirmed and no late copy of that command can take effect.
    fn start_step(&self, plan: &Plan, policy: &Policy) -> Option<Action> {
        let is_late =
            plan.phase == Phase::Starting && self.elapsed_in(plan).has_reached(policy.takeover.kexec_max);
        let gives_up_kexec =
            plan.decision.start == StartMethod::Kexec && plan.restart().map_or(is_late, |off| !off.is_done());
        let ready = |row: &StepRule| row.ready(self.state, plan).pop();
        ready(&POWER_ON)
            .or_else(|| if gives_up_kexec { None } else { ready(&BOOT) })
            .or_else(|| RESTART.current_alternative(self.state, plan))
    }

    /// Returns the evidence that the instance runs on the spare: a heartbeat in the plan's epoch. Without a boot provider the node does not
    /// know its epoch, so any heartbeat after its start counts. Without an agent, a probe reply counts. The HTTP probe is used if there is
    /// one, because a slow service start is not a failure. After the spare is powered off, observations are ignored until the spare would
    /// have fallen silent.
    fn sign_of_life(
        &self,
        plan: &Plan,
        policy: &Policy,
        record: &NodeRecord,
        started: Option<&Intent>,
    ) -> Option<String> {
        if plan.phase != Phase::Starting {
            return None;
        }
        let settle_time = Millis(policy.detection.suspect_after.0.saturating_mul(2));
        let is_settled =
            started.is_some_and(|on| !self.leader_state.ended_within(on.token, settle_time, self.now));
        if (plan.restart().is_some() || plan.decision.is_in_place()) && !is_settled {
            return None;
        }
        let is_deployed = is_settled && self.boots_from_cloud_volume(plan);
        let (spare, started) = (&record.node.name, started.is_some());
        let boots = self
            .state
            .carried(plan)
            .is_some_and(|record| record.instance.boot.is_some() || record.instance.disk.is_some());
        let (has_agent, has_service) = (record.node.agent_key.is_some(), record.node.probe.http.is_some());
        let counts = |observation: &Observation| match observation {
            Observation::Alive { epoch: Epoch::STANDBY, .. } => false,
            Observation::Alive { epoch, .. } if has_agent => *epoch == plan.epoch || started && !boots,
            Observation::Alive { .. } => started && !has_agent,
            Observation::Silent { probe: ProbeResult::Replied, .. } => started && !has_agent && !has_service,
            Observation::Silent {
                probe: ProbeResult::Pending | ProbeResult::NoReply | ProbeResult::NoProbe,
                ..
            }
            | Observation::ReportedDown(_) => false,
        };
        let seen = is_alive_for_enough(spare, counts, &policy.detection, self.leader_state, self.now);
        if !seen && is_deployed {
            let beats = |observation: &Observation| matches!(observation, Observation::Alive { epoch, .. } if *epoch != Epoch::STANDBY);
            let seen = is_alive_for_enough(spare, beats, &policy.detection, self.leader_state, self.now);
            return seen.then(|| format!("heartbeat from {spare} after its deployment from a volume"));
        }
        seen.then(|| match (has_agent, boots) {
            (true, true) => format!("heartbeat from {spare}, booted for this failover"),
            (true, false) => format!("heartbeat from {spare}"),
            (false, _) if has_service => format!("{spare} answers its HTTP probe"),
            (false, _) => format!("{spare} answers its ping or TCP probe"),
        })
    }

    /// True if the cloud deploys the spare to boot from one of the cloud's volumes. Such a node gets no config drive, so its agent cannot
    /// learn the epoch (Ironic, "Boot From Volume"). The cloud has confirmed this epoch's deployment, which reboots the node, so any later
    /// heartbeat with the spare's key comes from that deployment.
    fn boots_from_cloud_volume(&self, plan: &Plan) -> bool {
        let instance = self.state.carried(plan).map(|record| &record.instance);
        let sources = instance.and_then(|instance| instance.boot.as_ref().zip(instance.volumes.first()));
        plan.decision.start == StartMethod::Deploy
            && sources.is_some_and(|(boot, root)| boot.provider == root.provider)
    }
}
