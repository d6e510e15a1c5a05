//! The gates before a failover. The planner obeys them, and the coverage asks them what would happen.
//!
//! The planner passes them in order and commits only the first closed one. So for the record of a refusal, those before it were
//! open, and of those behind it there is what the state alone can tell.

use crate::brake::{HOLD_SETTLES, Standing, at_a_time, per_10min};
use crate::fence_readiness::unfenceable;
use crate::plan::{Cause, Gate, OWNERS_ORDER, unrevocable};
use crate::policy::{After, Brakes, Mode};
use crate::readiness::{Trouble, lacks};
use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState};
use crate::waiting::Waiting;
use Trigger::{Failure, Operator, Owner, SpareFailed};
use serde::Serialize;
use std::cmp::Ordering;
use vocabulary::{DeviceCheck, Wall};

/// Who or what asks for a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    Failure,
    /// The spare of a running failover has not started.
    SpareFailed,
    Owner,
    Operator,
}

impl Trigger {
    pub(crate) fn of(record: &InstanceRecord, cause: &Cause) -> Trigger {
        match cause {
            Cause::Ordered if record.evacuate.as_ref().is_some_and(|it| it.order.is_owners()) => Owner,
            Cause::Ordered => Operator,
            Cause::DidNotStart => SpareFailed,
            Cause::Silent | Cause::PowerOff | Cause::Gasped | Cause::GrayTooLong | Cause::ServiceFailed => {
                Failure
            }
        }
    }
}

pub(crate) struct Case<'a> {
    pub(crate) state: &'a ClusterState,
    pub(crate) standing: &'a Standing<'a>,
    pub(crate) trigger: Trigger,
    /// `None`: the node is only fenced.
    pub(crate) instance: Option<&'a InstanceRecord>,
    pub(crate) from: &'a NodeRecord,
    pub(crate) brakes: &'a Brakes,
    /// The node has not failed yet. What passes within moments does not count then, and arming is reported once for all.
    pub(crate) is_forecast: bool,
}

struct Row {
    name: &'static str,
    stops: &'static [Trigger],
    /// What was found, if that is worth recording.
    check: fn(&Case) -> Result<Option<String>, Waiting>,
}

const ANY: &[Trigger] = &[Failure, SpareFailed, Owner, Operator];

/// The gates that depend on no spare.
const ROWS: [Row; 8] = [
    Row {
        name: "order",
        stops: &[Owner, Operator],
        check: |case| {
            Ok(Some(if case.trigger == Owner { OWNERS_ORDER.to_owned() } else { Cause::Ordered.to_string() }))
        },
    },
    Row {
        name: "armed",
        stops: &[Failure, SpareFailed],
        check: |case| match &case.state.armed {
            armed if armed.armed || case.is_forecast => Ok(Some(format!("by {}", armed.order.by))),
            disarmed => Err(Waiting::Disarmed { reason: disarmed.order.reason.clone() }),
        },
    },
    Row {
        name: "maintenance",
        stops: &[Failure, SpareFailed, Owner],
        check: |Case { from, .. }| match &from.maintenance {
            Some(order) => {
                Err(Waiting::Maintenance { node: from.node.name.clone(), reason: order.reason.clone() })
            }
            None => Ok(Some("none".to_owned())),
        },
    },
    Row {
        name: "seen running",
        stops: &[Failure],
        check: |case| match case.instance.filter(|record| record.is_new) {
            Some(record) => Err(Waiting::NotSeenRunning { node: record.node.clone() }),
            None => Ok(None),
        },
    },
    Row {
        name: "hold",
        stops: &[Failure, SpareFailed],
        check: |Case { standing, brakes, from, is_forecast, .. }| {
            let found = if *is_forecast { standing.hold_with(from, brakes) } else { standing.hold(brakes) }?;
            if standing.settles { Err(Waiting::HoldSettles { after: HOLD_SETTLES }) } else { Ok(Some(found)) }
        },
    },
    Row {
        name: "fences in flight",
        stops: ANY,
        check: |Case { standing, brakes, is_forecast, .. }| {
            let now = if *is_forecast { standing.in_trouble } else { standing.in_flight };
            at_a_time(now, brakes).map(|()| Some(format!("{now} (limit {})", brakes.fences_in_flight_max)))
        },
    },
    Row {
        name: "fences in ten minutes",
        stops: ANY,
        check: |Case { standing: Standing { begun, .. }, brakes, .. }| {
            per_10min(*begun, brakes)
                .map(|()| Some(format!("{begun} (limit {})", brakes.fences_per_10min_max)))
        },
    },
    Row {
        name: "held elsewhere",
        stops: ANY,
        check: |case| {
            case.instance.and_then(|record| case.state.held_elsewhere(record)).map_or(Ok(None), Err)
        },
    },
];

/// What each gate has found, or the reason of the first that is closed.
pub(crate) fn pass(case: &Case) -> Result<Vec<Gate>, Waiting> {
    let asked = ROWS.iter().filter(|row| row.stops.contains(&case.trigger));
    let gate = |row: &Row| Ok((row.check)(case)?.map(|found| Gate { name: row.name.to_owned(), found }));
    asked.filter_map(|row| gate(row).transpose()).collect()
}

/// Why a failover would begin and not get through. `levels`: what the check of the node's fence devices has found, if it is fenced.
pub(crate) fn failing_step(
    state: &ClusterState,
    record: &InstanceRecord,
    from: &NodeRecord,
    levels: Option<&[DeviceCheck]>,
    trouble: Trouble,
) -> Option<Waiting> {
    let (instance, node) = (&record.instance, from.node.name.clone());
    let fence = |levels| {
        let fencing = &state.policies.get(&record.policy)?.policy.fencing;
        let isolable = !instance.volumes.is_empty()
            || !from.node.ports.is_empty()
            || state.protects_disk(record)
            || instance.is_held();
        let needs_power =
            fencing.isolation_alone == After::Never || !unrevocable(&state.providers, instance).is_empty();
        if from.node.fencing.is_empty() && needs_power {
            let last = Some("it has no fence device".to_owned());
            Some(Waiting::PowerProofMissing { node, last, isolation_alone: After::Never })
        } else if !isolable && !fencing.power_alone {
            Some(Waiting::NothingToIsolate { node })
        } else {
            unfenceable(state, &node, levels, trouble)
        }
    };
    levels.and_then(fence).or_else(|| lacks(instance, &from.node, trouble))
}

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
        Waiting::NoDiskCopy { .. } | Waiting::DiskBehind { .. } | Waiting::UnprotectedMounts { .. } => {
            Name::Disk
        }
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
