//! An instance's backups: which are due, which have failed, and where one can be restored.

use crate::model::Intent;
use crate::state::{ClusterState, InstanceRecord, NodeState, Order};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use vocabulary::*;

/// Maximum number of backups in progress in the cluster. Lower: backing up many instances takes longer. Higher: the storage makes that
/// many snapshots at once, on top of the work for failovers.
pub(crate) const BACKUPS_IN_FLIGHT_MAX: u64 = 8;

/// An order to snapshot an instance's volumes. Like a plan, it lists all its actions up front, and they never change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Backup {
    /// The log index of the order. The snapshots are named after it.
    pub id: BackupId,
    pub order: Order,
    /// One action per volume.
    pub actions: Vec<Action>,
    /// The actions that have begun, with their outcomes.
    pub intents: Vec<Intent>,
}

impl Backup {
    /// The actions that have not begun.
    pub fn remaining(&self) -> impl Iterator<Item = &Action> {
        let is_begun = |action: &Action| self.intents.iter().any(|intent| intent.action == *action);
        self.actions.iter().filter(move |action| !is_begun(action))
    }

    /// True once every volume has an outcome. Each action has at most one intent.
    pub fn is_over(&self) -> bool {
        self.intents.len() == self.actions.len() && self.intents.iter().all(|intent| intent.end.is_some())
    }

    /// Number of volumes that were backed up.
    pub fn completed(&self) -> usize {
        self.intents.iter().filter(|intent| intent.is_done()).count()
    }
}

impl InstanceRecord {
    /// The backup in progress, if any. It is always the newest, because an instance has only one at a time.
    pub fn backing_up(&self) -> Option<&Backup> {
        self.backups.last().filter(|backup| !backup.is_over())
    }
}

impl ClusterState {
    /// The instances to back up now, each with its policy, longest overdue first. Half of the slots for concurrent backups stay free for
    /// operators.
    ///
    /// A failed backup is not retried until the next one is due: each retry would evict an older backup of the other volumes.
    pub fn backups_due(&self, now: Wall) -> Vec<(InstanceId, PolicyId)> {
        let last = |record: &InstanceRecord| record.backups.last().map(|backup| backup.order.at);
        let is_due = |(record, every): &(&InstanceRecord, Millis)| {
            last(record).is_none_or(|at| now.since(at) >= *every)
                && record.backing_up().is_none()
                && record.restoring().is_none()
                && record.copy.as_ref().is_none_or(|copy| copy.is_consistent())
                && self.plan_in_the_way(record).is_none()
        };
        let mut due = Vec::from_iter(self.scheduled().filter(is_due).map(|(record, _)| record));
        due.sort_by_key(|record| last(record));
        let running =
            self.instances.to_reconcile().filter(|record| record.backing_up().is_some()).count() as u64;
        let room =
            if self.unverified().is_some() { 0 } else { (BACKUPS_IN_FLIGHT_MAX / 2).saturating_sub(running) };
        (0..room).zip(due).map(|(_, record)| (record.instance.name.clone(), record.policy.clone())).collect()
    }

    /// The instances with scheduled backups whose last finished backup missed a volume.
    pub fn backups_failed(&self) -> impl Iterator<Item = (&InstanceId, &Backup)> {
        self.scheduled().filter_map(|(record, _)| {
            let last = record.backups.iter().rfind(|backup| backup.is_over())?;
            (last.completed() < last.actions.len()).then_some((&record.instance.name, last))
        })
    }

    /// The instances that have volumes and a backup schedule, each with its backup interval.
    fn scheduled(&self) -> impl Iterator<Item = (&InstanceRecord, Millis)> {
        let is_used = self.policies.values().any(|it| it.policy.backups.every.is_some());
        let instances = is_used.then(|| self.instances.values()).into_iter().flatten();
        instances
            .filter(|record| record.instance.all_volumes().next().is_some())
            .filter_map(|record| Some((record, self.policies.get(&record.policy)?.policy.backups.every?)))
    }

    /// Whether the instance is to resume or to be restored on its own node. If that node is fenced before a restore begins, the instance is
    /// restored on a spare instead.
    pub(crate) fn stays_in_place(&self, record: &InstanceRecord) -> bool {
        let is_ordered = record.evacuate.as_ref().is_some_and(|order| order.in_place);
        record.is_to_resume() || (is_ordered && self.in_place_obstacle(record).is_none())
    }

    pub(crate) fn in_place_obstacle(&self, record: &InstanceRecord) -> Option<&'static str> {
        let host = self.nodes.get(&record.node)?;
        let is_in_service = matches!(host.state, NodeState::Active { .. }) && host.fence_order.is_none();
        let lacks_image = record.instance.disk.is_some() && host.node.standby.is_none();
        let has_neighbours = self.residents(&record.node).any(|it| it.instance.name != record.instance.name);

        let obstacles = [
            (!is_in_service, "its node is quarantined, or about to be fenced"),
            (host.is_down() && has_neighbours, "its node is down, and its other instances must fail over"),
            (host.node.fencing.is_empty(), "its node has no fence device"),
            (host.cloud().is_some(), "a cloud manages its node"),
            (lacks_image, "its node has no `standby` image"),
        ];
        obstacles.into_iter().find_map(|(is_so, why)| is_so.then_some(why))
    }
}
