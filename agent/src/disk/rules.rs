//! Decides how the disk guard acts on the leader's orders. This module does no I/O, so the simulator uses it too.

use serde::{Deserialize, Serialize};
use vocabulary::{CopyStage, DiskOrders, Epoch, InstanceId, Mirror, NodeId};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskLabel {
    pub node: NodeId,
    /// The instance and epoch whose data the disk holds; `None` until the first boot with the disk guard.
    pub placed: Option<(InstanceId, Epoch)>,
    pub content: DiskContent,
    /// The volume left the mirror while this disk was complete, so the volume has no write that this disk lacks.
    #[serde(default)]
    pub is_detached: bool,
}

/// Whether writes continued without the local disk. Only the volume's superblock shows that, because a disk that dropped out and came back
/// looks unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    Current,
    Stale,
    /// The volume is unreachable.
    Unknown,
    /// The volume is unreachable, and an operator accepts the loss of the writes that only the volume has.
    Approved,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskContent {
    /// The local disk is complete, and nothing is known about how the volume differs from it.
    Own,
    /// The local disk is complete, and the mirror's bitmap says where the volume differs.
    Mirrored,
    /// The local disk is incomplete: the volume has the data.
    Filling,
}

/// How the system disk is assembled before it is mounted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartMode {
    /// From the local disk alone.
    Alone(DiskContent),
    /// From both the local disk and the volume.
    Mirrored,
    /// From the volume, while a local disk is filled.
    Fill,
    /// Wait until the volume is reachable.
    AwaitVolume,
    /// Wait until the leader has accepted this report.
    Report(Mirror),
    Refuse(&'static str),
}

/// True if [`start`] needs to know the disk's [`Freshness`].
pub fn may_be_stale(orders: &DiskOrders, label: &DiskLabel) -> bool {
    label.placed == Some((orders.instance.clone(), orders.epoch))
        && label.content == DiskContent::Mirrored
        && !label.is_detached
        && orders.volume.is_some()
}

/// Chooses how to assemble the system disk at boot. `is_spare` means that a standby image has started this kernel from the volume.
pub fn start(
    orders: &DiskOrders,
    label: Option<&DiskLabel>,
    freshness: Freshness,
    is_spare: bool,
) -> StartMode {
    let placed = Some((orders.instance.clone(), orders.epoch));
    let content = match label.filter(|label| may_be_stale(orders, label)).map(|_| freshness) {
        // A stale disk needs the volume in every copy stage: the disk may have dropped out just after the guard requested permission to
        // detach.
        Some(Freshness::Stale) => return StartMode::Mirrored,
        Some(Freshness::Unknown) => return StartMode::AwaitVolume,
        // The volume's superblock may count as the newer one, so copy everything again.
        Some(Freshness::Approved) => Some(DiskContent::Own),
        Some(Freshness::Current) | None => {
            label.filter(|label| label.placed == placed).map(|label| label.content)
        }
    };
    match (content, orders.stage) {
        (Some(DiskContent::Mirrored), CopyStage::Whole) => StartMode::Mirrored,
        (Some(DiskContent::Mirrored), CopyStage::Apart) => StartMode::Alone(DiskContent::Mirrored),
        // An in-sync report from an earlier boot may still be in flight. Report `Detached` first, so that the copy stage advances and the
        // old report becomes invalid.
        (Some(DiskContent::Mirrored), CopyStage::Copying) => StartMode::Report(Mirror::Detached),
        (Some(DiskContent::Own), _) if orders.was_whole || orders.stage != CopyStage::Apart => {
            StartMode::Report(Mirror::Unguarded)
        }
        (Some(DiskContent::Own), _) => StartMode::Alone(DiskContent::Own),
        (Some(DiskContent::Filling) | None, CopyStage::Whole) if is_spare => StartMode::Fill,
        (None, _)
            if !orders.was_whole
                && !is_spare
                && label.is_some_and(|it| it.content != DiskContent::Filling) =>
        {
            if orders.stage == CopyStage::Apart {
                StartMode::Alone(DiskContent::Own)
            } else {
                StartMode::Report(Mirror::Detached)
            }
        }
        (Some(DiskContent::Filling) | None, _) if is_spare => StartMode::Refuse(
            "neither a local disk nor the volume has the instance's data; restore it from a backup",
        ),
        (Some(DiskContent::Filling) | None, _) => StartMode::Refuse(
            "this disk is not known to have the instance's newest data. If the instance last ran from it without the guard, boot once with \
             ha.disk=off and let ha-agent.service run; otherwise boot from the network, or run `hactl instance evacuate`",
        ),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MirrorAction {
    /// Bring the volume up to date, and make writes wait for it.
    Attach,
    /// Let writes continue without the volume.
    Detach,
}

/// What the guard has to do before it reports again.
pub fn next_action(stage: CopyStage, mirror: Mirror) -> Option<MirrorAction> {
    match (stage, mirror) {
        (CopyStage::Apart, Mirror::Copying { .. } | Mirror::InSync | Mirror::Stalled) => {
            Some(MirrorAction::Detach)
        }
        (CopyStage::Copying, Mirror::Ready) => Some(MirrorAction::Attach),
        (_, _) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vocabulary::LogIndex;

    fn orders(stage: CopyStage, was_whole: bool) -> DiskOrders {
        let instance = "web".parse().unwrap();
        DiskOrders {
            instance,
            epoch: Epoch(2),
            version: LogIndex(9),
            stage,
            was_whole,
            volume: "web-disk-7".parse().ok(),
            verify: None,
        }
    }

    fn label(epoch: u64, content: DiskContent) -> DiskLabel {
        let placed = Some(("web".parse().unwrap(), Epoch(epoch)));
        DiskLabel { node: "n1".parse().unwrap(), placed, content, is_detached: false }
    }

    #[test]
    fn a_disk_that_may_have_dropped_out_does_not_start_alone() {
        let attached = label(2, DiskContent::Mirrored);
        for stage in [CopyStage::Apart, CopyStage::Copying, CopyStage::Whole] {
            let start = |freshness| start(&orders(stage, true), Some(&attached), freshness, false);
            assert_eq!(
                [Freshness::Unknown, Freshness::Stale, Freshness::Approved].map(start),
                [StartMode::AwaitVolume, StartMode::Mirrored, StartMode::Report(Mirror::Unguarded)]
            );
        }
        let detached = DiskLabel { is_detached: true, ..attached };
        assert_eq!(
            start(&orders(CopyStage::Apart, true), Some(&detached), Freshness::Unknown, false),
            StartMode::Alone(DiskContent::Mirrored)
        );
    }

    #[test]
    fn a_label_of_the_second_release_is_read() {
        let text = r#"{"node":"n1","placed":["web",2],"content":"mirrored"}"#;
        assert_eq!(serde_json::from_str::<DiskLabel>(text).unwrap(), label(2, DiskContent::Mirrored));
    }

    #[test]
    fn a_disk_of_an_earlier_placement_never_serves_and_only_a_spare_overwrites_it() {
        for content in [DiskContent::Own, DiskContent::Mirrored, DiskContent::Filling] {
            for stage in [CopyStage::Apart, CopyStage::Copying, CopyStage::Whole] {
                let start = |is_spare| {
                    start(&orders(stage, true), Some(&label(1, content)), Freshness::Current, is_spare)
                };
                assert!(matches!(start(false), StartMode::Refuse(_)));
                assert_eq!(start(true) == StartMode::Fill, stage == CopyStage::Whole);
            }
        }
    }

    #[test]
    fn a_disk_that_was_written_without_the_guard_voids_its_copy_first() {
        let own = label(2, DiskContent::Own);
        assert_eq!(
            start(&orders(CopyStage::Whole, true), Some(&own), Freshness::Current, false),
            StartMode::Report(Mirror::Unguarded)
        );
        assert_eq!(
            start(&orders(CopyStage::Apart, false), Some(&own), Freshness::Current, false),
            StartMode::Alone(DiskContent::Own)
        );
    }
}
