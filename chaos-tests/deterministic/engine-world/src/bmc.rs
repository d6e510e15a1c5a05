//! A server's fence device, with its faults. One device stands for all fencing levels of the node, outlets included.

use policies::{
    Action, DeviceCheck, FenceDevice, FenceFault, FenceFinding, FenceLevel, Node, Power, Refusal, Sealed,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BmcMode {
    Honest,
    /// Says that it has switched off, and does not.
    Lies,
    Dead,
}

#[derive(Clone, Debug)]
pub struct Bmc {
    pub mode: BmcMode,
    /// What it claims while it lies.
    pub claims_off: bool,
    /// The only one that it accepts. `None`: any.
    pub password: Option<Sealed>,
    /// Outlets that can be neither read nor switched.
    pub dark_outlets: Vec<String>,
    /// What a check finds for the first level, beside the current power and the dark outlets. Only commands then need the login.
    /// `None`: a reading of the power needs it too, and a check tries it on each level.
    pub scripted_check: Option<DeviceCheck>,
}

/// False for the commands that a provider or a holder gets.
pub fn goes_to_bmc(action: &Action) -> bool {
    use Action::{Diagnose, Interrupt, PowerOff, PowerOn, ShutDown};
    matches!(action, ShutDown { .. } | Diagnose { .. } | PowerOff { .. } | PowerOn { .. } | Interrupt { .. })
}

impl Bmc {
    pub fn new(password: Option<Sealed>) -> Bmc {
        Bmc { mode: BmcMode::Honest, claims_off: false, password, dark_outlets: vec![], scripted_check: None }
    }

    /// Why a member with this description of the node cannot log in.
    pub fn login_fault(&self, described: &Node) -> Option<FenceFault> {
        if self.mode == BmcMode::Dead {
            return Some(FenceFault::Unreachable);
        }

        let wanted = self.password.as_ref()?;
        let is_right =
            |it: &FenceDevice| matches!(it, FenceDevice::Ipmi { password, .. } if password == wanted);
        if described.fencing.iter().any(is_right) { None } else { Some(FenceFault::Password) }
    }

    /// Why it does not carry out the action, if that is one for a BMC. `dead_text` is the error's text if it is dead.
    pub fn refusal(&self, action: &Action, described: &Node, dead_text: &str) -> Option<Refusal> {
        if !goes_to_bmc(action) {
            return None;
        }

        let needs_all_outlets = !matches!(action, Action::PowerOn { .. });
        if needs_all_outlets && !self.dark_outlets.is_empty() {
            return Some(Refusal::Unreachable(format!("{} does not answer", self.dark_outlets.join(", "))));
        }

        Some(match self.login_fault(described)? {
            FenceFault::Password => Refusal::NotAdmitted("wrong password".to_owned()),
            _ => Refusal::Unreachable(dead_text.to_owned()),
        })
    }

    pub(crate) fn read_power(&self, real: Power, described: &Node) -> Option<Power> {
        let is_refused = self.scripted_check.is_none() && self.login_fault(described).is_some();
        if is_refused { None } else { self.power_of_all_outlets(real) }
    }

    /// Outlet 0 does not exist, and so reads off.
    pub(crate) fn read_outlets(&self, real: Power, at: &FenceLevel) -> Option<Vec<Power>> {
        let shown = self.shown_power(real)?;
        let device = at.node.fencing.get(at.level)?;

        let places = device.agents().iter().map(|outlet| outlet.place());
        let readable = places.filter(|place| !self.dark_outlets.contains(place));
        let read =
            Vec::from_iter(readable.map(|place| if place.ends_with("/0") { Power::Off } else { shown }));
        if read.is_empty() { None } else { Some(read) }
    }

    pub(crate) fn check_levels(&self, real: Power, levels: &[FenceLevel]) -> Vec<DeviceCheck> {
        match &self.scripted_check {
            None => levels.iter().map(|level| self.check_login(real, &level.node)).collect(),
            Some(fixed) => {
                let unreachable = |place: &String| FenceFinding::blocking(FenceFault::Unreachable, place);
                let mut check = DeviceCheck { power: self.power_of_all_outlets(real), ..fixed.clone() };
                check.findings.extend(self.dark_outlets.iter().map(unreachable));
                vec![check]
            }
        }
    }

    fn check_login(&self, real: Power, described: &Node) -> DeviceCheck {
        let finding = self.login_fault(described).map(|fault| FenceFinding::blocking(fault, "no login"));
        DeviceCheck {
            power: self.read_power(real, described),
            findings: Vec::from_iter(finding),
            ..DeviceCheck::default()
        }
    }

    fn power_of_all_outlets(&self, real: Power) -> Option<Power> {
        if self.dark_outlets.is_empty() { self.shown_power(real) } else { None }
    }

    fn shown_power(&self, real: Power) -> Option<Power> {
        match self.mode {
            BmcMode::Dead => None,
            BmcMode::Lies if self.claims_off => Some(Power::Off),
            BmcMode::Lies | BmcMode::Honest => Some(real),
        }
    }
}
