//! Operations outside failovers. Each is tried once, by the leader that recorded it, and yields to a failover.

use super::OperationPermit;
use crate::model::{OperationOwner, Rejected, Verdict};
use crate::policy::Policy;
use crate::state::{
    ClusterState, NodeRecord, NodeState, Order, PolicyRecord, node_key, not_found, wrong_state,
};
use vocabulary::*;

/// How long one effect monitors a cleaning. Cleaning takes minutes to hours, so further effects take over. Lower: more log entries. Higher:
/// a hung effect is noticed later.
const CLEAN_WATCH_MAX: Millis = Millis(600_000);

pub(crate) struct OperationRule {
    matches: fn(&Action) -> bool,
    /// Whether the node's state allows the action.
    allows: fn(&ClusterState, &NodeRecord, &Action) -> bool,
    /// The operation that the cluster would begin by itself, without an operator's order.
    pub(crate) due: fn(&ClusterState, &NodeRecord, Wall) -> Result<DueOperation, Rejected>,
    pub(crate) limit: fn(&Policy) -> Millis,
}

pub(crate) struct DueOperation {
    pub(crate) action: Action,
    order: Order,
    event: String,
}

const RULES: &[&OperationRule] = &[
    &POWER_ON,
    &POWER_OFF,
    &SHUT_DOWN,
    &INTERRUPT,
    &CLAIM,
    &CLEAN,
    &BLOCK,
    &UNBLOCK,
    &MAKE_VOLUME,
    &SNAPSHOT,
];

pub(crate) const POWER_ON: OperationRule = OperationRule {
    matches: |action| matches!(action, Action::PowerOn { .. }),
    allows: |_, record, _| {
        matches!(record.state, NodeState::Spare | NodeState::Active { .. }) || record.offered_to().is_some()
    },
    due: power_on,
    limit: |policy| policy.fencing.level_deadline,
};

pub(crate) const POWER_OFF: OperationRule = OperationRule {
    matches: |action| matches!(action, Action::PowerOff { .. }),
    allows: |state, record, _| {
        is_out_of_service(state, record) || matches!(record.state, NodeState::Quarantined { .. })
    },
    due: power_off_again,
    limit: |policy| policy.fencing.level_deadline,
};

const SHUT_DOWN: OperationRule = OperationRule {
    matches: |action| matches!(action, Action::ShutDown { .. }),
    allows: |state, record, _| is_out_of_service(state, record),
    due: only_on_order,
    limit: |policy| policy.takeover.shutdown_deadline,
};

const INTERRUPT: OperationRule = OperationRule {
    matches: |action| matches!(action, Action::Interrupt { .. }),
    allows: |_, record, _| matches!(record.state, NodeState::Spare | NodeState::Active { .. }),
    due: only_on_order,
    limit: |policy| policy.fencing.level_deadline,
};

/// Claims a spare at its cloud. A cloud gives a free node to any tenant. Without a claim, we could deploy on someone else's machine and
/// fence it if it did not start.
pub(crate) const CLAIM: OperationRule = OperationRule {
    matches: |action| matches!(action, Action::Claim { .. }),
    allows: |_, record, action| record.claim_action().as_ref() == Some(action),
    due: |_, record, at| {
        let action =
            record.claim_action().ok_or_else(|| wrong_state(record, "a spare managed by a cloud"))?;
        Ok(DueOperation {
            event: format!("{action} as a spare"),
            action,
            order: Order::own("it is a spare", at),
        })
    },
    limit: |policy| policy.fencing.level_deadline,
};

pub(crate) const CLEAN: OperationRule = OperationRule {
    matches: |action| matches!(action, Action::Clean { .. }),
    allows: |_, record, action| record.clean_action().as_ref() == Some(action),
    due: |_, record, _| {
        let (NodeState::Cleaning { order, .. }, Some(action)) = (&record.state, record.clean_action()) else {
            return Err(wrong_state(record, "a released node managed by a cloud"));
        };
        Ok(DueOperation {
            event: format!("{action}, released by {}", order.by),
            action,
            order: order.clone(),
        })
    },
    limit: |_| CLEAN_WATCH_MAX,
};

/// A node can be on several blocklists, and none may wait for another. So no single action is due, and [`admit_block`] admits each.
const BLOCK: OperationRule = OperationRule {
    matches: |action| matches!(action, Action::Block { .. }),
    allows: |state, record, action| matches!(action, Action::Block { node, provider } if *node == record.node.name && state.may_block(record, provider)),
    due: only_on_order,
    limit: |policy| policy.takeover.step_deadline,
};

pub(crate) const UNBLOCK: OperationRule = OperationRule {
    matches: |action| matches!(action, Action::Unblock { .. }),
    allows: |_, record, action| record.unblock_action().as_ref() == Some(action),
    due: |_, record, at| {
        let action =
            record.unblock_action().ok_or_else(|| wrong_state(record, "released and on a blocklist"))?;
        Ok(DueOperation { event: action.to_string(), action, order: Order::own("it is released", at) })
    },
    limit: |policy| policy.takeover.step_deadline,
};

pub(crate) const MAKE_VOLUME: OperationRule = OperationRule {
    matches: |action| matches!(action, Action::MakeVolume { .. }),
    allows: |_, record, _| matches!(record.state, NodeState::Active { .. }),
    due: |state, record, at| {
        state.check_no_plan(&record.node.name)?;
        let action =
            state.make_volume_action(record).ok_or_else(|| wrong_state(record, "in need of a volume"))?;
        Ok(DueOperation {
            event: action.to_string(),
            action,
            order: Order::own("its disk is to have a copy", at),
        })
    },
    limit: |policy| policy.takeover.step_deadline,
};

/// One volume of a backup.
const SNAPSHOT: OperationRule = OperationRule {
    matches: |action| matches!(action, Action::Snapshot { .. }),
    allows: |_, _, _| true,
    due: only_on_order,
    limit: |policy| policy.backups.deadline,
};

impl OperationRule {
    pub(crate) fn of(action: &Action) -> Option<&'static OperationRule> {
        RULES.iter().copied().find(|rule| (rule.matches)(action))
    }
}

fn allows(state: &ClusterState, record: &NodeRecord, action: &Action) -> bool {
    OperationRule::of(action).is_some_and(|rule| (rule.allows)(state, record, action))
}

/// True if the node may be powered off. For an active node, that requires maintenance or a stopped instance; otherwise the node would be
/// judged failed.
fn is_out_of_service(state: &ClusterState, record: &NodeRecord) -> bool {
    record.state == NodeState::Spare
        || matches!(record.state, NodeState::Active { .. }) && state.may_be_silent(record)
}

fn only_on_order(_: &ClusterState, record: &NodeRecord, _: Wall) -> Result<DueOperation, Rejected> {
    Err(not_found("order for this operation on", &record.node.name))
}

impl ClusterState {
    /// True if the cluster must not power the node on. The node of a stopped held instance may be powered on, because its holder process
    /// starts nothing.
    fn forbids_power_on(&self, record: &NodeRecord) -> bool {
        let has_holder = self.any_resident(&record.node.name).is_some_and(|it| it.instance.is_held());
        record.maintenance.is_some() || self.may_be_silent(record) && !has_holder
    }

    /// True if the policy powers the node on after a power cut. For a spare that runs its own system, any policy can enable this.
    pub(crate) fn powers_on_after_cut(&self, record: &NodeRecord) -> bool {
        let powers_on = |it: &PolicyRecord| it.policy.services.power_on;
        match &record.state {
            _ if self.forbids_power_on(record) => false,
            NodeState::Active { .. } => {
                self.policy_of_node(&record.node.name).is_some_and(|(_, it)| powers_on(it))
            }
            NodeState::Spare => {
                (record.holder.is_some() || record.node.member.is_some())
                    && self.policies.values().any(powers_on)
            }
            NodeState::Reserved { .. }
            | NodeState::Fencing { .. }
            | NodeState::Quarantined { .. }
            | NodeState::Cleaning { .. } => false,
        }
    }
}

/// The operation that powers the node on, if the committed state allows it. `planner/power_on.rs` decides whether to begin it.
fn power_on(state: &ClusterState, record: &NodeRecord, at: Wall) -> Result<DueOperation, Rejected> {
    let node = &record.node.name;
    if record.node.member.is_none() && !record.awaits_power_on && !state.powers_on_after_cut(record) {
        return only_on_order(state, record, at);
    }
    state.check_no_plan(node)?;
    record.check_no_drill()?;

    let is_in_service = matches!(record.state, NodeState::Spare | NodeState::Active { .. });
    // Somebody may be working on a cordoned spare.
    let is_cordoned_spare = record.cordoned && record.state == NodeState::Spare;
    let is_to_stay_off = state.forbids_power_on(record) || is_cordoned_spare || record.fence_order.is_some();
    let can_be_switched = !record.node.fencing.is_empty() && state.armed.armed;
    if !is_in_service || is_to_stay_off || !can_be_switched {
        return Err(wrong_state(record, "in service in an armed cluster"));
    }
    let reason = match record.node.member {
        Some(member) => format!("member {} runs on it", member.0),
        None if record.awaits_power_on => "its policy has released it".to_owned(),
        None => "it ran before the power cut".to_owned(),
    };
    let action = Action::PowerOn { node: node.clone() };
    Ok(DueOperation { event: format!("{action}: {reason}"), action, order: Order::own(&reason, at) })
}

/// Powers off a fenced node that is on, trying the fencing levels in turn.
fn power_off_again(state: &ClusterState, record: &NodeRecord, at: Wall) -> Result<DueOperation, Rejected> {
    let node = &record.node.name;
    if !record.must_stay_off() {
        state.check_no_plan(node)?;
    }
    let NodeState::Quarantined { .. } = record.state else { return Err(wrong_state(record, "quarantined")) };
    let level = record.power_offs().count().checked_rem(record.node.fencing.len());
    let level = level.ok_or_else(|| wrong_state(record, "a node with a fence device"))?;
    let action = Action::PowerOff { node: node.clone(), level };
    let order = Order::own("it is quarantined, and its power is on", at);
    Ok(DueOperation { event: format!("{node} is quarantined but powered on: {action}"), action, order })
}

/// Admits an operation that the cluster begins by itself.
pub(super) fn admit(
    state: &ClusterState,
    record: &NodeRecord,
    action: &Action,
    at: Wall,
) -> Result<OperationPermit, Rejected> {
    if let Action::Block { .. } = action {
        return admit_block(state, record, action, at);
    }
    let due = OperationRule::of(action).map(|rule| (rule.due)(state, record, at)).transpose()?;
    let due = due.filter(|due| due.action == *action).ok_or_else(|| not_found("reason to", action))?;
    Ok(OperationPermit::Node { order: due.order, event: due.event })
}

fn admit_block(
    state: &ClusterState,
    record: &NodeRecord,
    action: &Action,
    at: Wall,
) -> Result<OperationPermit, Rejected> {
    if !allows(state, record, action) {
        return Err(not_found("reason to", action));
    }
    Ok(OperationPermit::Node {
        order: Order::own("it is fenced, and has lost its blocklist entry", at),
        event: format!(
            "{} has lost its blocklist entry, and may have written since: {action}",
            record.node.name
        ),
    })
}

/// Admits an operator's command.
pub(crate) fn admit_order(
    state: &ClusterState,
    action: &Action,
    mut order: Order,
) -> Result<OperationPermit, Rejected> {
    let record = state.node(action.node())?;
    // Start an instance's node only if the instance is certain to be placed there still.
    let may_start = state.level.has(LevelRule::ManualStart) && state.unverified().is_none()
        || is_out_of_service(state, record);
    if !allows(state, record, action) || matches!(action, Action::PowerOn { .. }) && !may_start {
        let wanted = match record.state {
            NodeState::Active { .. } => {
                "in maintenance; run `hactl node maintenance on` first, or move its instance with `hactl node drain`"
            }
            NodeState::Quarantined { .. } => "released; run `hactl node release` first",
            NodeState::Spare
            | NodeState::Reserved { .. }
            | NodeState::Fencing { .. }
            | NodeState::Cleaning { .. } => "a free spare; wait for that to finish (see `hactl node show`)",
        };
        return Err(wrong_state(record, wanted));
    }
    if record.has_only_watchdog() {
        let why = "it has no BMC that could switch its power; do that yourself, or evacuate its instance"
            .to_owned();
        return Err(Rejected::BadValue { what: node_key(action.node()), why });
    }
    if record.node.fencing.is_empty() {
        let reason = "it has no fence device; add one under `fencing`".to_owned();
        return Err(Rejected::BadValue { what: node_key(action.node()), why: reason });
    }
    let is_up = state.level.has(LevelRule::PowerOnEndsWait) && record.verdict == Verdict::Healthy;
    if matches!(action, Action::PowerOn { .. }) && !is_out_of_service(state, record) && !is_up {
        // No failover of this node begins until `order.until` (`LeaderState::awaits_start`).
        let policy = state.policy_of_node(action.node());
        order.until =
            policy.map(|(_, it)| Wall(order.at.0.saturating_add(it.policy.takeover.start_deadline.0)));
    }
    let description =
        if let Action::ShutDown { node } = action { format!("shut down {node}") } else { action.to_string() };
    Ok(OperationPermit::Node {
        event: format!("{} asked to {description}: {}", order.by, order.reason),
        order,
    })
}

/// Admits a backup's snapshot. During a failover, the snapshot is admitted too, but is never sent.
pub(super) fn admit_snapshot(
    state: &ClusterState,
    instance: &InstanceId,
    action: &Action,
) -> Result<OperationPermit, Rejected> {
    let record = state.instances.get(instance).ok_or_else(|| not_found("instance", instance))?;
    let backup = record.backups.iter().find(|backup| backup.actions.contains(action));
    let backup = backup.ok_or_else(|| not_found("backup with the step:", action))?;
    Ok(OperationPermit::Backup { instance: instance.clone(), id: backup.id })
}

pub(super) fn wants(state: &ClusterState, owner: &OperationOwner, action: &Action) -> bool {
    let node = action.node();
    let Some(record) = state.nodes.get(node).filter(|record| allows(state, record, action)) else {
        return false;
    };
    let is_undisturbed = state.plan_of_node(node).is_none();
    match owner {
        OperationOwner::Failover(_) => false,
        // A node may be released while the failover that fenced it still starts the spare.
        OperationOwner::Node(_) if matches!(action, Action::Unblock { .. }) => true,
        // The failover rests on the entry.
        OperationOwner::Node(_) if matches!(action, Action::Block { .. }) => true,
        OperationOwner::Node(_) => is_undisturbed || record.must_stay_off(),
        OperationOwner::Backup(name) => state
            .instances
            .get(name)
            .is_some_and(|it| it.node == *node && state.plan_in_the_way(it).is_none()),
    }
}
