//! Verifies that a disk copy in the stage `Whole` really is complete: compares it with the local disk, and tracks mounts that the mirror
//! does not cover. Part of `apply`, from cluster level 3 on.

use crate::apply::events::{Events, about_instance, about_node};
use crate::apply::{instance_key, not_found};
use crate::event::EventKind;
use crate::model::disk_verification::{PendingVerification, VerificationResult};
use crate::model::{Rejected, Verdict};
use crate::policy::window::Window;
use crate::state::{ClusterState, DiskCopy, Order};
use crate::util::text::printable;
use vocabulary::*;

impl DiskCopy {
    /// Records the disk guard's check results. Orders a comparison after a restart, or if one of `windows` is open and no comparison
    /// has finished since it opened.
    pub(super) fn record_checks(
        &mut self,
        report: &DiskReport,
        windows: &[Window],
        verdict: &Verdict,
        index: LogIndex,
        at: Wall,
    ) {
        self.record_boot(report);

        let is_in_sync = self.stage == CopyStage::Whole && report.mirror == Mirror::InSync;
        let is_due = |open_for: Millis| self.verified.is_none_or(|last| at.since(last.at) > open_for);
        let is_window_due = windows.iter().filter_map(|window| window.open_for(at)).any(is_due);

        // If only the guard's heartbeats are blocked, each comparison would be followed by the next.
        let is_guard_back = self.is_uncompared && !matches!(verdict, Verdict::Failed(_));
        let is_due = is_in_sync && (is_guard_back || is_window_due);
        let scheduled =
            PendingVerification { order: VerifyOrder { id: index, repair: false }, percent: None };
        let checks = report.checks.as_ref();
        if let Some(mounts) = checks.and_then(|checks| checks.unprotected.as_ref()) {
            let bounded = |mount: &String| printable(&mount.chars().take(TEXT_MAX).collect::<String>());
            self.unprotected = mounts.iter().take(MOUNTS_REPORTED_MAX).map(bounded).collect();
        }
        let Some(PendingVerification { order, .. }) =
            self.verifying.take().or_else(|| is_due.then_some(scheduled))
        else {
            return;
        };
        let result = |differing| Some(VerificationResult { id: order.id, at, differing });
        match checks.map(|checks| checks.comparison.filter(|(id, _)| *id == order.id).map(|(_, it)| it)) {
            None if is_in_sync => (self.verified, self.is_uncompared) = (result(None), false),
            Some(Some(DiskComparison::Done { differing })) => {
                self.verified = result(Some(differing));

                // The system has run from the local disk since its start, so where they differ, the copy is wrong.
                let needs_repair = self.is_uncompared && differing > Bytes(0) && !order.repair;
                let repair =
                    PendingVerification { order: VerifyOrder { id: index, repair: true }, percent: None };
                self.verifying = needs_repair.then_some(repair);
                self.is_uncompared = needs_repair;
            }
            Some(Some(DiskComparison::Running { percent })) => {
                self.verifying = Some(PendingVerification { order, percent: Some(percent.min(100)) });
            }
            None | Some(None) => self.verifying = Some(PendingVerification { order, percent: None }),
        }
    }

    /// A copy needs no comparison after a restart if it is made anew, or if the local disk is filled from it.
    fn record_boot(&mut self, report: &DiskReport) {
        let Some(boot) = report.checks.as_ref().and_then(|it| it.boot) else { return };
        let has_restarted = self.boot.replace(boot).is_some_and(|last| last != boot);
        let starts_from_disk = !matches!(report.mirror, Mirror::Filling { .. });

        self.is_uncompared |= has_restarted && self.was_whole && starts_from_disk;
    }

    /// Pushes the events for the changes made by [`DiskCopy::record_checks`].
    pub(super) fn push_check_events(
        &self,
        before: &DiskCopy,
        events: &mut Events,
        name: &InstanceId,
        node: &NodeId,
    ) {
        let about = [about_instance(name), about_node(node)];
        if let Some(result) = self.verified.filter(|_| self.verified != before.verified) {
            let kind = EventKind::DiskVerified {
                instance: name.clone(),
                node: node.clone(),
                differing: result.differing,
            };
            events.push(&about, kind, format!("{name}: {result}"));
        }
        if self.unprotected != before.unprotected {
            let text = match self.unprotected.as_slice() {
                [] => format!("the mirror copy of {name}'s disk covers all mounts"),
                mounts => format!("the mirror copy of {name}'s disk does not cover {}", mounts.join(", ")),
            };
            let kind = EventKind::DiskMountsChanged {
                instance: name.clone(),
                node: node.clone(),
                unprotected: self.unprotected.clone(),
            };
            events.push(&about, kind, text);
        }
    }
}

impl ClusterState {
    pub(in crate::apply) fn verify_disk(
        &mut self,
        events: &mut Events,
        name: &InstanceId,
        repair: bool,
        Order { by, reason, .. }: &Order,
    ) -> Result<(), Rejected> {
        let refuse = |why: String| Err(Rejected::BadValue { what: instance_key(name), why });
        if let Some(plan) = self.plan_of_instance(name) {
            return refuse(format!("failover {} is moving it; try again afterwards", plan.id));
        }
        let record = self.instances.get_mut(name).ok_or_else(|| not_found("instance", name))?;
        let node = &record.node;
        let Some(copy) = record.copy.as_deref_mut() else {
            return refuse("its local disk has no mirror copy; see disks.loss_max".to_owned());
        };
        if let Some(running) = copy.verifying {
            return refuse(format!("a comparison is ordered already ({running})"));
        }
        copy.verifying =
            Some(PendingVerification { order: VerifyOrder { id: events.index, repair }, percent: None });
        let what = if repair { "a repair" } else { "a comparison" };

        let text = format!("{by} requested {what} of the mirror copy of {name}'s disk: {reason}");
        let kind = EventKind::DiskVerifyRequested {
            by: by.clone(),
            instance: name.clone(),
            node: node.clone(),
            repair,
            reason: reason.to_owned(),
        };
        events.push(&[about_instance(name), about_node(node)], kind, text);
        Ok(())
    }
}
