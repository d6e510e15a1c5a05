//! **Nothing is given to the new node before the old one is proven to be cut off.** When a plan's proof is committed,
//! the old node really cannot write the instance's volumes and is in no network, and where the proof says that power
//! was seen off, some member has read it as off twice since the plan began. Nothing is given before that entry, and no
//! volume's state is kept for a failover while somebody can write to it, nor for a backup while a failover is about it.
//! (R2, R3.)

use super::{CheckContext, Checker, DeviceCommand, Fact, rename_key};
use policies::{
    Command, InstanceRecord, NodeId, Phase, Plan, PlanId, ProofMethod, SnapshotName, Step, VolumeId,
};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct AttachChecker {
    /// How often each node was read as off without a reading of on in between, by anybody.
    off: BTreeMap<NodeId, u32>,
    /// When that was last twice or more.
    twice: BTreeMap<NodeId, u64>,
    begun: BTreeMap<PlanId, u64>,
}

impl Checker for AttachChecker {
    fn name(&self) -> &'static str {
        "attach"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        match fact {
            Fact::Looked { node, on: true, .. } => drop(self.off.insert(node.clone(), 0)),
            Fact::Looked { node, on: false, .. } => {
                let off = self.off.entry(node.clone()).or_default();
                *off += 1;
                if *off >= 2 {
                    self.twice.insert(node.clone(), context.now);
                }
            }
            Fact::Sent {
                command: DeviceCommand::Snapshot { volume, name: SnapshotName::Failover(_) },
                ..
            } => {
                return still(context, volume);
            }
            Fact::Sent {
                command: DeviceCommand::Snapshot { volume, name: SnapshotName::Backup(_) }, ..
            } => {
                return in_peace(context, volume);
            }
            Fact::Struck { command: DeviceCommand::Restore { volume, .. } }
                if !context.truth.live_writers(volume).is_empty() =>
            {
                return Err(format!("{volume} is restored while a node can write to it"));
            }
            Fact::Sent { command, .. } if command.gives() => return given(context, command),
            _ => {}
        }
        let Some((index, proposal)) = context.entry(fact) else { return Ok(()) };
        if let Some((old, new)) = context.renamed(fact) {
            rename_key(&mut self.off, old, new);
            rename_key(&mut self.twice, old, new);
        }
        match &proposal.command {
            Command::Lead { step: Step::Begin(_) | Step::Replace { .. }, .. } => {
                self.begun.insert(PlanId(index.0), context.now);
                let plan = context.state.plans.get(&PlanId(index.0));
                let moved =
                    plan.and_then(|plan| context.state.instances.get(plan.decision.instance.as_ref()?));
                if moved.is_some_and(|record| record.backing_up().is_some()) {
                    context.sometimes("a failover begins during a backup");
                }
                Ok(())
            }
            Command::Lead { step: Step::Place { plan, .. }, .. } => {
                context.state.plans.get(plan).map_or(Ok(()), |plan| self.proven(context, plan))
            }
            _ => Ok(()),
        }
    }
}

/// Apart from power, only the plan that the node is the spare of may give it something, and only after its proof.
fn given(context: &CheckContext, command: &DeviceCommand) -> Result<(), String> {
    // The checker `quarantine` judges that.
    if context.powers_on_in_quarantine(command) {
        return Ok(());
    }
    if context.is_ordered(command) {
        return Ok(());
    }
    // Power alone gives a held instance's node nothing.
    let is_held = |node| context.state.residents(node).all(|record| record.instance.is_held());
    if context.powers_on_by_itself(command) && command.node().is_some_and(is_held) {
        context.sometimes("the cluster powers a node on by itself");
        return Ok(());
    }
    let plans = context.state.plans.values();
    let mut proven = plans.filter(|plan| plan.decision.spare.as_ref() == command.node());
    match proven.any(|plan| plan.proof.is_some()) {
        true => Ok(()),
        false => Err(format!("`{command}` was sent without any proven plan for it")),
    }
}

/// What is kept of a volume must not be torn.
fn still(context: &CheckContext, volume: &VolumeId) -> Result<(), String> {
    match context.truth.writers.get(volume).into_iter().flatten().next() {
        Some(node) => Err(format!("the state of {volume} is kept while {node} can write to it")),
        None => {
            context.sometimes("a volume's state is kept before it is given on");
            Ok(())
        }
    }
}

/// A failover goes before a backup: none is sent while one is about the volume's instance or its node.
fn in_peace(context: &CheckContext, volume: &VolumeId) -> Result<(), String> {
    let has_it = |record: &&InstanceRecord| record.instance.all_volumes().any(|it| it.volume == *volume);
    for record in context.state.instances.values().filter(has_it) {
        let name = &record.instance.name;
        let plan = context.state.plan_of_instance(name).or_else(|| context.state.plan_of_node(&record.node));
        if let Some(plan) = plan {
            return Err(format!("{volume} is kept for a backup during {}", plan.id));
        }
    }
    if context.truth.writers.get(volume).is_some_and(|writers| !writers.is_empty()) {
        context.sometimes("a volume is backed up while it is in use");
    }
    Ok(())
}

impl AttachChecker {
    fn proven(&self, context: &CheckContext, plan: &Plan) -> Result<(), String> {
        let (from, Some(proof)) = (&plan.decision.from, &plan.proof) else {
            return Err(format!("{} is placed without proof", plan.id));
        };
        if let (ProofMethod::PowerAndIsolation | ProofMethod::PowerAlone, true) =
            (proof.accepted(), self.twice.get(from) < self.begun.get(&plan.id))
        {
            return Err(format!("{} says that {from} was seen off twice; nobody has", plan.id));
        }
        if plan.intents.iter().any(policies::Intent::is_unproven) {
            context.sometimes("a fence rests on a revoke that is not proven");
        }
        if plan.phase == Phase::Done {
            context.sometimes("a node is fenced without an instance to move");
        }
        let instance = plan.decision.instance.as_ref().and_then(|name| context.state.instances.get(name));
        for volume in instance.iter().flat_map(|record| record.instance.all_volumes()) {
            if context.truth.writers.get(&volume.volume).is_some_and(|nodes| nodes.contains(from)) {
                return Err(format!("{} is proven, but {from} can still write {}", plan.id, volume.volume));
            }
        }
        if context.truth.networks.contains_key(from) {
            return Err(format!("{} is proven, but the port of {from} is open", plan.id));
        }
        if context.truth.powered.contains(from) && *proof.accepted() != ProofMethod::Released {
            context.sometimes("isolation saves us: a proven node still has power");
        }
        Ok(())
    }
}
