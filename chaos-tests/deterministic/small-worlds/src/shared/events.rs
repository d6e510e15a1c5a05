//! What can happen next: a step of the cluster, a trouble, or a repair.
//!
//! The operator repairs only when the cluster has nothing left to do. The same orders at any other moment are troubles.

use super::SharedShortcut;
use super::machine::{Machine, Stage};
use super::site::EFFECT_MAX;
use super::world::World;
use crate::cluster::{instance, node, number};
use engine_world::{Readings, System};
use policies::*;

/// The steps in which time passes until a silent node is judged, in seconds. The long one ends the doubt after a mass silence.
const VERDICT_STEPS: [u64; 6] = [1, 1, 1, 1, 40, 1];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    Hang,
    /// A machine that hangs runs on.
    Thaw,
    FailedStop,
    FailedStart,
    /// The leader loses its memory.
    Restart,
    Move,
    Evacuate,
    Shutdown,
    Drain,
    Fence,
    Abort,
    Release,
}

/// Nodes and instances are counted from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SharedEvent {
    Take {
        node: usize,
        instance: usize,
    },
    Stop {
        node: usize,
        instance: usize,
    },
    /// The command at this position takes effect, and is confirmed.
    Deliver(usize),
    Boot {
        node: usize,
    },
    /// The member misses the node, and judges it.
    Notice {
        node: usize,
    },
    /// Every older command is over.
    Pass,
    Trouble {
        kind: Trouble,
        node: usize,
        instance: usize,
    },
    Repair(Repair),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repair {
    Fence {
        node: usize,
    },
    Release {
        node: usize,
    },
    Uncordon {
        node: usize,
    },
    /// What has blocked the instance's start is mended.
    Unblock {
        node: usize,
        instance: usize,
    },
    Start {
        instance: usize,
    },
    /// In place of the deadline of a failover whose target is down.
    Abort {
        instance: usize,
    },
}

impl SharedEvent {
    /// True if it happens by itself.
    pub(super) fn is_step(self) -> bool {
        !matches!(self, SharedEvent::Trouble { .. } | SharedEvent::Repair(_))
    }

    pub(super) fn trouble(self) -> Option<Trouble> {
        if let SharedEvent::Trouble { kind, .. } = self { Some(kind) } else { None }
    }
}

fn reason() -> String {
    "o".to_owned()
}

impl World {
    pub(super) fn successors(&self) -> Vec<(SharedEvent, World)> {
        let after = |event: SharedEvent| Some((event, self.after(event)?));
        let mut successors = Vec::from_iter(self.steps().into_iter().filter_map(after));

        // Time also passes where nothing else would happen, since orders expire.
        let is_in_transit = !self.effects.is_empty()
            || self.machines.iter().any(|it| it.is_unnoticed || it.server.system == System::Booting);
        let waits_for_time = self.reasons().any(|it| matches!(it, Waiting::Draining { .. }));
        if !is_in_transit && (waits_for_time || successors.is_empty()) {
            let has_changed = |(_, next): &(SharedEvent, World)| {
                next.broken.is_some() || next.identity() != self.identity()
            };
            successors.extend(after(SharedEvent::Pass).filter(has_changed));
        }

        if successors.is_empty() {
            if let Some(broken) = self.check_at_rest() {
                return vec![(SharedEvent::Pass, World { broken: Some(broken), ..self.clone() })];
            }
            successors.extend(self.repairs().into_iter().map(SharedEvent::Repair).filter_map(after));
        }
        successors.extend(self.troubles().into_iter().filter_map(after));
        successors
    }

    pub(super) fn reasons(&self) -> impl Iterator<Item = &Waiting> {
        self.engine.waiting().values().flatten()
    }

    /// Each node with each instance.
    fn pairs(&self) -> impl Iterator<Item = (usize, usize)> + use<> {
        let instances = self.spec.places.len();
        (0..self.machines.len()).flat_map(move |node| (0..instances).map(move |instance| (node, instance)))
    }

    fn steps(&self) -> Vec<SharedEvent> {
        let mut steps = Vec::from_iter((0..self.effects.len()).map(SharedEvent::Deliver));
        for (node, number) in self.pairs() {
            let (machine, name) = (&self.machines[node], instance(number));
            steps.extend(machine.must_take(&name).then_some(SharedEvent::Take { node, instance: number }));
            steps.extend(machine.must_stop(&name).then_some(SharedEvent::Stop { node, instance: number }));
        }
        for (node, machine) in self.machines.iter().enumerate() {
            steps.extend((machine.server.system == System::Booting).then_some(SharedEvent::Boot { node }));
            steps.extend(machine.is_unnoticed.then_some(SharedEvent::Notice { node }));
        }
        steps
    }

    fn troubles(&self) -> Vec<SharedEvent> {
        let kinds = self.spec.troubles.iter().filter(|_| self.troubles_left > 0);
        let all = kinds.flat_map(|kind| self.pairs().map(move |(node, instance)| (*kind, node, instance)));
        let possible = all.filter(|(kind, node, instance)| self.can_happen(*kind, *node, *instance));
        possible.map(|(kind, node, instance)| SharedEvent::Trouble { kind, node, instance }).collect()
    }

    /// A trouble that names no instance, or no node, happens with number 0.
    fn can_happen(&self, kind: Trouble, place: usize, number: usize) -> bool {
        let (machine, name) = (&self.machines[place], instance(number));
        let is_there = self.state().instances[&name].node == node(place);
        match kind {
            Trouble::Hang => number == 0 && machine.is_up(),
            Trouble::Thaw => number == 0 && machine.server.system == System::Hung,
            Trouble::FailedStop => machine.must_stop(&name) && machine.serves(&name),
            Trouble::FailedStart => machine.must_take(&name),
            Trouble::Restart => number == 0 && place == 0 && self.state().running().next().is_some(),
            Trouble::Move | Trouble::Evacuate | Trouble::Shutdown | Trouble::Abort => is_there,
            Trouble::Drain | Trouble::Fence | Trouble::Release => number == 0,
        }
    }

    fn repairs(&self) -> Vec<Repair> {
        let (state, mut repairs) = (self.state(), vec![]);
        for (place, machine) in self.machines.iter().enumerate() {
            let record = &state.nodes[&node(place)];
            let is_kept = self.spec.shortcut == Some(SharedShortcut::ReleasesOnlyEmptyNodes)
                && state.any_resident(&node(place)).is_some();
            let has_failed_stop = machine.services.values().any(|it| it.stage == Stage::StopFailed);

            if matches!(record.state, NodeState::Quarantined { .. }) {
                repairs.extend((!is_kept).then_some(Repair::Release { node: place }));
            } else if !machine.is_up() || has_failed_stop {
                repairs.push(Repair::Fence { node: place });
            }
            repairs.extend(record.cordoned.then_some(Repair::Uncordon { node: place }));
        }

        for (node, number) in self.pairs() {
            let is_blocked = self.machines[node].stage(&instance(number)) == Some(Stage::Blocked);
            repairs.extend(is_blocked.then_some(Repair::Unblock { node, instance: number }));
        }
        for (instance, record) in state.instances.values().enumerate() {
            repairs.extend(state.is_stopped(record).then_some(Repair::Start { instance }));

            let target =
                state.plan_of_instance(&record.instance.name).and_then(|it| it.decision.spare.as_ref());
            let has_lost_target = target.is_some_and(|it| !self.machines[number(it)].is_up());
            repairs.extend(has_lost_target.then_some(Repair::Abort { instance }));
        }
        repairs
    }

    /// `None` if it is an order, and that is refused.
    fn after(&self, event: SharedEvent) -> Option<World> {
        let mut world = self.clone();
        match event {
            SharedEvent::Take { node, instance } => world.take(node, instance, Stage::Running),
            SharedEvent::Stop { node, instance } => world.stop(node, instance),
            SharedEvent::Deliver(position) => world.deliver(position),
            SharedEvent::Boot { node } => world.come_up(node),
            SharedEvent::Notice { node } => world.notice(node),
            SharedEvent::Pass => world.cluster.now += 2 * EFFECT_MAX.0,
            SharedEvent::Trouble { kind, node, instance } => world.suffer(kind, node, instance)?,
            SharedEvent::Repair(repair) => world.repair(repair)?,
        }

        world.settle();
        world.check_writers();
        Some(world)
    }

    fn take(&mut self, place: usize, number: usize, stage: Stage) {
        if self.state().plan_of_instance(&instance(number)).is_some_and(|it| it.phase == Phase::Starting) {
            self.evacuated.remove(&instance(number));
        }
        self.machines[place].take(&instance(number), stage);
        self.send_heartbeat(place);
    }

    fn stop(&mut self, place: usize, number: usize) {
        self.check_stop(place, &instance(number));
        self.machines[place].services.remove(&instance(number));
        self.send_heartbeat(place);
    }

    fn come_up(&mut self, place: usize) {
        let machine = &mut self.machines[place];
        (machine.server.system, machine.is_unnoticed) = (System::Up, false);
        self.send_heartbeat(place);
    }

    fn deliver(&mut self, position: usize) {
        let effect = self.effects.remove(position);
        let (token, action, place) = (effect.token, &effect.action, number(effect.action.node()));
        if !self.state().wants(&effect) {
            return self.feed(Input::Ended { token, outcome: Outcome::Refused(Refusal::Withdrawn) });
        }

        let was_off = self.machines[place].server.system == System::Off;
        if matches!(action, Action::PowerOff { .. } | Action::ShutDown { .. } | Action::Interrupt { .. }) {
            self.check_power_cut(place);
        }
        if self.spec.shortcut != Some(SharedShortcut::AckIsProof) {
            self.machines[place].server.obey(action);
        }
        if !was_off && self.machines[place].server.system == System::Off {
            self.machines[place] = Machine::empty(self.machines[place].server.clone());
            self.has_cut_power = true;
            self.send_heartbeat(place);
        }

        let readings = Readings { was_off, took: Millis(0), diagnosis: &[], read_back: "r" };
        self.feed(Input::Ended { token, outcome: Outcome::Done(readings.confirm(action)) });
    }

    fn notice(&mut self, place: usize) {
        self.machines[place].is_unnoticed = false;
        self.send_heartbeat(place);

        for seconds in VERDICT_STEPS {
            let record = &self.state().nodes[&node(place)];
            if matches!(record.verdict, Verdict::Failed(_)) || !self.nodes_in_service().contains(&place) {
                break;
            }
            self.pass(Millis::secs(seconds));
        }
    }

    fn suffer(&mut self, kind: Trouble, place: usize, number: usize) -> Option<()> {
        let (name, node, reason) = (instance(number), node(place), reason());
        self.troubles_left -= 1;

        match kind {
            Trouble::Hang => {
                let machine = &mut self.machines[place];
                (machine.server.system, machine.is_unnoticed, machine.may_be_cut) =
                    (System::Hung, true, true);
            }
            Trouble::Thaw => self.come_up(place),
            Trouble::FailedStop => self.fail_stop(place, &name),
            Trouble::FailedStart => self.take(place, number, Stage::Blocked),
            Trouble::Restart => self.restart(),
            Trouble::Move => {
                self.order(Command::Move { instance: name, to: None, reason, ends_users: false })?;
            }
            Trouble::Evacuate => {
                self.evacuated.insert(name.clone());
                self.order(Command::Evacuate { instance: name, reason })?;
            }
            Trouble::Shutdown => self.order(Command::Stop { instance: name, reason })?,
            Trouble::Drain => {
                let shutdown =
                    self.state().policies.values().map(|it| it.policy.takeover.shutdown_deadline).max()?;
                self.order(Command::Drain { node, reason, shutdown, ends_users: false })?;
            }
            Trouble::Fence => self.repair(Repair::Fence { node: place })?,
            Trouble::Abort => self.abort(&name)?,
            Trouble::Release => self.repair(Repair::Release { node: place })?,
        }
        Some(())
    }

    fn fail_stop(&mut self, place: usize, name: &InstanceId) {
        self.check_stop(place, name);
        self.set_stage(place, name, Stage::StopFailed);

        if self.spec.shortcut == Some(SharedShortcut::FencesAtOnce) {
            self.commit(Command::Fence { node: node(place), reason: reason() }).unwrap();
        }
    }

    fn set_stage(&mut self, place: usize, name: &InstanceId, stage: Stage) {
        self.machines[place].services.get_mut(name).unwrap().stage = stage;
        self.send_heartbeat(place);
    }

    fn repair(&mut self, repair: Repair) -> Option<()> {
        let reason = reason();
        let command = match repair {
            Repair::Fence { node: place } => {
                self.machines[place].may_be_cut = true;
                Command::Fence { node: node(place), reason }
            }
            Repair::Release { node: place } => Command::Release { node: node(place), reason },
            Repair::Uncordon { node: place } => {
                Command::Cordon { node: node(place), on: false, reason: Some(reason) }
            }
            Repair::Start { instance: number } => Command::Start { instance: instance(number), reason },
            Repair::Abort { instance: number } => return self.abort(&instance(number)),
            Repair::Unblock { node, instance: number } => {
                self.set_stage(node, &instance(number), Stage::Running);
                return Some(());
            }
        };
        self.order(command)
    }

    /// An abort that quarantines the node is an order to cut its power under this instance.
    fn abort(&mut self, name: &InstanceId) -> Option<()> {
        self.order(Command::Abort { plan: self.state().plan_of_instance(name)?.id, reason: reason() })?;

        let state = self.state();
        if !state.nodes[&state.instances[name].node].is_in_service() {
            self.evacuated.insert(name.clone());
        }
        Some(())
    }

    fn order(&mut self, command: Command) -> Option<()> {
        self.commit(command).ok()
    }
}
