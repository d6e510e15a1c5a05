//! The gates: all conditions for beginning a failover, in the sequence in which they are checked.
//!
//! The planner passes every gate of the table. The coverage forecast passes those that the state alone decides, and the replay of a
//! policy only the limits.

pub(crate) mod refusal;

use crate::model::{Cause, Gate, GateLabel, GateName, OWNERS_ORDER, Waiting};
use crate::policy::Brakes;
use crate::rules::limits::{FailureCounts, Limits};
use crate::state::{ClusterState, InstanceRecord, NodeRecord};
use Trigger::{Failure, Operator, Owner, SpareFailed};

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
            Cause::Ordered if record.evacuate.as_ref().is_some_and(|it| it.order.by.is_owner()) => Owner,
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

/// What an open gate has found that is worth recording, or why the gate is closed.
pub(crate) type Passage = Result<Vec<Gate>, Waiting>;

struct GateRule {
    name: GateName,
    applies_to: &'static [Trigger],
    check: CheckedBy,
}

enum CheckedBy {
    State(fn(&GateInput) -> Passage),
    Limit(fn(&Limits, &Brakes) -> Passage),
    /// The check needs the leader's observations or its choice of a spare (`planner/decision.rs`).
    Leader,
}

const ALL: &[Trigger] = &[Failure, SpareFailed, Owner, Operator];
const AUTOMATIC: &[Trigger] = &[Failure, SpareFailed];

const fn gate(name: GateName, applies_to: &'static [Trigger], check: CheckedBy) -> GateRule {
    GateRule { name, applies_to, check }
}

const GATES: &[GateRule] = &[
    // No operator has cancelled this very failover.
    gate(GateName::NotCancelled, ALL, CheckedBy::Leader),
    // No outage of the network or the storage explains the failure.
    gate(GateName::Dependencies, ALL, CheckedBy::Leader),
    gate(GateName::Order, &[Owner, Operator], CheckedBy::State(record_order)),
    gate(GateName::Armed, AUTOMATIC, CheckedBy::State(check_armed)),
    gate(GateName::Maintenance, &[Failure, SpareFailed, Owner], CheckedBy::State(check_maintenance)),
    gate(GateName::SeenRunning, &[Failure], CheckedBy::State(check_seen_running)),
    gate(GateName::Hold, AUTOMATIC, CheckedBy::Limit(Limits::check_failed_nodes)),
    gate(GateName::FencesInFlight, ALL, CheckedBy::Limit(Limits::check_in_flight)),
    gate(GateName::FencesPer10Min, ALL, CheckedBy::Limit(Limits::check_begun)),
    gate(GateName::PartsFree, ALL, CheckedBy::State(check_parts_free)),
    // The node has had its time to come up.
    gate(GateName::Starting, &[Failure], CheckedBy::Leader),
    // The spare can start from data that the policy or an operator accepts.
    gate(GateName::Disk, ALL, CheckedBy::Leader),
    // A node that still works is left only if no step is known to fail.
    gate(GateName::Finish, ALL, CheckedBy::Leader),
    // Never closed: it records the instance's condition.
    gate(GateName::Instance, ALL, CheckedBy::Leader),
    gate(GateName::Spare, ALL, CheckedBy::Leader),
    // The two servers of a pair are not in the same outage.
    gate(GateName::Partner, &[Failure], CheckedBy::Leader),
    // The policy's mode and windows let the cluster act.
    gate(GateName::Mode, &[Failure], CheckedBy::Leader),
    // Late, so that the leader does not hand over for a failover that cannot begin.
    gate(GateName::Quorum, ALL, CheckedBy::Leader),
    // The reports that blame the node for a fault are fresh.
    gate(GateName::Fault, ALL, CheckedBy::Leader),
];

/// Passes every gate that applies, and returns their findings or the reason of the first closed one.
pub(crate) fn pass_all(input: &GateInput, check_by_leader: &dyn Fn(GateName) -> Passage) -> Passage {
    let limits = input.limits();

    let mut findings = vec![];
    for rule in GATES.iter().filter(|rule| rule.applies_to.contains(&input.trigger)) {
        findings.extend(match rule.check {
            CheckedBy::State(check) => check(input)?,
            CheckedBy::Limit(check) => check(&limits, input.brakes)?,
            CheckedBy::Leader => check_by_leader(rule.name)?,
        });
    }
    Ok(findings)
}

/// Passes the gates that the state and the limits decide.
pub(crate) fn pass(input: &GateInput) -> Passage {
    pass_all(input, &|_| Ok(vec![]))
}

/// Passes only the limits on fencing, as for a failed node.
pub(crate) fn pass_limits(limits: &Limits, brakes: &Brakes) -> Result<(), Waiting> {
    for rule in GATES {
        if let CheckedBy::Limit(check) = rule.check {
            check(limits, brakes)?;
        }
    }
    Ok(())
}

impl GateInput<'_> {
    fn limits(&self) -> Limits {
        let GateInput { counts, from, brakes, is_forecast, .. } = *self;

        Limits {
            failed_nodes: if is_forecast { counts.hold_with(from, brakes) } else { counts.hold(brakes) },
            settles: counts.settles,
            in_flight: if is_forecast { counts.in_trouble } else { counts.in_flight },
            begun: counts.begun,
        }
    }
}

fn record_order(input: &GateInput) -> Passage {
    let found = if input.trigger == Owner { OWNERS_ORDER.to_owned() } else { Cause::Ordered.to_string() };
    Ok(vec![Gate::new(GateLabel::Order, found)])
}

fn check_armed(input: &GateInput) -> Passage {
    let switch = &input.state.armed;
    if !switch.armed && !input.is_forecast {
        return Err(Waiting::Disarmed { reason: switch.order.reason.clone() });
    }
    Ok(vec![Gate::new(GateLabel::Armed, format!("by {}", switch.order.by))])
}

fn check_maintenance(GateInput { from, .. }: &GateInput) -> Passage {
    match &from.maintenance {
        Some(order) => {
            Err(Waiting::Maintenance { node: from.node.name.clone(), reason: order.reason.clone() })
        }
        None => Ok(vec![Gate::new(GateLabel::Maintenance, "none")]),
    }
}

/// The inventory may name the wrong node for a new instance.
fn check_seen_running(input: &GateInput) -> Passage {
    match input.instance.filter(|record| record.is_new) {
        Some(record) => Err(Waiting::NotSeenRunning { node: record.node.clone() }),
        None => Ok(vec![]),
    }
}

/// No other node has a volume, an address or a unit of the instance.
fn check_parts_free(input: &GateInput) -> Passage {
    match input.instance.and_then(|record| input.state.move_blocker(record, input.from)) {
        Some(reason) => Err(reason),
        None => Ok(vec![]),
    }
}
