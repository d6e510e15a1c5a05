//! The commands that shut an instance down, start it or send it an NMI, and the reasons for refusing that.
//!
//! From cluster level 3, a stop or start is one command that the state machine validates. Below that level it takes two log entries: a power
//! command, and an entry that changes the node's maintenance. If only the first entry is committed, the instance runs with its node in
//! maintenance until a start order ends the maintenance.

use crate::{ClusterState, Command, InstanceRecord, Millis, NodeRecord, Pause, PowerAction, Verdict, Wall};

/// Maximum number of an owner's power orders for one instance within [`ORDERS_WITHIN`], enough for three restarts. Orders are limited
/// because each uses a BMC session, which a fence needs too.
const ORDERS_MAX: usize = 6;
const ORDERS_WITHIN: Millis = Millis(600_000);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstanceAction {
    ShutDown,
    Start,
    Interrupt,
}

#[derive(Clone, Copy, Debug)]
pub struct PowerOrder<'a> {
    pub action: InstanceAction,
    pub reason: &'a str,
    /// An owner's orders are limited in number; an operator's are not.
    pub by_owner: bool,
}

/// Why a power order is refused. Each message is printed after the instance's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PowerRefusal {
    #[error("has had {ORDERS_MAX} power commands in {ORDERS_WITHIN}")]
    TooManyOrders,
    #[error("may run on another node than recorded")]
    Unverified,
    #[error("is being moved")]
    Moving,
    #[error("runs on a node that an operator has put into maintenance")]
    Maintenance,
    #[error("runs on a node without a fence device")]
    NoFenceDevice,
    #[error("has a power command in progress")]
    InProgress,
    #[error("is not shut down")]
    NotShutDown,
    #[error("is shut down")]
    ShutDown,
    #[error("is down")]
    Down,
    #[error("cannot be shut down before all members are upgraded")]
    NotUpgraded,
    #[error("shares its node with other instances, which an NMI would crash too")]
    SharesNode,
}

impl PowerRefusal {
    pub fn next_step(self) -> &'static str {
        match self {
            PowerRefusal::TooManyOrders => "try again later",
            PowerRefusal::Unverified => "ask an operator to run `hactl verify`",
            PowerRefusal::Moving => "try again when it runs on its new node",
            PowerRefusal::Maintenance => "try again when that has ended",
            PowerRefusal::NoFenceDevice => "ask an operator to add one",
            PowerRefusal::InProgress => "wait for it to finish",
            PowerRefusal::NotShutDown => "if it does not run as it should, see `hactl status`",
            PowerRefusal::ShutDown => "start it first",
            PowerRefusal::Down => "evacuate it, or wait for its failover",
            PowerRefusal::NotUpgraded => "ask an operator to finish the upgrade",
            PowerRefusal::SharesNode => "restart it instead, or move the others away first",
        }
    }
}

/// Returns the commands that carry out `order`. `record` is the instance's node.
pub fn commands(
    state: &ClusterState,
    instance: &InstanceRecord,
    record: &NodeRecord,
    PowerOrder { action, reason, by_owner }: PowerOrder<'_>,
    now: Wall,
) -> Result<Vec<Command>, PowerRefusal> {
    let (name, node) = (&instance.instance.name, &instance.node);
    let pause = state.pause_on(node);
    let recent = record.operations.iter().filter(|it| now.since(it.order.at) < ORDERS_WITHIN).count();
    let is_limited = by_owner && (action, pause) != (InstanceAction::Start, Some(Pause::ShutDown));
    if is_limited && recent >= ORDERS_MAX {
        return Err(PowerRefusal::TooManyOrders);
    }
    let single = match action {
        InstanceAction::ShutDown => Some(Command::Stop { instance: name.clone(), reason: reason.to_owned() }),
        InstanceAction::Start => Some(Command::Start { instance: name.clone(), reason: reason.to_owned() }),
        InstanceAction::Interrupt => None,
    };
    if let Some(command) = single.filter(|command| command.required_level() <= state.level) {
        return Ok(vec![command]);
    }
    may_use_bmc(state, instance, record)?;
    let manual_power =
        |action| Command::ManualPower { node: node.clone(), action, reason: reason.to_owned() };
    let paused =
        |pause, until| Command::Pause { node: node.clone(), pause, reason: reason.to_owned(), until };
    let deadline = state.policies.get(&instance.policy).map_or(0, |it| it.policy.takeover.start_deadline.0);
    let commands = match (action, pause) {
        (InstanceAction::Start, None) => return Err(PowerRefusal::NotShutDown),
        (InstanceAction::Interrupt, Some(Pause::ShutDown)) => return Err(PowerRefusal::ShutDown),
        (_, None) if matches!(record.verdict, Verdict::Failed(_)) => return Err(PowerRefusal::Down),
        (InstanceAction::ShutDown, _) => {
            vec![paused(Pause::ShutDown, None), manual_power(PowerAction::ShutDown)]
        }
        (InstanceAction::Start, Some(_)) => {
            let until = Wall(now.0.saturating_add(deadline));
            vec![manual_power(PowerAction::PowerOn), paused(Pause::Starting, Some(until))]
        }
        (InstanceAction::Interrupt, _) if has_running_neighbour(state, instance) => {
            return Err(PowerRefusal::SharesNode);
        }
        (InstanceAction::Interrupt, _) => vec![manual_power(PowerAction::Interrupt)],
    };
    if commands.iter().any(|command| command.required_level() > state.level) {
        return Err(PowerRefusal::NotUpgraded);
    }
    Ok(commands)
}

fn has_running_neighbour(state: &ClusterState, instance: &InstanceRecord) -> bool {
    let mut neighbours =
        state.residents(&instance.node).filter(|it| it.instance.name != instance.instance.name);
    neighbours.any(|it| !state.is_stopped(it))
}

fn may_use_bmc(
    state: &ClusterState,
    instance: &InstanceRecord,
    record: &NodeRecord,
) -> Result<(), PowerRefusal> {
    // While the state is unverified, the recorded node may be running another instance.
    if state.unverified().is_some() {
        Err(PowerRefusal::Unverified)
    } else if instance.evacuate.is_some()
        || record.fence_order.is_some()
        || state.plan_of_node(&instance.node).is_some()
    {
        Err(PowerRefusal::Moving)
    } else if record.maintenance().is_some() {
        Err(PowerRefusal::Maintenance)
    } else if record.node.fencing.is_empty() {
        Err(PowerRefusal::NoFenceDevice)
    } else if record.operations.iter().any(|operation| operation.intent.end.is_none()) {
        Err(PowerRefusal::InProgress)
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::InstanceAction::{Interrupt, ShutDown, Start};
    use super::*;
    use crate::query::tests::{apply, cluster, name};
    use crate::{BootId, Confirmation, InstanceId, Level, MemberId, NodeId, Outcome, Step};

    fn at_level(level: Level) -> ClusterState {
        let mut state = cluster();
        apply(&mut state, Command::Arm { reason: "go live".into() });
        apply(&mut state, Command::TookOver { member: MemberId(1), boot: BootId(7) });
        state.level = level;
        state
    }

    fn request(
        state: &ClusterState,
        action: InstanceAction,
        by_owner: bool,
        seconds: u64,
    ) -> Result<Vec<Command>, PowerRefusal> {
        let instance = &state.instances[&name::<InstanceId>("web")];
        let order = PowerOrder { action, reason: "why", by_owner };
        commands(state, instance, &state.nodes[&instance.node], order, Wall(seconds * 1000))
    }

    fn carry_out(state: &mut ClusterState, action: InstanceAction) {
        for command in request(state, action, true, 0).unwrap() {
            let is_power = matches!(command, Command::ManualPower { .. });
            let token = apply(state, command);
            if is_power {
                assert_eq!(request(state, Start, false, 0), Err(PowerRefusal::InProgress));
                let off = Confirmation::OffTwice { already: false, took: Millis(1) };
                let outcome = Outcome::Done(if action == Start { Confirmation::On } else { off });
                let leader = state.leadership.unwrap().epoch;
                apply(state, Command::Lead { leader, step: Step::Resolve { token, outcome } });
            }
        }
    }

    #[test]
    fn a_shutdown_lasts_and_a_start_has_a_deadline() {
        let mut state = at_level(Level::PROOFS);
        let until =
            |state: &ClusterState| state.nodes[&name::<NodeId>("n1")].maintenance.as_ref().unwrap().until;
        assert_eq!(request(&state, Start, true, 0), Err(PowerRefusal::NotShutDown));
        carry_out(&mut state, ShutDown);
        assert_eq!(until(&state), None);
        assert_eq!(request(&state, Interrupt, true, 0), Err(PowerRefusal::ShutDown));
        carry_out(&mut state, Start);
        assert_eq!(until(&state), Some(Wall(120_000)));
    }

    #[test]
    fn the_cluster_level_decides_how_an_instance_is_shut_down() {
        let stop = Command::Stop { instance: name("web"), reason: "why".into() };
        assert_eq!(request(&at_level(Level::SERVICES), ShutDown, true, 0), Ok(vec![stop]));
        assert_eq!(request(&at_level(Level::FIRST), ShutDown, true, 0), Err(PowerRefusal::NotUpgraded));
    }

    #[test]
    fn maintenance_a_move_and_a_restore_refuse_every_action() {
        let reason = || "instance shut down: DIMMs".to_owned();
        for (before, refusal) in [
            (
                Command::Maintain { node: name("n1"), reason: Some(reason()), until: None },
                PowerRefusal::Maintenance,
            ),
            (Command::Evacuate { instance: name("web"), reason: reason() }, PowerRefusal::Moving),
            (Command::MarkUnverified { reason: reason() }, PowerRefusal::Unverified),
        ] {
            let mut state = at_level(Level::PROOFS);
            apply(&mut state, before);
            for action in [ShutDown, Start, Interrupt] {
                assert_eq!(request(&state, action, true, 0), Err(refusal));
            }
        }
    }

    #[test]
    fn only_the_orders_of_an_owner_are_limited() {
        let mut state = at_level(Level::PROOFS);
        [ShutDown, Start].repeat(3).into_iter().for_each(|action| carry_out(&mut state, action));
        assert_eq!(request(&state, ShutDown, true, 599), Err(PowerRefusal::TooManyOrders));
        assert!(request(&state, ShutDown, false, 599).is_ok());
        assert!(request(&state, ShutDown, true, 600).is_ok());
    }
}
