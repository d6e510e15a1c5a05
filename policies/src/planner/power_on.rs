//! Nodes that the cluster powers on by itself: after a power cut if the policy says so, and a released node that runs a member.

use super::{Desk, Wishes};
use crate::plan::{Intent, Verdict};
use crate::state::{NodeRecord, NodeState};
use crate::steps::errand::POWER_ON;
use vocabulary::{Action, Bearing, Millis, NodeId, Sight};

/// Tries of one leader. Higher: an instance waits longer for a node whose BMC refuses.
const TRIES_MAX: usize = 3;
const RETRY_AFTER: Millis = Millis::secs(10);

impl Desk<'_> {
    /// One node at a time, for the inrush current: members first, then by the instances' `start-order`, spares last.
    pub(super) fn power_on(&self, wishes: &mut Wishes) {
        if !self.state.armed.armed {
            return;
        }
        let off = self.memory.off.iter().filter_map(|node| self.state.nodes.get(node));
        let Some(next) = off.filter(|record| self.is_due(record)).min_by_key(|record| self.rank(record))
        else {
            return;
        };
        self.worked(self.state.nodes.len());
        let goes_first = |other: &NodeRecord| {
            self.own_power_on(other).is_some_and(|on| on.end.is_none())
                || self.rank(other) < self.rank(next) && self.is_returning(&other.node.name)
        };
        if !self.state.nodes.values().any(goes_first) {
            self.run(&POWER_ON, next, wishes);
        }
    }

    fn rank(&self, record: &NodeRecord) -> i64 {
        let label =
            |name| self.state.instance_on(name).map(|it| it.instance.start_order().unwrap_or_default());
        if record.node.member.is_some() { i64::MIN } else { label(&record.node.name).unwrap_or(i64::MAX) }
    }

    fn is_due(&self, record: &NodeRecord) -> bool {
        let node = &record.node.name;
        // An operator has switched it off.
        let is_kept_off = record.errands.last().is_some_and(|it| {
            it.is_manual() && it.intent.action.bearing() == Bearing::Takes && record.state == NodeState::Spare
        });
        let is_released = record.state == NodeState::Spare && record.awaits_power_on;
        let is_tried = self.own_power_on(record).is_some_and(|on| {
            (!is_released || self.is_since_fence(record, on)) && !self.may_retry(record, on)
        });
        (is_released || self.was_cut(record))
            && !is_tried
            && !is_kept_off
            && !self.memory.is_heard(node, self.now)
            && (POWER_ON.due)(self.state, record, self.wall).is_ok()
    }

    fn may_retry(&self, record: &NodeRecord, last: &Intent) -> bool {
        let has_failed = |it: &Intent| it.leader == self.leader && it.end.is_some() && !it.is_done();
        let failures = record.errands.iter().rev().take_while(|it| has_failed(&it.intent)).count();
        has_failed(last) && failures < TRIES_MAX && self.memory.ended_ago(last.token, self.now) >= RETRY_AFTER
    }

    fn is_since_fence(&self, record: &NodeRecord, on: &Intent) -> bool {
        self.state.plans.values().all(|plan| plan.decision.from != record.node.name || plan.id.0 < on.token.0)
    }

    /// The newest power-on that this leadership has begun by itself.
    fn own_power_on<'r>(&self, record: &'r NodeRecord) -> Option<&'r Intent> {
        let own =
            record.errands.iter().rev().filter(|errand| errand.order.is_own()).map(|errand| &errand.intent);
        own.filter(|intent| intent.leader == self.leader)
            .find(|it| matches!(it.action, Action::PowerOn { .. }))
    }

    /// True for a node that ran before the members started, that none has heard since, and that the policy brings back.
    fn was_cut(&self, record: &NodeRecord) -> bool {
        let node = &record.node.name;
        let mut sights = self.memory.fresh_sights(node, self.now).peekable();
        self.state.powers_on_after_cut(record)
            && record.verdict != Verdict::Unknown
            && sights.peek().is_some()
            && sights.all(|sight| matches!(sight, Sight::Silent { never: true, .. }))
    }

    /// True while a node may still come back from a power cut. Its instance waits for it instead of failing over.
    pub(super) fn is_returning(&self, node: &NodeId) -> bool {
        let (Some(record), Some((_, policy))) = (self.state.nodes.get(node), self.state.policy_of_node(node))
        else {
            return false;
        };
        let waited = match self.own_power_on(record) {
            Some(on) => self.memory.age(on.token, self.now),
            None => self.now.since(self.memory.took_over),
        };
        let is_next = self.memory.off.contains(node) && self.is_due(record);
        self.was_cut(record) && (is_next || waited < policy.policy.takeover.start_deadline)
    }
}
