//! The gates: conditions for starting a failover. The planner enforces them, and the coverage forecast evaluates them.
//!
//! The planner checks the gates in sequence, and commits only the reason of the first closed gate. So in the record of a refusal, earlier
//! gates are open. A later gate has a status only if the replicated state alone determines it.

use crate::model::{Cause, Gate, OWNERS_ORDER, Waiting};
use crate::policy::{After, Brakes, Mode};
use crate::preflight::fence_readiness::unfenceable;
use crate::preflight::power_need::{PowerNeed, power_needs};
use crate::preflight::readiness::{TroubleLookup, lacks};
use crate::rules::limits::{FailureCounts, Limits};
use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState};
use Trigger::{Failure, Operator, Owner, SpareFailed};
use serde::Serialize;
use std::cmp::Ordering;
use utoipa::ToSchema;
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
            Cause::Silent
            | Cause::PowerOff
            | Cause::ReportedDown
            | Cause::DegradedTooLong
            | Cause::ServiceFailed => Failure,
        }
    }
}

pub(crate) struct GateInput<'a> {
    pub(crate) state: &'a ClusterState,
    pub(crate) counts: &'a FailureCounts<'a>,
    pub(crate) trigger: Trigger,
    /// The instance to move; `None` if the node is only to be fenced.
    pub(crate) instance: Option<&'a InstanceRecord>,
    pub(crate) from: &'a NodeRecord,
    pub(crate) brakes: &'a Brakes,
    /// True for a forecast, in which the node has not failed yet. A forecast ignores short-lived conditions. It also ignores whether the
    /// cluster is armed, which is reported once for the whole cluster.
    pub(crate) is_forecast: bool,
}

struct GateRule {
    name: &'static str,
    applies_to: &'static [Trigger],
    /// Returns the gate's finding, if that is worth recording.
    check: fn(&GateInput) -> Result<Option<String>, Waiting>,
}

/// The gates that are checked before the fencing limits.
const GATES: [GateRule; 4] = [
    GateRule {
        name: "order",
        applies_to: &[Owner, Operator],
        check: |input| {
            Ok(Some(if input.trigger == Owner {
                OWNERS_ORDER.to_owned()
            } else {
                Cause::Ordered.to_string()
            }))
        },
    },
    GateRule {
        name: "armed",
        applies_to: &[Failure, SpareFailed],
        check: |input| match &input.state.armed {
            armed if armed.armed || input.is_forecast => Ok(Some(format!("by {}", armed.order.by))),
            disarmed => Err(Waiting::Disarmed { reason: disarmed.order.reason.clone() }),
        },
    },
    GateRule {
        name: "maintenance",
        applies_to: &[Failure, SpareFailed, Owner],
        check: |GateInput { from, .. }| match &from.maintenance {
            Some(order) => {
                Err(Waiting::Maintenance { node: from.node.name.clone(), reason: order.reason.clone() })
            }
            None => Ok(Some("none".to_owned())),
        },
    },
    GateRule {
        name: "seen running",
        applies_to: &[Failure],
        check: |input| match input.instance.filter(|record| record.is_new) {
            Some(record) => Err(Waiting::NotSeenRunning { node: record.node.clone() }),
            None => Ok(None),
        },
    },
];

/// Returns each gate's finding, or the reason of the first closed gate.
pub(crate) fn pass(input: &GateInput) -> Result<Vec<Gate>, Waiting> {
    let applicable = GATES.iter().filter(|row| row.applies_to.contains(&input.trigger));
    let gate =
        |row: &GateRule| Ok((row.check)(input)?.map(|found| Gate { name: row.name.to_owned(), found }));
    let mut gates: Vec<Gate> =
        applicable.filter_map(|row| gate(row).transpose()).collect::<Result<_, _>>()?;
    let GateInput { state, counts, trigger, instance, from, brakes, is_forecast } = *input;
    let hold = matches!(trigger, Failure | SpareFailed)
        .then(|| if is_forecast { counts.hold_with(from, brakes) } else { counts.hold(brakes) });
    let in_flight = if is_forecast { counts.in_trouble } else { counts.in_flight };
    gates.extend(Limits { hold, settles: counts.settles, in_flight, begun: counts.begun }.pass(brakes)?);
    instance.and_then(|record| state.move_blocker(record, from)).map_or(Ok(gates), Err)
}

/// Why a failover would begin but not complete. `levels` is the result of the node's fence check, if the node would be fenced.
pub(crate) fn failing_step(
    state: &ClusterState,
    record: &InstanceRecord,
    from: &NodeRecord,
    levels: Option<&[DeviceCheck]>,
    trouble: TroubleLookup,
) -> Option<Waiting> {
    let (instance, node) = (&record.instance, from.node.name.clone());
    let fence = |levels| {
        let fencing = &state.policies.get(&record.policy)?.policy.fencing;
        let isolable = !instance.volumes.is_empty()
            || !from.node.ports.is_empty()
            || state.protects_disk(record)
            || instance.is_held();
        // The other needs have more precise reasons below.
        let needs_power = || {
            let needs = power_needs(state, record, &|_| None, || state.warm_spare_for(record).is_some());
            needs.iter().any(|need| *need != PowerNeed::NothingToIsolate)
        };
        if from.node.fencing.is_empty() && needs_power() {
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

/// The gates, in the sequence in which `PlanContext::decide` checks them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum GateName {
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

/// The status of one gate when a failover was withheld.
#[derive(Debug, Serialize, ToSchema)]
pub struct GateStatus {
    name: GateName,
    /// Whether the gate is open. `None` if only the leader could evaluate this gate, and the leader stopped at an earlier gate.
    open: Option<bool>,
    /// The policy's limit, if the gate has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<u32>,
}

fn closed_by(reason: &Waiting) -> Option<GateName> {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other reasons are of no gate")]
    Some(match reason {
        Waiting::Disarmed { .. } => GateName::Armed,
        Waiting::Maintenance { .. } => GateName::Maintenance,
        Waiting::Hold { .. } | Waiting::HoldSettles { .. } => GateName::Hold,
        Waiting::FencesInFlight { .. } => GateName::FencesInFlight,
        Waiting::FencesPer10Min { .. } => GateName::FencesPer10Min,
        Waiting::FirstHeartbeat { .. } | Waiting::PartnerReturned { .. } => GateName::Starting,
        Waiting::NoDiskCopy { .. } | Waiting::DiskBehind { .. } | Waiting::UnprotectedMounts { .. } => {
            GateName::Disk
        }
        Waiting::NoFittingSpare { .. } => GateName::Spare,
        Waiting::Shadow { .. } | Waiting::Approval { .. } | Waiting::OutsideWindow { .. } => GateName::Mode,
        Waiting::QuorumNeeds { .. } | Waiting::HandsOver { .. } => GateName::Quorum,
        _ => return None,
    })
}

pub(crate) fn of_refusal(
    state: &ClusterState,
    record: &NodeRecord,
    reason: &Waiting,
    at: Wall,
) -> Vec<GateStatus> {
    let node = &record.node.name;
    let (Some(closed), Some((_, policy))) = (closed_by(reason), state.policy_of_node(node)) else {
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
        (GateName::Armed, Some(state.armed.armed), None),
        (GateName::Maintenance, Some(record.maintenance.is_none()), None),
        (GateName::Hold, None, Some(brakes.hold_above_failed)),
        (GateName::FencesInFlight, Some(state.fences_in_flight() < in_flight_max), Some(in_flight_max)),
        (GateName::FencesPer10Min, None, Some(brakes.fences_per_10min_max)),
        (GateName::Starting, None, None),
        (GateName::Disk, None, None),
        (GateName::Spare, None, None),
        (GateName::Mode, Some(may_act), None),
    ];
    let is_ordered = matches!(record.state, NodeState::Quarantined { .. })
        || state.instance_on(node).is_some_and(|it| it.evacuate.is_some());
    let stops_orders = |name| {
        matches!(
            name,
            GateName::FencesInFlight
                | GateName::FencesPer10Min
                | GateName::Disk
                | GateName::Spare
                | GateName::Quorum
        )
    };
    let checked = |(name, by_state, limit): (GateName, _, _)| {
        let open = match name.cmp(&closed) {
            Ordering::Less => Some(true),
            Ordering::Equal => Some(false),
            Ordering::Greater => by_state,
        };
        (!is_ordered || stops_orders(name) || name == closed).then_some(GateStatus { name, open, limit })
    };
    let quorum = state.member_on(node).map(|_| (GateName::Quorum, None, None));
    let gates = gates.into_iter().filter(|(name, ..)| has_disk || *name != GateName::Disk);
    gates.chain(quorum).filter_map(checked).collect()
}
