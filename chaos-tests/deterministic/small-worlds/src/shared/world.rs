//! The engine with its log and the machines. After each event the cluster does all that needs no holder's step and no BMC.

use super::machine::{Machine, Stage};
use super::{SharedWorld, site};
use crate::cluster::{instance, node, number};
use engine_world::{Cluster, Entry, Submission};
use policies::detect::watch::WatchChange;
use policies::*;
use std::collections::BTreeSet;

const ME: MemberId = MemberId(1);
/// Between two ticks, in ms.
const TICK: u64 = 250;
/// A leader that needs more ticks after one event does not come to rest.
const TICKS_MAX: usize = 50;

#[derive(Clone)]
pub(super) struct World {
    pub(super) spec: SharedWorld,
    pub(super) cluster: Cluster<Submission>,
    pub(super) engine: Engine,
    pub(super) machines: Vec<Machine>,
    /// The commands that are on their way to a BMC.
    pub(super) effects: Vec<Effect>,
    pub(super) troubles_left: u8,
    /// The instances whose own power-off an operator has ordered, until they have moved.
    pub(super) evacuated: BTreeSet<InstanceId>,
    pub(super) has_cut_power: bool,
    /// The law, and what has happened.
    pub(super) broken: Option<(&'static str, String)>,
    pub(super) boots: u64,
}

impl World {
    /// The cluster is armed, and all instances run.
    pub(super) fn new(spec: SharedWorld) -> World {
        let mut world = World {
            spec,
            cluster: Cluster::new(Level::NEWEST, 0),
            engine: Engine::new(ME, BootId(0), "d"),
            machines: spec.rooms.iter().map(|_| Machine::new()).collect(),
            effects: vec![],
            troubles_left: spec.troubles_max,
            evacuated: BTreeSet::new(),
            has_cut_power: false,
            broken: None,
            boots: 0,
        };
        world.restart();
        world.commit(Command::ApplyInventory(Box::new(site::documents(&spec)))).unwrap();
        world.commit(Command::Arm { reason: "o".into() }).unwrap();
        world.settle();

        for (number, place) in spec.places.iter().enumerate() {
            world.machines[*place].take(&instance(number), Stage::Running);
            world.send_heartbeat(*place);
            world.settle();
        }
        world.pass(site::EFFECT_MAX);
        assert!(world.is_well(), "{:?}", world.engine.waiting());
        world
    }

    pub(super) fn state(&self) -> &ClusterState {
        &self.cluster.state
    }

    /// The member starts with an empty memory, and leads. What it was sending is lost.
    pub(super) fn restart(&mut self) {
        self.boots += 1;
        self.engine = Engine::new(ME, BootId(self.boots), "d");
        self.effects.clear();

        for input in self.cluster.first_inputs(vec![ME]) {
            self.feed(input);
        }
        self.feed(Input::Supported(Level::NEWEST));
        self.feed(Input::Leader { leader: Some(ME) });
    }

    pub(super) fn commit(&mut self, command: Command) -> Result<(), Rejected> {
        self.commit_as("o".into(), command)
    }

    fn commit_as(&mut self, by: Actor, command: Command) -> Result<(), Rejected> {
        let in_service = self.nodes_in_service();
        let Entry { index, proposal, result } = self.cluster.commit(by, command);

        self.check_new_fences(&in_service);
        self.feed(Input::Applied { index, proposal });
        result.map(drop)
    }

    pub(super) fn feed(&mut self, input: Input) {
        for output in self.engine.handle(self.clock(), input) {
            self.carry_out(output);
        }
    }

    /// The engine decides on it at the next tick.
    fn observe(&mut self, input: Input) {
        for output in self.engine.observe(self.clock(), input) {
            self.carry_out(output);
        }
    }

    fn clock(&self) -> Now {
        Now { mono: Mono(self.cluster.now), wall: self.cluster.wall() }
    }

    fn carry_out(&mut self, output: Output) {
        match output {
            Output::Propose { ticket, command } => {
                self.cluster.submit(Submission::proposal(ME, ticket, command));
            }
            Output::Execute { effect, .. } if matches!(effect.action, Action::Diagnose { .. }) => {
                let outcome = Outcome::Done(Confirmation::Diagnosed([].into()));
                self.feed(Input::Ended { token: effect.token, outcome });
            }
            Output::Execute { effect, .. } => {
                self.effects.push(effect);
                self.effects.sort_by(|a, b| a.action.cmp(&b.action));
            }
            Output::Watch { node, .. } => self.send_heartbeat(number(&node)),
            Output::Unwatch { .. } | Output::Broadcast(_) | Output::Incapable(_) => {}
            question => {
                let answer = self.cluster.answer(question, |node| Some(&self.machines[number(node)].server));
                self.observe(answer);
            }
        }
    }

    /// Tells the member that the node is heard, or that it is not.
    pub(super) fn send_heartbeat(&mut self, place: usize) {
        let machine = &self.machines[place];
        let change = if machine.is_up() || machine.is_unnoticed {
            WatchChange::Alive { boot: BootId(machine.server.starts), epoch: machine.heartbeat_epoch() }
        } else {
            WatchChange::Silent { since: Mono(self.cluster.now) }
        };
        self.observe(Input::Changed { node: node(place), change });
    }

    /// Until a tick, with the holders' polls, has changed nothing.
    pub(super) fn settle(&mut self) {
        for _ in 0..TICKS_MAX {
            self.commit_proposals();
            let applied = self.state().applied;

            self.cluster.now += TICK;
            let has_news = self.poll_holders();
            self.feed(Input::Tick);
            self.commit_proposals();

            if !has_news && self.state().applied == applied {
                return;
            }
        }
        self.break_law(super::laws::NO_VAIN_WAIT, "the leader does not come to rest".to_owned());
    }

    pub(super) fn pass(&mut self, time: Millis) {
        self.cluster.now += time.0;
        self.settle();
    }

    fn commit_proposals(&mut self) {
        while let Some((_, Submission { by, command, proposer })) = self.cluster.queue.pop_until(u64::MAX) {
            // The engine learns of a refusal from the entry.
            let (Ok(()) | Err(_)) = self.commit_as(by, command);
            if let Some((_, ticket)) = proposer {
                self.observe(Input::ProposalDone { ticket, index: Some(self.state().applied) });
            }
        }
    }

    /// True if a holder's status has changed.
    fn poll_holders(&mut self) -> bool {
        let mut has_news = false;
        for place in 0..self.machines.len() {
            let (state, machine) = (&self.cluster.state, &mut self.machines[place]);
            if !machine.is_up() {
                continue;
            }

            let mut report = HolderReport {
                boot: BootId(machine.server.starts),
                machine: MachineId([place as u32].into()),
                sequence: self.cluster.queue.next_number(),
                seen: state.applied,
                status: machine.status.clone(),
            };
            has_news |= machine.hear(state.answer_holder(&node(place), &report));
            report.status.clone_from(&machine.status);
            self.observe(Input::Holder { node: node(place), report: Box::new(report) });
        }
        has_news
    }
}
