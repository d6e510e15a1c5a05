//! Reads the output of `pcs stonith config` or `pcs config`: Pacemaker's fence devices and levels become a row for each node.
//!
//! The layout and the quoting follow pcs (`pcs/cli/nvset.py`, `quote` in `pcs/common/str_tools.py`). Up to version 0.10, pcs prints all
//! attributes on one line; later versions print one per line.

use super::ROWS_MAX;
use super::table::{Cell, Fields, ImportRow, ImportTable};
use policies::{PORT_AGENTS, POWER_AGENTS, current_agent_parameter, is_agent_parameter, is_agent_secret};
use std::collections::{BTreeMap, BTreeSet};

const MANAGED: &str = "Pacemaker fences these nodes too; turn its fencing off before you arm this cluster";
/// `fence_ipmilan` and its aliases.
const IPMI_AGENTS: [&str; 7] = ["ipmilan", "ipmilanplus", "idrac", "ilo3", "ilo4", "ilo5", "imm"];
/// Agents that are known not to switch power.
const POWERLESS_AGENTS: [&str; 6] = ["heuristics_ping", "kdump", "mpath", "sbd", "scsi", "watchdog"];
/// Limits on attributes per device, devices per node and bytes per value. Each node gets a copy of its devices.
const ATTRIBUTES_MAX: usize = 64;
const DEVICES_MAX: usize = 16;
const VALUE_BYTES_MAX: usize = 256;
/// Maximum number of fencing levels. It is a single digit, so that `fencing.N` keys sort correctly as text.
const LEVELS_MAX: usize = 9;

#[derive(Default)]
struct PcsDevice<'a> {
    agent: &'a str,
    /// Keyed by the current (not deprecated) parameter name.
    attributes: BTreeMap<&'a str, Cell>,
    is_disabled: bool,
    /// The nodes that it fences, each with its plugs from `pcmk_host_map`.
    hosts: BTreeMap<String, Option<String>>,
}

#[derive(Default)]
struct PcsConfig<'a> {
    devices: BTreeMap<&'a str, PcsDevice<'a>>,
    /// Device ids by node, then by fencing level.
    levels: BTreeMap<&'a str, BTreeMap<u32, Vec<&'a str>>>,
    notes: Vec<String>,
}

/// The id and the agent of `Resource: ID (class=stonith type=AGENT)`.
pub(super) fn resource(line: &str) -> Option<(&str, &str)> {
    let (id, rest) = line.strip_prefix("Resource: ")?.split_once(" (class=stonith type=")?;
    Some((id, rest.split_once(')')?.0))
}

pub(super) fn read(text: &str) -> Result<ImportTable, String> {
    let mut config = parse(text)?;
    let mut nodes: BTreeMap<&str, Vec<&str>> = config.levels.keys().map(|node| (*node, vec![])).collect();
    let in_levels = BTreeSet::from_iter(config.levels.values().flat_map(BTreeMap::values).flatten());
    for (id, device) in &config.devices {
        if device.hosts.is_empty() && !in_levels.contains(id) {
            config.notes.push(format!("skipped {id}: it has no pcmk_host_list or pcmk_host_map"));
        }
        device.hosts.keys().for_each(|host| nodes.entry(host).or_default().push(id));
        if nodes.len() > ROWS_MAX {
            return Err(format!("it has more than {ROWS_MAX} nodes; split it"));
        }
    }
    let rows = nodes.iter().map(|(node, devices)| config.row(node, devices));
    let table = ImportTable::of_records("pcs stonith config", key, rows)?;
    Ok(ImportTable { notes: config.notes.clone(), warning: Some(MANAGED), ..table })
}

/// Maps a column header to its inventory key. In this format, the columns are named after the keys.
fn key(header: &str) -> Option<&str> {
    (header != "agent").then_some(header)
}

fn parse(text: &str) -> Result<PcsConfig<'_>, String> {
    let mut config = PcsConfig::default();
    let (mut id, mut section, mut target) = (None, "", None);
    let separator = if text.contains('\n') { '\n' } else { '\r' };
    for (number, line) in (1usize..).zip(text.split(separator).map(str::trim)) {
        let titled = line.split_once(':').filter(|(title, _)| !title.contains('='));
        let rest = titled.map_or(line, |(_, rest)| rest.trim());
        section = titled.map_or(section, |(title, _)| title);
        let level = line.strip_prefix("Level ").and_then(|it| it.split_once([':', '-']));
        if let Some((level, ids)) = level.and_then(|(level, ids)| Some((level.trim().parse().ok()?, ids))) {
            let ids = ids.split([',', ' ']).filter(|id| !id.is_empty());
            if let Some(node) = target {
                config.levels.entry(node).or_default().entry(level).or_default().extend(ids);
            }
            continue;
        }
        match (section, id.and_then(|id| config.devices.get_mut(id))) {
            ("Attributes" | "Secret Attributes", Some(device)) => {
                device.add(rest).map_err(|reason| format!("line {number}: {reason}"))?;
            }
            ("Meta Attrs" | "Meta Attributes", Some(device)) => {
                device.is_disabled |= rest.to_lowercase().contains("target-role=stopped");
            }
            _ if titled.is_none() => {}
            ("Resource", _) => {
                id = resource(line).map(|(id, agent)| {
                    config.devices.insert(id, PcsDevice { agent, ..PcsDevice::default() });
                    id
                });
            }
            ("Target" | "Target (node)" | "Node", _) if is_name(rest) => {
                (id, target) = (None, Some(rest));
            }
            ("Target" | "Target (regexp)" | "Target (attribute)", _) => {
                config.notes.push(format!("skipped the levels on line {number}: they name no single node"));
                (id, target) = (None, None);
            }
            ("Operations" | "Utilization" | "Description" | "Rule" | "Expression", _) => {}
            // Any other capitalized title ends the current device. Lower-case titles do not: they name the device's operations, which are
            // indented like the other sections.
            _ => id = id.filter(|_| !section.starts_with(char::is_uppercase)),
        }
    }
    config.devices.values_mut().for_each(PcsDevice::find_hosts);
    Ok(config)
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
}

/// Splits off the first value. pcs quotes a value only if it contains a space or `=`; other quotes are part of the value.
fn value(text: &str, is_secret: bool) -> (Cell, &str) {
    let quoted = ['"', '\''].into_iter().find_map(|quote| {
        let inner = text.strip_prefix(quote)?;
        let mut ends = inner.match_indices(quote).map(|(at, _)| inner.split_at(at));
        let (inner, rest) = ends
            .find(|(inner, rest)| !inner.ends_with('\\') && rest.chars().nth(1).is_none_or(|c| c == ' '))?;
        Some((inner, rest.strip_prefix(quote)?))
    });
    match quoted {
        Some((inner, rest)) if is_secret && !inner.contains([' ', '=']) => {
            (Err("has quotes that may belong to it"), rest)
        }
        Some((inner, rest)) => (Ok(inner.replace("\\\"", "\"")), rest),
        None if text.starts_with(['"', '\'']) => (Err("has a quote that is never closed"), ""),
        None => {
            text.split_once(' ').map_or((Ok(text.to_owned()), ""), |(word, rest)| (Ok(word.to_owned()), rest))
        }
    }
}

impl<'a> PcsDevice<'a> {
    fn add(&mut self, mut line: &'a str) -> Result<(), String> {
        while let Some((before, rest)) = line.split_once('=') {
            // The attribute set's id may precede the first name.
            let name = current_agent_parameter(before.rsplit(' ').next().unwrap_or(before));
            let (mut cell, rest) = value(rest, is_agent_secret(name));
            match &cell {
                Ok(text) if text == "lrm://" => cell = Err("is kept outside the CIB"),
                Ok(text) if text.len() > VALUE_BYTES_MAX && !name.starts_with("pcmk_") => {
                    cell = Err("is too long");
                }
                Ok(_) | Err(_) => {}
            }
            let known = self.attributes.entry(name).or_insert_with(|| cell.clone());
            if *known != cell {
                *known = Err("is set twice, to different values");
            }
            if self.attributes.len() > ATTRIBUTES_MAX {
                return Err(format!(
                    "a device has more than {ATTRIBUTES_MAX} attributes; check that this is the right file"
                ));
            }
            line = rest;
        }
        Ok(())
    }

    fn find_hosts(&mut self) {
        let list = self.get("pcmk_host_list").unwrap_or_default().split([' ', ',', ';', '\t']);
        let map = self.get("pcmk_host_map").unwrap_or_default().split([' ', ';', '\t']);
        let map = map
            .filter_map(|pair| pair.split_once([':', '=']))
            .map(|(host, plugs)| (host, Some(plugs.to_owned())));
        let hosts = list.map(|host| (host, None)).chain(map).filter(|(host, _)| !host.is_empty());
        self.hosts = hosts.map(|(host, plugs)| (host.to_owned(), plugs)).collect();
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.attributes.get(name)?.as_deref().ok()
    }

    fn kind(&self) -> &str {
        self.agent.trim_start_matches("fence_")
    }

    fn is_bmc(&self) -> bool {
        IPMI_AGENTS.contains(&self.kind()) || self.kind() == "redfish"
    }

    /// Whether this device may switch one of the node's power supplies.
    fn may_be_supply(&self) -> bool {
        let is_port = PORT_AGENTS.split(' ').any(|it| it == self.kind());
        !self.is_bmc() && !is_port && !POWERLESS_AGENTS.contains(&self.kind())
    }

    fn mapped(&self, node: &str) -> Option<&str> {
        self.hosts.get(node)?.as_deref()
    }

    fn unusable(&self, node: &str) -> Option<String> {
        if self.is_disabled {
            Some("it is disabled".to_owned())
        } else if !POWER_AGENTS.split(' ').any(|it| it == self.kind()) {
            Some(format!("{} is not a supported fence agent that controls power", self.agent))
        } else if !self.hosts.is_empty() && !self.hosts.contains_key(node) {
            Some("it lists only other nodes".to_owned())
        } else if self.is_bmc() && self.hosts.len() > 1 && self.attributes.contains_key("ip") {
            Some("it names one BMC for several nodes".to_owned())
        } else {
            let plugs = self.mapped(node).unwrap_or_default();
            (plugs.len() > VALUE_BYTES_MAX).then(|| "its pcmk_host_map is too long".to_owned())
        }
    }

    /// Returns the keys of a built-in driver that can replace this device's fence agent, if there is one.
    fn built_in(&self, node: &str) -> Option<Fields> {
        let needs_agent = ["target", "hexadecimal_kg"].iter().any(|name| self.attributes.contains_key(name))
            || self.get("cipher").is_some_and(|suite| !["3", "17"].contains(&suite))
            // Without `lanplus` the device speaks IPMI 1.5, which needs the fence agent.
            || self.get("lanplus").is_some_and(|it| ["0", "false", "no", "off"].contains(&it.to_lowercase().as_str()));
        if !self.is_bmc() || needs_agent {
            return None;
        }
        let keys = [
            ("ipport", "port"),
            ("username", "user"),
            ("password", "password"),
            ("cipher", "cipher_suite"),
            ("systems_uri", "system"),
        ];
        let cells =
            keys.into_iter().filter_map(|(name, key)| Some((key, self.attributes.get(name)?.clone())));
        // Without `ip`, these agents take the plug as the address.
        let plug = self.mapped(node).or(self.get("plug")).map(|plug| Ok(plug.to_owned()));
        let address = self.attributes.get("ip").cloned().or(plug).map(|address| ("address", address));
        let driver = ("driver", Ok(if self.kind() == "redfish" { "redfish" } else { "ipmi" }.to_owned()));
        Some(cells.chain(address).chain([driver]).map(|(key, cell)| (format!("bmc.{key}"), cell)).collect())
    }

    /// Returns the keys of one fence device, with the driver `agent`, for each of the node's plugs.
    fn outlets(&self, node: &str) -> Vec<Fields> {
        let mut shared = Fields::from([("agent".to_owned(), Ok(self.agent.to_owned()))]);
        for (name, cell) in &self.attributes {
            let table = if is_agent_secret(name) {
                Some("secrets")
            } else {
                is_agent_parameter(name).then_some("parameters")
            };
            shared.extend(table.map(|table| (format!("{table}.{name}"), cell.clone())));
        }
        // If nothing else names the plug of a shared device, Pacemaker passes the node's name as the plug.
        let by_name = (self.hosts.len() > 1).then_some(node);
        let Some(plugs) = self.get("plug").or(self.mapped(node)).or(by_name) else { return vec![shared] };
        let key = if self.is_bmc() && !self.attributes.contains_key("ip") {
            "parameters.ip"
        } else {
            "parameters.plug"
        };
        shared.remove("parameters.plug");
        let outlet =
            |plug: &str| shared.clone().into_iter().chain([(key.to_owned(), Ok(plug.to_owned()))]).collect();
        plugs.split(',').take(DEVICES_MAX).map(outlet).collect()
    }

    /// Names of attributes that the driver `agent` does not pass on.
    fn dropped(&self) -> Vec<&str> {
        let is_supported =
            |name: &str| name.starts_with("pcmk_") || is_agent_secret(name) || is_agent_parameter(name);
        self.attributes.keys().copied().filter(|name| !is_supported(name) && is_name(name)).collect()
    }
}

impl PcsConfig<'_> {
    /// Returns the node's usable fencing levels. A level with an unusable device is dropped, because it would leave a power supply on.
    fn levels_of(&self, node: &str, own: &[&str], warnings: &mut Vec<String>) -> Vec<Vec<&PcsDevice<'_>>> {
        let mut usable = |id: &str| {
            let device = self.devices.get(id);
            let reason =
                device.map_or(Some("the file does not describe it".to_owned()), |it| it.unusable(node));
            warnings
                .extend(reason.as_ref().map(|reason| format!("the level with {id} is left out: {reason}")));
            device.filter(|_| reason.is_none())
        };
        if let Some(levels) = self.levels.get(node) {
            return levels.values().filter_map(|ids| ids.iter().map(|id| usable(id)).collect()).collect();
        }
        let is_supply = |id: &&str| self.devices.get(id).is_some_and(PcsDevice::may_be_supply);
        let (others, alone): (Vec<&str>, Vec<&str>) = own.iter().copied().partition(is_supply);
        let bmcs = Vec::from_iter(alone.into_iter().filter_map(&mut usable));
        let others = others.into_iter().map(usable).collect::<Option<Vec<_>>>().unwrap_or_default();
        let is_unassigned = |(_, it): &(&&str, &PcsDevice)| it.hosts.is_empty() && it.may_be_supply();
        if let Some((id, _)) = self.devices.iter().find(is_unassigned).filter(|_| !others.is_empty()) {
            warnings
                .push(format!("{id} names no nodes; if it feeds this one too, add it to the fencing level"));
        }
        if others.len() > 1 {
            warnings.push(
                "several devices and no fencing levels: taken as power supplies that must all be powered off"
                    .to_owned(),
            );
        }
        bmcs.into_iter().map(|bmc| vec![bmc]).chain([others]).filter(|level| !level.is_empty()).collect()
    }

    fn row(&self, node: &str, own: &[&str]) -> (ImportRow, Fields) {
        let mut row = ImportRow { location: format!("node {node}"), ..ImportRow::default() };
        let mut fields = Fields::from([("name".to_owned(), Ok(node.to_owned()))]);
        let mut levels = self.levels_of(node, own, &mut row.warnings);
        if levels.is_empty() {
            row.skip_reason = Some(std::mem::take(&mut row.warnings).join("; "));
        } else if levels.len() > LEVELS_MAX || levels.iter().flatten().count() > DEVICES_MAX {
            row.skip_reason = Some(format!("it has more than {LEVELS_MAX} levels or {DEVICES_MAX} devices"));
        }
        if row.skip_reason.is_some() {
            return (row, fields);
        }
        let agents = Vec::from_iter(levels.iter().flatten().map(|device| device.agent));
        fields.insert("agent".to_owned(), Ok(agents.join(",")));
        let bmc = levels.iter().enumerate().find_map(|(at, level)| match level.as_slice() {
            [device] => Some((at, device.built_in(node)?)),
            _ => None,
        });
        let first = 1 + usize::from(bmc.is_some());
        if let Some((at, keys)) = bmc {
            levels.remove(at);
            let is_assumed = keys.get("bmc.driver") == Some(&Ok("ipmi".to_owned()))
                && !keys.contains_key("bmc.cipher_suite");
            row.warnings.extend(is_assumed.then(|| {
                "no cipher is given, so bmc.cipher_suite is 17 unless you set a default; check with `hactl node check`".to_owned()
            }));
            fields.extend(keys);
            row.warnings.extend(
                (at > 0).then(|| "the BMC becomes the first fencing level, which also powers on".to_owned()),
            );
        }
        for (number, level) in (first..).zip(levels) {
            fields.insert(format!("fencing.{number}.driver"), Ok("agent".to_owned()));
            // Remove duplicates: Pacemaker may list an outlet twice, to switch it off and on.
            let outlets = BTreeSet::from_iter(level.iter().flat_map(|device| device.outlets(node)));
            for (at, outlet) in (1..).zip(outlets) {
                fields.extend(
                    outlet
                        .into_iter()
                        .map(|(key, cell)| (format!("fencing.{number}.devices.{at}.{key}"), cell)),
                );
            }
            for (agent, dropped) in
                level.iter().map(|it| (it.agent, it.dropped())).filter(|(_, it)| !it.is_empty())
            {
                row.warnings.push(format!(
                    "{agent} will not get {} (docs/devices/fence-agents.md says why)",
                    dropped.join(", ")
                ));
            }
        }
        (row, fields)
    }
}
