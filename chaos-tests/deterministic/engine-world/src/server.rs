//! One server as it really is: its power, its operating system and its BMC. It knows nothing of the cluster's state.

use crate::{Bmc, BmcMode};
use policies::{Action, Node, Power};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum System {
    Off,
    /// It has power, and answers nothing yet.
    Booting,
    Up,
    /// The kernel answers, but the agent or the service is dead.
    KernelOnly,
    /// It answers nothing, and could write again at any moment.
    Hung,
}

#[derive(Clone, Debug)]
pub struct Server {
    pub system: System,
    /// Counts its starts, and is its boot id.
    pub starts: u64,
    pub bmc: Bmc,
    /// Its HTTP probe fails although it runs.
    pub http_fails: bool,
}

impl Server {
    pub fn new(system: System, bmc: Bmc) -> Server {
        Server { system, starts: 1, bmc, http_fails: false }
    }

    /// The real power, whatever the BMC says.
    pub fn power(&self) -> Power {
        if self.system == System::Off { Power::Off } else { Power::On }
    }

    /// The power as a member reads it that has this description of the node.
    pub fn read_power(&self, described: &Node) -> Option<Power> {
        self.bmc.read_power(self.power(), described)
    }

    pub fn kernel_answers(&self) -> bool {
        matches!(self.system, System::Up | System::KernelOnly)
    }

    pub fn hang(&mut self) {
        if self.kernel_answers() {
            self.system = System::Hung;
        }
    }

    /// Returns the number of the start that begins, unless it is already on. The driver ends the boot.
    pub fn power_on(&mut self) -> Option<u64> {
        if self.system != System::Off {
            return None;
        }
        self.bmc.claims_off = false;
        Some(self.begin_boot())
    }

    /// Returns the number of this start.
    pub fn begin_boot(&mut self) -> u64 {
        self.system = System::Booting;
        self.starts += 1;
        self.starts
    }

    /// False if it has lost power or started again since that start.
    pub fn is_in_start(&self, start: u64) -> bool {
        self.system != System::Off && self.starts == start
    }

    /// Carries out a power command, and ignores any other. Returns the number of the start that begins, if one does.
    pub fn obey(&mut self, action: &Action) -> Option<u64> {
        match action {
            Action::PowerOn { .. } => return self.power_on(),
            Action::PowerOff { .. } if self.bmc.mode == BmcMode::Lies => self.bmc.claims_off = true,
            Action::PowerOff { .. } => self.system = System::Off,
            // A system that boots or hangs does not react.
            Action::ShutDown { .. } if self.system == System::Up => self.system = System::Off,
            Action::Interrupt { .. } => self.hang(),
            _ => {}
        }
        None
    }
}
