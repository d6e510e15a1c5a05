//! What `hactl bmc test` prints.

use super::access::fix_with_options;
use crate::render::{self, Screen, Tone};
use fencing::survey::{Examination, Switch};
use policies::{DeviceCheck, Millis, Policy, PolicyId, Power};
use serde::{Deserialize, Serialize};

/// A deadline should leave this many times the measured time, because a BMC is slower on a bad day.
const MARGIN: u64 = 2;

#[derive(Serialize, Deserialize)]
pub(super) struct Report {
    interfaces: Vec<InterfaceReport>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) command: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct InterfaceReport {
    #[serde(flatten)]
    pub(super) found: Examination,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) cipher_suite: Option<u8>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) power_cycle: Option<PowerCycle>,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct PowerCycle {
    pub(super) switches: Vec<Switch>,
    pub(super) check_while_off: Option<DeviceCheck>,
    /// The second power-on, after one with a boot override has failed.
    pub(super) without_boot_device: Option<Switch>,
    pub(super) power_at_end: Option<Power>,
}

type Lines = Vec<(&'static str, String)>;

impl Report {
    /// A server whose power cycle has failed gets no command.
    pub(super) fn new(interfaces: Vec<InterfaceReport>, command: Option<String>) -> Report {
        let has_failed =
            interfaces.iter().filter_map(|it| it.power_cycle.as_ref()).any(PowerCycle::has_failed);
        Report { interfaces, command: if has_failed { None } else { command } }
    }

    pub(super) fn screen(&self, screen: &Screen) -> String {
        let mut text = String::new();
        for interface in &self.interfaces {
            text.push_str(&format!("{}\n", screen.tint(Tone::Strong, &interface.found.check.device)));
            text.extend(
                interface.lines(screen).iter().map(|(label, value)| format!("  {label:<13}{value}\n")),
            );
            text.push('\n');
        }

        let Some(command) = &self.command else {
            return screen.fit(&(text + &screen.tint(Tone::Bad, "This server cannot be fenced yet.")));
        };
        let verdict = match self.interfaces.iter().any(|it| it.power_cycle.is_some()) {
            true => "This server can be fenced.",
            false => {
                "The checks have passed. Only --power-cycle shows that the BMC really switches the server."
            }
        };

        // The command is not wrapped, so that it can be copied.
        let text = format!(
            "{text}{}\nTo add it, with its name and its own address:",
            screen.tint(Tone::Good, verdict)
        );
        format!("{}  {command}\n", screen.fit(&text))
    }
}

impl InterfaceReport {
    pub(super) fn can_fence(&self) -> bool {
        self.found.check.power.is_some() && self.found.check.blocker().is_none()
    }

    pub(super) fn findings(&self) -> usize {
        self.found.check.findings.len()
    }

    fn lines(&self, screen: &Screen) -> Lines {
        let Examination { check, model, firmware, times } = &self.found;
        let mut lines = Lines::new();

        lines.extend(model.clone().map(|it| ("Model", it)));
        lines.extend(firmware.clone().map(|it| ("Firmware", it)));
        lines.extend(check.fingerprint.clone().map(|it| ("Fingerprint", it)));
        lines.extend(self.cipher_suite.map(|it| ("Cipher suite", it.to_string())));

        if let Some(state) = check.power {
            lines.extend([
                ("Login", timed("accepted", times.login)),
                ("Power", timed(power(state), times.power)),
                ("Permission", timed(render::permission(check.permission), times.permission)),
                ("Hardware", timed(&render::hardware_health(check, screen), times.health)),
            ]);
        }
        lines.extend(render::findings(check, fix_with_options, screen));

        if let Some(cycle) = &self.power_cycle {
            lines.extend(cycle.lines(check, screen));
        }
        lines
    }
}

impl PowerCycle {
    fn has_failed(&self) -> bool {
        let is_blocked_while_off = self.check_while_off.as_ref().is_some_and(|it| it.blocker().is_some());
        is_blocked_while_off || self.switches.iter().any(|it| it.failure.is_some())
    }

    fn lines(&self, check: &DeviceCheck, screen: &Screen) -> Lines {
        let mut lines = Lines::new();

        for Switch { to, took, failure } in &self.switches {
            let result = match failure {
                Some(failure) => screen.tint(Tone::Bad, &format!("failed: {failure}")),
                None => timed("confirmed", *took),
            };
            match to {
                Power::Off => {
                    lines.push(("Power-off", result));
                    lines.extend(self.check_while_off.iter().flat_map(|it| while_off(it, screen)));
                }
                Power::On => {
                    let boot = match (check.boot_device, failure) {
                        (None, _) => {
                            "not set; give --boot-device if the firmware's boot order will not do".to_owned()
                        }
                        (Some(device), None) => format!("{device}, accepted"),
                        (Some(device), Some(_)) => format!("{device}, not confirmed"),
                    };
                    lines.extend([("Boot device", boot), ("Power-on", result)]);
                }
            }
        }

        if let Some(Switch { failure, .. }) = &self.without_boot_device {
            let result = failure.as_deref().unwrap_or("confirmed");
            lines.push(("Power-on", format!("without the boot device: {result}")));
        }
        lines.push(("Power now", self.power_at_end.map_or("unknown; look at the server", power).to_owned()));

        let confirmed = self.switches.iter().filter(|it| it.failure.is_none());
        if let Some((_, default)) = Policy::presets().iter().find(|(name, _)| *name == PolicyId::default()) {
            lines.extend(confirmed.map(|it| ("Policy", needed_deadline(it, default))));
        }
        lines
    }
}

fn while_off(check: &DeviceCheck, screen: &Screen) -> Lines {
    let result = if check.findings.is_empty() { "the check passes" } else { "the check finds:" };

    let mut lines = vec![("While off", result.to_owned())];
    lines.extend(render::findings(check, fix_with_options, screen));
    lines
}

fn needed_deadline(switch: &Switch, default: &Policy) -> String {
    let (key, has) = match switch.to {
        Power::Off => ("fencing.level_deadline", default.fencing.level_deadline),
        Power::On => ("takeover.step_deadline", default.takeover.step_deadline),
    };

    let needs = Millis::secs((switch.took.0 * MARGIN).div_ceil(1000).max(1));
    let advice = match needs > has {
        true => format!("raise the default of {has} with `hactl policy set`"),
        false => format!("the default of {has} will do"),
    };
    format!("{key} needs {needs}; {advice}")
}

fn timed(result: &str, took: Millis) -> String {
    format!("{result} ({} ms)", took.0)
}

pub(super) fn power(state: Power) -> &'static str {
    match state {
        Power::On => "on",
        Power::Off => "off",
    }
}
