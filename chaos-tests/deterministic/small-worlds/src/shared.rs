//! Services that share nodes: every order of the holders' steps, the BMCs' commands and a few troubles, around one real engine.
//!
//! The engine judges the nodes itself. The log and the holders' reports take no time, and no command is late: the other worlds have
//! that. States count as one if they agree on what `identity.rs` lists.

mod events;
mod identity;
mod laws;
mod machine;
mod site;
mod world;

use crate::ExplorationReport;
use crate::explore::STEPS_MAX;
use events::{SharedEvent, Trouble};
use std::collections::{HashMap, VecDeque};
use std::time::Instant;
use world::World;

#[derive(Clone, Copy, Debug)]
pub struct SharedWorld {
    pub name: &'static str,
    /// The first node of each instance.
    places: &'static [usize],
    /// `instances_max` of each node.
    rooms: &'static [u32],
    troubles: &'static [Trouble],
    /// How many of those happen in all. Each may happen more than once.
    troubles_max: u8,
    pub shortcut: Option<SharedShortcut>,
}

/// What a simpler design would do. Each must break a law.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SharedShortcut {
    /// A power-off that was accepted counts as done.
    AckIsProof,
    /// A failed stop fences the node at once.
    FencesAtOnce,
    /// A node that keeps an instance is never released.
    ReleasesOnlyEmptyNodes,
}

impl SharedWorld {
    /// The worlds in which no law may break.
    pub fn safe() -> Vec<SharedWorld> {
        use Trouble::*;
        const OF_MOVES: &[Trouble] = &[Move, FailedStop, FailedStart, Hang];
        const OF_ORDERS: &[Trouble] =
            &[Hang, Thaw, Evacuate, Shutdown, Drain, Fence, Abort, Release, Restart];

        let world = |name, places, rooms, troubles, troubles_max| SharedWorld {
            name,
            places,
            rooms,
            troubles,
            troubles_max,
            shortcut: None,
        };
        vec![
            world("pair with 1+1: moves and faults", &[0, 1], &[2, 2], OF_MOVES, 3),
            world("pair with 2+1, short of room: moves and faults", &[0, 0, 1], &[2, 2], OF_MOVES, 3),
            world("pair with 2+1: moves and faults", &[0, 0, 1], &[3, 3], OF_MOVES, 2),
            world("three nodes with 2+1+0: moves and faults", &[0, 0, 1], &[2, 2, 1], OF_MOVES, 2),
            world("pair with 2+1: failed stops", &[0, 0, 1], &[3, 3], &[Move, FailedStop], 4),
            world("three nodes with 2+1+0: failed stops", &[0, 0, 1], &[2, 2, 1], &[Move, FailedStop], 4),
            world("pair with 2+1: orders", &[0, 0, 1], &[3, 3], OF_ORDERS, 2),
            world("three nodes with 3+0+0: orders", &[0, 0, 0], &[3, 2, 1], OF_ORDERS, 2),
        ]
    }

    /// Worlds with a shortcut, and the law that each must break.
    pub fn naive() -> Vec<(SharedWorld, &'static str)> {
        let world = |name, shortcut| SharedWorld {
            name,
            places: &[0, 0, 1],
            rooms: &[2, 2],
            troubles: &[Trouble::Move, Trouble::FailedStop, Trouble::Hang],
            troubles_max: 2,
            shortcut: Some(shortcut),
        };
        vec![
            (world("shared: accepted counts as off", SharedShortcut::AckIsProof), laws::ONE_WRITER),
            (world("shared: a failed stop fences at once", SharedShortcut::FencesAtOnce), laws::R11),
            (
                world("shared: only an empty node is released", SharedShortcut::ReleasesOnlyEmptyNodes),
                laws::WAY_BACK,
            ),
        ]
    }

    /// Breadth first, so that the way to a broken law is the shortest.
    pub fn explore(&self) -> ExplorationReport {
        let (began, first) = (Instant::now(), World::new(*self));
        let mut graph = Graph::default();
        let mut open = VecDeque::from([(graph.add(&first, None), first)]);
        let (mut transitions, mut broken) = (0, vec![]);

        'search: while let Some((number, world)) = open.pop_front().filter(|_| transitions < STEPS_MAX) {
            let successors = world.successors();
            if !world.is_well() && !successors.iter().any(|(event, _)| event.is_step()) {
                graph.states[number].reasons = Some(format!("{:?}", world.engine.waiting()));
            }

            for (event, next) in successors {
                transitions += 1;
                if let Some((law, what)) = &next.broken {
                    broken.push((
                        *law,
                        [graph.way_to(number), vec![format!("{event:?}"), what.clone()]].concat(),
                    ));
                    break 'search;
                }

                let known = graph.numbers.get(&next.identity()).copied();
                let target = known.unwrap_or_else(|| graph.add(&next, Some((number, event))));
                if event.trouble().is_none() {
                    graph.states[target].sources.push(number);
                }
                if known.is_none() {
                    open.push_back((target, next));
                }
            }
        }

        let exhausted = broken.is_empty() && transitions < STEPS_MAX;
        if exhausted && let Some(trapped) = graph.first_without_way_back() {
            let reasons = Vec::from_iter(graph.states[trapped].reasons.clone());
            broken.push((laws::WAY_BACK, [graph.way_to(trapped), reasons].concat()));
        }
        ExplorationReport {
            states: graph.states.len(),
            transitions,
            took: began.elapsed(),
            exhausted,
            broken,
            served: graph.states.iter().any(|it| it.is_well && it.has_cut_power),
            trapped: vec![],
        }
    }
}

#[derive(Default)]
struct Graph {
    /// The position in `states` of each identity.
    numbers: HashMap<u64, usize>,
    states: Vec<State>,
}

struct State {
    /// The state from which it was first reached, and how.
    origin: Option<(usize, SharedEvent)>,
    /// The states that lead to it without a trouble.
    sources: Vec<usize>,
    /// What the engine waits for, if only an operator can help.
    reasons: Option<String>,
    is_well: bool,
    has_cut_power: bool,
}

impl Graph {
    fn add(&mut self, world: &World, origin: Option<(usize, SharedEvent)>) -> usize {
        let (is_well, has_cut_power) = (world.is_well(), world.has_cut_power);
        self.states.push(State { origin, sources: vec![], reasons: None, is_well, has_cut_power });
        self.numbers.insert(world.identity(), self.states.len() - 1);
        self.states.len() - 1
    }

    fn way_to(&self, number: usize) -> Vec<String> {
        let origins = std::iter::successors(self.states[number].origin, |(it, _)| self.states[*it].origin);
        let mut way = Vec::from_iter(origins.map(|(_, event)| format!("{event:?}")));
        way.reverse();
        way
    }

    fn first_without_way_back(&self) -> Option<usize> {
        let mut has_way = Vec::from_iter(self.states.iter().map(|it| it.is_well));
        let mut open = Vec::from_iter((0..has_way.len()).filter(|it| has_way[*it]));

        while let Some(number) = open.pop() {
            for source in &self.states[number].sources {
                if !std::mem::replace(&mut has_way[*source], true) {
                    open.push(*source);
                }
            }
        }

        // One in which nothing happens any more shows best what is wrong.
        let trapped = (0..has_way.len()).filter(|it| !has_way[*it]);
        trapped.min_by_key(|it| self.states[*it].reasons.is_none())
    }
}
