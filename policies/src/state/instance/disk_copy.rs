//! The copy of an instance's local disk: its stages, and what a failover may start from (`docs/local-disks.md`).
//!
//! While a copy is whole, its node acknowledges no write that the volume lacks, so revoking the volume fences the disk too (R3).
//! The node continues without the copy only after [`CopyStage::Apart`] is committed, which never happens once a failover is decided.

use crate::model::disk_verification::{PendingVerification, VerificationResult};
use crate::model::{Phase, Plan, RecoveryPoint, Rollback, Verdict, Waiting};
use crate::policy::Mode;
use crate::policy::window::second;
use crate::state::{ClusterState, DataLoss, InstanceRecord, NodeRecord, NodeState};
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;
use vocabulary::*;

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
        let Some(host) = self.nodes.get(node) else {
            return DiskResponse::Waits(format!("there is no node {node}"));
        };
        let Some(record) = self.served_by(host) else {
            let halts = || DiskResponse::Halts(format!("{node} is {}", host.state));
            return host.offered_to().map_or_else(halts, DiskResponse::Offers);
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

    pub(crate) fn served_by(&self, host: &NodeRecord) -> Option<&InstanceRecord> {
        self.any_resident(&host.node.name).filter(|_| matches!(host.state, NodeState::Active { .. }))
    }

    /// The action that creates the copy's volume, if it has none yet.
    pub(crate) fn make_volume_action(&self, host: &NodeRecord) -> Option<Action> {
        let record = self.served_by(host).filter(|record| record.lacks_disk_volume())?;
        let DiskCopy { volume: Volume { provider, volume }, size, .. } = record.copy.as_deref()?.clone();
        Some(Action::MakeVolume { node: host.node.name.clone(), provider, volume, size })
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

    /// Why the instance's data would keep it from recovering automatically if its node failed now.
    pub fn disk_obstacle(&self, record: &InstanceRecord, now: Wall) -> Option<Waiting> {
        match self.fallback(record, Some(now)) {
            Ok(None | Some((_, true))) => self.copy_defect(record).or_else(|| self.replica_obstacle(record)),
            Ok(Some((older, false))) => Some(behind(record, older)),
            Err(why) => Some(why),
        }
    }

    /// The data that would be lost if a move of the instance began now.
    pub(crate) fn rollback(&self, record: &InstanceRecord) -> Result<Option<Rollback>, Waiting> {
        if record.is_to_resume() {
            return Ok(None);
        }
        if !record.replications.is_empty() {
            return self.replica_rollback(record);
        }

        let instance = &record.instance;
        // Keep the rollback of the running failover: if its spare is abandoned, that spare may not have received the restored volumes.
        // A resumption has not looked at the copy.
        let has_decided = |plan: &&Plan| plan.phase == Phase::Moving && !plan.decision.is_resumption();
        if let Some(plan) = self.plan_of_instance(&instance.name).filter(has_decided) {
            return Ok(plan.decision.rollback.clone());
        }
        if let Some(backup) = record.restoring() {
            return Ok(Some(Rollback::Backup(backup)));
        }
        let fallback = self.fallback(record, self.failed_at(record))?;
        let loss = match fallback {
            Some((older, false)) => Some(behind(record, older)),
            None | Some((_, true)) => self.copy_defect(record),
        };
        match loss {
            Some(loss) if self.approval(record).is_none() => Err(loss),
            Some(_) | None => Ok(fallback.map(|(older, _)| Rollback::Disk(older))),
        }
    }

    /// All that a failover would lose of the local disk, beyond what the policy accepts.
    pub(super) fn disk_losses(&self, record: &InstanceRecord) -> Vec<DataLoss> {
        let Some(copy) = record.copy.as_deref() else { return vec![] };

        // Whoever gives up all later writes also gives up those that the guard has not seen.
        let writes = match self.fallback(record, self.failed_at(record)) {
            Ok(Some((older, false))) => Some(DataLoss::DiskWrites { as_of: older.as_of }),
            Ok(None | Some((_, true))) | Err(_) => copy.is_uncompared.then_some(DataLoss::UnobservedWrites),
        };
        let mounts =
            (!copy.unprotected.is_empty()).then(|| DataLoss::Mounts { mounts: copy.unprotected.clone() });
        let differences = copy.differing().map(|size| DataLoss::Differences { size });

        [writes, mounts, differences].into_iter().flatten().collect()
    }

    /// True if the copy is older than the policy accepts, so that an approval gives up every later write.
    pub(crate) fn is_copy_too_old(&self, record: &InstanceRecord) -> bool {
        matches!(self.fallback(record, self.failed_at(record)), Ok(Some((_, false))))
    }

    fn failed_at(&self, record: &InstanceRecord) -> Option<Wall> {
        let host = self.nodes.get(&record.node)?;
        matches!(host.verdict, Verdict::Failed(_)).then_some(host.judged)
    }

    /// What a copy may lack although it is recent enough.
    pub(crate) fn copy_defect(&self, record: &InstanceRecord) -> Option<Waiting> {
        let (copy, instance) = (record.copy.as_ref()?, record.instance.name.clone());
        if !copy.unprotected.is_empty() {
            return Some(Waiting::UnprotectedMounts { instance, mounts: copy.unprotected.clone() });
        }
        if !self.level.has(LevelRule::CopyEvidence) {
            return None;
        }

        if copy.is_uncompared {
            return Some(Waiting::CopyUncompared {
                instance,
                percent: copy.verifying.and_then(|it| it.percent),
            });
        }
        copy.differing().map(|size| Waiting::CopyDiffers { instance, size })
    }

    /// The version of the node's mirror copy, if heartbeats in these epochs show that the node writes without its guard.
    ///
    /// The guard marks its heartbeats with the instance's epoch. The system's own agent sends 0, and a standby image uses no disk.
    pub(crate) fn unguarded_copy(
        &self,
        node: &NodeId,
        epochs: impl Iterator<Item = Epoch>,
    ) -> Option<LogIndex> {
        if !self.level.has(LevelRule::CopyEvidence) {
            return None;
        }

        let record = self.instance_with_guard(node)?;
        let copy = record.copy.as_ref().filter(|copy| !copy.is_void() || self.loss_max(record).is_none())?;

        // Whatever system runs from that disk, it is not the instance.
        if copy.fills_local_disk() {
            return None;
        }

        let epochs = Vec::from_iter(epochs.filter(|it| *it != Epoch::STANDBY));
        (!epochs.is_empty() && !epochs.contains(&record.epoch)).then_some(copy.version)
    }

    /// The node's instance, if its mirror copy counts only because the guard is believed to have seen every write.
    pub(crate) fn instance_that_needs_guard(&self, node: &NodeId) -> Option<&InstanceRecord> {
        if !self.level.has(LevelRule::CopyEvidence) {
            return None;
        }

        let record = self.instance_with_guard(node)?;
        let copy = record.copy.as_deref()?;

        let needs_guard = copy.was_whole && !copy.is_uncompared && !copy.fills_local_disk();
        needs_guard.then_some(record)
    }

    /// True if the cluster would not act on the node's silence, so that an operator may start another system there.
    pub(crate) fn is_left_to_operator(&self, host: &NodeRecord, now: Wall) -> bool {
        let acting = self.policy_of_node(&host.node.name).map(|(_, it)| &it.policy.acting);
        let is_shadow = acting.is_some_and(|it| it.mode_in(&it.hour(now)) == Mode::Shadow);
        let is_cancelled = matches!(host.withheld, Some(Waiting::CalledOff { .. }));

        !self.armed.armed || is_shadow || is_cancelled || self.may_be_silent(host)
    }

    /// The node's instance, unless the state of its copy must not change now.
    pub(crate) fn instance_with_guard(&self, node: &NodeId) -> Option<&InstanceRecord> {
        let record = self.served_by(self.nodes.get(node)?)?;
        (self.unverified().is_none() && self.plan_of_node(node).is_none()).then_some(record)
    }
}

fn behind(record: &InstanceRecord, older: RecoveryPoint) -> Waiting {
    Waiting::DiskBehind { instance: record.instance.name.clone(), as_of: older.as_of }
}

/// The copy of an instance's local disk (`disk_copy.rs`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DiskCopy {
    pub volume: Volume,
    /// The size of the disk.
    pub size: Bytes,
    /// The epoch in which the instance booted from its own disk. In later epochs it boots the copy's kernel.
    pub began: Epoch,
    pub stage: CopyStage,
    /// The log entry that set the stage. `since` is its time.
    pub version: LogIndex,
    pub since: Wall,
    pub was_whole: bool,
    /// The older state that a spare could start from while the copy is incomplete.
    pub older: Option<RecoveryPoint>,
    /// Sync progress: of the volume while it is being copied to, or of the local disk while the volume is whole.
    pub percent: Option<u8>,
    /// A fault, reported by the disk guard, that an operator must fix.
    pub trouble: Option<String>,
    /// Mount points and disks whose data a spare would not have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unprotected: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verifying: Option<PendingVerification>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified: Option<VerificationResult>,
    /// The start of the system in which the disk guard has last reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot: Option<BootId>,
    /// The disk may have writes that the leader knows nothing of: the node has restarted, its guard was absent, or the cluster was restored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_uncompared: bool,
    /// Automatic failover was off at the disk guard's last report, or has been off since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_left_to_operator: bool,
    /// A failover was aborted before it had restored the volume, so the instance's node has no data to start from.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unrestored: bool,
}

impl DiskCopy {
    /// True if all of the disk must be copied before the volume is whole.
    pub(crate) fn is_void(&self) -> bool {
        !self.was_whole && self.stage == CopyStage::Apart
    }

    /// True from a move until the new node's disk is complete. Meanwhile the volume holds the only data.
    fn fills_local_disk(&self) -> bool {
        self.stage == CopyStage::Whole && self.percent.is_some()
    }

    /// True if the volume's content is a state that the local disk had at some time.
    pub(crate) fn is_consistent(&self) -> bool {
        self.stage == CopyStage::Whole || self.older.is_some_and(|older| older.snapshot.is_none())
    }

    /// The size of the differences found by the last comparison, if there were any.
    pub(crate) fn differing(&self) -> Option<Bytes> {
        self.verified?.differing.filter(|size| *size > Bytes(0))
    }
}

impl fmt::Display for DiskCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.stage, self.older) {
            (CopyStage::Whole, _) if self.fills_local_disk() => {
                write!(f, "in sync; the local disk is being filled from it")
            }
            (CopyStage::Whole, _) if self.differing().is_some() => {
                write!(f, "in use, but differs from the disk")
            }
            (CopyStage::Whole, _) if self.is_uncompared => {
                write!(f, "waiting for a comparison with the disk")
            }
            (CopyStage::Whole, _) => write!(f, "in sync"),
            (CopyStage::Apart, Some(older)) => write!(f, "behind since {}", second(older.as_of)),
            (CopyStage::Apart, None) => write!(f, "incomplete, and waiting for its volume"),
            (CopyStage::Copying, Some(older)) => {
                write!(f, "behind since {}, and catching up", second(older.as_of))
            }
            (CopyStage::Copying, None) if self.was_whole => write!(f, "catching up"),
            (CopyStage::Copying, None) => write!(f, "being created"),
        }?;
        self.percent.map_or(Ok(()), |percent| write!(f, ", {percent} %"))
    }
}
