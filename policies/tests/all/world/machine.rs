//! One machine of the world: power, operating system, BMC. Obeys what reaches it; knows nothing of plans.

use super::ScriptedOutcome;
use super::holder::Holder;
use super::script::CLOUD;
use engine_world::{goes_to_bmc, wrong_password};
use policies::*;

/// From power-on to the first heartbeat.
const BOOT: u64 = 3_000;
/// From a hot spare's farewell to the first heartbeat of the system that it starts.
const KEXEC: u64 = 1_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SystemState {
    /// Everything runs.
    Beats,
    /// The kernel answers, nothing else does.
    Kernel,
    /// Nothing answers.
    Mute,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BmcFaultMode {
    Honest,
    /// Says that it has switched off and does not.
    Lies,
    Dead,
}

pub(super) struct Machine {
    pub(super) power: bool,
    pub(super) life: SystemState,
    pub(super) bmc: BmcFaultMode,
    /// The only one that its BMC accepts. `None`: any.
    pub(super) password: Option<Sealed>,
    /// What a check of its fence device finds.
    pub(super) check: DeviceCheck,
    /// Outlets that can be neither read nor switched.
    pub(super) dark_outlets: Vec<String>,
    /// What the BMC claims while it lies.
    pub(super) claims_off: bool,
    /// False: it stays dark when it is switched on.
    pub(super) boots: bool,
    /// False: it stays dark when it starts another kernel.
    pub(super) kexecs: bool,
    pub(super) has_agent: bool,
    /// Without an agent: its service is asked, not its kernel.
    pub(super) has_service: bool,
    pub(super) epoch: Epoch,
    /// What its agent reports after every start, because nothing tells it the real epoch.
    pub(super) fixed_epoch: Option<Epoch>,
    /// Counts its starts: also its boot id.
    pub(super) starts: u64,
    pub(super) disk_stalled: Option<u64>,
    /// The numbers of the paths that its heartbeats take.
    pub(super) paths: Vec<u8>,
    pub(super) gasp: Option<DownReport>,
    pub(super) beaten: u64,
    pub(super) holder: Option<Holder>,
    pub(super) http_fails: bool,
}

impl Machine {
    pub(super) fn new(on: bool, has_agent: bool, epoch: Epoch) -> Self {
        Machine {
            power: on,
            life: if on { SystemState::Beats } else { SystemState::Mute },
            bmc: BmcFaultMode::Honest,
            password: None,
            check: DeviceCheck::default(),
            dark_outlets: vec![],
            claims_off: false,
            boots: true,
            kexecs: true,
            has_agent,
            has_service: false,
            epoch,
            fixed_epoch: None,
            starts: 1,
            disk_stalled: None,
            paths: vec![0, 1],
            gasp: None,
            beaten: 0,
            holder: None,
            http_fails: false,
        }
    }

    /// The heartbeat that is due, if it beats. A machine without an agent answers the members' questions instead,
    /// which look alike to the engine but carry no epoch.
    pub(super) fn beat(&mut self, now: u64, every: u64) -> Option<Heartbeat> {
        let silent = match (self.has_agent, self.life) {
            (_, SystemState::Beats) => self.gasp.is_some(),
            (false, SystemState::Kernel) => self.has_service || self.gasp.is_some(),
            (true, SystemState::Kernel) | (_, SystemState::Mute) => true,
        };
        if silent || !self.power || now < self.beaten + every {
            return None;
        }
        self.beaten = now;
        Some(self.heartbeat(now))
    }

    pub(super) fn heartbeat(&self, now: u64) -> Heartbeat {
        let stalled = self.disk_stalled.map(|since| Millis(now - since));
        let (epoch, boot) = match self.has_agent {
            true => {
                (self.holder.as_ref().map_or(self.epoch, |it| it.epoch(self.starts)), BootId(self.starts))
            }
            false => (Epoch(0), BootId(0)),
        };
        let write_age = Some(stalled.unwrap_or(Millis(0))).filter(|_| self.has_agent);
        Heartbeat { boot, epoch, write_age, down_report: self.gasp }
    }

    pub(super) fn kernel_answers(&self) -> bool {
        self.power && self.life != SystemState::Mute
    }

    /// As a look, which needs every outlet.
    pub(super) fn read_power(&self) -> Option<Power> {
        self.reported_power().filter(|_| self.dark_outlets.is_empty())
    }

    fn reported_power(&self) -> Option<Power> {
        match self.bmc {
            BmcFaultMode::Dead => None,
            BmcFaultMode::Lies if self.claims_off => Some(Power::Off),
            BmcFaultMode::Lies | BmcFaultMode::Honest => {
                Some(if self.power { Power::On } else { Power::Off })
            }
        }
    }

    pub(super) fn checked(&self) -> DeviceCheck {
        let mut check = self.check.clone();
        let unreachable = |place: &String| FenceFinding::blocking(FenceFault::Unreachable, place);
        check.findings.extend(self.dark_outlets.iter().map(unreachable));
        DeviceCheck { power: self.read_power(), ..check }
    }

    /// Outlet 0 does not exist, and so reads off.
    pub(super) fn read_outlets(&self, device: &FenceDevice) -> Option<Vec<Power>> {
        let power = self.reported_power()?;
        let read = |outlet: &AgentDevice| if outlet.place().ends_with("/0") { Power::Off } else { power };
        let is_lit = |outlet: &&AgentDevice| !self.dark_outlets.contains(&outlet.place());
        Some(Vec::from_iter(device.agents().iter().filter(is_lit).map(read))).filter(|read| !read.is_empty())
    }

    pub(super) fn lose_power(&mut self) {
        self.power = false;
        self.life = SystemState::Mute;
    }

    /// How an effect on this machine usually ends.
    pub(super) fn ending(&self, effect: &Effect, described: &Node) -> ScriptedOutcome {
        let is_wrong = |device: &FenceDevice| matches!(device, FenceDevice::Ipmi { password, .. } if self.password.as_ref().is_some_and(|it| it != password));
        let needs_all_outlets = !matches!(effect.action, Action::PowerOn { .. });
        match (goes_to_bmc(&effect.action), self.bmc) {
            (true, _) if needs_all_outlets && !self.dark_outlets.is_empty() => {
                let what = format!("{} does not answer", self.dark_outlets.join(", "));
                ScriptedOutcome {
                    after: Some(500),
                    outcome: Some(Outcome::Refused(Refusal::Unreachable(what))),
                }
            }
            (true, BmcFaultMode::Lies | BmcFaultMode::Honest) if described.fencing.iter().any(is_wrong) => {
                ScriptedOutcome { after: Some(50), outcome: Some(Outcome::Refused(wrong_password())) }
            }
            (true, BmcFaultMode::Dead) => {
                let what = format!("the BMC of {} does not answer", effect.action.node());
                ScriptedOutcome {
                    after: Some(500),
                    outcome: Some(Outcome::Refused(Refusal::Unreachable(what))),
                }
            }
            (true, BmcFaultMode::Lies | BmcFaultMode::Honest)
            | (false, BmcFaultMode::Dead | BmcFaultMode::Lies | BmcFaultMode::Honest) => {
                ScriptedOutcome::usual(effect)
            }
        }
    }

    /// Carries an action out. Returns when and in which life it will have booted, if it boots.
    pub(super) fn obey(&mut self, action: &Action) -> Option<(u64, u64)> {
        match action {
            Action::PowerOff { .. } if self.bmc == BmcFaultMode::Lies => self.claims_off = true,
            // A system that hangs does not listen.
            Action::ShutDown { .. } if self.life != SystemState::Beats => {}
            Action::ShutDown { .. } | Action::PowerOff { .. } => self.lose_power(),
            Action::PowerOn { .. } if !self.power => return self.start(),
            Action::Interrupt { .. } => self.life = SystemState::Mute,
            // A deployment switches it off and on.
            Action::SetBoot { provider, .. } if provider.as_str() == CLOUD => {
                self.lose_power();
                return self.start();
            }
            Action::SetBoot { .. } if self.waits_hot() => {
                self.life = SystemState::Mute;
                self.starts += 1;
                return self.kexecs.then_some((KEXEC, self.starts));
            }
            Action::Diagnose { .. }
            | Action::PowerOn { .. }
            | Action::StopService { .. }
            | Action::StartService { .. }
            | Action::Revoke { .. }
            | Action::ClosePort { .. }
            | Action::Snapshot { .. }
            | Action::Attach { .. }
            | Action::OpenPort { .. }
            | Action::AttachVif { .. }
            | Action::Claim { .. }
            | Action::Clean { .. }
            | Action::Preempt { .. }
            | Action::Block { .. }
            | Action::Unblock { .. }
            | Action::MakeVolume { .. }
            | Action::Restore { .. }
            | Action::SetBoot { .. } => {}
        }
        None
    }

    fn start(&mut self) -> Option<(u64, u64)> {
        self.power = true;
        self.claims_off = false;
        self.starts += 1;
        self.boots.then_some((BOOT, self.starts))
    }

    /// The clean shutdown notice of a hot spare that starts another kernel.
    pub(super) fn shutdown_notice(&self, action: &Action, now: u64) -> Option<Heartbeat> {
        let leaves = matches!(action, Action::SetBoot { .. }) && self.waits_hot();
        leaves.then(|| Heartbeat { down_report: Some(DownReport::Shutdown), ..self.heartbeat(now) })
    }

    fn waits_hot(&self) -> bool {
        self.power && self.life == SystemState::Beats && self.epoch == Epoch::STANDBY
    }

    pub(super) fn booted(&mut self, life: u64, epoch: Epoch) {
        if self.power && self.starts == life {
            (self.life, self.gasp, self.epoch) =
                (SystemState::Beats, None, self.fixed_epoch.unwrap_or(epoch));
        }
    }
}

impl ScriptedOutcome {
    /// Done, after the time that such a thing takes.
    pub(super) fn usual(effect: &Effect) -> ScriptedOutcome {
        let after = match effect.action {
            Action::ShutDown { .. } => 8_000,
            Action::Diagnose { .. } => 300,
            Action::PowerOff { .. } => 200,
            Action::PowerOn { .. } | Action::Interrupt { .. } => 100,
            Action::Claim { .. } => 500,
            Action::Clean { .. } => 20_000,
            Action::MakeVolume { .. }
            | Action::Preempt { .. }
            | Action::Block { .. }
            | Action::Unblock { .. }
            | Action::Restore { .. }
            | Action::StopService { .. }
            | Action::StartService { .. }
            | Action::Revoke { .. }
            | Action::ClosePort { .. }
            | Action::Snapshot { .. }
            | Action::Attach { .. }
            | Action::OpenPort { .. }
            | Action::AttachVif { .. }
            | Action::SetBoot { .. } => 20,
        };
        ScriptedOutcome { after: Some(after), outcome: None }
    }

    /// When and how the effect ends, within its limit.
    pub(super) fn resolve(&self, effect: &Effect, limit: Millis) -> (u64, Outcome) {
        let too_late = Outcome::Unknown(UnknownReason::NoAnswer { waited: limit });
        let confirmation = match &effect.action {
            Action::MakeVolume { volume, .. } => Confirmation::ReadBack(volume.to_string()),
            Action::Diagnose { .. } => {
                Confirmation::Diagnosed(["SEL: watchdog 2, hard reset".to_owned()].into())
            }
            Action::ShutDown { .. } | Action::PowerOff { .. } => {
                Confirmation::OffTwice { already: false, took: Millis(self.after.unwrap_or_default()) }
            }
            Action::PowerOn { .. } => Confirmation::On,
            Action::Interrupt { .. } => Confirmation::Accepted,
            Action::Revoke { .. }
            | Action::StopService { .. }
            | Action::StartService { .. }
            | Action::ClosePort { .. }
            | Action::Snapshot { .. }
            | Action::Attach { .. }
            | Action::OpenPort { .. }
            | Action::AttachVif { .. }
            | Action::Claim { .. }
            | Action::Clean { .. }
            | Action::Preempt { .. }
            | Action::Block { .. }
            | Action::Unblock { .. }
            | Action::Restore { .. }
            | Action::SetBoot { .. } => Confirmation::ReadBack("as wished".to_owned()),
        };
        match self.after.filter(|after| *after <= limit.0) {
            Some(after) => (after, self.outcome.clone().unwrap_or(Outcome::Done(confirmation))),
            None => (limit.0, too_late),
        }
    }
}
