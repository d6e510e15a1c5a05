//! What must hold of the state after any entry.

use super::*;

/// The record says by which policy an instance is protected: the named one, the most specific one, or the default.
pub(super) fn policies_are_selected(state: &ClusterState) -> Result<(), String> {
    for (name, record) in &state.instances {
        let applying =
            state.policies.iter().filter(|(_, policy)| policy.policy.applies.matches(&record.instance));
        let weight = |policy: &PolicyRecord| policy.policy.applies.specificity();
        let most = applying.clone().map(|(_, policy)| weight(policy)).max();
        let best: Vec<_> = applying
            .filter(|(_, policy)| Some(weight(policy)) == most)
            .map(|(name, _)| name.as_str())
            .collect();
        let named = record.instance.policy.as_ref().map(PolicyId::as_str);
        holds!(named.is_some() || best.len() < 2, "{name} has two policies");
        let expected = named.or(best.first().copied()).unwrap_or(DEFAULT_POLICY);
        holds!(
            record.policy.as_str() == expected,
            "{name} is protected by {}, not {expected}",
            record.policy
        );
    }
    Ok(())
}

/// At most one running plan for each node, instance and spare (R7).
pub(super) fn plans_do_not_share(state: &ClusterState) -> Result<(), String> {
    let (mut nodes, mut instances) = (BTreeSet::new(), BTreeSet::new());
    for plan in state.running() {
        for node in plan.nodes() {
            holds!(nodes.insert(node), "{node} takes part in two running plans");
        }
        for instance in plan.decision.instance.iter() {
            holds!(instances.insert(instance), "{instance} is moved by two running plans");
        }
    }
    Ok(())
}

/// An instance's node carries it or is cut off; a node without an instance is not active; promises are kept by a plan.
pub(super) fn nodes_and_instances_agree(state: &ClusterState) -> Result<(), String> {
    for (name, record) in &state.instances {
        let carrier = &state.nodes[&record.node].state;
        let fits = match carrier {
            NodeState::Active { instance } => instance == name,
            NodeState::Fencing { .. } | NodeState::Quarantined { .. } => true,
            NodeState::Spare | NodeState::Reserved { .. } | NodeState::Cleaning { .. } => false,
        };
        holds!(fits, "{name} belongs to {}, which is {carrier}", record.node);
    }
    for (name, record) in &state.nodes {
        let running = |plan: &PlanId| state.plans.get(plan).filter(|plan| !plan.phase.is_over());
        let fits = match &record.state {
            NodeState::Active { instance } => state.instances[instance].node == *name,
            NodeState::Reserved { plan } => {
                running(plan).is_some_and(|plan| plan.decision.spare.as_ref() == Some(name))
            }
            NodeState::Fencing { plan, .. } => running(plan).is_some_and(|plan| plan.decision.from == *name),
            NodeState::Spare | NodeState::Quarantined { .. } | NodeState::Cleaning { .. } => true,
        };
        holds!(fits, "{name} is {} without a reason", record.state);
        let is_derived = !record.is_in_service() || record.state == state.state_in_service(record);
        holds!(is_derived, "{name} is {}, which does not follow from its instances", record.state);

        let is_taken = matches!(record.state, NodeState::Active { .. } | NodeState::Reserved { .. });
        let is_drilled = record.drill.as_ref().is_some_and(|drill| drill.ended().is_none());
        holds!(!(is_taken && is_drilled), "{name} was taken during its drill");
    }
    Ok(())
}

/// No step in favour of a spare before the proof, and no phase after the fence without it (R3).
pub(super) fn proof_comes_first(state: &ClusterState) -> Result<(), String> {
    for plan in state.plans.values() {
        let gives = |intent: &&Intent| match intent.action {
            Action::StopService { .. }
            | Action::ShutDown { .. }
            | Action::Diagnose { .. }
            | Action::PowerOff { .. }
            | Action::Revoke { .. }
            | Action::ClosePort { .. }
            | Action::Claim { .. }
            | Action::Clean { .. }
            | Action::Preempt { .. }
            | Action::EndLease { .. }
            | Action::Block { .. }
            | Action::MakeVolume { .. }
            | Action::Interrupt { .. } => false,
            Action::Restore { .. }
            | Action::StartService { .. }
            | Action::Unblock { .. }
            | Action::Snapshot { .. }
            | Action::Attach { .. }
            | Action::OpenPort { .. }
            | Action::AttachVif { .. }
            | Action::SetBoot { .. }
            | Action::PowerOn { .. } => true,
        };
        let needs_proof = match plan.phase {
            Phase::Reserved | Phase::Stopping | Phase::Fencing | Phase::Cancelled | Phase::Aborted => {
                plan.intents.iter().any(|i| gives(&i))
            }
            Phase::Moving | Phase::Starting | Phase::Done | Phase::Replaced | Phase::Failed => true,
        };
        holds!(!needs_proof || plan.proof.is_some(), "{} is {} without a proof", plan.id, plan.phase);
        let cancelled = plan.phase == Phase::Cancelled;
        holds!(!cancelled || plan.intents.is_empty(), "{} was cancelled after its fence began", plan.id);
        let rests = plan.proof.iter().flat_map(FenceProof::rests_on).collect::<BTreeSet<_>>();
        // R2: power is off if it was read so twice; the rest was read back.
        let shown = |intent: &&Intent| match (&intent.action, &intent.end) {
            (Action::PowerOff { .. }, Some((Outcome::Done(Confirmation::OffTwice { .. }), _))) => true,
            (
                Action::Revoke { .. } | Action::ClosePort { .. },
                Some((Outcome::Done(Confirmation::ReadBack(_)), _)),
            ) => true,
            (_, _) => false,
        };
        let done = plan.intents.iter().filter(shown).map(|i| i.token).collect::<BTreeSet<_>>();
        holds!(rests.is_subset(&done), "the proof of {} rests on what was not done", plan.id);
        if let Some(proof) = plan.proof.as_ref().filter(|proof| proof.holds_only_while_off()) {
            let alone = matches!(proof.accepted(), ProofMethod::IsolationAlone { .. });
            holds!(!alone, "{} took an unprovable isolation without power", plan.id);
        }
        let first = plan.intents.iter().find(gives).map(|intent| intent.token);
        let last = rests.last().copied();
        holds!(first.is_none() || last < first, "{} gave before it had proved", plan.id);
    }
    Ok(())
}

/// What is ordered by hand is one thing at a time, and never to switch on or interrupt what was fenced, or to switch what is
/// in service.
pub(super) fn manual_power_is_safe(before: &ClusterState, state: &ClusterState) -> Result<(), String> {
    for (name, record) in &state.nodes {
        let open: Vec<&NodeOperation> =
            record.operations.iter().filter(|it| it.intent.end.is_none()).collect();
        let all = Vec::from_iter(open.iter().map(|it| &it.intent.action));
        let is_fine = matches!(all[..], [] | [_] | [Action::ShutDown { .. }, Action::PowerOff { .. }]);
        holds!(is_fine, "two things are done to {name} by hand");
        let ordered_now = open.iter().find(|operation| operation.intent.token == state.applied);
        let (Some(ordered), Some(record)) = (ordered_now, before.nodes.get(name)) else { continue };
        let in_service = matches!(record.state, NodeState::Active { .. })
            && record.maintenance.is_none()
            && state.pause_on(name).is_none();
        let action = &ordered.intent.action;
        let may_run = matches!(record.state, NodeState::Spare | NodeState::Active { .. });
        let fits = matches!(action, Action::PowerOn { .. })
            && may_run
            && (!in_service || before.unverified().is_none())
            || matches!(action, Action::PowerOff { .. } | Action::ShutDown { .. }) && !in_service
            || matches!(action, Action::Interrupt { .. }) && may_run;
        holds!(fits && (before.plan_of_node(name).is_none() || record.must_stay_off()), "{action} by hand");
    }
    Ok(())
}

/// Only an order about the instance itself ends its stop, and no failover powers a spare on for it.
pub(super) fn stopped_stays_stopped(
    before: &ClusterState,
    state: &ClusterState,
    want: &CommandSpec,
) -> Result<(), String> {
    let may_start =
        matches!(want, CommandSpec::Start(_) | CommandSpec::Pause(_, false) | CommandSpec::Adopt(..));
    for (name, record) in &state.instances {
        let was_stopped = before.instances.get(name).is_some_and(|old| before.is_stopped(old));
        let is_stopped = state.is_stopped(record);
        holds!(!was_stopped || is_stopped || may_start, "{name} is no longer stopped after {want:?}");
        let mut steps = state.plan_of_instance(name).into_iter().flat_map(|plan| &plan.intents);
        let is_started = steps.any(|it| matches!(it.action, Action::PowerOn { .. }));
        holds!(!(is_stopped && is_started), "a failover starts {name}, which is stopped");
    }
    Ok(())
}

/// A node that must stay off does so until it is released, unless a whole fence follows an aborted one.
pub(super) fn unproven_stays_off(before: &ClusterState, state: &ClusterState) -> Result<(), String> {
    let is_unproven = |proof: &FenceProof| proof.holds_only_while_off() && !proof.is_aborted();
    for (name, _) in before.nodes.iter().filter(|(_, old)| old.proof().is_some_and(is_unproven)) {
        let Some(record) = state.nodes.get(name) else { continue };
        let was_to_resume = before.any_resident(name).is_some_and(InstanceRecord::is_to_resume);
        let has_resumed = was_to_resume && state.plan_of_node(name).is_some_and(|plan| plan.proof.is_some());
        let is_released = matches!(record.state, NodeState::Cleaning { .. }) || has_resumed;
        let is_adopted = before.unverified().is_some() && matches!(record.state, NodeState::Active { .. });
        holds!(record.must_stay_off() || is_released || is_adopted, "{name} may be on: {}", record.state);
    }
    Ok(())
}

/// One backup of an instance at a time, ordered while no failover is about it, and what is done is what was ordered, once.
pub(super) fn backups_stand_back(before: &ClusterState, state: &ClusterState) -> Result<(), String> {
    for (name, record) in &state.instances {
        let open: Vec<&Backup> = record.backups.iter().filter(|backup| !backup.is_over()).collect();
        holds!(open.len() <= 1, "two backups of {name} are under way");
        let ordered_now = open.iter().any(|backup| backup.id.0 == state.applied.0);
        holds!(
            !ordered_now || before.plan_of_instance(name).is_none(),
            "a backup of {name} crosses a failover"
        );
        for backup in &record.backups {
            let actions: BTreeSet<&Action> = backup.intents.iter().map(|intent| &intent.action).collect();
            holds!(actions.len() == backup.intents.len(), "backup {} keeps something twice", backup.id);
            let is_ordered = |action: &&Action| backup.actions.contains(action);
            holds!(actions.iter().all(is_ordered), "backup {} does what nobody ordered", backup.id);
        }
    }
    Ok(())
}

/// A volume's state is kept once, and before the spare is given the volume.
pub(super) fn volumes_are_kept_first(state: &ClusterState) -> Result<(), String> {
    for plan in state.plans.values() {
        let (mut kept, mut given) = (BTreeSet::new(), BTreeSet::new());
        for intent in &plan.intents {
            if let Action::Attach { volume, .. } = &intent.action {
                given.insert(volume);
            }
            if let Action::Snapshot { volume, .. } = &intent.action {
                holds!(!given.contains(volume), "{}: {volume} is kept after it was given away", plan.id);
                holds!(kept.insert(volume), "{}: {volume} is kept twice", plan.id);
            }
        }
    }
    Ok(())
}

/// Epochs and leaderships only grow; a plan that is over stays over.
pub(super) fn time_runs_forward(before: &ClusterState, after: &ClusterState) -> Result<(), String> {
    let leads = |state: &ClusterState| state.leadership.map(|l| l.epoch);
    for (name, record) in after.instances.iter().filter(|(name, _)| !before.instances.contains_key(*name)) {
        holds!(record.epoch > after.epochs_gone, "{name} begins with an epoch that was used");
    }
    holds!(leads(before) <= leads(after), "the leadership fell");
    for (name, record) in &before.instances {
        let Some(new) = after.instances.get(name) else {
            holds!(record.epoch <= after.epochs_gone, "the epochs of {name} may be used again");
            continue;
        };
        holds!(record.epoch <= new.epoch, "the epoch of {name} fell");
        let is_placed = record.node != new.node
            || (record.is_to_resume()
                && after.plan_of_instance(name).is_some_and(|plan| plan.proof.is_some()));
        holds!(is_placed == (record.epoch != new.epoch), "{name} moved without an epoch");
    }
    for (id, plan) in &before.plans {
        let new = &after.plans[id];
        holds!(plan.phase <= new.phase, "{id} went back from {} to {}", plan.phase, new.phase);
        holds!(!plan.phase.is_over() || plan.phase == new.phase, "{id} rose from the dead");
        holds!(plan.decision == new.decision, "{id} changed its choice");
    }
    Ok(())
}
