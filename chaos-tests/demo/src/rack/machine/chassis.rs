//! The power plane behind a BMC: what the BMC reads and switches, with or without faults.
//!
//! Why it exists: our BMC and `ipmi_sim` share it, so both can lie in the same ways.
//! What it never does: it speaks no protocol.

use super::{Machine, MachineCommand};
use crate::rack::fault::{BehaviorChange, BmcBehavior, PowerFaultMode};
use parking_lot::Mutex;
use policies::Power;
use std::sync::Arc;
use std::time::Duration;

/// A chassis control command (IPMI 2.0 §28.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    Off,
    On,
    /// Power down, then up.
    Cycle,
    /// Hard reset.
    Reset,
    /// Pulse a diagnostic interrupt: the kernel panics.
    Diagnostic,
    /// Soft shutdown by a pressed power button; whether anything comes of it is up to the operating system.
    Soft,
}

/// A machine's power as its BMC knows it.
#[derive(Clone, Debug)]
pub struct Chassis {
    machine: Machine,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    behavior: BmcBehavior,
    /// Set while the BMC lies about a power-off that it was told.
    claims_off: bool,
}

impl Chassis {
    pub fn new(machine: Machine) -> Self {
        Chassis { machine, state: Arc::default() }
    }

    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    pub fn behavior(&self) -> BmcBehavior {
        self.state.lock().behavior.clone()
    }

    pub fn change_behavior(&self, change: BehaviorChange) {
        let mut state = self.state.lock();
        state.behavior.change(change);
        state.claims_off &= state.behavior.honesty == PowerFaultMode::Lying;
    }

    /// What the BMC reads.
    pub fn power(&self) -> Power {
        let state = self.state.lock();
        let reads_off = state.claims_off || state.behavior.honesty == PowerFaultMode::ReadsOff;
        if reads_off { Power::Off } else { self.machine.life().power() }
    }

    /// Accepts a command and returns before it is carried out, as real BMCs do.
    ///
    /// # Errors
    /// If the mood is to refuse.
    pub fn control(&self, control: Control) -> Result<(), Refused> {
        let mut state = self.state.lock();
        let after = Duration::from_millis(state.behavior.off_delay.0);
        let ends_power = match control {
            Control::Off | Control::Cycle | Control::Soft => true,
            Control::On | Control::Reset | Control::Diagnostic => false,
        };
        match state.behavior.honesty {
            PowerFaultMode::Refuses => return Err(Refused),
            PowerFaultMode::IgnoresOff if ends_power => return Ok(()),
            PowerFaultMode::IgnoresSoft if control == Control::Soft => return Ok(()),
            PowerFaultMode::Lying if ends_power => {
                state.claims_off = control != Control::Cycle;
                return Ok(());
            }
            PowerFaultMode::Honest
            | PowerFaultMode::ReadsOff
            | PowerFaultMode::IgnoresOff
            | PowerFaultMode::IgnoresSoft
            | PowerFaultMode::Lying => {
                state.claims_off = false;
            }
        }
        self.machine.post(match control {
            Control::Off => MachineCommand::PowerOff { after },
            Control::On => MachineCommand::PowerOn,
            Control::Cycle => MachineCommand::Cycle { after },
            Control::Reset => MachineCommand::Reset,
            Control::Diagnostic => MachineCommand::Panic { gasp: false },
            Control::Soft => MachineCommand::Shutdown { after },
        });
        Ok(())
    }
}

/// The power plane refused a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the power plane refuses commands")]
pub struct Refused;
