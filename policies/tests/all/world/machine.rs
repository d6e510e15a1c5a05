//! One machine of a scenario: a server with its agent or holder, and how long commands to it take.

use super::ScriptedOutcome;
use super::holder::Holder;
use super::script::CLOUD;
use engine_world::{Bmc, Readings, Server, System};
use policies::*;

/// From power-on to the first heartbeat.
pub(super) const BOOT: u64 = 3_000;
/// From a hot spare's farewell to the first heartbeat of the system that it starts.
const KEXEC: u64 = 1_000;

pub(super) struct Machine {
    pub(super) server: Server,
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
    pub(super) disk_stalled: Option<u64>,
    /// The numbers of the paths that its heartbeats take.
    pub(super) paths: Vec<u8>,
    pub(super) gasp: Option<DownReport>,
    pub(super) beaten: u64,
    pub(super) holder: Option<Holder>,
}

impl Machine {
    pub(super) fn new(on: bool, has_agent: bool, epoch: Epoch) -> Self {
        let bmc = Bmc { scripted_check: Some(DeviceCheck::default()), ..Bmc::new(None) };
        Machine {
            server: Server::new(if on { System::Up } else { System::Off }, bmc),
            boots: true,
            kexecs: true,
            has_agent,
            has_service: false,
            epoch,
            fixed_epoch: None,
            disk_stalled: None,
            paths: vec![0, 1],
            gasp: None,
            beaten: 0,
            holder: None,
        }
    }

    /// The heartbeat that is due, if it beats. A machine without an agent answers the members' questions instead,
    /// which look alike to the engine but carry no epoch.
    pub(super) fn beat(&mut self, now: u64, every: u64) -> Option<Heartbeat> {
        let is_heard = match self.server.system {
            System::Up => true,
            System::KernelOnly => !self.has_agent && !self.has_service,
            System::Off | System::Booting | System::Hung => false,
        };
        if !is_heard || self.gasp.is_some() || now < self.beaten + every {
            return None;
        }
        self.beaten = now;
        Some(self.heartbeat(now))
    }

    pub(super) fn heartbeat(&self, now: u64) -> Heartbeat {
        if !self.has_agent {
            return Heartbeat { boot: BootId(0), epoch: Epoch(0), write_age: None, down_report: self.gasp };
        }

        let starts = self.server.starts;
        let epoch = self.holder.as_ref().map_or(self.epoch, |it| it.epoch(starts));
        let write_age = self.disk_stalled.map_or(Millis(0), |since| Millis(now - since));
        Heartbeat { boot: BootId(starts), epoch, write_age: Some(write_age), down_report: self.gasp }
    }

    /// What the checks of its fence device find, for the script to change.
    pub(super) fn check_mut(&mut self) -> &mut DeviceCheck {
        self.server.bmc.scripted_check.get_or_insert_default()
    }

    /// How an effect on this machine usually ends.
    pub(super) fn ending(&self, effect: &Effect, described: &Node) -> ScriptedOutcome {
        let dead_text = format!("the BMC of {} does not answer", effect.action.node());
        let Some(refusal) = self.server.bmc.refusal(&effect.action, described, &dead_text) else {
            return ScriptedOutcome::usual(effect);
        };

        let after = if matches!(refusal, Refusal::Unreachable(_)) { 500 } else { 50 };
        ScriptedOutcome { after: Some(after), outcome: Some(Outcome::Refused(refusal)) }
    }

    /// Carries an action out. If the machine boots, returns how long that takes and the number of the start.
    pub(super) fn obey(&mut self, action: &Action) -> Option<(u64, u64)> {
        let start = match action {
            // A deployment switches it off and on.
            Action::SetBoot { provider, .. } if provider.as_str() == CLOUD => {
                self.server.system = System::Off;
                self.server.power_on()?
            }
            Action::SetBoot { .. } if self.waits_hot() => {
                let start = self.server.begin_boot();
                return self.kexecs.then_some((KEXEC, start));
            }
            _ => self.server.obey(action)?,
        };
        self.boots.then_some((BOOT, start))
    }

    /// The clean shutdown notice of a hot spare that starts another kernel.
    pub(super) fn shutdown_notice(&self, action: &Action, now: u64) -> Option<Heartbeat> {
        let leaves = matches!(action, Action::SetBoot { .. }) && self.waits_hot();
        leaves.then(|| Heartbeat { down_report: Some(DownReport::Shutdown), ..self.heartbeat(now) })
    }

    fn waits_hot(&self) -> bool {
        self.server.system == System::Up && self.epoch == Epoch::STANDBY
    }

    pub(super) fn booted(&mut self, start: u64, epoch: Epoch) {
        if self.server.is_in_start(start) {
            self.server.system = System::Up;
            self.gasp = None;
            self.epoch = self.fixed_epoch.unwrap_or(epoch);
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
            | Action::EndLease { .. }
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
        let readings = Readings {
            was_off: false,
            took: Millis(self.after.unwrap_or_default()),
            diagnosis: &["SEL: watchdog 2, hard reset"],
            read_back: "as wished",
        };
        let confirmation = readings.confirm(&effect.action);

        match self.after.filter(|after| *after <= limit.0) {
            Some(after) => (after, self.outcome.clone().unwrap_or(Outcome::Done(confirmation))),
            None => (limit.0, too_late),
        }
    }
}
