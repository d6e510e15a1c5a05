//! The configuration of a fence agent (ClusterLabs' `fence_*` programs) and its parameters.
//!
//! Why it exists: agents paste parameters into command lines and remote shells, and some parameters are commands. Permission to write
//! documents must not grant a shell, so names and values are checked against allow-lists. What it never does: run an agent.

mod lists;

use crate::base::primitives::*;
use crate::control::effect::vlans;
use lists::{PARAMETERS, RENAMED, SECRETS, SINCE_LEVEL_3, SUSPENDED_READS_OFF, has};
pub use lists::{PORT_AGENTS, POWER_AGENTS};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

/// Maximum number of devices in one fencing level. Their agents run concurrently; large servers have six power supplies.
const DEVICES_MAX: usize = 8;
/// Longest value of a parameter, in bytes: a DNS name fits.
const VALUE_MAX: usize = 255;

/// An outlet, BMC, virtual machine or switch, and the agent that controls it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AgentDevice {
    /// For example `fence_apc_snmp`.
    pub agent: ProgramName,
    pub parameters: BTreeMap<String, String>,
    /// Parameters that are sealed and never shown.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, Sealed>,
}

/// What an agent switches off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SwitchTarget {
    Power,
    Port,
}

impl AgentDevice {
    /// Validates the device for this use, as far as possible without running the agent.
    pub fn check(&self, target: SwitchTarget) -> Result<(), String> {
        let checked = self.check_agent(target).and_then(|()| self.check_parameters());
        checked.map_err(|reason| format!("{}: {reason}", self.agent))
    }

    /// Whether the agent requires cluster level 3.
    pub fn needs_level_3(&self) -> bool {
        has(SINCE_LEVEL_3, self.short_name())
    }

    /// Whether the agent reports a suspended machine as "off", and then sends no power-off.
    pub fn reads_suspended_as_off(&self) -> bool {
        has(SUSPENDED_READS_OFF, self.short_name())
    }

    fn short_name(&self) -> &str {
        self.agent.as_str().strip_prefix("fence_").unwrap_or_default()
    }

    fn check_agent(&self, target: SwitchTarget) -> Result<(), String> {
        let name = self.short_name();
        let reason = match target {
            SwitchTarget::Power if has(POWER_AGENTS, name) => return Ok(()),
            SwitchTarget::Port if has(PORT_AGENTS, name) => return Ok(()),
            SwitchTarget::Power if has(PORT_AGENTS, name) => {
                "it switches a port, which proves isolation but not power; describe it as a provider of kind `agent`"
            }
            SwitchTarget::Port if has(POWER_AGENTS, name) => {
                "it controls power; list it under a node's `fencing`"
            }
            SwitchTarget::Power | SwitchTarget::Port => {
                "not a supported fence agent; see the list in docs/devices/fence-agents.md"
            }
        };
        Err(reason.to_owned())
    }

    fn check_parameters(&self) -> Result<(), String> {
        let is_given = |key| self.parameters.contains_key(key) || self.secrets.contains_key(key);
        if let Some((old, new)) = RENAMED.into_iter().find(|(old, _)| is_given(*old)) {
            return Err(format!("`{old}` is a deprecated name; write `{new}`"));
        }
        if let Some(key) = self.secrets.keys().find(|key| !has(SECRETS, key)) {
            return Err(format!("{key:?} is not allowed in `secrets`; use one of: {SECRETS}"));
        }
        self.parameters.iter().try_for_each(|(key, value)| check_agent_parameter(key, value))?;
        match self.address() {
            Some(_) => Ok(()),
            None => Err("the device's address is missing; add the parameter `ip`".to_owned()),
        }
    }

    /// The host that the agent connects to.
    pub fn address(&self) -> Option<&str> {
        self.parameters.get("ip").or(self.parameters.get("session_url")).map(String::as_str)
    }

    /// Identifies what is switched, regardless of agent and protocol: `pdu-a/7`.
    pub fn place(&self) -> String {
        let value = |key: &str| {
            let text = self.parameters.get(key)?;
            Some(text.parse::<u64>().map_or_else(|_| text.clone(), |number| number.to_string()))
        };
        let mut place = self.address().unwrap_or_default().to_ascii_lowercase();
        // Leave out standard ports: on one host they all lead to the same device. Other ports are often forwarded to different devices.
        if let Some(port) = value("ipport").filter(|port| !has("22 23 80 161 443 623 8006", port)) {
            place = format!("{place}:{port}");
        }
        let within = ["managed", "suborg", "switch", "systems_uri", "target", "plug"];
        within
            .into_iter()
            .filter_map(value)
            .fold(place, |place, part| format!("{place}/{}", part.trim_matches('/')))
    }

    /// Checks that these devices form a valid fencing level.
    pub(crate) fn check_level(devices: &[AgentDevice]) -> Result<(), String> {
        if !(1..=DEVICES_MAX).contains(&devices.len()) {
            return Err(format!(
                "driver `agent` needs 1 to {DEVICES_MAX} `devices`, one for each power supply"
            ));
        }
        for (at, device) in devices.iter().enumerate() {
            device.check(SwitchTarget::Power)?;
            let place = device.place();
            if devices.iter().take(at).any(|earlier| earlier.place() == place) {
                return Err(format!(
                    "{place} is listed twice in one level; name each power supply's own outlet"
                ));
            }
        }
        Ok(())
    }
}

/// Maps a deprecated parameter name, as Pacemaker may use, to the current one.
pub fn current_agent_parameter(key: &str) -> &str {
    RENAMED.into_iter().find(|(old, _)| *old == key).map_or(key, |(_, new)| new)
}

pub fn is_agent_secret(key: &str) -> bool {
    has(SECRETS, key)
}

pub fn is_agent_parameter(key: &str) -> bool {
    has(PARAMETERS, key)
}

/// A switch whose ports an agent enables and disables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentSwitch {
    pub device: AgentDevice,
    /// The untagged VLAN that the operator set on all its ports. `None` if they carry no instance network.
    pub vlan: Option<u16>,
    pub tagged: BTreeSet<u16>,
}

impl AgentSwitch {
    pub(crate) fn check(&self) -> Result<(), String> {
        self.device.check(SwitchTarget::Port)?;
        if self.device.parameters.contains_key("plug") {
            return Err("each node names its own port in `ports`; remove the parameter `plug`".to_owned());
        }
        match self.vlan.iter().chain(&self.tagged).find(|vlan| !(1..=4094).contains(*vlan)) {
            Some(vlan) => Err(format!("vlan {vlan} is out of range (1 to 4094)")),
            None => Ok(()),
        }
    }

    /// Why the switch's ports cannot be opened in these VLANs, if they cannot.
    pub fn cannot_carry(&self, vlan: u16, tagged: &BTreeSet<u16>) -> Option<String> {
        (self.vlan != Some(vlan) || self.tagged != *tagged).then(|| {
            format!(
                "is not in vlan {}, and a fence agent cannot change that; set it at the switch and in the provider's `vlan`",
                vlans(vlan, tagged)
            )
        })
    }
}

/// Checks that a parameter may be passed to an agent. The error omits the value, which may be a misplaced secret.
pub fn check_agent_parameter(key: &str, value: &str) -> Result<(), String> {
    if has(SECRETS, key) {
        return Err(format!("`{key}` is a secret; move it from `parameters` to `secrets`"));
    }
    if !has(PARAMETERS, key) {
        return Err(format!(
            "parameter {key:?} is not allowed; remove it (docs/devices/fence-agents.md says why)"
        ));
    }
    let symbols = match key {
        // The prompt may contain more symbols: it is a regular expression that is only matched, never sent.
        "command_prompt" => " .-_:/@[]()<>#$%~*+?^|\\",
        "ip" => ".-_:[]",
        _ => ".-_:/@",
    };
    let is_plain = value.chars().all(|it| it.is_ascii_alphanumeric() || symbols.contains(it));
    if is_plain && (1..=VALUE_MAX).contains(&value.len()) && !value.starts_with('-') {
        return Ok(());
    }
    let hint =
        if key == "plug" { "; name one outlet, port or machine, by number or UUID if need be" } else { "" };
    Err(format!("`{key}` must be 1 to {VALUE_MAX} letters, digits or `{symbols}`, with no `-` first{hint}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn device(agent: &str, more: &[(&str, &str)]) -> AgentDevice {
        let pairs = [("ip", "pdu-a"), ("plug", "7")].iter().chain(more);
        let parameters = pairs.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        AgentDevice { agent: agent.parse().unwrap(), parameters, secrets: BTreeMap::new() }
    }

    #[test]
    fn only_listed_agents_are_taken_and_each_for_what_it_switches() {
        for (agent, power, port) in [
            ("fence_apc_snmp", true, false),
            ("fence_shelly_gen2", true, false),
            ("fence_ifmib", false, true),
            ("fence_dummy", false, false),
            ("fence_scsi", false, false),
            ("fence_", false, false),
            ("virsh", false, false),
        ] {
            let takes = |target| device(agent, &[]).check(target).is_ok();
            assert_eq!((takes(SwitchTarget::Power), takes(SwitchTarget::Port)), (power, port), "{agent}");
        }
    }

    #[test]
    fn no_parameter_runs_a_program_adds_a_line_or_fakes_off() {
        let keys = "action password_script password-script snmpget_path ssh_options exec debug_file missing_as_off method \
                    delay plug_separator port_as_ip verbose password ipaddr";
        for key in keys.split(' ').chain(["", "ip\naction"]) {
            assert!(device("fence_virsh", &[(key, "1")]).check(SwitchTarget::Power).is_err(), "{key}");
        }
        for value in ["", "1\naction=on", "1\r", "1,2", "a b", "a;b", "$(a)", "`a`", "a'", "-o"] {
            for key in ["plug", "ip", "username"] {
                assert!(
                    device("fence_virsh", &[(key, value)]).check(SwitchTarget::Power).is_err(),
                    "{key}={value}"
                );
            }
        }
        let mut hidden = device("fence_virsh", &[]);
        hidden.secrets.insert("password_script".to_owned(), Sealed("a".to_owned()));
        assert!(hidden.check(SwitchTarget::Power).is_err());
    }

    #[test]
    fn a_level_has_outlets_and_none_twice_however_it_is_written() {
        let level =
            |more| AgentDevice::check_level(&[device("fence_apc", &[]), device("fence_apc_snmp", more)]);
        level(&[("plug", "8")]).unwrap();
        let message = level(&[("ip", "PDU-A"), ("ipport", "161"), ("plug", "07")]).unwrap_err();
        assert!(message.starts_with("pdu-a/7 is listed twice"), "{message}");
        assert!(AgentDevice::check_level(&[]).is_err());
    }
}
