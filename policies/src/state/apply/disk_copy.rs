//! The copy of an instance's local disk: its stages, and what a failover may start from (`docs/local-disks.md`). Part of `apply`.
//!
//! While a copy is whole, its node acknowledges no write that the volume lacks, so revoking the volume fences the disk too (R3).
//! The node continues without the copy only after [`CopyStage::Apart`] is committed, which never happens once a failover is decided.

use crate::model::{Decision, Phase, RecoveryPoint, Rejected, Rollback, Verdict, Waiting};
use crate::state::apply::{Events, instance_key, node_key, not_found};
use crate::state::{ClusterState, DiskCopy, InstanceRecord, NodeRecord, NodeState, Order};
use crate::util::text::printable;
use serde_json::json;
use std::sync::Arc;
use vocabulary::*;

/// How many characters of the instance's name go into the volume's name, which is limited to 36.
const NAME_PART_MAX: usize = 16;
/// The delay before retrying the failed backup that begins a round of disk copying.
const BACKUP_RETRY: Millis = Millis(10_000);

/// The effect of a disk guard's report.
enum CopyChange {
    /// The new state of the copy; `None` if the copy is abandoned.
    Copy(Option<DiskCopy>),
    /// A round of copying is due, so the volume must be backed up first.
    BackUp,
}

impl ClusterState {
    /// How much of the local disk a failover may lose, if the policy protects it.
    pub fn loss_max(&self, record: &InstanceRecord) -> Option<Millis> {
        self.policies.get(&record.policy)?.policy.disks.loss_max
    }

    /// True if the policy protects the instance's local disk, or if a copy remains after `disks.loss_max` was removed from the policy.
    pub(crate) fn protects_disk(&self, record: &InstanceRecord) -> bool {
        record.copy.is_some() || self.loss_max(record).is_some()
    }

    /// The `loss_max` of a disk copy that is updated in periodic rounds instead of on every write; otherwise `None`.
    pub fn rounds(&self, record: &InstanceRecord) -> Option<Millis> {
        self.loss_max(record).filter(|loss_max| *loss_max > Millis(0))
    }

    /// The response to a node's disk guard.
    pub fn disk_response(&self, node: &NodeId) -> DiskResponse {
        if self.unverified().is_some() {
            return DiskResponse::Waits(
                "the cluster's records may be out of date; run `hactl verify`".to_owned(),
            );
        }
        let Some(home) = self.nodes.get(node) else {
            return DiskResponse::Waits(format!("there is no node {node}"));
        };
        let Some(record) = self.served_by(home) else {
            let halts = || DiskResponse::Halts(format!("{node} is {}", home.state));
            return home.offered_to().map_or_else(halts, DiskResponse::Offers);
        };
        let copy = record.copy.as_deref();
        DiskResponse::Runs(DiskOrders {
            instance: record.instance.name.clone(),
            epoch: record.epoch,
            version: copy.map_or(LogIndex(0), |copy| copy.version),
            stage: copy.map_or(CopyStage::Apart, |copy| copy.stage),
            was_whole: copy.is_some_and(|copy| copy.was_whole),
            volume: record.instance.disk.as_ref().map(|disk| disk.volume.volume.clone()),
            verify: copy.and_then(|copy| copy.verifying).map(|verifying| verifying.order),
        })
    }

    /// The volume that holds the copy of this node's local disk.
    pub fn disk_volume(&self, node: &NodeId) -> Option<&Volume> {
        Some(&self.served_by(self.nodes.get(node)?)?.instance.disk.as_ref()?.volume)
    }

    fn served_by(&self, home: &NodeRecord) -> Option<&InstanceRecord> {
        self.instance_on(&home.node.name).filter(|_| matches!(home.state, NodeState::Active { .. }))
    }

    /// True if the report would change something, and so is worth an entry in the log.
    pub fn is_disk_report_new(&self, node: &NodeId, report: &DiskReport, now: Wall) -> bool {
        self.disk_change(node, report, LogIndex(self.applied.0.saturating_add(1)), now).is_some()
    }

    fn disk_change(
        &self,
        node: &NodeId,
        report: &DiskReport,
        index: LogIndex,
        at: Wall,
    ) -> Option<CopyChange> {
        let record = self.served_by(self.nodes.get(node)?).filter(|record| record.epoch == report.epoch)?;
        if self.unverified().is_some() || self.plan_of_node(node).is_some() {
            return None;
        }
        let Some(copy) = record.copy.as_deref() else {
            let first = self.first_copy(record, report, index, at)?;
            return Some(CopyChange::Copy(Some(first)));
        };
        if copy.version != report.version {
            return None;
        }
        let trouble =
            report.trouble.as_deref().map(|text| printable(&text.chars().take(TEXT_MAX).collect::<String>()));
        let mut seen = DiskCopy { percent: None, trouble, ..copy.clone() };
        let policy = self.policies.get(&record.policy).map(|it| &it.policy.disks);
        seen.record_checks(report, policy.map_or(&[], |it| &it.verify_windows), index, at);
        let enter = |stage, older| DiskCopy { stage, older, version: index, since: at, ..seen.clone() };
        let until_now = Some(RecoveryPoint { as_of: at, snapshot: None });
        let splits = self.rounds(record).is_some() && record.evacuate.is_none() && seen.verifying.is_none();
        let next = match (copy.stage, report.mirror) {
            (_, Mirror::Unguarded) if self.loss_max(record).is_none() => return Some(CopyChange::Copy(None)),
            (_, Mirror::Unguarded) if copy.was_whole || copy.stage != CopyStage::Apart => {
                let void = enter(CopyStage::Apart, None);
                DiskCopy { was_whole: false, began: record.epoch, verified: None, ..void }
            }
            (CopyStage::Whole, Mirror::Stalled) => enter(CopyStage::Apart, until_now),
            (CopyStage::Whole, Mirror::InSync) if splits => enter(CopyStage::Apart, until_now),
            // The log says that the copy is whole, but the disk guard disagrees. The log is out of date, for example after a restore of the
            // cluster.
            (CopyStage::Whole, Mirror::Detached | Mirror::Ready | Mirror::Copying { .. }) => {
                enter(CopyStage::Apart, None)
            }
            (CopyStage::Copying, Mirror::InSync) => {
                DiskCopy { was_whole: true, ..enter(CopyStage::Whole, None) }
            }
            (CopyStage::Copying, Mirror::Stalled | Mirror::Detached) => enter(CopyStage::Apart, copy.older),
            (CopyStage::Apart, Mirror::Ready) => match self.decide_resync(record, copy, at) {
                Resync::Start(older) => enter(CopyStage::Copying, older),
                Resync::BackUpFirst => return Some(CopyChange::BackUp),
                Resync::NotYet => seen,
            },
            (_, Mirror::Copying { percent } | Mirror::Filling { percent }) => {
                DiskCopy { percent: Some(percent.min(100)), ..seen }
            }
            (_, _) => seen,
        };
        (next != *copy).then_some(CopyChange::Copy(Some(next)))
    }

    fn first_copy(
        &self,
        record: &InstanceRecord,
        report: &DiskReport,
        index: LogIndex,
        at: Wall,
    ) -> Option<DiskCopy> {
        self.loss_max(record).filter(|_| report.mirror != Mirror::Unguarded)?;
        // The log index in the volume's name keeps a later instance with the same name from using this volume.
        let name: String = record.instance.name.as_str().chars().take(NAME_PART_MAX).collect();
        let volume = format!("{name}-disk-{}", index.0).parse().ok()?;
        Some(DiskCopy {
            volume: Volume { provider: self.disk_provider(record).ok()?.clone(), volume },
            size: report.size,
            began: record.epoch,
            stage: CopyStage::Apart,
            version: index,
            since: at,
            was_whole: false,
            older: None,
            percent: None,
            trouble: None,
            unprotected: vec![],
            verifying: None,
            verified: None,
        })
    }

    /// Decides whether a reachable volume may be resynchronized, which overwrites its current state.
    fn decide_resync(&self, record: &InstanceRecord, copy: &DiskCopy, at: Wall) -> Resync {
        if record.backing_up().is_some() || record.instance.disk.is_none() {
            return Resync::NotYet;
        }
        let (Some(loss_max), Some(RecoveryPoint { as_of, snapshot: None })) =
            (self.rounds(record), copy.older)
        else {
            return Resync::Start(copy.older.filter(|older| older.snapshot.is_some()));
        };
        let last = record.backups.last().filter(|backup| backup.id.0 > copy.version.0);
        let is_due = record.evacuate.is_some() || at.since(as_of).0 >= loss_max.0 / 2;
        match last {
            _ if !is_due => Resync::NotYet,
            Some(backup) if backup.completed() == backup.actions.len() => {
                Resync::Start(Some(RecoveryPoint { as_of, snapshot: Some(SnapshotName::Backup(backup.id)) }))
            }
            Some(backup) if at.since(backup.order.at) < BACKUP_RETRY => Resync::NotYet,
            Some(_) | None => Resync::BackUpFirst,
        }
    }

    pub(crate) fn apply_disk_report(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        report: &DiskReport,
    ) -> Result<(), Rejected> {
        let Some(change) = self.disk_change(node, report, events.index, events.at) else { return Ok(()) };
        let name =
            self.instance_on(node).ok_or_else(|| not_found("instance on", node))?.instance.name.clone();
        let copy = match change {
            CopyChange::BackUp => {
                return self.back_up(events, Order::CLUSTER, &name, "before a round of copying");
            }
            CopyChange::Copy(copy) => copy,
        };
        let record = self.instances.get_mut(&name).ok_or_else(|| not_found("instance", &name))?;
        if copy.is_none() {
            Arc::make_mut(&mut record.instance).disk = None;
        }
        let is_staged = copy.as_ref().is_none_or(|copy| copy.version == events.index);
        let description = copy.as_ref().map_or_else(|| "discarded".to_owned(), ToString::to_string);
        let before = std::mem::replace(&mut record.copy, copy.map(Box::new));
        let is_other_loss = before.zip(record.copy.as_ref()).is_some_and(|(before, copy)| {
            copy.push_check_events(&before, events, &name, node);
            copy.unprotected != before.unprotected
        });
        if is_staged {
            let stage = record.copy.as_ref().map(|copy| copy.stage);
            events.push(
                &[instance_key(&name), node_key(node)],
                "disk_copy_changed",
                json!({ "instance": name, "node": node, "stage": stage }),
                format!("the mirror copy of {name}'s disk is {description}"),
            );
        }
        if is_staged || is_other_loss {
            // Drop the operator's approval, which was given for a different data loss.
            self.node_mut(node)?.approved = None;
        }
        Ok(())
    }

    /// The action that creates the copy's volume, if it has none yet.
    pub(crate) fn make_volume_action(&self, home: &NodeRecord) -> Option<Action> {
        let record = self.served_by(home).filter(|record| record.lacks_disk_volume())?;
        let DiskCopy { volume: Volume { provider, volume }, size, .. } = record.copy.as_deref()?.clone();
        Some(Action::MakeVolume { node: home.node.name.clone(), provider, volume, size })
    }

    /// Records the created volume, which from now on moves with the instance like any other. A cloud chooses the `id` itself.
    pub(crate) fn volume_made(&mut self, action: &Action, id: &str) {
        let home = self.nodes.get(action.node());
        let home = home.filter(|home| self.make_volume_action(home).as_ref() == Some(action));
        let name = home.and_then(|home| self.served_by(home)).map(|record| record.instance.name.clone());
        if let Some(record) = name.and_then(|name| self.instances.get_mut(&name))
            && let (Some(copy), Ok(id)) = (&mut record.copy, id.parse())
        {
            copy.volume.volume = id;
            let (volume, size) = (copy.volume.clone(), copy.size);
            Arc::make_mut(&mut record.instance).disk = Some(DiskVolume { volume, size });
        }
    }

    /// The older state that the instance would restart from if its node failed at `failed`, and whether the policy accepts the loss.
    ///
    /// # Errors
    /// [`Waiting::NoDiskCopy`] if there is nothing to start from.
    pub(crate) fn fallback(
        &self,
        record: &InstanceRecord,
        failed: Option<Wall>,
    ) -> Result<Option<(RecoveryPoint, bool)>, Waiting> {
        let copy = match record.copy.as_deref() {
            None if self.loss_max(record).is_none() => return Ok(None),
            Some(copy) if copy.stage == CopyStage::Whole => return Ok(None),
            copy => copy,
        };
        let Some(older) = copy.and_then(|copy| copy.older) else {
            return Err(Waiting::NoDiskCopy { is_begun: copy.is_some() });
        };
        let is_within = |(loss_max, at): (Millis, Wall)| at.since(older.as_of) <= loss_max;
        Ok(Some((older, self.rounds(record).zip(failed).is_some_and(is_within))))
    }

    /// Why the instance would not recover automatically if its node failed now.
    pub fn disk_obstacle(&self, record: &InstanceRecord, now: Wall) -> Option<Waiting> {
        match self.fallback(record, Some(now)) {
            Ok(None | Some((_, true))) => unprotected(record),
            Ok(Some((older, false))) => Some(behind(record, older)),
            Err(why) => Some(why),
        }
    }

    /// The data that would be lost if a move of the instance began now.
    pub(crate) fn rollback(&self, record: &InstanceRecord) -> Result<Option<Rollback>, Waiting> {
        let instance = &record.instance;
        // Keep the rollback of the running failover: if its spare is abandoned, that spare may not have received the restored volumes.
        if let Some(plan) = self.plan_of_instance(&instance.name).filter(|plan| plan.phase == Phase::Moving) {
            return Ok(plan.decision.rollback.clone());
        }
        if let Some(backup) = record.restoring() {
            return Ok(Some(Rollback::Backup(backup)));
        }
        let from = self.nodes.get(&record.node);
        let failed = from.filter(|from| matches!(from.verdict, Verdict::Failed(_))).map(|from| from.judged);
        let fallback = self.fallback(record, failed)?;
        let loss = match fallback {
            Some((older, false)) => Some(behind(record, older)),
            None | Some((_, true)) => unprotected(record),
        };
        let unapproved = loss.filter(|_| from.is_none_or(|from| from.approved.is_none()));
        unapproved.map_or_else(|| Ok(fallback.map(|(older, _)| Rollback::Disk(older))), Err)
    }

    /// Rejects a failover decision if the data that it would lose has changed since, as when the node was meanwhile allowed to continue
    /// without its disk copy.
    pub(crate) fn check_rollback(&self, decision: &Decision) -> Result<(), Rejected> {
        let Some(record) = decision.instance.as_ref().and_then(|name| self.instances.get(name)) else {
            return Ok(());
        };
        if self.rollback(record).is_ok_and(|rollback| rollback == decision.rollback) {
            return Ok(());
        }
        let why = "the state of its data has changed since the failover was decided".to_owned();
        Err(Rejected::BadValue { what: instance_key(&record.instance.name), why })
    }

    /// The provider that stores the copy of the instance's disk.
    fn disk_provider(&self, record: &InstanceRecord) -> Result<&ProviderId, String> {
        let named = self.policies.get(&record.policy).and_then(|it| it.policy.disks.provider.as_ref());
        let able = self.providers.values().filter(|it| it.kind.has(ProviderCapability::DiskCopies));
        let mut able = able.map(|it| &it.name).filter(|name| named.is_none_or(|named| named == *name));
        match (able.next(), able.next(), named) {
            (Some(only), None, _) => Ok(only),
            (Some(_), Some(_), _) => {
                Err("several providers could store its mirror copy; set disks.provider".to_owned())
            }
            (None, _, Some(named)) => {
                Err(format!("disks.provider {named} is not a provider of kind `iscsi` or `openstack`"))
            }
            (None, _, None) => {
                Err("its mirror copy needs a provider of kind `iscsi` or `openstack`; add one".to_owned())
            }
        }
    }

    /// Refuses to protect a local disk where that cannot work.
    pub(crate) fn check_disks(&self) -> Result<(), Rejected> {
        for record in self.instances.values().filter(|record| self.protects_disk(record)) {
            let instance = &record.instance;
            let why = if instance.boot.is_some() {
                Some("it has a `boot` source, so it does not start from that disk".to_owned())
            } else if instance.is_held() {
                Some(
                    "it has `addresses`, `mounts` or `units`, so it runs on the spare's own system"
                        .to_owned(),
                )
            } else if self.member_on(&record.node).is_some() || instance.member.is_some() {
                Some("it runs a member, so after a power cut each would wait for the other".to_owned())
            } else {
                self.disk_provider(record).err().filter(|_| record.copy.is_none())
            };
            if let Some(why) = why {
                let why = format!("its local disk cannot be protected (disks.loss_max): {why}");
                return Err(Rejected::BadValue { what: instance_key(&instance.name), why });
            }
        }
        Ok(())
    }
}

enum Resync {
    NotYet,
    BackUpFirst,
    /// Resynchronize now. Contains the recovery point that a failover can start from meanwhile.
    Start(Option<RecoveryPoint>),
}

fn behind(record: &InstanceRecord, older: RecoveryPoint) -> Waiting {
    Waiting::DiskBehind { instance: record.instance.name.clone(), as_of: older.as_of }
}

fn unprotected(record: &InstanceRecord) -> Option<Waiting> {
    let mounts = record.copy.as_ref().map(|copy| copy.unprotected.clone()).filter(|it| !it.is_empty())?;
    Some(Waiting::UnprotectedMounts { instance: record.instance.name.clone(), mounts })
}

impl DiskCopy {
    /// Resets the copy after a move: on the new node, the volume holds the only data.
    pub(crate) fn reset_after_move(&mut self, events: &Events) {
        (self.stage, self.version, self.since) = (CopyStage::Whole, events.index, events.at);
        (self.was_whole, self.older, self.percent, self.trouble) = (true, None, Some(0), None);
        (self.unprotected, self.verifying, self.verified) = (vec![], None, None);
    }
}
