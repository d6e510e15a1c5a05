//! Explores a small world exhaustively with stateright, and checks that its goal stays reachable.
//!
//! Why it exists: stateright looks for broken laws; that a state of rest can be reached from every state is asked here,
//! over the same transitions, backwards (stateright's `eventually` is blind on cycles).
//! What it never does: stop early and call it exhausted.

use super::world::World;
use crate::events::{ModelEvent, make, possible};
use crate::invariants::{Invariant, is_at_rest, is_served};
use crate::spec::WorldSpec;
use stateright::{Checker, HasDiscoveries, Model, Path, Property};
use std::collections::HashMap;
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// A world with more transitions is not small. Far above the largest of ours, so that none ends here unnoticed.
pub(crate) const STEPS_MAX: usize = 400_000;

/// A world to explore, and the transitions that were found.
struct Exploration {
    rules: WorldSpec,
    /// The only law to ask, for a world that is expected to break it.
    only: Option<Invariant>,
    steps: Mutex<Vec<Transition>>,
}

/// The source and target state, by fingerprint, and whether the target is quiescent.
struct Transition {
    from: u64,
    to: u64,
    rests: bool,
}

/// The result of an exploration.
#[derive(Debug)]
pub struct ExplorationReport {
    pub states: usize,
    pub transitions: usize,
    pub took: Duration,
    pub exhausted: bool,
    /// Broken laws, each with the shortest known way there.
    pub broken: Vec<(&'static str, Vec<String>)>,
    /// True if a state was found in which the instance runs on its new node.
    pub served: bool,
    /// States from which no state of rest can be reached. Only meaningful if exhausted.
    pub trapped: Vec<u64>,
}

const SERVED: &str = "served";

impl Exploration {
    fn asked(&self) -> impl Iterator<Item = Invariant> {
        Invariant::ALL.into_iter().filter(|law| self.only.is_none_or(|only| only == *law))
    }
}

impl Model for Exploration {
    type State = World;
    type Action = ModelEvent;

    fn init_states(&self) -> Vec<World> {
        vec![World::new(&self.rules)]
    }

    fn actions(&self, world: &World, moves: &mut Vec<ModelEvent>) {
        // What follows a broken law is of no interest.
        if self.asked().all(|law| law.holds(world)) {
            moves.extend(possible(world, &self.rules));
        }
    }

    fn next_state(&self, world: &World, made: ModelEvent) -> Option<World> {
        let next = make(world.clone(), &self.rules, made);
        if next == *world {
            return None;
        }
        let step = Transition { from: world.print(), to: next.print(), rests: is_at_rest(&next) };
        self.steps.lock().unwrap().push(step);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let laws = [
            Property::<Self>::always(Invariant::OneOwner.name(), |_, world| Invariant::OneOwner.holds(world)),
            Property::<Self>::always(Invariant::OneAddress.name(), |_, world| {
                Invariant::OneAddress.holds(world)
            }),
            Property::<Self>::always(Invariant::ProofFirst.name(), |_, world| {
                Invariant::ProofFirst.holds(world)
            }),
            Property::<Self>::always(Invariant::OneInstance.name(), |_, world| {
                Invariant::OneInstance.holds(world)
            }),
            Property::<Self>::always(Invariant::OwnerSpared.name(), |_, world| {
                Invariant::OwnerSpared.holds(world)
            }),
            Property::<Self>::always(Invariant::OnePlan.name(), |_, world| Invariant::OnePlan.holds(world)),
            Property::<Self>::always(Invariant::QuorumStays.name(), |_, world| {
                Invariant::QuorumStays.holds(world)
            }),
            Property::<Self>::always(Invariant::ReleasedStaysOn.name(), |_, world| {
                Invariant::ReleasedStaysOn.holds(world)
            }),
        ];
        let served = Property::<Self>::sometimes(SERVED, |_, world| is_served(world));
        let asked = |property: &Property<Self>| self.asked().any(|law| law.name() == property.name);
        laws.into_iter().filter(asked).chain([served]).collect()
    }
}

/// Explores everything, or until a law is broken; of `only` one law, if it is given.
pub fn explore(rules: &WorldSpec, only: Option<Invariant>) -> ExplorationReport {
    let began = Instant::now();
    let exploration = Exploration { rules: *rules, only, steps: Mutex::default() };
    // One thread goes strictly by depth, so that the way to a broken law is the shortest.
    let checker = exploration.checker().threads(1).target_state_count(STEPS_MAX);
    let checker = checker.finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    let mut findings = ExplorationReport {
        states: checker.unique_state_count(),
        transitions: checker.state_count(),
        took: Duration::ZERO,
        exhausted: false,
        broken: vec![],
        served: false,
        trapped: vec![],
    };
    for (name, path) in checker.discoveries() {
        if name == SERVED {
            findings.served = true;
        } else {
            let moves = path.into_actions().into_iter().map(|made| format!("{made:?}"));
            findings.broken.push((name, moves.collect()));
        }
    }
    findings.took = began.elapsed();
    findings.exhausted = findings.broken.is_empty() && findings.transitions < STEPS_MAX;
    if findings.exhausted {
        findings.trapped = trapped(&checker.model().steps.lock().unwrap());
    }
    findings
}

/// Explores a model that has no state of rest. Its property `goal` must hold sometimes, and each other one always.
pub(crate) fn explore_model<M>(model: M, goal: &'static str) -> ExplorationReport
where
    M: Model + Send + Sync + 'static,
    M::State: Hash + Clone + PartialEq + Send + Sync + 'static,
    M::Action: Debug + Clone + PartialEq,
{
    let began = Instant::now();
    let checker = model.checker().threads(1).target_state_count(STEPS_MAX);
    let checker = checker.finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();

    let failures = checker.discoveries().into_iter().filter(|(name, _)| *name != goal);
    let events =
        |path: Path<M::State, M::Action>| path.into_actions().iter().map(|it| format!("{it:?}")).collect();
    let broken = Vec::from_iter(failures.map(|(law, path)| (law, events(path))));

    ExplorationReport {
        states: checker.unique_state_count(),
        transitions: checker.state_count(),
        took: began.elapsed(),
        exhausted: broken.is_empty() && checker.state_count() < STEPS_MAX,
        broken,
        served: checker.discovery(goal).is_some(),
        trapped: vec![],
    }
}

/// States from which no state of rest can be reached.
fn trapped(steps: &[Transition]) -> Vec<u64> {
    let mut before: HashMap<u64, Vec<u64>> = HashMap::new();
    let mut reached: HashMap<u64, bool> = HashMap::new();
    let mut next: Vec<u64> = vec![];
    for step in steps {
        before.entry(step.to).or_default().push(step.from);
        reached.entry(step.from).or_insert(false);
        let is_new = reached.insert(step.to, step.rests) != Some(step.rests);
        if step.rests && is_new {
            next.push(step.to);
        }
    }
    while let Some(state) = next.pop() {
        for earlier in before.remove(&state).unwrap_or_default() {
            if reached.insert(earlier, true) == Some(false) {
                next.push(earlier);
            }
        }
    }
    reached.into_iter().filter(|(_, reached)| !reached).map(|(state, _)| state).collect()
}
