//! Applies the reports of disk guards, and refuses what would leave a local disk unprotected.

mod checks;
mod evidence;

use crate::apply::events::{Events, about_instance, about_node};
use crate::apply::{instance_key, not_found};
use crate::event::EventKind;
use crate::model::{Actor, Decision, RecoveryPoint, Rejected};
use crate::state::{ClusterState, DiskCopy, InstanceRecord};
use crate::util::text::printable;
use std::sync::Arc;
use vocabulary::*;

/// How many characters of the instance's name go into the volume's name, which is limited to 36.
const NAME_PART_MAX: usize = 16;
/// The delay before retrying the failed backup that begins a round of disk copying.
const BACKUP_RETRY: Millis = Millis(10_000);
const COPY_CHANGED: &str = "the state of its mirror copy has changed";
const UNGUARDED: &str = "the system runs without its guard, so the mirror copy lacks its writes, at most since it was last seen to \
                         equal the disk; restart it with the guard";

impl ClusterState {
    pub(super) fn apply_disk_report(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        report: &DiskReport,
    ) -> Result<(), Rejected> {
        match self.disk_change(node, report, events.index, events.at) {
            Some(change) => self.change_copy(events, node, change),
            None => Ok(()),
        }
    }

    /// Voids the copy of a node that writes without its guard. The volume keeps the state that it has, which an operator can fall back to.
    pub(super) fn note_unguarded(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        version: LogIndex,
    ) -> Result<(), Rejected> {
        let Some(record) = self.instance_with_guard(node) else { return Ok(()) };
        let Some(copy) = record.copy.as_deref().filter(|it| it.version == version) else { return Ok(()) };

        // The system may have written for hours before a leader heard it.
        let older = match copy.stage {
            CopyStage::Whole => Some(RecoveryPoint { as_of: copy.last_seen_equal(), snapshot: None }),
            CopyStage::Apart | CopyStage::Copying => copy.older,
        };
        let trouble = Some(UNGUARDED.to_owned());
        let void = DiskCopy { older, trouble, ..copy.voided(record.epoch, events.index, events.at) };

        let is_wanted = self.loss_max(record).is_some();
        self.change_copy(events, node, CopyChange::Copy(is_wanted.then(|| Box::new(void))))
    }

    fn change_copy(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        change: CopyChange,
    ) -> Result<(), Rejected> {
        let name =
            self.any_resident(node).ok_or_else(|| not_found("instance on", node))?.instance.name.clone();
        let copy = match change {
            CopyChange::BackUp => {
                return self.back_up(events, &Actor::Cluster, &name, "before a round of copying");
            }
            CopyChange::Copy(copy) => copy,
        };
        let needs_evidence = self.level.has(LevelRule::CopyEvidence);
        let record = self.instances.get_mut(&name).ok_or_else(|| not_found("instance", &name))?;
        if copy.is_none() {
            Arc::make_mut(&mut record.instance).disk = None;
        }
        let is_staged = copy.as_ref().is_none_or(|copy| copy.version == events.index);
        let description = copy.as_ref().map_or_else(|| "discarded".to_owned(), ToString::to_string);
        let before = std::mem::replace(&mut record.copy, copy);
        let is_other_loss = before.zip(record.copy.as_ref()).is_some_and(|(before, copy)| {
            copy.push_check_events(&before, events, &name, node);
            let is_less_certain =
                (copy.is_uncompared && !before.is_uncompared) || copy.differing() > before.differing();
            copy.unprotected != before.unprotected || (needs_evidence && is_less_certain)
        });
        if is_staged {
            push_copy_event(events, record, &format!("is {description}"));
        }
        if is_staged || is_other_loss {
            self.end_bare_approval(events, &name, COPY_CHANGED);
        }
        Ok(())
    }

    /// Records the created volume, which from now on moves with the instance like any other. A cloud chooses the `id` itself.
    pub(super) fn volume_made(&mut self, action: &Action, id: &str) {
        let host = self.nodes.get(action.node());
        let host = host.filter(|host| self.make_volume_action(host).as_ref() == Some(action));
        let name = host.and_then(|host| self.served_by(host)).map(|record| record.instance.name.clone());
        if let Some(record) = name.and_then(|name| self.known_instance_mut(&name))
            && let (Some(copy), Ok(id)) = (&mut record.copy, id.parse())
        {
            copy.volume.volume = id;
            let (volume, size) = (copy.volume.clone(), copy.size);
            Arc::make_mut(&mut record.instance).disk = Some(DiskVolume { volume, size });
        }
    }

    /// Rejects a failover decision if the data that it would lose has changed since, as when the node was meanwhile allowed to continue
    /// without its disk copy.
    pub(super) fn check_rollback(&self, decision: &Decision) -> Result<(), Rejected> {
        let Some(record) = decision.instance.as_ref().and_then(|name| self.instances.get(name)) else {
            return Ok(());
        };
        let has_copies = if record.is_to_resume() {
            decision.is_in_place()
        } else {
            decision.spare.as_ref().is_none_or(|spare| record.replica_misfit(spare).is_none())
        };
        if has_copies && self.rollback(record).is_ok_and(|rollback| rollback == decision.rollback) {
            return Ok(());
        }
        let why = "the state of its data has changed since the failover was decided".to_owned();
        Err(Rejected::BadValue { what: instance_key(&record.instance.name), why })
    }

    /// Refuses to protect a local disk where that cannot work.
    pub(super) fn check_disks(&self) -> Result<(), Rejected> {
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
        let record = self.instance_with_guard(node).filter(|record| record.epoch == report.epoch)?;
        let Some(copy) = record.copy.as_deref() else {
            let first = self.first_copy(record, report, index, at)?;
            return Some(CopyChange::Copy(Some(Box::new(first))));
        };
        if copy.version != report.version {
            return None;
        }
        let trouble =
            report.trouble.as_deref().map(|text| printable(&text.chars().take(TEXT_MAX).collect::<String>()));
        let was_left_to_operator = self.must_note_left_to_operator(node, at);
        let mut seen =
            DiskCopy { percent: None, trouble, was_left_to_operator, is_unrestored: false, ..copy.clone() };
        let policy = self.policies.get(&record.policy).map(|it| &it.policy.disks);
        seen.record_checks(
            report,
            policy.map_or(&[], |it| &it.verify_windows),
            &self.nodes.get(node)?.verdict,
            index,
            at,
        );
        let enter = |stage, older| DiskCopy { stage, older, version: index, since: at, ..seen.clone() };
        let until_now = Some(RecoveryPoint { as_of: at, snapshot: None });
        let splits = self.rounds(record).is_some() && record.evacuate.is_none() && seen.verifying.is_none();
        let next = match (copy.stage, report.mirror) {
            (_, Mirror::Unguarded) if self.loss_max(record).is_none() => return Some(CopyChange::Copy(None)),
            (_, Mirror::Unguarded) if !copy.is_void() => seen.voided(record.epoch, index, at),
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
        (next != *copy).then(|| CopyChange::Copy(Some(Box::new(next))))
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
            boot: None,
            is_uncompared: false,
            was_left_to_operator: false,
            is_unrestored: false,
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
}

fn push_copy_event(events: &mut Events, record: &InstanceRecord, predicate: &str) {
    let (name, node) = (&record.instance.name, &record.node);
    let stage = record.copy.as_ref().map(|copy| copy.stage);

    let text = format!("the mirror copy of {name}'s disk {predicate}");
    let kind = EventKind::DiskCopyChanged { instance: name.clone(), node: node.clone(), stage };
    events.push(&[about_instance(name), about_node(node)], kind, text);
}

impl DiskCopy {
    /// When a whole copy became whole, or a later comparison found no difference.
    fn last_seen_equal(&self) -> Wall {
        let comparison = self.verified.filter(|it| it.is_identical());
        comparison.map_or(self.since, |it| it.at.max(self.since))
    }

    /// The copy after the system has started from its own disk, without the guard.
    fn voided(&self, epoch: Epoch, index: LogIndex, at: Wall) -> DiskCopy {
        DiskCopy {
            began: epoch,
            stage: CopyStage::Apart,
            version: index,
            since: at,
            was_whole: false,
            older: None,
            percent: None,
            verified: None,
            is_uncompared: false,
            ..self.clone()
        }
    }

    /// Resets the copy after a move: on the new node, the volume holds the only data.
    pub(super) fn reset_after_move(&mut self, events: &Events) {
        (self.stage, self.version, self.since) = (CopyStage::Whole, events.index, events.at);
        (self.was_whole, self.older, self.percent, self.trouble) = (true, None, Some(0), None);
        (self.unprotected, self.verifying, self.verified) = (vec![], None, None);
        (self.boot, self.is_uncompared, self.is_unrestored) = (None, false, false);
    }
}

/// The effect of a disk guard's report.
enum CopyChange {
    /// The new state of the copy; `None` if the copy is abandoned.
    Copy(Option<Box<DiskCopy>>),
    /// A round of copying is due, so the volume must be backed up first.
    BackUp,
}

enum Resync {
    NotYet,
    BackUpFirst,
    /// Resynchronize now. Contains the recovery point that a failover can start from meanwhile.
    Start(Option<RecoveryPoint>),
}
