//! **A rightful owner is never powered off by a late command.** When a power-off takes effect at a node, no instance
//! belongs to that node, or a plan against it is past its first intent, or the failover that gave it the instance starts it
//! anew, has just given that up, or has yet to start it in place; the same holds for a system that is asked to shut down and for a kernel that is interrupted.
//! A command outside failovers may hit the node until a later failover has started an instance there.

use super::{CheckContext, Checker, DeviceCommand, Fact};
use policies::{Cause, LogIndex, NodeState, Phase, Plan};

#[derive(Debug, Default)]
pub(super) struct BystanderChecker;

impl Checker for BystanderChecker {
    fn name(&self) -> &'static str {
        "bystander"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        let Fact::Struck {
            command:
                command @ (DeviceCommand::PowerOff { node }
                | DeviceCommand::ShutDown { node }
                | DeviceCommand::Interrupt { node }),
        } = fact
        else {
            return Ok(());
        };
        if matches!(command, DeviceCommand::Interrupt { .. }) {
            context.sometimes("a silent node's kernel is interrupted for its crash dump");
        }
        let has_started_since = |token: LogIndex| {
            let mut later =
                context.state.plans.values().filter(|it| it.decision.spare.as_ref() == Some(node));
            let has_started = |plan: &Plan| plan.entered.iter().any(|(phase, _)| *phase == Phase::Starting);
            later.any(|plan| plan.id.0 > token.0 && has_started(plan))
        };
        if context.node_operations(command).any(|it| !has_started_since(it.intent.token)) {
            return Ok(());
        }
        // While the state is not verified, an abort leaves the nodes as they are recorded.
        let aborted = context.state.plans.values().filter(|it| it.phase == Phase::Aborted);
        let mut steps = aborted.flat_map(|plan| &plan.intents).filter(|it| !it.is_final && command.is_of(it));
        if steps.any(|it| !has_started_since(it.token)) {
            return Ok(());
        }
        let stops = |plan: &Plan| plan.phase == Phase::Stopping && plan.decision.from == *node;
        if context.state.plan_of_node(node).is_some_and(stops) {
            context.sometimes("a drained system is asked to shut down");
            return Ok(());
        }
        let restarts = |plan: &Plan| plan.decision.spare.as_ref() == Some(node) && plan.is_restarting();
        if context.state.plan_of_node(node).is_some_and(restarts) {
            context.sometimes("a hot spare is started cold");
            return Ok(());
        }
        let is_still_off = |plan: &Plan| plan.decision.is_in_place() && plan.phase < Phase::Starting;
        if context.state.plan_of_node(node).is_some_and(is_still_off) {
            return Ok(());
        }
        // The failover that was restarting it has given up on it, and the next one is about to fence it.
        let replaces =
            |next: &&Plan| next.decision.from == *node && next.decision.cause == Cause::DidNotStart;
        if let Some(next) = context.state.plan_of_node(node).filter(replaces)
            && let Some(given_up) = context
                .state
                .plans
                .values()
                .rfind(|plan| plan.id < next.id && plan.decision.instance == next.decision.instance)
            && restarts(given_up)
        {
            return Ok(());
        }
        match context.state.nodes.get(node).map(|record| &record.state) {
            Some(NodeState::Active { instance }) => {
                Err(format!("{node} was switched off although {instance} belongs to it"))
            }
            Some(NodeState::Reserved { plan }) => {
                Err(format!("{node} was switched off although {plan} counts on it"))
            }
            Some(NodeState::Quarantined { .. }) => {
                context.sometimes("a power-off takes effect after the node was fenced");
                Ok(())
            }
            Some(NodeState::Spare | NodeState::Fencing { .. } | NodeState::Cleaning { .. }) | None => Ok(()),
        }
    }
}
