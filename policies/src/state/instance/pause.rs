//! Whether an instance should run.
//!
//! An instance runs unless it has a *pause*: it was stopped on purpose, or is starting again. A paused instance does not fail over, and
//! a node whose instances are all paused is allowed to be silent. Below level 3 the pause is stored as a maintenance of the node.

use crate::model::{Intent, Pause, Verdict};
use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState, Order};
use vocabulary::*;

impl NodeRecord {
    /// The operator's maintenance order for this node, if any.
    pub fn maintenance(&self) -> Option<&Order> {
        self.maintenance.as_ref().filter(|order| order.pause.is_none())
    }

    /// The shutdown that the order `stop` has caused, if it is still the node's latest command.
    pub(crate) fn shutdown_for(&self, stop: &Order) -> Option<&Intent> {
        let last = self.operations.last().map(|operation| &operation.intent);
        last.filter(|it| matches!(it.action, Action::ShutDown { .. }) && it.at >= stop.at)
    }

    /// Whether the verdict shows a running system other than a hot spare's standby image.
    pub(crate) fn is_seen_running(&self) -> bool {
        self.verdict == Verdict::Healthy && !self.evidence.members.values().any(Observation::is_hot_spare)
    }
}

impl ClusterState {
    /// The order that has stopped the instance or is starting it.
    pub fn pause_of<'a>(&'a self, record: &'a InstanceRecord) -> Option<&'a Order> {
        if record.pause.is_some() || self.level.has(LevelRule::InstancePause) {
            return record.pause.as_ref();
        }
        self.nodes.get(&record.node)?.maintenance.as_ref().filter(|it| it.pause.is_some())
    }

    /// The pause of the node's first instance, if all its instances have one.
    pub fn pause_on(&self, node: &NodeId) -> Option<Pause> {
        let mut pauses = self.residents(node).map(|it| self.pause_of(it)?.pause);
        let first = pauses.next()??;
        pauses.all(|it| it.is_some()).then_some(first)
    }

    pub fn is_stopped(&self, record: &InstanceRecord) -> bool {
        self.pause_of(record).is_some_and(|order| order.pause == Some(Pause::ShutDown))
    }

    /// Whether the instance is stopped because the order to start it expired. That is the only stop that the cluster orders itself.
    pub fn has_expired_start(&self, record: &InstanceRecord) -> bool {
        self.is_stopped(record) && self.pause_of(record).is_some_and(Order::is_own)
    }

    /// Whether the node may be off on purpose.
    pub fn may_be_silent(&self, record: &NodeRecord) -> bool {
        if record.maintenance.is_some() {
            return true;
        }

        matches!(record.state, NodeState::Active { .. }) && self.pause_on(&record.node.name).is_some()
    }

    pub(crate) fn start_powers_on(&self, record: &InstanceRecord) -> bool {
        self.nodes.get(&record.node).is_some_and(|node| {
            let is_up = match record.instance.kind() {
                InstanceKind::Service => node.verdict == Verdict::Healthy,
                InstanceKind::System => false,
            };
            // A power-on would hold back the failover of a neighbour that should run.
            let has_running_neighbour = self
                .residents(&record.node)
                .any(|it| it.instance.name != record.instance.name && self.pause_of(it).is_none());
            matches!(node.state, NodeState::Active { .. }) && !is_up && !has_running_neighbour
        })
    }
}
