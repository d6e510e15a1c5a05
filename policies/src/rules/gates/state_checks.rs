//! The gates that the replicated state alone decides.

use super::{GateInput, Passage, Trigger, closed_by};
use crate::model::{Cause, Gate, GateLabel, OWNERS_ORDER, Verdict, Waiting};
use crate::state::OutageKind;
use crate::state::dependencies::Comparison;
use crate::state::node::neighbours::Clearance;

/// No operator has cancelled this very failover.
pub(super) fn check_not_cancelled(input: &GateInput) -> Passage {
    let GateInput { trigger, instance, from, .. } = *input;

    // A cancellation ends when the verdict changes, as it would if a healthy node died.
    let would_end =
        trigger == Trigger::Forecast && matches!(from.verdict, Verdict::Healthy | Verdict::Unknown);
    let Some(record) = instance.filter(|_| !would_end) else { return Ok(vec![]) };

    match input.state.withheld(record) {
        Some(cancelled @ Waiting::CalledOff { .. }) => Err(cancelled.clone()),
        Some(_) | None => Ok(vec![]),
    }
}

pub(super) fn check_dependencies(input: &GateInput) -> Passage {
    let Some(record) = input.instance else { return Ok(vec![]) };
    closed_by(input.state.check_dependencies(record, input.cause, input.now).err())
}

pub(super) fn check_no_storage_outage(input: &GateInput) -> Passage {
    closed_by(input.instance.and_then(|record| input.state.outage_before_fence(record)))
}

/// The fault that the move is for has not reached the spare since. No outage excuses a node that is down.
pub(super) fn check_fault_not_shared(input: &GateInput) -> Passage {
    let GateInput { state, instance, from, .. } = *input;
    let is_for_fault = instance
        .and_then(|it| state.plan_of_instance(&it.instance.name))
        .is_some_and(|plan| plan.decision.fault.is_some());
    if !is_for_fault || from.is_down() {
        return Ok(vec![]);
    }

    match instance.and_then(|record| state.compare_faults(record)) {
        Some(shared @ Comparison::Shared { .. }) => closed_by(shared.into_node_fault(&from.node.name).err()),
        Some(_) | None => Ok(vec![]),
    }
}

/// A node that runs keeps its power while it has the only current DRBD copy, unless the failover has given up the newest writes.
pub(super) fn check_replica_not_behind(GateInput { state, instance, from, .. }: &GateInput) -> Passage {
    if from.is_down() || from.is_ordered_off() {
        return Ok(vec![]);
    }
    let Some(record) = instance else { return Ok(vec![]) };
    let Some(plan) = state.plan_of_instance(&record.instance.name) else { return Ok(vec![]) };
    if plan.decision.rollback.is_some() {
        return Ok(vec![]);
    }
    let Some(spare) = plan.decision.other_node() else { return Ok(vec![]) };

    let is_behind = record.replications.values().any(|it| it.current_peer() != Some(spare));
    closed_by(is_behind.then(|| Waiting::WouldPowerOff {
        node: from.node.name.clone(),
        why: format!("the DRBD copy on {spare} has fallen behind since the move began"),
    }))
}

/// A node that runs has had its time to recover from an outage of the storage.
pub(super) fn check_not_recovering(input: &GateInput) -> Passage {
    if input.from.is_down() || input.from.is_ordered_off() {
        return Ok(vec![]);
    }
    closed_by(input.instance.and_then(|record| record.recovering_from(OutageKind::Storage)))
}

pub(super) fn record_order(input: &GateInput) -> Passage {
    let found =
        if input.trigger == Trigger::Owner { OWNERS_ORDER.to_owned() } else { Cause::Ordered.to_string() };
    Ok(vec![Gate::new(GateLabel::Order, found)])
}

pub(super) fn check_armed(input: &GateInput) -> Passage {
    let switch = &input.state.armed;
    if !switch.armed {
        return Err(Waiting::Disarmed { reason: switch.order.reason.clone() });
    }
    Ok(vec![Gate::new(GateLabel::Armed, format!("by {}", switch.order.by))])
}

pub(super) fn check_maintenance(GateInput { from, .. }: &GateInput) -> Passage {
    match &from.maintenance {
        Some(order) => {
            Err(Waiting::Maintenance { node: from.node.name.clone(), reason: order.reason.clone() })
        }
        None => Ok(vec![Gate::new(GateLabel::Maintenance, "none")]),
    }
}

/// The silence of a node that was never heard leads to no verdict.
pub(super) fn check_can_be_judged(input: &GateInput) -> Passage {
    closed_by((input.from.verdict == Verdict::Unknown).then_some(Waiting::NeverHeard))
}

/// The inventory may name the wrong node for a new instance.
pub(super) fn check_seen_running(input: &GateInput) -> Passage {
    let new = input.instance.filter(|record| record.is_new);
    closed_by(new.map(|record| Waiting::NotSeenRunning { node: record.node.clone() }))
}

/// No other node has a volume, an address or a unit of the instance.
pub(super) fn check_parts_free(input: &GateInput) -> Passage {
    closed_by(input.instance.and_then(|record| input.state.move_blocker(record, input.from)))
}

/// An order that fences a working node waits for its other instances as an order, which can be cancelled and expires (R11).
pub(super) fn check_neighbours(input: &GateInput) -> Passage {
    let has_failed = matches!(input.from.verdict, Verdict::Failed(_));
    let Some(record) = input
        .instance
        .filter(|it| it.has_move_by_fence() && (!has_failed || it.is_to_be_restored_in_place()))
    else {
        return Ok(vec![]);
    };

    // No neighbour could leave once a restore in place has begun.
    let clearance = if record.is_to_be_restored_in_place() { Clearance::Fence } else { Clearance::Begin };
    closed_by(input.state.check_neighbours(input.from, Some(&record.instance.name), clearance).err())
}
