//! BMCs, storage and switch: the effect of each command, and its response.

use super::holder::HolderProcess;
use super::{Event, SECOND, System, World};
use crate::checks;
use crate::site::{SiteKind, number_of};
use engine_world::{Readings, Server, goes_to_bmc};
use policies::detect::watch::WatchChange;
use policies::*;

const BOOT: u64 = 40 * SECOND;
const SHUTDOWN: u64 = 8 * SECOND;
pub(super) const NO_PROOF: &str = "it lists no sessions";

/// How the name of the volume's check begins.
pub(super) fn volume_object(volume: &VolumeId) -> String {
    format!("volume {volume} ")
}

fn confirmation(action: &Action, was_off: bool, took: u64) -> Confirmation {
    Readings { was_off, took: Millis(took), diagnosis: &[], read_back: "done" }.confirm(action)
}

impl World {
    pub(super) fn begin_effect(&mut self, effect: Effect, limit: Millis) {
        let takes = if goes_to_bmc(&effect.action) { 200 } else { 20 };
        self.cluster.after(takes, Event::Effect(effect, limit));
    }

    pub(super) fn end_effect(&mut self, effect: &Effect, limit: Millis) {
        let (token, action) = (effect.token, &effect.action);
        let outcome = match self.refusal(effect) {
            Some(refusal) => Outcome::Refused(refusal),
            None if matches!(action, Action::ShutDown { .. }) => return self.shut_down(effect, limit),
            None => {
                checks::restraint::on_command(self, effect);
                checks::neighbours::on_command(self, effect);
                Outcome::Done(self.carry_out(action, false))
            }
        };
        self.feed(Input::Ended { token, outcome });
    }

    fn refusal(&mut self, effect: &Effect) -> Option<Refusal> {
        let action = &effect.action;
        let record = match self.cluster.state.nodes.get(action.node()) {
            Some(record) if self.cluster.state.wants(effect) => record,
            Some(_) | None => return Some(Refusal::Withdrawn),
        };

        let bmc = &self.machine(action.node()).server.bmc;
        if let Some(refusal) = bmc.refusal(action, &record.node, "the BMC") {
            return Some(refusal);
        }

        if let Action::Revoke { volume, .. }
        | Action::Attach { volume, .. }
        | Action::Snapshot { volume, .. }
        | Action::Restore { volume, .. } = action
            && self.is_lost(volume)
        {
            return Some(Refusal::DeviceRefused(format!("there is no volume {volume}")));
        }

        self.dice.chance(self.lease_losses).then_some(Refusal::LeaseEnded)
    }

    pub(super) fn is_lost(&self, volume: &VolumeId) -> bool {
        matches!(self.cluster.providers.finding(&volume_object(volume)), Finding::Absent(_))
    }

    /// A system that boots or hangs does not react, so the command takes its whole time.
    fn shut_down(&mut self, effect: &Effect, limit: Millis) {
        let (node, machine) = (effect.action.node().clone(), self.machine(effect.action.node()));
        let (system, start) = (machine.server.system, machine.server.starts);
        let takes = match system {
            System::Off => 0,
            System::Up => SHUTDOWN,
            System::Booting | System::KernelOnly | System::Hung => limit.0,
        };
        if system == System::Up {
            self.cluster.after(SHUTDOWN, Event::ShutDown(number_of(&node), start));
        }
        self.cluster.after(takes.min(limit.0), Event::Watched(effect.clone(), limit));
    }

    pub(super) fn end_shutdown(&mut self, effect: &Effect, limit: Millis) {
        let outcome = match self.machine(effect.action.node()).server.system {
            System::Off => Outcome::Done(confirmation(&effect.action, false, SHUTDOWN)),
            _ => Outcome::Unknown(UnknownReason::NotSeen { waited: limit, last: "on".to_owned() }),
        };
        self.feed(Input::Ended { token: effect.token, outcome });
    }

    pub(super) fn finish_shutdown(&mut self, number: usize, start: u64) {
        let machine = self.machine_mut(number);
        if (machine.server.system, machine.server.starts) == (System::Up, start) {
            if let Some(node) = self.record_of(number).map(|it| it.node.name.clone()) {
                self.feed(Input::Changed { node, change: WatchChange::DownReport(DownReport::Shutdown) });
            }
            self.set_system(number, System::Off);
        }
    }

    /// `is_manual`: a person does it, and makes sure.
    pub(super) fn carry_out(&mut self, action: &Action, is_manual: bool) -> Confirmation {
        let (number, is_unprovable) =
            (number_of(action.node()), self.site == SiteKind::Unprovable && !is_manual);
        let machine = self.machine_mut(number);
        let was_off = machine.server.system == System::Off;
        match action {
            Action::PowerOff { .. }
            | Action::PowerOn { .. }
            | Action::Interrupt { .. }
            | Action::Diagnose { .. } => {
                let start = self.change_server(number, |server| server.obey(action));
                self.await_boot(number, start);
                return confirmation(action, was_off, 0);
            }
            Action::Revoke { .. } if is_unprovable => return Confirmation::Asked(NO_PROOF.to_owned()),
            Action::Revoke { volume, .. } => drop(machine.volumes.remove(volume)),
            Action::Attach { volume, .. } => drop(machine.volumes.insert(volume.clone())),
            Action::ClosePort { .. } => machine.vlan = None,
            Action::OpenPort { vlan, .. } => machine.vlan = Some(*vlan),
            Action::SetBoot { instance, epoch, .. } => machine.boots = Some((instance.clone(), *epoch)),
            Action::Restore { volume, name, .. } => drop(self.restored.insert(volume.clone(), *name)),
            Action::Snapshot { .. } => {}
            Action::ShutDown { .. }
            | Action::MakeVolume { .. }
            | Action::AttachVif { .. }
            | Action::Claim { .. }
            | Action::Clean { .. }
            | Action::Preempt { .. }
            | Action::EndLease { .. }
            | Action::Block { .. }
            | Action::Unblock { .. }
            | Action::StopService { .. }
            | Action::StartService { .. } => unreachable!("no device of a site does `{action}` at once"),
        }
        checks::writers::check(self);
        confirmation(action, was_off, 0)
    }

    pub(crate) fn power_on(&mut self, number: usize) {
        let start = self.change_server(number, Server::power_on);
        self.await_boot(number, start);
    }

    /// `start` is `None` if no boot has begun.
    fn await_boot(&mut self, number: usize, start: Option<u64>) {
        if let Some(start) = start {
            self.cluster.after(BOOT, Event::Booted(number, start));
        }
    }

    pub(super) fn finish_boot(&mut self, number: usize, start: u64) {
        if self.machine_mut(number).server.is_in_start(start) {
            self.before_start(number);
            let machine = self.machine_mut(number);
            machine.booted.clone_from(&machine.boots);
            self.set_system(number, System::Up);
        }
    }

    pub(crate) fn set_system(&mut self, number: usize, system: System) {
        self.change_server(number, |server| server.system = system);
    }

    /// Every change of a system goes through here, so that the member, the holders and the checkers learn of it.
    pub(super) fn change_server<T>(&mut self, number: usize, change: impl FnOnce(&mut Server) -> T) -> T {
        let server = &mut self.machine_mut(number).server;
        let before = server.system;
        let result = change(server);

        if server.system != before {
            self.after_system_change(number);
        }
        result
    }

    fn after_system_change(&mut self, number: usize) {
        let now = self.cluster.now;
        let machine = self.machine_mut(number);
        let system = machine.server.system;
        machine.since = now;
        if system == System::Off {
            (machine.booted, machine.reports_to) = (None, None);
            machine.holder = HolderProcess::new(number, BootId(machine.server.starts + 1), now);
            machine.started_itself = false;
        }

        let runs = String::from_iter(machine.instances().map(|it| format!(" with {it}")));
        self.note(|| format!("machine {number} is {system:?}{runs}"));
        self.last_change = now;
        self.send_heartbeat(number);
        self.wake_holders();
        checks::writers::check(self);
    }
}
