//! Node operations: operators' commands, backups, and the cluster's own actions outside failovers.
//!
//! Each is executed once, by the leader that recorded it, and never delays a failover.

mod claim;

use super::{PlanContext, PlanOutput};
use crate::model::{Intent, OperationOwner, Step, Subject, Waiting};
use crate::policy::Policy;
use crate::state::steps::contradicts;
use crate::state::steps::node_operation::{MAKE_VOLUME, OperationRule};
use crate::state::{InstanceRecord, NodeRecord, NodeState};
use vocabulary::{
    AccessEffect, Action, Effect, LogIndex, Millis, NodeId, Outcome, Power, Refusal, UnknownReason,
};

/// Pause before a failed volume creation is retried. Lower: more log entries. Higher: later protection.
const MAKE_VOLUME_RETRY: Millis = Millis(15_000);
/// How long the power-on of a node that runs waits for a power reading. Lower: with a slow BMC it is sent, and delays a failover. Higher: a
/// node that has just lost power is powered on later.
const READING_WAIT_MAX: Millis = Millis(2_000);

enum PowerOnNeed {
    Needed,
    AwaitsReading,
    AlreadyOn,
}

impl PlanContext<'_> {
    pub(super) fn make_disk_volume(&self, record: &InstanceRecord, output: &mut PlanOutput) {
        let Some(host) = self.state.nodes.get(&record.node) else { return };
        if !record.lacks_disk_volume() || host.has_open_operation() {
            return;
        }

        match host.operation_intents().rfind(|intent| matches!(intent.action, Action::MakeVolume { .. })) {
            Some(last) => self.retry_after(MAKE_VOLUME_RETRY, host, last, &MAKE_VOLUME, output),
            None => self.begin_operation(&MAKE_VOLUME, host, output),
        }
    }

    /// Begins the operation that the rule `row` describes, if it is due for this node.
    pub(super) fn begin_operation(&self, row: &OperationRule, record: &NodeRecord, output: &mut PlanOutput) {
        if let Ok(due) = (row.due)(self.state, record, self.wall) {
            self.propose_operation(OperationOwner::Node(record.node.name.clone()), &due.action, output);
        }
    }

    pub(super) fn node_operations(&self, record: &NodeRecord, output: &mut PlanOutput) {
        if let Some(older) = self.before_offer(record) {
            output.wait(Subject::Node(record.node.name.clone()), older);
        } else if record.has_open_operation() {
            let policy = self.state.policy_of_node(&record.node.name).map(|(_, it)| &it.policy);
            self.drive_intents(
                record.operation_intents(),
                &Subject::Node(record.node.name.clone()),
                policy,
                output,
            );
        }
    }

    /// Makes the power-on that exposes a node's old disk wait for older commands (R5): a late copy of the command that fenced the node would
    /// switch it off again.
    fn before_offer(&self, record: &NodeRecord) -> Option<Waiting> {
        let on = &record.offered_to().and(record.open_operation())?.intent.action;
        let undoes = |intent: &Intent| contradicts(on, &intent.action, false);
        self.undrained(|_, intent| undoes(intent)).or_else(|| self.undrained_operation(record, undoes))
    }

    /// Snapshots all volumes of an instance at once, so that the snapshots are close in time.
    pub(super) fn back_up(&self, record: &InstanceRecord, output: &mut PlanOutput) {
        let Some(backup) = record.backing_up() else { return };
        let policy = self.state.policies.get(&record.policy).map(|it| &it.policy);
        let instance = &record.instance.name;
        for action in backup.remaining() {
            self.propose_operation(OperationOwner::Backup(instance.clone()), action, output);
        }
        self.drive_intents(backup.intents.iter(), &Subject::Instance(instance.clone()), policy, output);
    }

    /// Executes each open intent that this leader recorded, once. Another leader's intent is not repeated, because its outcome is unknown.
    fn drive_intents<'i>(
        &self,
        intents: impl Iterator<Item = &'i Intent>,
        subject: &Subject,
        policy: Option<&Policy>,
        output: &mut PlanOutput,
    ) {
        for intent in intents.filter(|intent| intent.end.is_none()) {
            let (token, action) = (intent.token, intent.action.clone());
            let is_in_flight = self.leader_state.in_flight.contains_key(&token);
            if is_in_flight || intent.leader == self.leader {
                let steps = vec![action.to_string()];
                output.wait(subject.clone(), Waiting::InFlight { steps });
                let limit = OperationRule::of(&action).zip(policy).map(|(row, policy)| (row.limit)(policy));
                if !is_in_flight && let Some(limit) = limit {
                    self.send(Effect { token, plan: None, action }, limit, output);
                }
            } else {
                let outcome = Outcome::Unknown(UnknownReason::LeadershipEnded);
                output.propose(self.leader, Step::Resolve { token, outcome });
            }
        }
    }

    /// Sends an effect, or refuses it if it would stop a member that the quorum needs. A refused effect is not queued, because it would then
    /// run when nobody expects it.
    fn send(&self, effect: Effect, limit: Millis, output: &mut PlanOutput) {
        let node = effect.action.node();
        if let Action::PowerOn { .. } = effect.action {
            match self.power_on_need(node, effect.token) {
                PowerOnNeed::Needed => {}
                PowerOnNeed::AwaitsReading => return,
                PowerOnNeed::AlreadyOn => return output.skipped.push(effect.token),
            }
        }

        let serves =
            |it: &NodeRecord| it.node.member.is_some() || matches!(it.state, NodeState::Active { .. });
        let serves = self.state.nodes.get(node).is_some_and(serves);
        // A blocklist entry that is put back takes nothing that the fence has not taken.
        if serves
            && effect.action.access_effect() == AccessEffect::Removes
            && !matches!(effect.action, Action::Block { .. })
            && let Err(reason) = self.may_stop(node)
        {
            output.note_successors(&reason);
            return output.refused.push((effect.token, Refusal::MemberNeeded(reason.to_string())));
        }
        output.effects.push((effect, limit));
    }

    /// A power-on that may have been sent delays every fence of its node by `power_effect_max` (R5). So none is sent to a node that the
    /// members hear, if its BMC has read "on" since the order.
    fn power_on_need(&self, node: &NodeId, token: LogIndex) -> PowerOnNeed {
        // Fence agents are not polled, and Ironic's power state is a cached one.
        let bmc = self.state.nodes.get(node).and_then(|record| record.node.fencing.first()?.bmc());
        if bmc.is_none() || !self.leader_state.is_seen(node, self.now) {
            return PowerOnNeed::Needed;
        }

        let waited = self.leader_state.age(token, self.now);
        let reading = self.leader_state.powers.get(node).filter(|it| self.now.since(it.requested) <= waited);
        match reading.map(|it| it.power) {
            Some(Some(Power::On)) => PowerOnNeed::AlreadyOn,
            None if waited < READING_WAIT_MAX => PowerOnNeed::AwaitsReading,
            Some(Some(Power::Off) | None) | None => PowerOnNeed::Needed,
        }
    }
}
