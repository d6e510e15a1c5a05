//! BMCs, storage and switch: the effect of each command, and its response.

use super::holder::HolderProcess;
use super::{Event, SECOND, System, World};
use crate::checks;
use crate::site::{SCRATCH, SiteKind, number_of};
use engine_world::{goes_to_bmc, wrong_password};
use policies::detect::watch::WatchChange;
use policies::*;

const BOOT: u64 = 40 * SECOND;
const SHUTDOWN: u64 = 8 * SECOND;
const NO_PROOF: &str = "it lists no sessions";

impl World {
    pub(super) fn begin_effect(&mut self, effect: Effect, limit: Millis) {
        let takes = if goes_to_bmc(&effect.action) { 200 } else { 20 };
        self.after(takes, Event::Effect(effect, limit));
    }

    pub(super) fn end_effect(&mut self, effect: &Effect, limit: Millis) {
        let (token, action) = (effect.token, &effect.action);
        let outcome = match self.refusal(effect) {
            Some(refusal) => Outcome::Refused(refusal),
            None if matches!(action, Action::ShutDown { .. }) => return self.shut_down(effect, limit),
            None => {
                checks::restraint::on_command(self, effect);
                Outcome::Done(self.carry_out(action, false))
            }
        };
        self.feed(Input::Ended { token, outcome });
    }

    fn refusal(&mut self, effect: &Effect) -> Option<Refusal> {
        let record = self.state.nodes.get(effect.action.node()).filter(|_| self.state.wants(effect));
        let Some(record) = record else { return Some(Refusal::Withdrawn) };
        let fault =
            self.machine(&record.node.name).bmc_fault(&record.node).filter(|_| goes_to_bmc(&effect.action));
        let is_lost = |volume: &VolumeId| self.lost_scratch && volume.as_str() == SCRATCH;
        match (&effect.action, fault) {
            (_, Some(FenceFault::Unreachable)) => Some(Refusal::Unreachable("the BMC".to_owned())),
            (_, Some(_)) => Some(wrong_password()),
            (
                Action::Revoke { volume, .. }
                | Action::Attach { volume, .. }
                | Action::Snapshot { volume, .. }
                | Action::Restore { volume, .. },
                None,
            ) if is_lost(volume) => Some(Refusal::DeviceRefused(format!("there is no volume {volume}"))),
            (_, None) => self.dice.chance(self.lease_losses).then_some(Refusal::LeaseEnded),
        }
    }

    /// A system that boots or hangs does not react, so the command takes its whole time.
    fn shut_down(&mut self, effect: &Effect, limit: Millis) {
        let (node, machine) = (effect.action.node().clone(), self.machine(effect.action.node()));
        let (system, start) = (machine.system, machine.starts);
        let takes = match system {
            System::Off => 0,
            System::Up => SHUTDOWN,
            System::Booting | System::Hung => limit.0,
        };
        if system == System::Up {
            self.after(SHUTDOWN, Event::ShutDown(number_of(&node), start));
        }
        self.after(takes.min(limit.0), Event::Watched(effect.clone(), limit));
    }

    pub(super) fn end_shutdown(&mut self, effect: &Effect, limit: Millis) {
        let outcome = match self.machine(effect.action.node()).system {
            System::Off => Outcome::Done(Confirmation::OffTwice { already: false, took: Millis(SHUTDOWN) }),
            _ => Outcome::Unknown(UnknownReason::NotSeen { waited: limit, last: "on".to_owned() }),
        };
        self.feed(Input::Ended { token: effect.token, outcome });
    }

    pub(super) fn finish_shutdown(&mut self, number: usize, start: u64) {
        let machine = self.machine_mut(number);
        if (machine.system, machine.starts) == (System::Up, start) {
            if let Some(node) = self.record_of(number).map(|it| it.node.name.clone()) {
                self.feed(Input::Changed { node, change: WatchChange::DownReport(DownReport::Shutdown) });
            }
            self.set_system(number, System::Off);
        }
    }

    /// `by_hand`: a person does it, and makes sure.
    pub(super) fn carry_out(&mut self, action: &Action, is_manual: bool) -> Confirmation {
        let (number, is_unprovable) =
            (number_of(action.node()), self.site == SiteKind::Unprovable && !is_manual);
        let machine = self.machine_mut(number);
        let was_off = machine.system == System::Off;
        match action {
            Action::PowerOff { .. } => {
                self.set_system(number, System::Off);
                return Confirmation::OffTwice { already: was_off, took: Millis(0) };
            }
            Action::PowerOn { .. } => {
                self.power_on(number);
                return Confirmation::On;
            }
            Action::Interrupt { .. } => {
                self.hang(number);
                return Confirmation::Accepted;
            }
            Action::Diagnose { .. } => return Confirmation::Diagnosed([].into()),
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
            | Action::Block { .. }
            | Action::Unblock { .. }
            | Action::StopService { .. }
            | Action::StartService { .. } => unreachable!("no device of a site does `{action}` at once"),
        }
        checks::writers::check(self);
        Confirmation::ReadBack("done".to_owned())
    }

    pub(crate) fn power_on(&mut self, number: usize) {
        let machine = self.machine_mut(number);
        if machine.system == System::Off {
            machine.starts += 1;
            let booted = Event::Booted(number, machine.starts);
            self.set_system(number, System::Booting);
            self.after(BOOT, booted);
        }
    }

    pub(super) fn finish_boot(&mut self, number: usize, start: u64) {
        let machine = self.machine_mut(number);
        if (machine.system, machine.starts) == (System::Booting, start) {
            self.before_start(number);
            let machine = self.machine_mut(number);
            machine.booted.clone_from(&machine.boots);
            self.set_system(number, System::Up);
        }
    }

    pub(crate) fn hang(&mut self, number: usize) {
        if self.machine_mut(number).system == System::Up {
            self.set_system(number, System::Hung);
        }
    }

    pub(crate) fn set_system(&mut self, number: usize, system: System) {
        let now = self.now;
        let machine = self.machine_mut(number);
        if machine.system == system {
            return;
        }
        (machine.system, machine.since) = (system, now);
        if system == System::Off {
            (machine.booted, machine.reports_to) = (None, None);
            machine.holder = HolderProcess::new(BootId(machine.starts + 1), now);
            machine.started_itself = false;
        }
        let runs = machine.runs().map(|it| format!(" with {it}")).unwrap_or_default();
        self.note(|| format!("machine {number} is {system:?}{runs}"));
        self.last_change = now;
        self.send_heartbeat(number);
        self.wake_holders();
        checks::writers::check(self);
    }

    pub(super) fn answer(&self, question: Output) -> Input {
        match question {
            Output::Probe(ProbeRequest { node, .. }) => {
                Input::ProbeDone { answers: Ok(self.machine(&node).system == System::Up), node }
            }
            Output::ReadPower(FenceLevel { node, .. }) => {
                let machine = self.machine(&node.name);
                let power = machine.bmc_fault(&node).is_none().then(|| machine.power());
                Input::PowerRead { node: node.name.clone(), power, took: Millis(0) }
            }
            Output::CheckFence { node, levels, .. } => {
                let machine = self.machine(&node);
                let check = |level: &FenceLevel| {
                    let fault = machine.bmc_fault(&level.node);
                    let findings = Vec::from_iter(fault.map(|it| FenceFinding::blocking(it, "no login")));
                    DeviceCheck {
                        power: fault.is_none().then(|| machine.power()),
                        findings,
                        ..DeviceCheck::default()
                    }
                };
                Input::FenceChecked { levels: levels.iter().map(check).collect(), node }
            }
            Output::Check { check, .. } => {
                let finding = match &check {
                    Check::Volume(it) if self.lost_scratch && it.volume.as_str() == SCRATCH => {
                        Finding::Absent(format!("there is no volume {SCRATCH}"))
                    }
                    Check::Volume(_) if self.site == SiteKind::Unprovable => {
                        Finding::Unprovable(NO_PROOF.to_owned())
                    }
                    _ => Finding::Fine,
                };
                Input::ProviderChecked { check, finding }
            }
            other => unreachable!("no site has other members, HTTP probes or outlets: {other:?}"),
        }
    }
}
