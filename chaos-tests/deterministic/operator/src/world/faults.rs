//! What happens between orders: failures, repairs, restarts, upgrades, backups, restores and recoveries.

use super::devices::volume_object;
use super::{Event, ME, SECOND, System, World};
use crate::generate::reason;
use crate::name;
use crate::site::SCRATCH;
use emulated_node::Fault;
use engine_world::{BmcMode, Server, Submission};
use policies::*;
use std::rc::Rc;

impl World {
    pub(crate) fn draw_fault(&mut self) {
        let number = self.dice.pick(self.numbers()).unwrap_or_default();
        let is_fenced =
            self.record_of(number).is_some_and(|it| matches!(it.state, NodeState::Quarantined { .. }));
        let is_off = self.machine_mut(number).server.system == System::Off;
        match self.dice.between(0, 99) {
            0..12 => self.change_server(number, Server::hang),
            12..20 => self.set_system(number, System::Off),
            20..24 => self.set_bmc(number, false),
            24..26 => {
                self.set_bmc(number, false);
                self.set_system(number, System::Off);
            }
            26..29 => self.change_password(number),
            29..36 if self.site.is_shared() => self.draw_service_fault(),
            29..31 if self.site.attaches() => self.set_scratch(false),
            31..36 if self.site.attaches() => self.set_scratch(true),
            36..50 => self.numbers().for_each(|number| self.set_bmc(number, true)),
            50..80 if is_fenced && is_off && self.cluster.state.level >= Level::SERVICES => {
                self.note(|| format!("machine {number} gets power by itself"));
                self.power_on(number);
                self.machine_mut(number).started_itself = true;
                self.excuse_unreachable();
            }
            50..74 if self.site.has_holders() => self.draw_holder_fault(number),
            74..80 if self.site.has_holders() => {
                self.repair_holders();
                self.unmount_strays();
            }
            80..87 => self.change_leader(),
            87..92 => self.restart(),
            92..95 => self.upgrade(),
            95 | 96 => {
                self.note(|| "the cluster is backed up".to_owned());
                self.saved = Some(self.cluster.back_up());
            }
            97 => {
                self.note(|| "a member stops here, and may become the only survivor".to_owned());
                self.saved = Some(self.cluster.state.clone());
            }
            98 | 99 => self.restore(),
            _ => {}
        }
    }

    fn draw_holder_fault(&mut self, number: usize) {
        let (now, inventory) = (self.cluster.now, Rc::clone(&self.inventory));
        let Instance { name: instance, volumes, .. } = self.dice.one_of(&inventory.documents.instances);
        let is_up = self.machine_mut(number).server.system == System::Up;
        let Some(volume) = volumes.first().filter(|_| is_up) else { return };

        match self.dice.between(0, 3) {
            // The storage would not admit the node.
            0 if self.site.guards_volumes() => self.draw_service_fault(),
            0 => {
                self.note(|| format!("volume {instance} is mounted by hand on machine {number}"));
                self.machine_mut(number).holder.mount_by_hand(instance, volume.clone(), now);
            }
            1 => {
                self.note(|| format!("volume {instance} is damaged, and no other"));
                self.damaged = Some(volume.volume.clone());
            }
            kind => {
                let fault = if kind == 2 { Fault::RunIsFull } else { Fault::FailingStop };
                self.note(|| format!("machine {number} gets the fault {fault:?}"));
                self.machine_mut(number).holder.add_fault(fault);
            }
        }
        self.rerun_holders();
    }

    /// A fault of one service where it runs, which its neighbours do not have.
    fn draw_service_fault(&mut self) {
        let running = self.machines.iter().enumerate().filter(|(_, it)| it.server.system == System::Up);
        let services =
            running.flat_map(|(number, it)| it.instances().map(move |name| (number, name.clone())));
        let Some((number, instance)) = self.dice.pick(services) else { return };

        let fault = *self.dice.one_of(&[Fault::FailingStop, Fault::FailingStop, Fault::BrokenService]);
        self.note(|| format!("{instance} gets the fault {fault:?} on machine {number}"));
        self.machine_mut(number).holder.add_fault_of(instance.clone(), fault);
        self.rerun_holders();

        // A stop that would fail shows only in a move, and a drawn one would mostly come after the repair.
        if fault == Fault::FailingStop && self.dice.chance(600) {
            let order = Command::Move { instance, to: None, reason: reason(), ends_users: false };
            self.give(Actor::from("admin"), order);
        }
    }

    /// Repairs the volumes, and the faults of the holders' machines. True if there was any.
    pub(crate) fn repair_holders(&mut self) -> bool {
        let mut was_broken = self.damaged.take().is_some();
        for machine in &mut self.machines {
            was_broken |= machine.holder.repair();
        }

        if was_broken {
            self.note(|| "the volumes and the holders' machines are repaired".to_owned());
            self.rerun_holders();
        }
        was_broken
    }

    pub(crate) fn unmount_strays(&mut self) {
        for number in self.numbers() {
            if self.machine_mut(number).holder.unmount_by_hand() {
                self.note(|| format!("machine {number} is unmounted by hand"));
                self.rerun_holders();
            }
        }
    }

    fn rerun_holders(&mut self) {
        for machine in &mut self.machines {
            machine.holder.wake(self.cluster.now);
        }
        self.wake_holders();
    }

    pub(crate) fn set_bmc(&mut self, number: usize, answers: bool) {
        let mode = if answers { BmcMode::Honest } else { BmcMode::Dead };
        if std::mem::replace(&mut self.machine_mut(number).server.bmc.mode, mode) != mode {
            self.note(|| {
                format!("the BMC of machine {number} {}", if answers { "answers again" } else { "dies" })
            });
            self.excuse_unreachable();
        }
    }

    /// At the BMC and in the operator's files, but not yet in the cluster.
    fn change_password(&mut self, number: usize) {
        let new = Sealed(format!("since-{}", self.cluster.now));
        self.note(|| format!("the BMC of machine {number} gets a new password"));
        let node = Rc::make_mut(&mut self.inventory).documents.nodes.get_mut(number);
        if let Some(FenceDevice::Ipmi { password, .. }) = node.and_then(|it| it.fencing.first_mut()) {
            password.clone_from(&new);
        }
        self.machine_mut(number).server.bmc.password = Some(new);
        self.excuse_unreachable();
    }

    /// Likewise at the storage and in the files.
    pub(crate) fn set_scratch(&mut self, exists: bool) {
        let existed = !self.is_lost(&name(SCRATCH));
        if exists == existed {
            return;
        }

        let object = volume_object(&name(SCRATCH));
        if exists {
            self.cluster.providers.unset(&object);
        } else {
            self.cluster.providers.set(&object, Finding::Absent(format!("there is no volume {SCRATCH}")));
        }

        self.note(|| format!("the storage {} the volume {SCRATCH}", if exists { "has" } else { "loses" }));
        if let Some(instance) = Rc::make_mut(&mut self.inventory).documents.instances.first_mut() {
            instance.volumes.truncate(1);
            instance
                .volumes
                .extend(exists.then(|| Volume { provider: name("array"), volume: name(SCRATCH) }));
        }
    }

    /// The member stands in for its successor, which has heard the same.
    pub(crate) fn change_leader(&mut self) {
        self.note(|| "the leader is lost".to_owned());
        self.cluster
            .queue
            .retain(|event| !matches!(event, Event::Commit(Submission { proposer: Some(_), .. })));
        self.feed(Input::Leader { leader: None });
        self.elect();
    }

    fn elect(&mut self) {
        self.cluster.queue.retain(|event| !matches!(event, Event::Elected));
        let delay = self.dice.between(100, 2 * SECOND);
        self.cluster.after(delay, Event::Elected);
    }

    /// The member forgets all that is not in the state.
    pub(super) fn restart(&mut self) {
        self.note(|| "the member restarts".to_owned());
        self.cluster
            .queue
            .retain(|event| matches!(event, Event::Booted(..) | Event::ShutDown(..) | Event::HoldersPoll));
        self.boots += 1;
        self.engine = Engine::new(ME, BootId(self.boots), "room");
        self.watched.clear();
        for input in self.cluster.first_inputs(vec![ME]) {
            self.feed(input);
        }
        self.feed(Input::Supported(self.release));
        self.elect();
    }

    pub(crate) fn upgrade(&mut self) {
        if std::mem::replace(&mut self.release, Level::NEWEST) != Level::NEWEST {
            self.restart();
        }
    }

    /// From a backup or from a lagging survivor, by the newest release.
    fn restore(&mut self) {
        let Some(saved) = self.saved.take() else { return };
        self.note(|| "the cluster goes back to its old state".to_owned());
        self.cluster.restore(saved);
        self.release = Level::NEWEST;
        self.orders.forget();
        self.neighbours.forget(&self.cluster.state);
        self.restart();
        let leader = self.cluster.state.leadership.map(|it| it.epoch).unwrap_or_default();
        self.must("admin", Command::Lead { leader, step: Step::Raise { level: Level::NEWEST } });
        self.must("admin", Command::MarkUnverified { reason: "restored".to_owned() });
    }
}
