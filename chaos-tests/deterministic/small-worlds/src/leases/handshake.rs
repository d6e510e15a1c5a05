//! The law: while a holder has a service that it took under terms, the feeder enforces a lease.
//!
//! The two processes talk through files, so each acts on what the other has written some time ago. The holder's order changes freely between
//! holding and releasing, and either process may restart.

use super::terms;
use crate::explore::{ExplorationReport, explore_model};
use node_lease::{Feeder, FeederState, FeederTask, Lease, LeaseView, Requester};
use policies::{LogIndex, MemberId, Millis, WatchdogOrder};
use stateright::{Model, Property};

const LAW: &str = "a service is held only under a lease that the watchdog enforces";
const TAKES_AGAIN: &str = "the service is taken a second time";
const ROUNDS_MAX: u64 = 6;
const RESTARTS_MAX: u8 = 1;

/// A planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandshakeShortcut {
    /// The holder takes the service as soon as it has asked for a lease.
    TakesWithoutLease,
    /// The lease of an earlier request counts.
    TakesUnderEarlierLease,
    /// A new feeder begins without the saved lease.
    FeederForgets,
}

#[derive(Clone, Copy, Debug)]
pub struct HandshakeWorld {
    pub shortcut: Option<HandshakeShortcut>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    HolderRound { is_to_hold: bool },
    HolderRestarts,
    FeederReads,
    FeederDecides,
    FeederWrites,
    FeederRestarts,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct World {
    /// One ms passes with each round of the holder.
    now: Millis,
    requester: Requester,
    holds: bool,
    takes: u8,
    task_file: Option<FeederTask>,
    feeder: Feeder,
    read_task: Option<FeederTask>,
    state_file: Option<Lease>,
    restarts: u8,
}

impl HandshakeWorld {
    pub fn explore(self) -> ExplorationReport {
        explore_model(self, TAKES_AGAIN)
    }

    fn run_holder(&self, world: &mut World, is_to_hold: bool) {
        world.now.0 += 1;

        let order = WatchdogOrder { revision: LogIndex(1), terms: Some(terms(&[1])), drill: None };
        let (device, lease) = (Ok(terms(&[]).device), world.state_file.clone());
        let state = FeederState { written_at: world.now, device, lease, lacks_grants: false, drill: None };
        let view = LeaseView { now: world.now, order: Some(&order), feeder: Some(&state) };

        let may_take = match self.shortcut {
            Some(HandshakeShortcut::TakesWithoutLease) => true,
            Some(HandshakeShortcut::TakesUnderEarlierLease) => view.lease().is_some(),
            Some(HandshakeShortcut::FeederForgets) | None => world.requester.may_take(&view),
        };
        world.takes += u8::from(is_to_hold && may_take && !world.holds);
        world.holds = is_to_hold && (world.holds || may_take);

        world.task_file = world.requester.task(&view, world.holds, is_to_hold).or(world.task_file.take());
    }
}

impl Model for HandshakeWorld {
    type State = World;
    type Action = Event;

    fn init_states(&self) -> Vec<World> {
        vec![World {
            now: Millis(0),
            requester: Requester::default(),
            holds: false,
            takes: 0,
            task_file: None,
            feeder: Feeder::new(None),
            read_task: None,
            state_file: None,
            restarts: 0,
        }]
    }

    fn actions(&self, world: &World, events: &mut Vec<Event>) {
        events.extend([Event::FeederReads, Event::FeederDecides, Event::FeederWrites]);
        if world.now.0 < ROUNDS_MAX {
            events.extend([true, false].map(|is_to_hold| Event::HolderRound { is_to_hold }));
        }
        if world.restarts < RESTARTS_MAX {
            events.extend([Event::HolderRestarts, Event::FeederRestarts]);
        }
    }

    fn next_state(&self, before: &World, event: Event) -> Option<World> {
        let mut world = before.clone();

        match event {
            Event::HolderRound { is_to_hold } => self.run_holder(&mut world, is_to_hold),
            Event::HolderRestarts => {
                (world.requester, world.restarts) = (Requester::default(), world.restarts + 1);
            }
            Event::FeederReads => world.read_task.clone_from(&world.task_file),
            Event::FeederDecides => {
                world.feeder.note_grant(MemberId(1), Millis(0), world.now);
                world.feeder.follow(world.read_task.as_ref(), Some(&terms(&[]).device), world.now);
            }
            Event::FeederWrites => world.state_file = world.feeder.lease().cloned(),
            Event::FeederRestarts => {
                let saved = world
                    .state_file
                    .clone()
                    .filter(|_| self.shortcut != Some(HandshakeShortcut::FeederForgets));
                (world.feeder, world.read_task, world.restarts) =
                    (Feeder::new(saved), None, world.restarts + 1);
            }
        }
        (world != *before).then_some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(LAW, |_, world| !world.holds || world.feeder.lease().is_some()),
            Property::<Self>::sometimes(TAKES_AGAIN, |_, world| world.takes > 1),
        ]
    }
}
