//! The gates: all conditions for beginning a failover and for cutting a node's power, in the sequence in which they are checked.
//!
//! A row names its function, and the triggers that it applies to. The planner passes the table to begin a failover, to give up a clean
//! stop, and before each step of a fence. The coverage passes it for a failure that has not happened, and the replay of a policy passes
//! the limits. `apply` does not rely on any of them: it checks again what the state shows.

pub(crate) mod checks;
pub(crate) mod refusal;
mod state_checks;

use crate::model::{Cause, Gate, GateName, Waiting};
use crate::policy::Brakes;
use crate::rules::limits::Limits;
use crate::state::node::neighbours::Clearance;
use crate::state::{ClusterState, InstanceRecord, NodeRecord};
use Check::{Failover, Limit, State, Stop};
use Trigger::{
    AfterNeighbours, Failure, FenceStep, Forecast, Neighbour, Operator, Owner, SpareFailed, StopEnded,
    StopFailed, StopPending, StopWithFault,
};
use checks::{Checks, FailoverChecks, StopChecks};
use state_checks::*;
use std::cell::LazyCell;
use vocabulary::Wall;

/// Who or what asks for a failover, or for the power-off in one that runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    Failure,
    /// The spare of a running failover has not started.
    SpareFailed,
    Owner,
    Operator,
    /// A clean move makes way for the fence of another instance's failover or order, which has passed its own gates (R11).
    Neighbour,
    /// The coverage asks what would follow if the node died now.
    Forecast,

    /// The old node's holder process has not confirmed its stop. Giving the stop up leads to a fence.
    StopPending,
    /// The same for a node that runs and has a fault, or in a move that the cluster has begun by itself. Nobody has ordered that fence, so it counts as one for a failure.
    StopWithFault,
    /// The holder's stop was given up, and the fence is next.
    StopFailed,
    /// A release or a shutdown has ended, and the fence is next.
    StopEnded,
    /// The first step against a shared node that is not down. Nobody has ordered it, and its neighbours may have delayed it for long.
    AfterNeighbours,
    /// Any other step against the old node is next.
    FenceStep,
}

impl Trigger {
    /// The trigger of a failover that is to begin.
    pub(crate) fn of(record: &InstanceRecord, from: &NodeRecord, cause: &Cause) -> Trigger {
        match cause {
            // No operator has asked for a return, so it passes the gates of whatever the cluster does by itself.
            Cause::Ordered if record.is_ordered_to_return() => Failure,
            Cause::Ordered if record.evacuate.as_ref().is_some_and(|it| it.order.by.is_owner()) => Owner,
            Cause::Ordered => Operator,
            Cause::DidNotStart => SpareFailed,
            Cause::NeighbourNeedsFence if from.is_in_service() => Neighbour,
            Cause::Silent
            | Cause::PowerOff
            | Cause::ReportedDown
            | Cause::DegradedTooLong
            | Cause::Hung
            | Cause::ServiceFailed
            | Cause::ShuttingDown
            | Cause::NoLease
            | Cause::DiskFailed
            | Cause::HardwareCritical
            | Cause::NeighbourNeedsFence => Failure,
        }
    }
}

pub(crate) struct GateInput<'a> {
    pub(crate) state: &'a ClusterState,
    pub(crate) now: Wall,
    pub(crate) trigger: Trigger,
    pub(crate) cause: &'a Cause,
    /// The instance to move; `None` if the node is only to be fenced.
    pub(crate) instance: Option<&'a InstanceRecord>,
    pub(crate) from: &'a NodeRecord,
    pub(crate) brakes: &'a Brakes,
    /// Counting is expensive, so it waits until a gate asks.
    pub(crate) limits: &'a dyn Fn() -> Limits,
}

/// What an open gate has found that is worth recording, or why the gate is closed.
pub(crate) type Passage = Result<Vec<Gate>, Waiting>;

/// The passage of a gate that records nothing.
pub(crate) fn closed_by(reason: Option<Waiting>) -> Passage {
    reason.map_or(Ok(vec![]), Err)
}

struct GateRule {
    /// Its name in the record of a refusal. Only a failover that has not begun is refused, so the other gates have none.
    name: Option<GateName>,
    applies_to: &'static [Trigger],
    check: Check,
}

/// A gate's function, by what it needs to know.
enum Check {
    State(fn(&GateInput) -> Passage),
    Limit(fn(&Limits, &Brakes) -> Passage),
    Failover(fn(&dyn FailoverChecks) -> Passage),
    Stop(fn(&dyn StopChecks) -> Result<(), Waiting>),
}

const fn gate(name: GateName, applies_to: &'static [Trigger], check: Check) -> GateRule {
    GateRule { name: Some(name), applies_to, check }
}

const fn unnamed(applies_to: &'static [Trigger], check: Check) -> GateRule {
    GateRule { name: None, applies_to, check }
}

const BEGINNING: &[Trigger] = &[Failure, SpareFailed, Owner, Operator, Neighbour, Forecast];
const FAILURE: &[Trigger] = &[Failure, Forecast];
const GIVING_UP: &[Trigger] = &[StopPending, StopWithFault];
const UNCONFIRMED_STOP: &[Trigger] = &[StopPending, StopWithFault, StopFailed];
const RUNNING: &[Trigger] = &[StopPending, StopWithFault, StopFailed, StopEnded, AfterNeighbours, FenceStep];

const GATES: &[GateRule] = &[
    gate(GateName::NotCancelled, BEGINNING, State(check_not_cancelled)),
    // No outage of the network or the storage explains the failure, or keeps the node from stopping.
    gate(GateName::Dependencies, BEGINNING, State(check_dependencies)),
    unnamed(UNCONFIRMED_STOP, State(check_no_storage_outage)),
    unnamed(GIVING_UP, State(check_fault_not_shared)),
    // The node has had its time to stop.
    unnamed(GIVING_UP, Stop(|it| it.check_nobody_at_work())),
    unnamed(GIVING_UP, Stop(|it| it.check_stop_is_over())),
    unnamed(GIVING_UP, Stop(|it| it.check_lease())),
    unnamed(&[StopWithFault], Stop(|it| it.check_no_other_stop_ends())),
    unnamed(GIVING_UP, State(check_not_recovering)),
    // Somebody has ordered it, or the cluster may act by itself. The coverage reports a disarmed cluster once, not for each instance.
    gate(GateName::Order, &[Owner, Operator], State(record_order)),
    gate(GateName::Armed, &[Failure, SpareFailed, StopWithFault, AfterNeighbours], State(check_armed)),
    gate(
        GateName::Maintenance,
        &[Failure, SpareFailed, Owner, Forecast, StopWithFault],
        State(check_maintenance),
    ),
    unnamed(&[Forecast], State(check_can_be_judged)),
    gate(GateName::SeenRunning, FAILURE, State(check_seen_running)),
    // The limits on fencing. A clean stop counts as in flight only once it becomes a fence.
    gate(
        GateName::Hold,
        &[Failure, SpareFailed, Forecast, StopWithFault, AfterNeighbours],
        Limit(Limits::check_failed_nodes),
    ),
    gate(
        GateName::FencesInFlight,
        &[Failure, SpareFailed, Owner, Operator, Neighbour, Forecast, StopWithFault, StopFailed, StopEnded],
        Limit(Limits::check_in_flight),
    ),
    gate(
        GateName::FencesPer10Min,
        &[Failure, SpareFailed, Owner, Operator, Neighbour, Forecast, StopWithFault],
        Limit(Limits::check_begun),
    ),
    // The instance can come up elsewhere.
    gate(GateName::PartsFree, BEGINNING, State(check_parts_free)),
    gate(GateName::Starting, FAILURE, Failover(|it| it.check_has_started())),
    gate(GateName::Disk, BEGINNING, Failover(|it| it.check_data())),
    gate(GateName::Finish, BEGINNING, Failover(|it| it.check_would_finish())),
    gate(GateName::Instance, BEGINNING, Failover(|it| Ok(it.describe_instance()))),
    gate(GateName::Spare, BEGINNING, Failover(|it| it.check_spare())),
    gate(GateName::Partner, &[Failure, SpareFailed, Forecast], Failover(|it| it.check_failed_alone())),
    gate(GateName::Mode, FAILURE, Failover(|it| it.check_acting_mode())),
    // Late, so that the leader does not hand over for a fence that cannot begin.
    gate(GateName::Quorum, BEGINNING, Failover(|it| it.check_quorum())),
    unnamed(RUNNING, Stop(|it| it.check_quorum())),
    // The reports that blame the node for a fault are fresh.
    gate(GateName::Fault, BEGINNING, Failover(|it| it.check_fault_reports())),
    unnamed(UNCONFIRMED_STOP, Stop(|it| it.check_storage_reports())),
    // The plan may have waited for long since its data was looked at.
    unnamed(&[StopPending, StopWithFault, StopFailed, AfterNeighbours], State(check_replica_not_behind)),
    // R11. Last, because the neighbours are moved away while one of these is the first closed gate.
    gate(GateName::Neighbours, &[Owner, Operator], State(check_neighbours)),
    unnamed(GIVING_UP, Stop(|it| it.check_neighbours(Clearance::GiveUpStop))),
    unnamed(
        &[StopFailed, StopEnded, AfterNeighbours, FenceStep],
        Stop(|it| it.check_neighbours(Clearance::Fence)),
    ),
];

/// Passes the gates of the input's trigger, and returns their findings or the reason of the first closed one.
pub(crate) fn pass(input: &GateInput, checks: Checks) -> Passage {
    let mut findings = vec![];
    for passage in passages(input, checks) {
        findings.extend(passage?);
    }
    Ok(findings)
}

/// Why a failover would not begin. A limit clears by itself, so a later gate that needs an operator is reported first.
pub(crate) fn forecast(input: &GateInput, checks: &dyn FailoverChecks) -> Option<Waiting> {
    let mut limit = None;
    for reason in passages(input, Checks::Failover(checks)).filter_map(Result::err) {
        if !reason.is_limit() {
            return Some(reason);
        }
        limit.get_or_insert(reason);
    }
    limit
}

/// Passes only the limits on fencing, as for a failed node.
pub(crate) fn pass_limits(limits: &Limits, brakes: &Brakes) -> Result<(), Waiting> {
    for rule in GATES {
        if let Limit(check) = rule.check {
            check(limits, brakes)?;
        }
    }
    Ok(())
}

/// Checks one gate after the other, as far as the caller reads.
fn passages<'a>(input: &'a GateInput, checks: Checks<'a>) -> impl Iterator<Item = Passage> {
    let limits = LazyCell::new(input.limits);
    let rules = GATES.iter().filter(|rule| rule.applies_to.contains(&input.trigger));

    rules.filter_map(move |rule| match (&rule.check, checks) {
        (State(check), _) => Some(check(input)),
        (Limit(check), _) => Some(check(&limits, input.brakes)),
        (Failover(check), Checks::Failover(failover)) => Some(check(failover)),
        (Stop(check), Checks::Stop(stop)) => Some(check(stop).map(|()| vec![])),
        (Failover(_), Checks::Stop(_) | Checks::StateOnly)
        | (Stop(_), Checks::Failover(_) | Checks::StateOnly) => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Such a gate would never be checked.
    #[test]
    fn no_gate_applies_to_a_trigger_that_cannot_answer_it() {
        for (position, rule) in GATES.iter().enumerate() {
            let can_answer = |trigger: &Trigger| match rule.check {
                State(_) | Limit(_) => true,
                Failover(_) => BEGINNING.contains(trigger),
                Stop(_) => RUNNING.contains(trigger),
            };
            assert!(rule.applies_to.iter().all(can_answer), "row {position}");
        }
    }
}
