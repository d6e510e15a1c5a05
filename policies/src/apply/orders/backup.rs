//! Backups of an instance's volumes: the order and its limits.
//!
//! One order covers several volumes, and each snapshot is a separate effect with its own intent (R1). A backup never waits for anything
//! and never delays a failover: a failover that begins meanwhile takes precedence, and snapshot requests that have not been sent by
//! then are dropped.
//!
//! File systems are not frozen, because the thaw cannot be guaranteed. A backup during a failover is
//! refused, not queued: it would capture a later state than the operator meant. Backups are off by default
//! because they fill the storage and delete older ones.

use crate::apply::events::{Events, about_instance, about_node};
use crate::apply::{instance_key, not_found};
use crate::event::EventKind;
use crate::model::{Actor, Rejected};
use crate::state::instance::backup::BACKUPS_IN_FLIGHT_MAX;
use crate::state::{Backup, ClusterState, Evacuation, InstanceRecord, Order};
use vocabulary::*;

/// Maximum number of backups in an instance's record. Lower: the results of recent backups are only in the history. Higher: a larger
/// state, with up to 64 volumes per backup.
const BACKUPS_RETAINED_MAX: usize = 5;

impl ClusterState {
    /// Checks that the instance can be backed up now. Returns how many backups its storage is to keep.
    fn check_backup(&self, record: &InstanceRecord) -> Result<u32, Rejected> {
        let what = instance_key(&record.instance.name);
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
        Ok(keep)
    }

    /// Accepts a backup order, or rejects it at once, as during a failover or if the policy retains no backups.
    pub(in crate::apply) fn back_up(
        &mut self,
        events: &mut Events,
        by: &Actor,
        name: &InstanceId,
        reason: &str,
    ) -> Result<(), Rejected> {
        let record = self.instances.get(name).ok_or_else(|| not_found("instance", name))?;
        let keep = self.check_backup(record)?;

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

        let text = format!("{by} requested backup {id} of {name}: {reason}");
        let kind = EventKind::BackupRequested {
            by: by.clone(),
            backup: id,
            instance: name.clone(),
            reason: reason.to_owned(),
        };
        events.push(&[about_instance(name)], kind, text);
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
    pub(in crate::apply) fn restore(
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

        let text = format!("{by} requested a restore of {name} from backup {backup}: {reason}");
        let kind = EventKind::RestoreRequested {
            by: by.clone(),
            instance: name.clone(),
            node: node.clone(),
            backup,
            in_place,
            reason: reason.to_owned(),
        };
        events.push(&[about_instance(name), about_node(&node)], kind, text);
        self.queue_move(
            events,
            name,
            Evacuation { restore: Some(backup), in_place, ..Evacuation::new(order) },
        )
        .map(drop)
    }
}
