//! **No old command is in flight when a node or an instance is reassigned or cut off.** When a released node becomes a spare, no
//! command for or against it is in flight. When a command attaches an instance's volume to a node, none that attaches it to another
//! node is in flight. Commands that grant and that remove a node's power, volume or network are never in flight together. No command
//! whose intents are all final is in flight. (R5, drain.) Two kinds of power command prove nothing, and need not wait: the power-off that
//! ends a drill or keeps a quarantined node off, and an operator's command for a node that is in service.

use super::{CheckContext, Checker, DeviceCommand, Fact};
use policies::{Actor, Command, LogIndex, NodeState, Step};

#[derive(Debug, Default)]
pub(super) struct DrainedChecker;

/// True if the older command, should it arrive now, would undo or double what the newer one does.
fn contradicts(newer: &DeviceCommand, older: &DeviceCommand) -> bool {
    match (newer, older) {
        (DeviceCommand::Attach { node, volume }, DeviceCommand::Attach { node: other, volume: same }) => {
            volume == same && node != other
        }
        (DeviceCommand::Attach { node, volume }, DeviceCommand::Revoke { node: other, volume: same })
        | (DeviceCommand::Revoke { node, volume }, DeviceCommand::Attach { node: other, volume: same }) => {
            volume == same && node == other
        }
        (DeviceCommand::Open { node, .. }, DeviceCommand::Close { node: same })
        | (DeviceCommand::Close { node }, DeviceCommand::Open { node: same, .. })
        | (DeviceCommand::Unblock { node }, DeviceCommand::Revoke { node: same, .. })
        | (DeviceCommand::Revoke { node, .. }, DeviceCommand::Unblock { node: same })
        | (
            DeviceCommand::Block { node },
            DeviceCommand::Unblock { node: same } | DeviceCommand::Attach { node: same, .. },
        )
        | (
            DeviceCommand::Unblock { node } | DeviceCommand::Attach { node, .. },
            DeviceCommand::Block { node: same },
        )
        | (
            DeviceCommand::PowerOff { node } | DeviceCommand::ShutDown { node },
            DeviceCommand::PowerOn { node: same },
        )
        | (
            DeviceCommand::PowerOn { node },
            DeviceCommand::PowerOff { node: same }
            | DeviceCommand::ShutDown { node: same }
            | DeviceCommand::Interrupt { node: same },
        ) => node == same,
        (DeviceCommand::Open { node, vlan }, DeviceCommand::Open { node: other, vlan: same }) => {
            vlan == same && node != other
        }
        _ => false,
    }
}

/// Power commands carry no token, so one that is under way may be of any intent with its action.
fn check_final(context: &CheckContext, token: LogIndex) -> Result<(), String> {
    let intent = context.state.operation(token).map(|it| it.intent).filter(|it| it.is_final);
    let Some(command) = intent.and_then(|it| DeviceCommand::by(&it.action)) else { return Ok(()) };
    context.sometimes("an operation becomes final");
    let is_waited_for =
        || context.state.operations().any(|it| !it.intent.is_final && command.is_of(it.intent));
    match context.truth.commands.contains_key(&command) && !is_waited_for() {
        true => Err(format!("{token} is final while `{command}` is still under way")),
        false => Ok(()),
    }
}

/// True for a power command outside a failover on which no later step relies.
fn proves_nothing(context: &CheckContext, command: &DeviceCommand) -> bool {
    let is_own_power_off = matches!(command, DeviceCommand::PowerOff { .. })
        && context
            .node_operations(command)
            .any(|it| it.order.by == Actor::Cluster && it.intent.end.is_none());

    let is_power_command = matches!(
        command,
        DeviceCommand::PowerOn { .. } | DeviceCommand::PowerOff { .. } | DeviceCommand::ShutDown { .. }
    );
    let node = command.node().and_then(|name| context.state.nodes.get(name));
    let is_in_service =
        node.is_some_and(|it| matches!(it.state, NodeState::Spare | NodeState::Active { .. }));
    let is_by_hand = is_power_command && is_in_service && context.is_ordered(command);

    let mut steps = context.state.running().flat_map(|plan| &plan.intents);
    (is_own_power_off || is_by_hand) && !steps.any(|it| it.end.is_none() && command.is_of(it))
}

impl Checker for DrainedChecker {
    fn name(&self) -> &'static str {
        "drained"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        if let Fact::Sent { command, .. } = fact {
            let mut older = context.truth.commands.keys();
            return match older.find(|older| contradicts(command, older)) {
                Some(older) if !proves_nothing(context, command) => {
                    Err(format!("`{command}` is sent while `{older}` is still under way"))
                }
                Some(_) | None => Ok(()),
            };
        }
        let Some((_, proposal)) = context.entry(fact) else { return Ok(()) };
        if let Command::Lead { step: Step::Finalize { tokens }, .. } = &proposal.command {
            return tokens.iter().try_for_each(|token| check_final(context, *token));
        }
        if let Command::Lead { step: Step::Cleaned { node }, .. } = &proposal.command {
            context.sometimes("a released node becomes a spare again");
            if let Some(command) = context.truth.commands.keys().find(|command| command.node() == Some(node))
            {
                return Err(format!("{node} is a spare again while `{command}` is still under way"));
            }
        }
        Ok(())
    }
}
