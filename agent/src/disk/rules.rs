//! What the guard does with the leader's orders. No I/O: the simulator plays these, too.

use serde::{Deserialize, Serialize};
use vocabulary::{CopyStage, DiskOrders, Epoch, InstanceId, Mirror, NodeId};

/// What the guard has written on a local disk about it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Label {
    pub node: NodeId,
    /// Whose data it holds; `None` until its first guarded start.
    pub placed: Option<(InstanceId, Epoch)>,
    pub content: Content,
    /// The volume left the mirror while this disk was complete, so it has no write that this disk lacks.
    #[serde(default)]
    pub is_detached: bool,
}

/// Whether writes went on without the local disk. One that dropped out and has returned looks as it did before: only the volume's
/// superblock tells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    Current,
    Stale,
    /// The volume does not answer.
    Unknown,
    /// The same, and an operator accepts the loss of whatever only the volume has.
    Approved,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Content {
    /// Complete, and nothing is known about how the volume differs from it.
    Own,
    /// Complete, and the mirror's bitmap says where the volume differs.
    Mirrored,
    /// Incomplete: the volume has the data.
    Filling,
}

/// How the system's disk is put together before it is mounted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// From the local disk alone.
    Alone(Content),
    /// From both.
    Mirrored,
    /// From the volume, while a local disk is filled.
    Fill,
    /// Not before the volume answers.
    AwaitVolume,
    /// Not before the leader has taken this report.
    Report(Mirror),
    Refuse(&'static str),
}

/// True if [`start`] needs to know the disk's [`Freshness`].
pub fn may_be_stale(orders: &DiskOrders, label: &Label) -> bool {
    label.placed == Some((orders.instance.clone(), orders.epoch))
        && label.content == Content::Mirrored
        && !label.is_detached
        && orders.volume.is_some()
}

/// `is_spare`: a standby image has started this kernel from the volume.
pub fn start(orders: &DiskOrders, label: Option<&Label>, freshness: Freshness, is_spare: bool) -> Start {
    let placed = Some((orders.instance.clone(), orders.epoch));
    let content = match label.filter(|label| may_be_stale(orders, label)).map(|_| freshness) {
        // In every stage: the disk may have dropped out just after the guard had asked for leave.
        Some(Freshness::Stale) => return Start::Mirrored,
        Some(Freshness::Unknown) => return Start::AwaitVolume,
        // The volume's superblock may count as the newer one, so the copy is made anew.
        Some(Freshness::Approved) => Some(Content::Own),
        Some(Freshness::Current) | None => {
            label.filter(|label| label.placed == placed).map(|label| label.content)
        }
    };
    match (content, orders.stage) {
        (Some(Content::Mirrored), CopyStage::Whole) => Start::Mirrored,
        (Some(Content::Mirrored), CopyStage::Apart) => Start::Alone(Content::Mirrored),
        // An earlier life's report that the two are in sync may still be on its way; the next stage voids it.
        (Some(Content::Mirrored), CopyStage::Copying) => Start::Report(Mirror::Detached),
        (Some(Content::Own), _) if orders.was_whole || orders.stage != CopyStage::Apart => {
            Start::Report(Mirror::Unguarded)
        }
        (Some(Content::Own), _) => Start::Alone(Content::Own),
        (Some(Content::Filling) | None, CopyStage::Whole) if is_spare => Start::Fill,
        (None, _)
            if !orders.was_whole && !is_spare && label.is_some_and(|it| it.content != Content::Filling) =>
        {
            if orders.stage == CopyStage::Apart {
                Start::Alone(Content::Own)
            } else {
                Start::Report(Mirror::Detached)
            }
        }
        (Some(Content::Filling) | None, _) if is_spare => Start::Refuse(
            "neither a local disk nor the volume has the instance's data; restore it from a backup",
        ),
        (Some(Content::Filling) | None, _) => Start::Refuse(
            "this disk does not have the instance's newest data; boot from the network, or run `hactl instance evacuate`",
        ),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Move {
    /// Bring the volume up to date, and make writes wait for it.
    Attach,
    /// Let writes go on without the volume.
    Detach,
}

/// What the guard has to do before it reports again.
pub fn next_move(stage: CopyStage, mirror: Mirror) -> Option<Move> {
    match (stage, mirror) {
        (CopyStage::Apart, Mirror::Copying { .. } | Mirror::InSync | Mirror::Stalled) => Some(Move::Detach),
        (CopyStage::Copying, Mirror::Ready) => Some(Move::Attach),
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

    fn label(epoch: u64, content: Content) -> Label {
        let placed = Some(("web".parse().unwrap(), Epoch(epoch)));
        Label { node: "n1".parse().unwrap(), placed, content, is_detached: false }
    }

    #[test]
    fn a_disk_that_may_have_dropped_out_does_not_start_alone() {
        let attached = label(2, Content::Mirrored);
        for stage in [CopyStage::Apart, CopyStage::Copying, CopyStage::Whole] {
            let start = |freshness| start(&orders(stage, true), Some(&attached), freshness, false);
            assert_eq!(
                [Freshness::Unknown, Freshness::Stale, Freshness::Approved].map(start),
                [Start::AwaitVolume, Start::Mirrored, Start::Report(Mirror::Unguarded)]
            );
        }
        let detached = Label { is_detached: true, ..attached };
        assert_eq!(
            start(&orders(CopyStage::Apart, true), Some(&detached), Freshness::Unknown, false),
            Start::Alone(Content::Mirrored)
        );
    }

    #[test]
    fn a_label_of_the_second_release_is_read() {
        let text = r#"{"node":"n1","placed":["web",2],"content":"mirrored"}"#;
        assert_eq!(serde_json::from_str::<Label>(text).unwrap(), label(2, Content::Mirrored));
    }

    #[test]
    fn a_disk_of_an_earlier_placement_never_serves_and_only_a_spare_overwrites_it() {
        for content in [Content::Own, Content::Mirrored, Content::Filling] {
            for stage in [CopyStage::Apart, CopyStage::Copying, CopyStage::Whole] {
                let start = |is_spare| {
                    start(&orders(stage, true), Some(&label(1, content)), Freshness::Current, is_spare)
                };
                assert!(matches!(start(false), Start::Refuse(_)));
                assert_eq!(start(true) == Start::Fill, stage == CopyStage::Whole);
            }
        }
    }

    #[test]
    fn a_disk_that_was_written_without_the_guard_voids_its_copy_first() {
        let own = label(2, Content::Own);
        assert_eq!(
            start(&orders(CopyStage::Whole, true), Some(&own), Freshness::Current, false),
            Start::Report(Mirror::Unguarded)
        );
        assert_eq!(
            start(&orders(CopyStage::Apart, false), Some(&own), Freshness::Current, false),
            Start::Alone(Content::Own)
        );
    }
}
