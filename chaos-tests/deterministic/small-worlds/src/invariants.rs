//! The invariants of a small world.
//!
//! Why it exists: a law is asked of the ground truth or of the committed state, never of what an engine believes.
//! What it never does: forgive. A shortcut's world is expected to break exactly the law that is named for it.

use super::cluster::number;
use super::world::World;
use policies::*;
use std::collections::BTreeSet;

/// A property that must hold in every state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Invariant {
    /// Never two powered nodes with access to one volume.
    OneOwner,
    /// Never two powered nodes with a port open into one network.
    OneAddress,
    /// No attach before the old node was off.
    ProofFirst,
    /// A spare serves one instance.
    OneInstance,
    /// A rightful owner is never cut off by a late command.
    OwnerSpared,
    /// One running plan for each node, instance and spare.
    OnePlan,
    /// The cluster never stops so many of its members that it has no quorum.
    QuorumStays,
    /// A node whose release the log has accepted is not powered off.
    ReleasedStaysOn,
}

impl Invariant {
    pub(crate) const ALL: [Invariant; 8] = [
        Invariant::OneOwner,
        Invariant::OneAddress,
        Invariant::ProofFirst,
        Invariant::OneInstance,
        Invariant::OwnerSpared,
        Invariant::OnePlan,
        Invariant::QuorumStays,
        Invariant::ReleasedStaysOn,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Invariant::OneOwner => "one owner",
            Invariant::OneAddress => "one address",
            Invariant::ProofFirst => "proof first",
            Invariant::OneInstance => "one instance",
            Invariant::OwnerSpared => "owner spared",
            Invariant::OnePlan => "one plan",
            Invariant::QuorumStays => "quorum stays",
            Invariant::ReleasedStaysOn => "released stays on",
        }
    }

    pub(crate) fn holds(self, world: &World) -> bool {
        let ground = &world.ground;
        match self {
            Invariant::OneOwner => ground.access.iter().all(|nodes| (nodes & ground.on).count_ones() <= 1),
            Invariant::OneAddress => ground.open.iter().all(|nodes| (nodes & ground.on).count_ones() <= 1),
            Invariant::ProofFirst => !world.harm.early && given_after_proof(world.truth()),
            Invariant::OneInstance => (0..8).all(|node| {
                let served = ground.access.iter().filter(|nodes| **nodes & 1 << node != 0);
                served.count() <= 1
            }),
            Invariant::OwnerSpared => !world.harm.struck,
            Invariant::OnePlan => plans_share_nothing(world.truth()),
            Invariant::QuorumStays => world.running_members().count() * 2 > world.rules().voters(),
            Invariant::ReleasedStaysOn => world.truth().plans.values().all(|plan| {
                !plan.service_stop().is_some_and(Intent::is_done) || ground.is_on(number(&plan.decision.from))
            }),
        }
    }
}

/// The same as the log says it: nothing is given to a spare before the plan has its proof (R3).
fn given_after_proof(state: &ClusterState) -> bool {
    let gives = |intent: &Intent| match intent.action {
        Action::ShutDown { .. }
        | Action::Diagnose { .. }
        | Action::PowerOff { .. }
        | Action::Revoke { .. }
        | Action::ClosePort { .. }
        | Action::Claim { .. }
        | Action::StopService { .. }
        | Action::Clean { .. }
        | Action::Preempt { .. }
        | Action::EndLease { .. }
        | Action::Block { .. }
        | Action::Unblock { .. }
        | Action::MakeVolume { .. }
        | Action::Interrupt { .. } => false,
        Action::Restore { .. }
        | Action::Snapshot { .. }
        | Action::Attach { .. }
        | Action::OpenPort { .. }
        | Action::AttachVif { .. }
        | Action::SetBoot { .. }
        | Action::StartService { .. }
        | Action::PowerOn { .. } => true,
    };
    state.plans.values().all(|plan| plan.proof.is_some() || !plan.intents.iter().any(gives))
}

/// R7.
fn plans_share_nothing(state: &ClusterState) -> bool {
    let (mut nodes, mut instances) = (BTreeSet::new(), BTreeSet::new());
    state.running().all(|plan| {
        let mut takes_part = std::iter::once(&plan.decision.from).chain(&plan.decision.spare);
        takes_part.all(|node| nodes.insert(node))
            && plan.decision.instance.iter().all(|instance| instances.insert(instance))
    })
}

/// True if nothing is left to do, or the leader says what is missing.
pub(crate) fn is_at_rest(world: &World) -> bool {
    let state = world.truth();
    let over = state.running().next().is_none();
    let ordered = state.instances.values().any(|record| record.evacuate.is_some());
    over && !ordered || says_why(world)
}

/// A stated reason that only a human can remove: there is no other spare.
fn says_why(world: &World) -> bool {
    let reasons = world.members[world.leader].engine.waiting().values();
    reasons.flatten().any(|why| matches!(why, Waiting::NoFittingSpare { .. }))
}

/// True if every failover is done and every instance runs where the log says; a held one, without a power-off. In a world that is
/// about a change of spare, one must have happened.
pub(crate) fn is_served(world: &World) -> bool {
    let state = world.truth();
    let runs = |(place, record): (usize, &InstanceRecord)| {
        let bit = 1 << number(&record.node);
        record.epoch.0 > 0 && world.ground.on & world.ground.access[place] & bit != 0
    };
    let is_done = state.running().next().is_none() && state.instances.values().enumerate().all(runs);

    let rules = world.rules();
    let is_clean = !rules.held || state.plans.values().any(Plan::is_released);
    let can_change_spare = rules.budget.changes > 0 && rules.spares > rules.instances;
    let has_changed_spare = state.plans.values().any(|plan| plan.phase == Phase::Replaced);

    is_done && is_clean && (has_changed_spare || !can_change_spare)
}
