//! A node, and its power readings.

use super::view::{DetailView, pairs};
use crate::render::layout::one_line;
use crate::render::{Screen, Tone, checked, fence, or_dash, user_name};
use ha_api::base::time;
use ha_api::progress::outcome_text;
use ha_api::types::{NodeDetail, NodePower, listed, state_text};
use policies::{BootDevice, FenceDevice, Holding, NodeOperation, NodeRecord, Order, Power};

/// Maximum number of node operations of each kind in `hactl node show`, newest first. `-o json` has all stored ones.
const OPERATIONS_SHOWN_MAX: usize = 5;

pub(crate) fn node(detail: &NodeDetail, screen: &Screen) -> String {
    let record = &detail.record;
    let config = &record.node;
    let mut view = DetailView::new();
    view.line("Node", screen.tint(Tone::Strong, &config.name.to_string()));
    view.line(
        "State",
        state_text(&record.state, detail.residents()) + if record.cordoned { ", cordoned" } else { "" },
    );
    view.line("Health", record.health().to_string());
    hardware(&mut view, detail, screen);
    instances(&mut view, detail);
    view.line("Policy", or_dash(detail.policy.as_ref().map(ToString::to_string)));
    if let Some(order) = &record.maintenance {
        view.line("Maintenance", format!("{}: {}, {}", order.by, order.reason, screen.at(order.at)));
        view.lines("Until", order.until.map(|until| screen.deadline(until)));
    }
    if let Some(disk) = &record.old_disk {
        let name = &config.name;
        let next = match disk.offered_to {
            Some(to) => format!(
                "{to} may read it (NBD, port {}); to stop: hactl node power off {name}",
                policies::OFFER_PORT
            ),
            None => format!("to read it: hactl node offer-disk {name} --to ADDRESS"),
        };
        view.lines("Old disk", [disk.to_string(), next]);
    }
    view.lines("Domains", pairs(&config.domains));
    view.lines("Labels", pairs(&config.labels));
    view.lines("Declared", config.capabilities.lines());
    view.lines("Found", record.found.iter().flat_map(|found| found.lines()));
    if let Some(mismatch) = record.mismatch() {
        view.line("Mismatch", screen.tint(Tone::Bad, &mismatch));
    }
    let no_guid = "no GUID set, so the BMC cannot be verified as this node's";
    view.line(
        "Identity",
        config.identity.guid.as_deref().map_or(no_guid.to_owned(), |guid| format!("GUID {guid}")),
    );
    if let Some(serial) = &config.identity.serial {
        view.line("Serial", serial.clone());
    }
    let levels =
        config.fencing.iter().map(device).chain(config.watchdog.fence.then(|| "its watchdog".to_owned()));
    let levels = Vec::from_iter(levels.zip(1..).map(|(device, level)| format!("level {level}: {device}")));
    let none = vec!["no fence device".to_owned()];
    view.lines("Fencing", if levels.is_empty() { none } else { levels });
    view.lines("Fence check", detail.view.fence.iter().map(|it| fence::readiness(it, screen)));
    watchdog(&mut view, record, screen);
    view.lines("Drill", record.drill.iter().map(|it| format!("{}, {}", screen.at(it.order.at), it.stage)));
    view.lines("Ports", config.ports.iter().map(|port| format!("{} at {}", port.port, port.provider)));
    view.lines("Checked", detail.checks.iter().map(|it| checked(it, screen)));
    view.line("Initiator", or_dash(config.initiator.clone()));
    if !config.boot_macs.is_empty() {
        let macs: Vec<String> = config.boot_macs.iter().map(ToString::to_string).collect();
        view.line("Boot MACs", macs.join(" "));
    }
    view.lines(
        "Probe",
        config
            .probe
            .tcp
            .iter()
            .map(|to| format!("TCP {to}"))
            .chain(config.probe.icmp.iter().map(|to| format!("ICMP {to}")))
            .chain(config.probe.bmc_watchdog.then(|| "BMC watchdog".to_owned()))
            .chain(config.probe.http.iter().map(|to| format!("HTTP {to}"))),
    );
    view.line("Agent", if config.agent_key.is_some() { "key set" } else { "none; monitored by probes only" });
    view.lines(
        "Agent's name",
        record.agent_name.as_ref().map(|name| format!("{name}, until it joins again")),
    );
    holder(&mut view, record, screen);
    for (label, manual) in [("Manual", true), ("Automatic", false)] {
        let operations = record.operations.iter().rev().filter(|it| it.is_manual() == manual);
        view.lines(label, operations.take(OPERATIONS_SHOWN_MAX).map(|done| node_operation(done, screen)));
    }
    view.lines(
        "Seen",
        detail.view.observations.iter().map(|(member, observation)| format!("{member}: {observation}")),
    );
    if let Some((power, age)) = detail.view.power {
        let read = match power {
            Some(Power::On) => "on",
            Some(Power::Off) => "off",
            None => "no answer",
        };
        view.line("Power", format!("{read}, {} ago", time::length(age)));
    }
    let committed = if detail.withheld.is_empty() { record.withheld.as_slice() } else { &detail.withheld };
    let waiting = if detail.view.waiting.is_empty() { committed } else { &detail.view.waiting };
    view.lines("Waiting", waiting.iter().map(ToString::to_string));
    screen.fit(&view.text)
}

fn instances(view: &mut DetailView, detail: &NodeDetail) {
    let (record, residents) = (&detail.record, detail.residents());
    if !record.is_shared() {
        return view.line("Instance", or_dash(Some(listed(residents))));
    }

    view.line("Instances", or_dash(Some(listed(residents))));
    view.lines("Arriving", detail.arrivals.iter().map(ToString::to_string));

    let (taken, room) = (residents.len() + detail.arrivals.len(), record.room());
    let remark = if room > 1 { "" } else { "; it needs a holder of 0.5 or later for more" };
    view.line("Room", format!("{taken} of {room} taken{remark}"));
}

/// The record has a fault. That there is none, only the leader's last check shows.
fn hardware(view: &mut DetailView, detail: &NodeDetail, screen: &Screen) {
    let Some(fault) = &detail.record.hardware_fault else {
        let mut checks = detail.view.fence.iter().flat_map(|it| it.levels.iter());
        let check = checks.find(|it| it.health.is_some());
        return view.lines("Hardware", check.map(|it| fence::hardware_health(it, screen)));
    };

    let health = format!("{}; since {}", fence::tinted_health(&fault.health, screen), screen.at(fault.since));
    let acknowledged = fault.acknowledged().map(|Order { by, reason, at, .. }| {
        format!("acknowledged by {}: {reason}, {}", user_name(by), screen.at(*at))
    });
    view.lines("Hardware", [health].into_iter().chain(acknowledged));
}

fn watchdog(view: &mut DetailView, record: &NodeRecord, screen: &Screen) {
    let armed = record.watchdog_report().map(|report| match &report.device {
        Some(device) => format!("{} is armed", one_line(&device.to_string())),
        None => format!("not armed: {}", one_line(report.fault.as_deref().unwrap_or_default())),
    });
    let drill = record.watchdog_drill.as_ref().map(|drill| {
        let result =
            drill.result.as_ref().map_or_else(|| "not ended".to_owned(), |it| one_line(&it.to_string()));
        format!("drill at {}, {result}", screen.at(drill.order.at))
    });
    view.lines("Watchdog", armed.into_iter().chain(drill));

    let lease = record.lease.as_ref().map(|lease| {
        let terms = lease.terms.as_ref().map_or_else(|| "suspended".to_owned(), |it| it.times().to_string());
        if lease.is_confirmed { terms } else { format!("{terms}; the node has not confirmed that") }
    });
    view.lines("Lease", lease);
}

/// Adds the lines about the node's HTTP probe, member and links, and about the services that its holder process runs.
fn holder(view: &mut DetailView, record: &NodeRecord, screen: &Screen) {
    let failing = |since| screen.tint(Tone::Bad, &format!("failing since {}", screen.at(since)));
    view.lines("HTTP probe", record.http_failing.map(failing));
    view.lines("Member", record.node.member.map(|member| member.0.to_string()));
    view.lines("Links", record.node.links.iter().map(|(link, interface)| format!("{link}={interface}")));
    let Some(holder) = &record.holder else { return };
    let runs = |it: &Holding| format!("runs {} in epoch {}; service {}", it.instance, it.epoch.0, it.state);
    let holdings = Vec::from_iter(record.holdings().map(runs));
    let has = if holdings.is_empty() { "runs no service".to_owned() } else { holdings.join("\n") };
    let silent = || {
        screen.tint(
            Tone::Bad,
            &format!("silent; check the node's network, and `systemctl status ha-agent-hold` there\nlast report: {has}"),
        )
    };
    view.line("Holder", if holder.is_silent { silent() } else { has.clone() });
    let unknown = || "unknown; the holder or a member is older than 0.5".to_owned();
    view.line("Version", holder.status.version.map_or_else(unknown, |it| format!("ha-agent {it}")));
    let prepared = holder.status.prepared.iter().flat_map(|(name, it)| {
        match [it.lacks.as_slice(), &it.warnings].concat().as_slice() {
            [] => vec![format!("{name}: ready")],
            lacks => lacks.iter().map(|reason| format!("{name}: {}", one_line(reason))).collect(),
        }
    });
    view.lines("Spare for", prepared);
    view.lines("Not freed", record.leftovers.as_deref().map(ToString::to_string));
}

fn device(device: &FenceDevice) -> String {
    let boots = |device: &Option<BootDevice>| device.map_or(String::new(), |it| format!(", boots from {it}"));
    match device {
        FenceDevice::Ipmi { address, user, cipher_suite, boot_device, password: _, console } => {
            let console = if *console { ", console captured" } else { "" };
            let boots = boots(boot_device);
            format!("IPMI at {address} as {user}, cipher suite {cipher_suite}{boots}{console}")
        }
        FenceDevice::Redfish {
            url,
            user,
            system,
            boot_device,
            ignore_chassis,
            password: _,
            ca: _,
            fingerprint: _,
        } => {
            let chassis = if *ignore_chassis { ", chassis ignored" } else { "" };
            let system = system.as_ref().map_or(String::new(), |system| format!(", system {system}"));
            format!("Redfish at {url} as {user}{system}{}{chassis}", boots(boot_device))
        }
        FenceDevice::Agent { devices } => {
            let each = devices.iter().map(|device| format!("{} at {}", device.agent, device.place()));
            each.collect::<Vec<_>>().join(" and ")
        }
        FenceDevice::Ironic { provider, node, bmc: None } => format!("Ironic of {provider}, node {node}"),
        FenceDevice::Ironic { provider, node, bmc: Some(bmc) } => {
            format!("Ironic of {provider}, node {node}; power read from {}", self::device(bmc))
        }
    }
}

fn node_operation(done: &NodeOperation, screen: &Screen) -> String {
    let NodeOperation { order: Order { by, reason, .. }, intent } = done;
    let end = intent.end.as_ref().map_or("in progress".to_owned(), |(outcome, _)| outcome_text(outcome));
    format!("{}  {} - {end}; {}: {reason}", screen.at(intent.at), intent.action, user_name(by))
}

pub(crate) fn power(power: &NodePower, screen: &Screen) -> String {
    let mut view = DetailView::new();
    view.line("Node", screen.tint(Tone::Strong, &power.name.to_string()));
    for (level, reading) in power.levels.iter().enumerate() {
        let read = reading.power.as_deref().unwrap_or("not read");
        let tone = if reading.trouble.is_some() { Tone::Bad } else { Tone::Strong };
        let guid = reading.guid.as_ref().map_or(String::new(), |guid| format!(", GUID {guid}"));
        let trouble = reading.trouble.as_ref().map_or(String::new(), |trouble| format!("\n{trouble}"));
        let value = format!("{} at {}{guid}{trouble}", screen.tint(tone, read), reading.device);
        view.line(&format!("Level {}", level + 1), value);
    }
    if power.levels.is_empty() {
        view.line("Power", "unknown: no fence device");
    }
    screen.fit(&view.text)
}
