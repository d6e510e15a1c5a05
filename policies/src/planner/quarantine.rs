//! Handles fenced nodes: keeps them off, and cleans them once they are released from quarantine.
//!
//! A fence only lasts if it is monitored. This module never grants the node any access.

use super::*;
use crate::model::Subject;
use crate::planner::steps::backoff;
use crate::rules::leader_state::{LastPower, POWER_AGE_MAX, Presence};
use crate::state::steps::node_operation;
use vocabulary::Power;

impl PlanContext<'_> {
    /// Checks a quarantined node for signs of life, and reports why it stays quarantined.
    pub(super) fn quarantined(
        &self,
        record: &NodeRecord,
        proof: &FenceProof,
        unclean: Option<&str>,
        output: &mut PlanOutput,
    ) {
        let node = record.node.name.clone();
        let subject = Subject::Node(node.clone());
        let may_be_on = record.offered_to().is_some()
            || record.has_only_watchdog()
            || (proof.rests_on_watchdog() && !proof.holds_only_while_off());

        match unclean {
            _ if may_be_on => output.wait(subject, Waiting::Quarantined),
            _ if self.is_on_again(record, proof) => {
                output.wait(subject, Waiting::QuarantinedButOn { node });
                self.power_off_again(record, output);
            }
            _ if self.is_still_heard(record, proof) => {
                output.wait(subject, Waiting::QuarantinedButAlive { node });
            }
            Some(reason) => output.wait(subject, Waiting::Unclean { why: reason.to_owned() }),
            None => output.wait(subject, Waiting::Quarantined),
        }
    }

    /// How long a node may still be reported alive after its power-off.
    fn settle_time(&self, node: &NodeId) -> Millis {
        let policy = self.state.policy_for(node);
        let silence = policy.map_or(Millis(0), |(_, record)| record.policy.detection.suspect_after);
        Millis(silence.0.saturating_mul(2))
    }

    /// True if a fenced node's heartbeats or its holder are heard, although it should be silent by now.
    fn is_still_heard(&self, record: &NodeRecord, proof: &FenceProof) -> bool {
        let node = &record.node.name;
        let heard_at = if self.observations.alive_epoch(node).is_some() {
            Some(self.now)
        } else if self.leader_state.is_only_holder_heard(record, self.now) {
            self.leader_state.holder_heard_at(record)
        } else {
            None
        };

        heard_at.is_some_and(|at| {
            let too_recent = Millis(self.now.since(at).0.saturating_add(self.settle_time(node).0));
            !fence_tokens(record, proof)
                .any(|token| self.leader_state.ended_within(token, too_recent, self.now))
        })
    }

    /// True if a fenced node is powered on again, according to a power reading newer than the last power-off. An isolated node is ignored
    /// while a failover involves it. A node that is not isolated is never ignored, and also counts as on if it is heard or has an
    /// unconfirmed power-off.
    fn is_on_again(&self, record: &NodeRecord, proof: &FenceProof) -> bool {
        let node = &record.node.name;
        let is_recent = |token| self.leader_state.ended_within(token, POWER_AGE_MAX, self.now);
        let reads_on =
            self.leader_state.power(node) == Some(Power::On) && !fence_tokens(record, proof).any(is_recent);
        match proof.holds_only_while_off() {
            true => reads_on || self.is_still_heard(record, proof) || has_unconfirmed_power_off(record),
            false => reads_on && self.state.plan_of_node(node).is_none(),
        }
    }

    /// Makes the plan wait if a former node of its instance is not isolated and may be on. Any sign of life counts, even an old one or one
    /// from just after the fence, because a false alarm only delays the failover. While any member sees the node alive, a false BMC reading
    /// therefore cannot lead to a second writer.
    pub(super) fn second_writer(&self, plan: &Plan) -> Option<Waiting> {
        let presence = |node: &NodeId| Presence {
            is_seen: self.shows_life(node),
            ..self.leader_state.presence(node, self.now)
        };
        let record =
            self.plans_of_same_instance(plan).find_map(|it| running_old_node(self.state, it, &presence))?;
        let node = record.node.name.clone();
        // A healthy node still appears alive for a moment after its power-off.
        let mut steps = plan.proof.iter().flat_map(FenceProof::rests_on);
        let is_fading = steps
            .any(|token| self.leader_state.ended_within(token, self.settle_time(&node), self.now))
            && self.leader_state.presence(&node, self.now).power == LastPower::Read(Power::Off);
        Some(if is_fading { Waiting::StillRunning { node } } else { Waiting::OldNodeOn { node } })
    }

    /// The plan itself, and the others on record that have moved its instance.
    pub(super) fn plans_of_same_instance(&self, plan: &Plan) -> impl Iterator<Item = &Plan> {
        self.state.plans.values().filter(move |it| it.decision.instance == plan.decision.instance)
    }

    /// Powers a fenced node off again, whoever powered it on. If the node would become a second writer, this happens even while the cluster
    /// is disarmed or the node is in maintenance.
    fn power_off_again(&self, record: &NodeRecord, output: &mut PlanOutput) {
        let is_suspended =
            (!self.state.armed.armed || record.maintenance.is_some()) && !record.must_stay_off();
        if is_suspended || record.node.fencing.is_empty() || self.state.blocking(record, true).is_some() {
            return;
        }
        let step = &node_operation::POWER_OFF;
        match record.power_offs().next_back() {
            Some(last) => self.retry(record, last, record.power_offs().count(), step, output),
            None => self.begin_operation(step, record, output),
        }
    }

    /// Retries a step after a pause that grows with the number of attempts.
    fn retry(
        &self,
        record: &NodeRecord,
        last: &Intent,
        tries: usize,
        step: &node_operation::OperationRule,
        output: &mut PlanOutput,
    ) {
        let Some((_, policy)) = self.state.policy_for(&record.node.name) else { return };
        let pause = backoff(policy.policy.fencing.retry_after, tries as u64);
        self.retry_after(pause, record, last, step, output);
    }

    /// Retries a step once `pause` has passed.
    pub(super) fn retry_after(
        &self,
        pause: Millis,
        record: &NodeRecord,
        last: &Intent,
        step: &node_operation::OperationRule,
        output: &mut PlanOutput,
    ) {
        if self.leader_state.ended_ago(last.token, self.now) >= pause {
            return self.begin_operation(step, record, output);
        }
        let (step, last) = (last.action.to_string(), last.trouble().unwrap_or_else(|| "done".to_owned()));
        output.wait(Subject::Node(record.node.name.clone()), Waiting::Retrying { step, last });
    }

    /// Takes a released node off a blocklist, once no late copy of its fence can put it back (R5).
    pub(super) fn unblock(&self, record: &NodeRecord, action: &Action, output: &mut PlanOutput) {
        if record.has_open_operation() {
            return;
        }
        let failed =
            || record.operation_intents().rev().take_while(|it| it.action == *action && !it.is_done());
        let older = self.undrained(|_, intent| {
            intent.action.node() == action.node() && intent.action.is_undone_by(action)
        });
        let older = older.or_else(|| self.undrained_operation(record, |it| it.action.is_undone_by(action)));
        match (older, failed().next()) {
            (Some(older), _) => output.wait(Subject::Node(record.node.name.clone()), older),
            (None, Some(last)) => {
                self.retry(record, last, failed().count(), &node_operation::UNBLOCK, output);
            }
            (None, None) => self.begin_operation(&node_operation::UNBLOCK, record, output),
        }
    }

    /// Advances a node that was released from quarantine: waits for older commands, has the node's cloud clean it, and waits until the
    /// cleaning can no longer take effect. An inconclusive attempt is repeated.
    pub(super) fn clean(&self, record: &NodeRecord, output: &mut PlanOutput) {
        let node = record.node.name.clone();
        let subject = Subject::Node(node.clone());
        if let Some(action) = record.unblock_action() {
            return self.unblock(record, &action, output);
        }
        let last = record.cleans().next_back();
        match (record.clean_action(), last) {
            // The cleaning is still running, and is driven like any other node operation.
            (Some(_), Some(last)) if last.end.is_none() => {}
            (Some(_), Some(last)) if !last.is_done() => {
                self.retry(record, last, record.cleans().count(), &node_operation::CLEAN, output);
            }
            (cleaner, last) => {
                let planned = self.undrained(|_, intent| *intent.action.node() == node);
                match (planned.or_else(|| self.undrained_operation(record, |_| true)), cleaner, last) {
                    (Some(older), _, _) => output.wait(subject, older),
                    (None, Some(_), None) => self.begin_operation(&node_operation::CLEAN, record, output),
                    (None, _, _) => output.propose(self.leader, Step::Cleaned { node }),
                }
            }
        }
    }
}

/// The fenced nodes that are not isolated and may be running, each with the failover that fenced it.
pub(crate) fn unisolated_and_running(
    state: &ClusterState,
    presence: impl Fn(&NodeId) -> Presence,
) -> impl Iterator<Item = (&Plan, &NodeRecord)> {
    state.plans.values().filter_map(move |plan| Some((plan, running_old_node(state, plan, &presence)?)))
}

/// The plan's old node, if it is not isolated and may be on.
fn running_old_node<'a>(
    state: &'a ClusterState,
    plan: &Plan,
    presence: &impl Fn(&NodeId) -> Presence,
) -> Option<&'a NodeRecord> {
    if !plan.proof.as_ref().is_some_and(FenceProof::holds_only_while_off) {
        return None;
    }

    let record = state.old_node_of(plan).filter(|it| it.must_stay_off())?;
    let may_run = presence(&record.node.name).may_be_on() || has_unconfirmed_power_off(record);
    (may_run && !has_run_another_instance(state, plan)).then_some(record)
}

/// True if another instance has left the plan's old node since. That node was then released in between, so its quarantine is a later one.
pub(super) fn has_run_another_instance(state: &ClusterState, plan: &Plan) -> bool {
    let Some(instance) = &plan.decision.instance else { return false };

    // Several instances leave a shared node in one quarantine, so only its proof can tell.
    if let Some(node) = state.nodes.get(&plan.decision.from).filter(|it| it.is_shared()) {
        return node
            .proof()
            .zip(plan.proof.as_ref())
            .is_some_and(|(now, then)| !now.may_have_inherited(then));
    }

    let later = state.plans.values().filter(|it| it.id > plan.id && it.decision.from == plan.decision.from);
    later.filter_map(|it| it.decision.instance.as_ref()).any(|other| other != instance)
}

/// The fencing tokens of the node's fence and of its later power-offs.
fn fence_tokens(record: &NodeRecord, proof: &FenceProof) -> impl Iterator<Item = LogIndex> {
    proof.rests_on().chain(record.power_offs().map(|intent| intent.token))
}

/// True if another power-off began during this quarantine and is not confirmed. False in maintenance, where the operator is responsible.
fn has_unconfirmed_power_off(record: &NodeRecord) -> bool {
    let NodeState::Quarantined { plan, .. } = &record.state else { return false };
    let last = record.power_offs().next_back();
    record.maintenance.is_none() && last.is_some_and(|last| last.token.0 > plan.0 && !last.is_done())
}
