//! **A machine that runs, is heard and could report loses power only on an order that says so.** Evacuating, fencing and aborting
//! are such orders. A move or a drain is one only if the service's stop has really failed, if a part has really stayed busy until the deadline,
//! if a device cannot show that the node is cut off, or if storage that fails for this node and not for all keeps it from stopping. It is
//! judged by the machine: what the log says of the node excuses nothing. `healthy` judges the failovers that begin with a verdict.
//! (`docs/services.md`.)

use super::{CheckContext, Checker, DeviceCommand, Fact, Impairment, Outage};
use policies::{Cause, Command, InstanceId, Intent, NodeId, Plan, PlanId};
use std::collections::{BTreeMap, BTreeSet};

/// How long a holder gets to release a volume that returns errors, in µs of a clock that is 2 % fast.
const STOP_WITH_ERRORS: u64 = 4_900_000;

#[derive(Debug, Default)]
pub(super) struct PowerChecker {
    /// The instances that operators have ordered to move, as of the previous entry.
    moves: BTreeSet<InstanceId>,
    plans: BTreeMap<PlanId, PlanNotes>,
}

/// Times are in µs.
#[derive(Debug)]
struct PlanNotes {
    decided_at: u64,
    /// When the order to release was committed.
    stop_at: Option<u64>,
    /// When the leader stopped waiting for the release.
    stop_ended_at: Option<u64>,
    is_power_cut_ordered: bool,
}

impl Checker for PowerChecker {
    fn name(&self) -> &'static str {
        "power"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        if let Fact::Sent {
            command: DeviceCommand::PowerOff { node } | DeviceCommand::ShutDown { node },
            ..
        } = fact
        {
            return self.check_power_cut(context, node);
        }
        if let Some((_, proposal)) = context.entry(fact) {
            self.follow(context, proposal.command.unforced());
        }
        Ok(())
    }
}

impl PowerChecker {
    fn follow(&mut self, context: &CheckContext, command: &Command) {
        for plan in context.state.running() {
            let decision = &plan.decision;
            let is_move = decision.instance.as_ref().is_some_and(|it| self.moves.contains(it));
            let notes = self.plans.entry(plan.id).or_insert(PlanNotes {
                decided_at: context.decided_at(),
                stop_at: None,
                stop_ended_at: None,
                is_power_cut_ordered: decision.cause == Cause::Ordered && !is_move,
            });

            if plan.service_stop().is_some() && notes.stop_at.is_none() {
                // The drain of a node whose holder is asked to release is a move.
                notes.is_power_cut_ordered = false;
                notes.stop_at = Some(context.now);
            }
            if plan.service_stop().is_some_and(|stop| stop.end.is_some()) {
                notes.stop_ended_at.get_or_insert(context.decided_at());
            }
            notes.is_power_cut_ordered |= orders_power_cut(command, plan);
        }

        let records = context.state.instances.values();
        let moved =
            records.filter(|it| it.evacuate.as_ref().is_some_and(|order| order.destination.is_some()));
        self.moves = moved.map(|it| it.instance.name.clone()).collect();
    }

    fn check_power_cut(&self, context: &CheckContext, node: &NodeId) -> Result<(), String> {
        let plan = context.state.plan_of_node(node).filter(|plan| plan.decision.from == *node);
        let Some((plan, notes)) = plan.and_then(|plan| Some((plan, self.plans.get(&plan.id)?))) else {
            return Ok(());
        };
        match plan.decision.cause {
            Cause::Silent | Cause::PowerOff | Cause::ReportedDown | Cause::DegradedTooLong | Cause::Hung => {
                return Ok(());
            }
            Cause::Ordered
            | Cause::DidNotStart
            | Cause::ServiceFailed
            | Cause::ShuttingDown
            | Cause::NeighbourNeedsFence
            | Cause::NoLease
            | Cause::DiskFailed
            | Cause::HardwareCritical => {}
        }

        let was_unheard = context.truth.may_seem_impaired(node, Impairment::Unheard, notes.decided_at);
        let is_isolation_unproven = plan.intents.iter().any(Intent::is_unproven);
        if notes.is_power_cut_ordered
            || is_blocked_by_own_storage(context, node, notes)
            || was_unheard
            || is_isolation_unproven
            || cannot_release(context, plan, notes)
        {
            return Ok(());
        }
        Err(format!(
            "{} ({}) cuts the power of {node}, which runs and is heard",
            plan.id, plan.decision.cause
        ))
    }
}

/// True if the command turns a failover that is under way into a fence.
fn orders_power_cut(command: &Command, plan: &Plan) -> bool {
    match command {
        Command::Evacuate { instance, .. } => plan.decision.instance.as_ref() == Some(instance),
        Command::Fence { node, .. } => plan.decision.from == *node,
        Command::Abort { plan: aborted, .. } => plan.id == *aborted,
        _ => false,
    }
}

/// True if the stop was given up while the node's storage, and not that of all nodes, hung or had kept it from stopping with errors.
fn is_blocked_by_own_storage(context: &CheckContext, node: &NodeId, notes: &PlanNotes) -> bool {
    let Some((stop_at, at)) = notes.stop_at.zip(notes.stop_ended_at) else { return false };
    let is_own = context.may_seem_at_fault(node, Outage::OF_STORAGE, at);
    if !is_own || context.is_recovering(node, Outage::OF_STORAGE, at) {
        return false;
    }

    let hangs = context.may_seem_to_have(node, &[Outage::VolumeHangs], at);
    if hangs {
        context.sometimes("a node whose volume hangs is fenced");
    }
    hangs || at >= stop_at + STOP_WITH_ERRORS
}

fn cannot_release(context: &CheckContext, plan: &Plan, notes: &PlanNotes) -> bool {
    let (truth, node) = (&context.truth, &plan.decision.from);
    let Some(stop_at) = notes.stop_at else { return false };
    if truth.may_seem_impaired(node, Impairment::FailedStop, stop_at) {
        context.sometimes("a failed stop leads to a fence");
        return true;
    }

    // Clocks differ by less than 2 %.
    let deadline = stop_at + plan.decision.shutdown.unwrap_or_default().0 * 980;
    context.now >= deadline && truth.was_impaired_since(node, Impairment::Busy, stop_at)
}
