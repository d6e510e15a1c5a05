//! Plays a drawn site: in each tick it makes the faults of that moment true, and shows the judge what the machines and the client see.

mod machines;
mod observe;
mod operator;

pub(in crate::sim) use super::judge::TICK;

use super::draw::{Draw, Site, SiteFault, Target};
use super::judge::{Finding, Judges, Observation};
use super::kind::Kind;
use super::{NEIGHBOUR_LEAVES, POWER_OFF, PROTECTION_TESTED, TAKEOVER, script};
use crate::sim::world::WorldState;
use checkers::Fact;
use policies::{Cause, NodeId, Power};
use std::collections::BTreeSet;

/// The site is watched at least this long after a fault has ended, in ms.
const AFTER_END: u64 = 8_000;
/// A fault that never ends is watched for `gray_after` and this, in ms.
const AFTER_LIMIT: u64 = 12_000;
/// No run goes on for longer after its faults, in ms. Above each limit of the judge.
const SETTLING_MAX: u64 = 400_000;

/// A fault on one of the machines that it hits, or on the instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Hit {
    kind: Kind,
    machine: Option<usize>,
}

/// The faults of one tick.
#[derive(Debug, Default)]
struct Faults {
    present: BTreeSet<Hit>,
    begun: BTreeSet<Hit>,
    ended: BTreeSet<Hit>,
    /// Those present that a loss of power has ended early.
    cleared: BTreeSet<Hit>,
}

impl Faults {
    fn has(&self, kind: Kind, machine: usize) -> bool {
        let hit = Hit { kind, machine: Some(machine) };
        self.present.contains(&hit) && !self.cleared.contains(&hit)
    }

    fn has_any(&self, kinds: &[Kind], machine: usize) -> bool {
        kinds.iter().any(|kind| self.has(*kind, machine))
    }

    fn instance_has(&self, kind: Kind) -> bool {
        self.present.contains(&Hit { kind, machine: None })
    }

    fn begins(&self, kind: Kind, machine: usize) -> bool {
        self.begun.contains(&Hit { kind, machine: Some(machine) })
    }

    fn replace(&mut self, present: BTreeSet<Hit>) {
        self.begun = present.difference(&self.present).copied().collect();
        self.ended = self.present.difference(&present).copied().collect();
        self.cleared.retain(|hit| present.contains(hit));
        self.present = present;
    }

    fn lose_power(&mut self, machine: usize) {
        let hits = self.present.iter().filter(|it| it.machine == Some(machine) && it.kind.ends_with_power());
        self.cleared.extend(hits);
    }
}

pub(in crate::sim) struct Player {
    site: Site,
    nodes: Vec<NodeId>,
    drawn: Vec<SiteFault>,
    tests_protection: bool,
    /// Since the site was ready, in ms.
    now: u64,
    /// The run does not end before this.
    watched_until: u64,
    faults: Faults,
    machines: Vec<machines::MachineNotes>,
    /// The node that the switch has last seen with the service's address.
    last_seen_node: usize,
    operator: operator::OperatorNotes,
    observer: observe::ObserverNotes,
    judges: Judges,
}

impl Player {
    /// `only`: the faults with these numbers.
    pub(in crate::sim) fn new(draw: Draw, only: Option<&[usize]>) -> Player {
        let places = draw.places();
        let Draw { site, faults, tests_protection, .. } = draw;
        let is_wanted = |(number, _): &(usize, SiteFault)| only.is_none_or(|only| only.contains(number));
        let drawn = Vec::from_iter(faults.into_iter().enumerate().filter(is_wanted).map(|(_, fault)| fault));

        let policy = script::policy(&site);
        let watched_until = |fault: &SiteFault| match fault.ends_ms() {
            Some(end) => end + AFTER_END,
            None => fault.begins_ms + policy.detection.gray_after.0 + AFTER_LIMIT,
        };

        Player {
            nodes: script::nodes(&site),
            watched_until: drawn.iter().map(watched_until).max().unwrap_or(AFTER_END),
            drawn,
            last_seen_node: 0,
            tests_protection,
            now: 0,
            faults: Faults::default(),
            machines: site.machines.iter().map(machines::MachineNotes::of).collect(),
            operator: Default::default(),
            observer: observe::ObserverNotes::new(&places),
            judges: Judges::new(&site, &policy, places.len()),
            site,
        }
    }

    /// To be called every [`TICK`]. False once the run is over.
    pub(in crate::sim) fn tick(&mut self, world: &mut WorldState) -> bool {
        self.follow_draw(world);
        self.set_machines(world);
        self.act_as_operator(world);

        let observations = self.observe(world);
        count_interesting(world, &observations, self.observer.has_new_server);
        for Finding { rule, what, known } in self.judges.see(&observations) {
            match known {
                Some(known) => {
                    world.checkers.scene.sometimes(known);
                    world.fact(Fact::Trouble { what: format!("{known}; {rule}: {what}") });
                }
                None => world.checkers.accuse(world.now, rule, what),
            }
        }

        let goes_on = !self.is_settled(world, &observations) || self.test_protection(world, &observations[0]);
        self.now += TICK;
        goes_on && world.checkers.violations.is_empty()
    }

    fn follow_draw(&mut self, world: &mut WorldState) {
        let mut present = BTreeSet::new();
        for fault in &self.drawn {
            if fault.target == Target::Instance && fault.is_present(0, self.now) {
                present.insert(Hit { kind: fault.kind, machine: None });
            }
            let machines = self.site.machines_of(fault.target).into_iter();
            let hit = machines.filter(|machine| fault.is_present(*machine, self.now));
            present.extend(hit.map(|machine| Hit { kind: fault.kind, machine: Some(machine) }));
        }
        self.faults.replace(present);

        for (hits, verb) in [(&self.faults.begun, "begins"), (&self.faults.ended, "ends")] {
            for Hit { kind, machine } in hits {
                let place = machine.map(|it| format!(" on machine {it}")).unwrap_or_default();
                world.fact(Fact::Trouble { what: format!("{kind} {verb}{place}") });
            }
        }
    }

    fn is_settled(&self, world: &WorldState, observations: &[Observation]) -> bool {
        let is_served = observations.iter().all(|it| it.answer.is_some());
        let is_moving = world.checkers.scene.state.running().next().is_some() && is_served;
        let waits_for_move = is_moving && self.now < self.watched_until + AFTER_LIMIT;

        let is_quiet =
            self.now >= self.watched_until && self.judges.are_settled(observations) && !waits_for_move;
        is_quiet || self.now >= self.watched_until + SETTLING_MAX
    }

    /// Takes `PROTECTED` at its word, once. True if it has.
    fn test_protection(&mut self, world: &mut WorldState, observation: &Observation) -> bool {
        let is_claimed = observation.status.is_protected && observation.answer.is_some();
        if !std::mem::take(&mut self.tests_protection) || !is_claimed {
            return false;
        }

        self.drawn.push(SiteFault {
            kind: Kind::Hang,
            target: Target::Machine(observation.home),
            begins_ms: self.now + TICK,
            lasts_ms: None,
            shape: super::draw::Shape::Steady,
        });
        self.faults.cleared.remove(&Hit { kind: Kind::Hang, machine: Some(observation.home) });
        self.watched_until = self.now + 2 * TICK;
        self.judges.take_promise();
        world.checkers.scene.sometimes(PROTECTION_TESTED);
        true
    }
}

fn count_interesting(world: &WorldState, observations: &[Observation], has_new_server: bool) {
    let mut plans = world.checkers.scene.state.running();
    if plans.any(|it| it.decision.cause == Cause::NeighbourNeedsFence) {
        world.checkers.scene.sometimes(NEIGHBOUR_LEAVES);
    }
    if observations[0].machines.iter().any(|it| it.command == Some(Power::Off)) {
        world.checkers.scene.sometimes(POWER_OFF);
    }
    if has_new_server {
        world.checkers.scene.sometimes(TAKEOVER);
    }
}
