//! The gates before a failover, as the record of a refusal lists them. Part of `apply`.
//!
//! The planner passes them in order and commits only the first closed one. So those before it were open, and of those behind
//! it the record has what the state alone can tell.

use crate::policy::Mode;
use crate::state::{ClusterState, NodeRecord, NodeState};
use crate::waiting::Waiting;
use serde::Serialize;
use std::cmp::Ordering;
use vocabulary::Wall;

/// In the order of `Desk::decide`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Name {
    Armed,
    Maintenance,
    Hold,
    FencesInFlight,
    FencesPer10Min,
    Starting,
    Disk,
    Spare,
    Mode,
    Quorum,
}

#[derive(Debug, Serialize)]
pub(crate) struct Checked {
    name: Name,
    /// `None` if only the leader could have told, and it did not get there.
    open: Option<bool>,
    /// The policy's limit, if the gate has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<u32>,
}

fn closed_by(why: &Waiting) -> Option<Name> {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other reasons are of no gate")]
    Some(match why {
        Waiting::Disarmed { .. } => Name::Armed,
        Waiting::Maintenance { .. } => Name::Maintenance,
        Waiting::Hold { .. } | Waiting::HoldSettles { .. } => Name::Hold,
        Waiting::FencesInFlight { .. } => Name::FencesInFlight,
        Waiting::FencesPer10Min { .. } => Name::FencesPer10Min,
        Waiting::FirstHeartbeat { .. } => Name::Starting,
        Waiting::NoDiskCopy { .. } | Waiting::DiskBehind { .. } => Name::Disk,
        Waiting::NoFittingSpare { .. } => Name::Spare,
        Waiting::Shadow { .. } | Waiting::Approval { .. } | Waiting::OutsideWindow { .. } => Name::Mode,
        Waiting::QuorumNeeds { .. } | Waiting::HandsOver { .. } => Name::Quorum,
        _ => return None,
    })
}

pub(crate) fn of_refusal(state: &ClusterState, record: &NodeRecord, why: &Waiting, at: Wall) -> Vec<Checked> {
    let node = &record.node.name;
    let (Some(closed), Some((_, policy))) = (closed_by(why), state.policy_of_node(node)) else {
        return vec![];
    };
    let (brakes, acting) = (&policy.policy.brakes, &policy.policy.acting);
    let may_act = match acting.mode_in(&acting.hour(at)) {
        Mode::Automatic => true,
        Mode::Shadow => false,
        Mode::Approval => record.approved.is_some(),
    };
    let in_flight_max = brakes.fences_in_flight_max;
    let has_disk = state.instance_on(node).is_some_and(|it| state.protects_disk(it));
    let gates = [
        (Name::Armed, Some(state.armed.armed), None),
        (Name::Maintenance, Some(record.maintenance.is_none()), None),
        (Name::Hold, None, Some(brakes.hold_above_failed)),
        (Name::FencesInFlight, Some(state.fences_in_flight() < in_flight_max), Some(in_flight_max)),
        (Name::FencesPer10Min, None, Some(brakes.fences_per_10min_max)),
        (Name::Starting, None, None),
        (Name::Disk, None, None),
        (Name::Spare, None, None),
        (Name::Mode, Some(may_act), None),
    ];
    let is_ordered = matches!(record.state, NodeState::Quarantined { .. })
        || state.instance_on(node).is_some_and(|it| it.evacuate.is_some());
    let stops_orders = |name| {
        matches!(name, Name::FencesInFlight | Name::FencesPer10Min | Name::Disk | Name::Spare | Name::Quorum)
    };
    let checked = |(name, by_state, limit): (Name, _, _)| {
        let open = match name.cmp(&closed) {
            Ordering::Less => Some(true),
            Ordering::Equal => Some(false),
            Ordering::Greater => by_state,
        };
        (!is_ordered || stops_orders(name) || name == closed).then_some(Checked { name, open, limit })
    };
    let quorum = state.member_on(node).map(|_| (Name::Quorum, None, None));
    let gates = gates.into_iter().filter(|(name, ..)| has_disk || *name != Name::Disk);
    gates.chain(quorum).filter_map(checked).collect()
}
