//! Backups of an instance's volumes: the order and its limits. Part of `apply`: total, deterministic, no clock.
//!
//! One order covers several volumes, and each snapshot is a separate effect with its own intent (R1). A backup never waits for anything
//! and never delays a failover: a failover that begins meanwhile takes precedence, and snapshot requests that have not been sent by
//! then are dropped.
//!
//! File systems are not frozen, because the thaw cannot be guaranteed. A backup during a failover is
//! refused, not queued: it would capture a later state than the operator meant. Backups are off by default
//! because they fill the storage and delete older ones.

use crate::model::Rejected;
use crate::state::apply::{Events, instance_key, node_key, not_found};
use crate::state::{Backup, ClusterState, Evacuation, InstanceRecord, NodeState, Order};
use serde_json::json;
use vocabulary::*;

/// Maximum number of backups in an instance's record. Lower: the results of recent backups are only in the history. Higher: a larger
/// state, with up to 64 volumes per backup.
const BACKUPS_RETAINED_MAX: usize = 5;
/// Maximum number of backups in progress in the cluster. Lower: backing up many instances takes longer. Higher: the storage makes that
/// many snapshots at once, on top of the work for failovers.
const BACKUPS_IN_FLIGHT_MAX: u64 = 8;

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
                && self.plan_of_instance(&record.instance.name).or(self.plan_of_node(&record.node)).is_none()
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

    /// Accepts a backup order, or rejects it at once, as during a failover or if the policy retains no backups.
    pub(crate) fn back_up(
        &mut self,
        events: &mut Events,
        by: &str,
        name: &InstanceId,
        reason: &str,
    ) -> Result<(), Rejected> {
        let record = self.instances.get(name).ok_or_else(|| not_found("instance", name))?;
        let what = instance_key(name);
        if let Some(copy) = record.copy.as_ref().filter(|copy| !copy.is_consistent()) {
            let why = format!("the mirror copy of its disk is {copy}; wait until it is in sync");
            return Err(Rejected::BadValue { what, why });
        }
        if record.instance.all_volumes().next().is_none() {
            let why = "it has no volumes to back up".to_owned();
            return Err(Rejected::BadValue { what, why });
        }
        let policy = &record.policy;
        let of_policy = self.policies.get(policy).ok_or_else(|| not_found("policy", policy))?;
        // Keep at least one backup if the local disk is copied in rounds, because each round needs one.
        let keep = of_policy.policy.backups.kept.max(self.rounds(record).is_some().into());
        if keep == 0 {
            let why = format!(
                "policy {policy} keeps no backups; enable them with `hactl policy set {policy} backups.kept=3 --reason ...`"
            );
            return Err(Rejected::BadValue { what, why });
        }
        // A new backup could evict the one that is to be restored.
        if let Some(backup) = record.restoring() {
            let why = format!("it is about to be restored from {backup}; wait for that, or cancel the order");
            return Err(Rejected::BadValue { what, why });
        }
        let now = self.instances.values().filter(|record| record.backing_up().is_some()).count() as u64;
        if now >= BACKUPS_IN_FLIGHT_MAX {
            let what = "backups in progress (use `--wait` to run them in turn)".to_owned();
            return Err(Rejected::TooMany { what, now: now + 1, max: BACKUPS_IN_FLIGHT_MAX });
        }
        let id = BackupId(events.index.0);
        let node = record.node.clone();
        let action = |volume: &Volume| Action::Snapshot {
            node: node.clone(),
            provider: volume.provider.clone(),
            volume: volume.volume.clone(),
            name: SnapshotName::Backup(id),
            keep,
        };
        let actions: Vec<Action> = record.instance.all_volumes().map(action).collect();
        events.push(
            &[what],
            "backup_requested",
            json!({ "by": by, "backup": id, "instance": name, "reason": reason }),
            format!("{by} requested backup {id} of {name}: {reason}"),
        );
        let record = self.instances.get_mut(name).ok_or_else(|| not_found("instance", name))?;
        record.backups.push(Backup {
            id,
            order: Order::new(by, reason, events.at),
            actions,
            intents: vec![],
        });
        record.backups.drain(..record.backups.len().saturating_sub(BACKUPS_RETAINED_MAX));
        Ok(())
    }

    /// Orders a failover that starts from a backup. Only the storage knows whether the backup still exists, so the caller must query the
    /// storage first.
    pub(crate) fn restore(
        &mut self,
        events: &mut Events,
        name: &InstanceId,
        backup: BackupId,
        in_place: bool,
        order: Order,
    ) -> Result<(), Rejected> {
        let record = self.instances.get(name).ok_or_else(|| not_found("instance", name))?;
        let (what, node) = (instance_key(name), record.node.clone());
        let is_able = |volume: &&Volume| {
            self.providers.get(&volume.provider).is_some_and(|it| it.kind.has(ProviderCapability::Restores))
        };
        let is_partial = |it: &Backup| it.id == backup && it.completed() < it.actions.len();
        let why = if let Some(Volume { provider, volume }) =
            record.instance.all_volumes().find(|it| !is_able(it))
        {
            Some(format!("{provider} cannot restore {volume}: this kind of provider has no restore"))
        } else if record.instance.all_volumes().next().is_none() {
            Some("it has no volumes to restore".to_owned())
        } else if record.backups.iter().any(is_partial) {
            Some(format!("backup {backup} is incomplete; choose another from `hactl instance show {name}`"))
        } else {
            let obstacle = self.in_place_obstacle(record).filter(|_| in_place);
            obstacle.map(|why| format!("cannot restore it in place, because {why}; restore it on a spare"))
        };
        if let Some(why) = why {
            return Err(Rejected::BadValue { what, why });
        }
        let Order { by, reason, .. } = &order;
        events.push(
            &[what, node_key(&node)],
            "restore_requested",
            json!({ "by": by, "instance": name, "node": node, "backup": backup, "in_place": in_place, "reason": reason }),
            format!("{by} requested a restore of {name} from backup {backup}: {reason}"),
        );
        self.queue_move(
            events,
            name,
            Evacuation { restore: Some(backup), in_place, ..Evacuation::new(order) },
        )
        .map(drop)
    }

    /// Whether the instance is to be restored on its own node. If that node is fenced before the restore begins, the instance is restored on
    /// a spare instead.
    pub(crate) fn restores_in_place(&self, record: &InstanceRecord) -> bool {
        record.evacuate.as_ref().is_some_and(|order| order.in_place)
            && self.in_place_obstacle(record).is_none()
    }

    fn in_place_obstacle(&self, record: &InstanceRecord) -> Option<&'static str> {
        let home = self.nodes.get(&record.node)?;
        let is_in_service = matches!(home.state, NodeState::Active { .. }) && home.fence_order.is_none();
        let lacks_image = record.instance.disk.is_some() && home.node.standby.is_none();
        let obstacles = [
            (!is_in_service, "its node is quarantined, or about to be fenced"),
            (home.node.fencing.is_empty(), "its node has no fence device"),
            (home.cloud().is_some(), "a cloud manages its node"),
            (lacks_image, "its node has no `standby` image"),
        ];
        obstacles.into_iter().find_map(|(is_so, why)| is_so.then_some(why))
    }
}
