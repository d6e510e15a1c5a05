//! Powers nodes on automatically in two cases: after a power cut, if the policy enables that, and after a release from quarantine, if
//! the node runs a member or a policy has released it.

use super::{PlanContext, PlanOutput};
use crate::model::{Intent, Verdict};
use crate::rules::leader_state::deadlines::{Deadline, Task};
use crate::state::steps::node_operation::POWER_ON;
use crate::state::{NodeRecord, NodeState};
use vocabulary::{AccessEffect, Action, LogIndex, Millis, NodeId, Observation};

/// Maximum attempts per leader. Higher: an instance waits longer for a node whose BMC refuses.
const TRIES_MAX: usize = 3;
const RETRY_AFTER: Millis = Millis::secs(10);

impl PlanContext<'_> {
    /// Powers on one node at a time to limit inrush current: members first, then by the instances' `start-order`, spares last.
    pub(super) fn power_on(&self, output: &mut PlanOutput) {
        if !self.state.armed.armed {
            return;
        }
        let off = self.leader_state.off.iter().filter_map(|node| self.state.nodes.get(node));
        let Some(next) = off.filter(|record| self.is_due(record)).min_by_key(|record| self.rank(record))
        else {
            return;
        };
        self.add_work(self.state.nodes.len());
        let goes_first = |other: &NodeRecord| {
            self.own_power_on(other).is_some_and(|on| on.end.is_none())
                || self.rank(other) < self.rank(next) && self.has_its_turn(other)
        };
        if !self.state.nodes.values().any(goes_first) {
            self.begin_operation(&POWER_ON, next, output);
        }
    }

    fn rank(&self, record: &NodeRecord) -> i64 {
        let label =
            |name| self.state.residents(name).map(|it| it.instance.start_order().unwrap_or_default()).min();
        if record.node.member.is_some() { i64::MIN } else { label(&record.node.name).unwrap_or(i64::MAX) }
    }

    fn is_due(&self, record: &NodeRecord) -> bool {
        let node = &record.node.name;
        // Detect a node that an operator has switched off.
        let is_manually_off = record.operations.last().is_some_and(|it| {
            it.is_manual()
                && it.intent.action.access_effect() == AccessEffect::Removes
                && record.state == NodeState::Spare
        });
        let is_released = record.state == NodeState::Spare && record.awaits_power_on;
        let is_tried = self.own_power_on(record).is_some_and(|on| {
            (!is_released || self.is_since_fence(record, on)) && !self.may_retry(record, on)
        });
        let is_wanted = (is_released || self.lost_power(record)) && !is_manually_off;
        let is_down = !self.leader_state.is_seen(node, self.now);

        is_wanted && is_down && !is_tried && (POWER_ON.due)(self.state, record, self.wall).is_ok()
    }

    fn may_retry(&self, record: &NodeRecord, last: &Intent) -> bool {
        let has_failed = |it: &Intent| it.leader == self.leader && it.end.is_some() && !it.is_done();
        let failures = record.operations.iter().rev().take_while(|it| has_failed(&it.intent)).count();
        has_failed(last)
            && failures < TRIES_MAX
            && self.leader_state.ended_ago(last.token, self.now) >= RETRY_AFTER
    }

    fn is_since_fence(&self, record: &NodeRecord, on: &Intent) -> bool {
        self.state.plans.values().all(|plan| plan.decision.from != record.node.name || plan.id.0 < on.token.0)
    }

    /// The newest automatic power-on by the current leader.
    fn own_power_on<'r>(&self, record: &'r NodeRecord) -> Option<&'r Intent> {
        let own = record
            .operations
            .iter()
            .rev()
            .filter(|operation| operation.order.is_own())
            .map(|operation| &operation.intent);
        own.filter(|intent| intent.leader == self.leader)
            .find(|it| matches!(it.action, Action::PowerOn { .. }))
    }

    /// True if the node seems to have lost power and its policy powers it on again. The sign is that the node ran before the members
    /// started, and no member has seen it since.
    fn lost_power(&self, record: &NodeRecord) -> bool {
        let node = &record.node.name;
        let mut observations = self.leader_state.fresh_observations(node, self.now).peekable();
        self.state.powers_on_after_cut(record)
            && record.verdict != Verdict::Unknown
            && observations.peek().is_some()
            && observations.all(|observation| matches!(observation, Observation::Silent { never: true, .. }))
    }

    /// True while the next node waits for this one to start. No excuse prolongs that: the members abstain until most nodes are on again.
    fn has_its_turn(&self, record: &NodeRecord) -> bool {
        let node = &record.node.name;
        let Some((_, policy)) = self.state.policy_of_node(node) else { return false };
        let waited = match self.own_power_on(record) {
            Some(on) => self.leader_state.age(on.token, self.now),
            None => self.now.since(self.leader_state.took_over),
        };

        let has_time =
            self.leader_state.lease.counted(waited, self.now) < policy.policy.takeover.start_deadline;
        let is_next = self.leader_state.off.contains(node) && self.is_due(record);
        self.lost_power(record) && (is_next || has_time)
    }

    /// True while a node may still come back from a power cut. Its instance waits for the node instead of failing over.
    pub(super) fn is_returning(&self, node: &NodeId) -> bool {
        let (Some(record), Some((_, policy))) = (self.state.nodes.get(node), self.state.policy_of_node(node))
        else {
            return false;
        };
        let Some(deadline) = self.deadline_after_power_cut(record) else { return false };

        self.has_its_turn(record)
            || !self.elapsed(&deadline).has_reached(policy.policy.takeover.start_deadline)
    }

    pub(super) fn deadline_after_power_cut(&self, record: &NodeRecord) -> Option<Deadline> {
        if !self.lost_power(record) {
            return None;
        }

        let given_by = self.own_power_on(record).map_or(LogIndex(self.leader.0), |on| on.token);
        Some(Deadline { node: record.node.name.clone(), task: Task::Return, given_by })
    }

    pub(super) fn deadline_of_ordered_power_on(&self, record: &NodeRecord) -> Option<Deadline> {
        let operation = self.leader_state.unanswered_power_on(record)?;

        // A leader that takes over during an outage cannot know how much of the order's time has counted.
        let is_in_outage = self.leader_state.turnout(self.state, &record.node.name, self.now).is_too_low();
        let is_open = self.leader_state.awaits_start(record, self.wall) || is_in_outage;
        is_open.then(|| Deadline::of(Task::Return, &operation.intent))
    }
}
