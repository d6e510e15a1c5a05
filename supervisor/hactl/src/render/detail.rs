//! Detail views of a single node, instance, failover, policy, explanation or event.

use super::layout::one_line;
use super::{Screen, Tone, counted, failovers, or_dash, user_name};
use crate::encode;
use crate::local::archive::BundleContents;
use crate::local::context::ContextDetail;
use ha_api::base::time;
use ha_api::progress::{self, outcome_text};
use ha_api::types::{
    ApplyResponse, ChangeKind, Committed, EffectivePolicy, Explanation, FailoverDetail, InstanceDetail,
    NodeDetail, NodePower, ObjectChange, OtherPolicy, PartLine, PolicyDetail, PolicyVersion, VersionStatus,
};
use policies::query::problems::ABORT_EFFECT;
use policies::{
    Action, Backup, BootDevice, Event, FenceDevice, Intent, NodeOperation, NodeRecord, Order, Outcome,
    PartCondition, Pause, Phase, Power, SelectionReason, ServiceCondition, ServiceHealth, ServicePart,
};
use std::collections::BTreeMap;

/// Maximum number of node operations of each kind in `hactl node show`, newest first. `-o json` has all stored ones.
const OPERATIONS_SHOWN_MAX: usize = 5;

const LABEL_WIDTH: usize = 13;
/// Minimum width of the subject column. It keeps events aligned when they are printed one at a time, unless their subjects are long.
const SUBJECT_WIDTH_MIN: usize = 18;

/// A screen of `Name  value` lines; a value of several lines is indented under its name.
struct DetailView {
    text: String,
}

impl DetailView {
    fn new() -> Self {
        DetailView { text: String::new() }
    }

    fn line(&mut self, name: &str, value: impl AsRef<str>) {
        let mut lines = value.as_ref().lines();
        self.text.push_str(format!("{name:<LABEL_WIDTH$}{}", lines.next().unwrap_or("-")).trim_end());
        self.text.push('\n');
        for line in lines {
            self.text.push_str(format!("{:<LABEL_WIDTH$}{line}", "").trim_end());
            self.text.push('\n');
        }
    }

    fn lines(&mut self, name: &str, values: impl IntoIterator<Item = String>) {
        let values: Vec<String> = values.into_iter().collect();
        if !values.is_empty() {
            self.line(name, values.join("\n"));
        }
    }
}

/// `hactl context show`. Shows file paths, never file contents.
pub(crate) fn context(detail: &ContextDetail, screen: &Screen) -> String {
    let mut view = DetailView::new();
    let name = detail.name.clone().unwrap_or_else(|| "(unnamed)".to_owned());
    view.line("Context", screen.tint(Tone::Strong, &name));
    view.line("File", detail.file.display().to_string());
    view.line("Current", if detail.current { "yes" } else { "no" });
    view.lines("Endpoints", detail.endpoints.clone());
    view.line("CA", detail.ca.display().to_string());
    for (name, path) in [("Certificate", &detail.cert), ("Key", &detail.key), ("Token", &detail.token_file)] {
        view.lines(name, path.iter().map(|path| path.display().to_string()));
    }
    screen.fit(&view.text)
}

/// `hactl debug bundle`: the included and the missing parts.
pub(crate) fn bundle(contents: &BundleContents) -> String {
    let file = contents.file.display();
    let mut text = format!("{file}: {} parts, {}\n", contents.parts.len(), size(contents.bytes));
    text.extend(contents.parts.iter().map(|part| format!("  {:>8}  {}\n", size(part.bytes), part.name)));
    for missing in &contents.missing {
        text.push_str(&format!("  missing: {}: {}\n", missing.name, missing.why));
    }
    text.push_str("Secrets are hidden; names and addresses are not. Nothing was sent anywhere.\n");
    text
}

/// Formats a byte count in binary units.
fn size(bytes: u64) -> String {
    match bytes {
        0..1024 => format!("{bytes} B"),
        1024..1_048_576 => format!("{} KiB", bytes / 1024),
        _ => format!("{} MiB", bytes / 1_048_576),
    }
}

pub(crate) fn node(detail: &NodeDetail, screen: &Screen) -> String {
    let record = &detail.record;
    let config = &record.node;
    let mut view = DetailView::new();
    view.line("Node", screen.tint(Tone::Strong, &config.name.to_string()));
    view.line("State", record.state.to_string() + if record.cordoned { ", cordoned" } else { "" });
    view.line("Health", record.verdict.to_string());
    view.line("Instance", or_dash(detail.instance.as_ref().map(ToString::to_string)));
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
    let levels = config.fencing.iter().zip(1..);
    let levels: Vec<String> =
        levels.map(|(device, level)| format!("level {level}: {}", self::device(device))).collect();
    let none = vec!["no fence device".to_owned()];
    view.lines("Fencing", if levels.is_empty() { none } else { levels });
    view.lines("Fence check", detail.view.fence.iter().map(|it| super::fence::readiness(it, screen)));
    view.lines("Drill", record.drill.iter().map(|it| format!("{}, {}", screen.at(it.order.at), it.stage)));
    view.lines("Ports", config.ports.iter().map(|port| format!("{} at {}", port.port, port.provider)));
    view.lines("Checked", detail.checks.iter().map(|checked| super::checked(checked, screen)));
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
    let committed = record.withheld.as_slice();
    let waiting = if detail.view.waiting.is_empty() { committed } else { &detail.view.waiting };
    view.lines("Waiting", waiting.iter().map(ToString::to_string));
    screen.fit(&view.text)
}

/// Adds the lines about the node's HTTP probe, member and links, and about the services that its holder process runs.
fn holder(view: &mut DetailView, record: &NodeRecord, screen: &Screen) {
    let failing = |since| screen.tint(Tone::Bad, &format!("failing since {}", screen.at(since)));
    view.lines("HTTP probe", record.http_failing.map(failing));
    view.lines("Member", record.node.member.map(|member| member.0.to_string()));
    view.lines("Links", record.node.links.iter().map(|(link, interface)| format!("{link}={interface}")));
    let Some(holder) = &record.holder else { return };
    let has = record.holding().map_or_else(
        || "runs no service".to_owned(),
        |it| format!("runs {} in epoch {}; service {}", it.instance, it.epoch.0, it.state),
    );
    let silent = || {
        screen.tint(
            Tone::Bad,
            &format!("silent; check the node's network, and `systemctl status ha-agent-hold` there\nlast report: {has}"),
        )
    };
    view.line("Holder", if holder.is_silent { silent() } else { has.clone() });
    let prepared = holder.status.prepared.iter().flat_map(|(name, it)| match it.lacks.as_slice() {
        [] => vec![format!("{name}: ready")],
        lacks => lacks.iter().map(|reason| format!("{name}: {}", one_line(reason))).collect(),
    });
    view.lines("Spare for", prepared);
    view.lines("Not freed", record.leftovers.as_deref().map(ToString::to_string));
}

fn service(health: &ServiceHealth, screen: &Screen) -> Vec<String> {
    let tone = match health.condition {
        ServiceCondition::Running => Tone::Good,
        ServiceCondition::Failed => Tone::Bad,
        ServiceCondition::Starting
        | ServiceCondition::Restarting
        | ServiceCondition::Stopping
        | ServiceCondition::Stopped
        | ServiceCondition::Unknown => Tone::Warning,
    };
    let since = health.since.map(|at| format!(" since {}", screen.at(at))).unwrap_or_default();
    let mut lines = vec![screen.tint(tone, &health.condition.to_string()) + &since];
    lines.extend(health.trouble.iter().map(|trouble| one_line(trouble)));
    lines.extend(health.warnings.iter().map(|warning| format!("warning: {}", one_line(warning))));
    lines
}

/// Adds the mounts, addresses, units and checks of a service.
fn parts(view: &mut DetailView, detail: &InstanceDetail, screen: &Screen) {
    // A member of an older release reports no conditions.
    if detail.parts.is_empty() {
        let config = &detail.record.instance;
        view.lines("Mounts", config.mounts.iter().map(ToString::to_string));
        view.lines("Addresses", config.addresses.iter().map(ToString::to_string));
        view.lines("Units", config.units.iter().map(ToString::to_string));
        view.lines("Check", config.check.iter().map(ToString::to_string));
        return;
    }

    let label = |line: &PartLine| match line.status.part {
        ServicePart::Mount { .. } => "Mounts",
        ServicePart::Address { .. } => "Addresses",
        ServicePart::Unit { .. } => "Units",
        ServicePart::Check { .. } => "Check",
    };
    let lines = |name: &str| -> Vec<String> {
        detail.parts.iter().filter(|it| label(it) == name).map(|it| part(it, screen)).collect()
    };
    let added_after = detail.record.instance.addresses_after.iter().map(|unit| format!("added after {unit}"));

    view.lines("Mounts", lines("Mounts"));
    view.lines("Addresses", lines("Addresses").into_iter().chain(added_after));
    view.lines("Units", lines("Units"));
    view.lines("Check", lines("Check"));
}

fn part(PartLine { description, status }: &PartLine, screen: &Screen) -> String {
    let tone = match status.condition {
        PartCondition::Up => Tone::Good,
        PartCondition::Failed => Tone::Bad,
        PartCondition::Starting | PartCondition::Stopped | PartCondition::Unknown => Tone::Warning,
    };
    let condition = screen.tint(tone, &status.condition.to_string());
    let why = status.why.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
    one_line(&format!("{description} - {condition}{why}"))
}

fn device(device: &FenceDevice) -> String {
    let boots = |device: &Option<BootDevice>| device.map_or(String::new(), |it| format!(", boots from {it}"));
    match device {
        FenceDevice::Ipmi { address, user, cipher_suite, boot_device, password: _, console } => {
            let console = if *console { ", console captured" } else { "" };
            let boots = boots(boot_device);
            format!("IPMI at {address} as {user}, cipher suite {cipher_suite}{boots}{console}")
        }
        FenceDevice::Redfish { url, user, system, boot_device, password: _, ca: _, fingerprint: _ } => {
            let system = system.as_ref().map_or(String::new(), |system| format!(", system {system}"));
            format!("Redfish at {url} as {user}{system}{}", boots(boot_device))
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

pub(crate) fn instance(detail: &InstanceDetail, screen: &Screen) -> String {
    let record = &detail.record;
    let config = &record.instance;
    let mut view = DetailView::new();
    view.line("Instance", screen.tint(Tone::Strong, &config.name.to_string()));
    view.line("Node", record.node.to_string());
    view.line(
        if detail.line.service.is_some() { "Node health" } else { "Health" },
        detail.line.verdict.to_string(),
    );
    view.lines("Service", detail.line.service.iter().flat_map(|health| service(health, screen)));
    if let Some(Order { by, reason, at, pause, .. }) = &record.pause {
        let label = if *pause == Some(Pause::ShutDown) { "Stopped by" } else { "Started by" };
        view.line(label, format!("{}: {reason}, {}", user_name(by), screen.at(*at)));
    }
    view.line("Epoch", record.epoch.0.to_string());
    let because = detail.because.as_ref().map(|because| format!(" ({because})")).unwrap_or_default();
    view.line("Policy", format!("{}{because}", record.policy));
    view.lines("Tenant", config.tenant.iter().map(ToString::to_string));
    view.lines("Labels", pairs(&config.labels));
    view.lines(
        "Volumes",
        config.volumes.iter().map(|volume| format!("{} at {}", volume.volume, volume.provider)),
    );
    view.lines(
        "DRBD",
        record.replications.iter().map(|(volume, it)| format!("{volume} ({}): {it}", it.location)),
    );
    view.lines(
        "Mirror copy",
        record.copy.iter().flat_map(|copy| {
            let place = format!("{} on {} at {}", copy.size, copy.volume.volume, copy.volume.provider);
            [copy.to_string(), place]
                .into_iter()
                .chain(copy.verifying.iter().map(ToString::to_string))
                .chain(copy.verified.iter().map(ToString::to_string))
                .chain(copy.unprotected.iter().map(|mount| screen.tint(Tone::Bad, &format!("lacks {mount}"))))
                .chain(copy.trouble.iter().map(|why| screen.tint(Tone::Bad, why)))
        }),
    );
    parts(&mut view, detail, screen);
    view.lines("Networks", config.networks.iter().map(ToString::to_string));
    view.lines("Boot", config.boot.iter().map(|boot| format!("{} from {}", boot.image, boot.provider)));
    view.lines("Member", config.member.iter().map(|member| member.0.to_string()));
    view.lines("Checked", detail.checks.iter().map(|checked| super::checked(checked, screen)));
    view.lines("Needs", pairs(&config.needs));
    view.lines("Requires", config.requires.lines());
    if let Some(order) = &record.evacuate {
        let Order { by, reason, at, .. } = &order.order;
        let label = if order.destination.is_some() { "Move" } else { "Evacuate" };
        view.line(label, format!("{}: {reason}, {}", user_name(by), screen.at(*at)));
        view.lines(
            "Expires",
            order.order.until.filter(|_| detail.line.failover.is_none()).map(|at| screen.deadline(at)),
        );
        let place = if order.in_place { "in place" } else { "on a spare" };
        view.lines("Restore", order.restore.iter().map(|backup| format!("from backup {backup}, {place}")));
    }
    view.lines("Waiting", detail.line.waiting.clone());
    view.lines("Backups", record.backups.iter().rev().map(|backup| self::backup(backup, screen)));
    if !detail.failovers.is_empty() {
        view.lines("Failovers", [failovers(&detail.failovers, &screen.inset(LABEL_WIDTH))]);
    }
    screen.fit(&view.text)
}

pub(crate) fn failover(detail: &FailoverDetail, screen: &Screen) -> String {
    let plan = &detail.plan;
    let decision = &plan.decision;
    let mut view = DetailView::new();
    view.line("Failover", screen.tint(Tone::Strong, &plan.id.to_string()));
    view.line("Began", screen.at(plan.at));
    view.line("Instance", or_dash(decision.instance.as_ref().map(ToString::to_string)));
    view.line("From", format!("{}: {}", decision.from, decision.cause_text()));
    view.line("To", or_dash(decision.spare.as_ref().map(ToString::to_string)));
    view.lines("Data", decision.rollback.iter().map(ToString::to_string));
    view.line("Phase", plan.phase.to_string());
    if let Some(stuck) = &plan.stuck {
        view.line("Stuck", screen.tint(Tone::Bad, stuck));
    }
    let is_shown = |reason: &String| plan.stuck.as_ref().is_some_and(|stuck| reason.starts_with(stuck));
    view.lines("Waiting", detail.waiting.iter().filter(|it| !is_shown(it)).cloned());
    view.lines("Next steps", remedies(detail));
    view.line("Epoch", plan.epoch.0.to_string());
    view.line("Policy", format!("{} at version {}", decision.policy.0, decision.policy.1));
    view.lines("Proof", plan.proof.iter().map(ToString::to_string));
    let phases = progress::timeline(plan).into_iter().map(|(at, stage)| {
        format!("{}  {:>8}  {stage}", time::clock(at, &screen.zone), after(at.since(plan.at)))
    });
    view.lines("Phases", phases);
    let steps = plan.intents.iter().map(|intent| {
        let end = match &intent.end {
            Some((outcome, at)) => {
                format!("{} (took {})", outcome_text(outcome), time::length(at.since(intent.at)))
            }
            None => "in progress".to_owned(),
        };
        let begun = after(intent.at.since(plan.at));
        format!("{}  {begun:>8}  {} - {end}", time::clock(intent.at, &screen.zone), intent.action)
    });
    view.lines("Steps", steps);
    view.lines("Snapshots", plan.intents.iter().filter_map(snapshot));
    view.lines("BMC report", plan.intents.iter().flat_map(Intent::diagnosis).cloned());
    screen.fit(&view.text)
}

/// Lists the remedies for a failover that is stuck or has a failing step, safest first.
fn remedies(FailoverDetail { plan, confirmable, can_abort, .. }: &FailoverDetail) -> Vec<String> {
    if !can_abort || plan.stuck.is_none() && confirmable.is_empty() {
        return vec![];
    }

    let (id, from) = (plan.id, &plan.decision.from);
    let give_up = if plan.phase == Phase::Reserved {
        format!("cancel it: hactl failover cancel {id} --reason TEXT")
    } else {
        format!("end it ({ABORT_EFFECT}): hactl failover abort {id} --reason TEXT")
    };

    // No device takes part in a holder's stop, and a confirmation does not end it.
    let awaits_holder = plan.service_stop().is_some_and(|stop| stop.end.is_none());
    if awaits_holder {
        return vec!["fix the cause, and it continues".to_owned(), give_up];
    }

    let mut ways =
        vec!["repair the device, or correct the inventory: hactl apply, node set or instance set".to_owned()];
    let is_off = |it: &Intent| matches!(it.action, Action::PowerOff { .. }) && it.is_done();
    if plan.proof.is_none() && !plan.intents.iter().any(is_off) {
        ways.push(format!("if you have seen that {from} is off: hactl confirm-off {from} --reason TEXT"));
    }
    ways.extend(confirmable.iter().map(|it| {
        format!("{} yourself, then: hactl failover confirm {id} {} --reason TEXT", it.action, it.step)
    }));
    ways.push(give_up);
    ways
}

/// Formats one backup, with the snapshot of each volume.
fn backup(backup: &Backup, screen: &Screen) -> String {
    let Order { by, reason, at, .. } = &backup.order;
    let by = user_name(by);
    let (saved, of) = (backup.completed(), backup.actions.len());
    let state = if backup.is_over() { "" } else { ", in progress" };
    let head =
        format!("{}  {}: {saved} of {of} volumes saved{state}; {by}: {reason}", screen.at(*at), backup.id);
    let ends = backup.intents.iter().filter_map(snapshot).map(|line| format!("  {line}"));
    std::iter::once(head).chain(ends).collect::<Vec<_>>().join("\n")
}

/// Formats a volume's snapshot, or the reason why there is none.
fn snapshot(intent: &Intent) -> Option<String> {
    let Action::Snapshot { provider, volume, name, .. } = &intent.action else { return None };
    let what = match &intent.end {
        Some((Outcome::Done(_), _)) => name.to_string(),
        Some((Outcome::Refused(refusal), _)) => format!("none, {refusal}"),
        Some((Outcome::Unknown(reason), _)) => format!("{name} may exist, {reason}"),
        None => format!("{name} is in progress"),
    };
    Some(format!("{volume} at {provider}: {what}"))
}

fn after(length: policies::Millis) -> String {
    format!("+{}.{:03}", length.0 / 1000, length.0 % 1000)
}

/// `hactl policy get`: a document that `hactl policy set NAME -f` accepts.
///
/// # Errors
/// If the policy cannot be written as TOML, which the tests of `policies` rule out.
pub(crate) fn policy(detail: &PolicyDetail) -> Result<String, toml::ser::Error> {
    let document = encode::toml(&detail.policy)?;
    Ok(format!(
        "# policy {}, version {}, by {}, protects {}\n{document}",
        detail.name,
        detail.version,
        detail.order.by,
        counted(detail.instances, "instance")
    ))
}

/// `hactl policy effective`: why this policy applies, followed by its document.
///
/// # Errors
/// As [`policy`].
pub(crate) fn effective_policy(effective: &EffectivePolicy) -> Result<String, toml::ser::Error> {
    let EffectivePolicy { detail, instance, because, others } = effective;
    let other = |other: &OtherPolicy| {
        format!("# less specific: {}, which applies to {}\n", other.name, other.applies)
    };
    let other_if_named =
        |other: &OtherPolicy| format!("# overridden: {}, which applies to {}\n", other.name, other.applies);
    let others: String = match because {
        SelectionReason::Named => others.iter().map(other_if_named).collect(),
        SelectionReason::Applies(_) | SelectionReason::Default => others.iter().map(other).collect(),
    };
    Ok(format!("# {instance} is protected by policy {}: {because}\n{others}{}", detail.name, policy(detail)?))
}

pub(crate) fn policy_history(versions: &[PolicyVersion], screen: &Screen) -> String {
    let mut text = String::new();
    for version in versions {
        let became = match version.became {
            VersionStatus::InForce => screen.tint(Tone::Good, "current"),
            VersionStatus::Replaced => "replaced".to_owned(),
            VersionStatus::Deleted => screen.tint(Tone::Warning, "deleted"),
        };
        let Order { by, reason, at, .. } = &version.order;
        let when = match version.version.0 {
            0 => "built in".to_owned(),
            _ => format!("{}, {}", screen.at(*at), by),
        };
        let head = screen.tint(Tone::Strong, &format!("version {}", version.version));
        text.push_str(&format!("{head}  {became}  {when}: {reason}\n"));
        for change in &version.changes {
            text.push_str(&format!("    {change}\n"));
        }
    }
    screen.fit(&text)
}

pub(crate) fn explanation(explanation: &Explanation, screen: &Screen) -> String {
    let mut text = format!("{}\n", screen.tint(Tone::Strong, &explanation.answer));
    match explanation.waiting.as_slice() {
        [] => text.push_str("Nothing is pending.\n"),
        [one] => text.push_str(&format!("{} {one}\n", screen.tint(Tone::Warning, "Waiting:"))),
        many => {
            text.push_str(&format!("{}\n", screen.tint(Tone::Warning, "Waiting:")));
            text.extend(many.iter().map(|reason| format!("  {reason}\n")));
        }
    }
    for section in &explanation.sections {
        let heading = match section.question.as_str() {
            "seen" => "Observations",
            "judged" => "Verdict",
            "planned" => "Plan",
            "attempted" => "Actions",
            "proved" => "Proof of fencing",
            "released" => "Proof of the clean stop",
            "service" => "Service",
            "reached" => "Phases",
            "done by hand" => "Manual actions",
            "done by the cluster" => "Automatic actions",
            "backed up" => "Last backup",
            other => other,
        };
        text.push_str(&format!("\n{}\n", screen.tint(Tone::Strong, heading)));
        for line in &section.lines {
            let at = line.at.map_or_else(String::new, |at| time::clock(at, &screen.zone));
            text.push_str(format!("  {at:<12}  {}\n", line.text).trim_start_matches('\n'));
        }
    }
    screen.fit(&text)
}

/// `hactl events`: shows each event with its main subject, or with all subjects under `-o wide`.
pub(crate) fn events(events: &[Event], screen: &Screen) -> String {
    let about = |event: &Event| match screen.wide {
        true => Vec::from_iter(event.about.iter().map(ToString::to_string)).join(" "),
        false => or_dash(event.about.first().map(ToString::to_string)),
    };
    let width = events.iter().map(|event| about(event).len()).fold(SUBJECT_WIDTH_MIN, usize::max);
    let line = |event: &Event| {
        let at = time::local(event.at, &screen.zone);
        screen.fit(&format!("{at}  {:<width$}  {}", about(event), one_line(&event.text)))
    };
    events.iter().map(line).collect()
}

pub(crate) fn committed(committed: &Committed) -> String {
    match committed.events.as_slice() {
        [] => format!("committed at {}\n", committed.index),
        events => events.iter().map(|event| format!("{}\n", event.text)).collect(),
    }
}

/// Formats the response to `hactl apply`: one line per object, like `kubectl`.
pub(crate) fn applied(described: &ApplyResponse, screen: &Screen) -> String {
    let line = |object: &ObjectChange| {
        let change = match object.change {
            ChangeKind::Created => screen.tint(Tone::Good, "created"),
            ChangeKind::Configured => screen.tint(Tone::Warning, "configured"),
            ChangeKind::Unchanged => "unchanged".to_owned(),
        };
        format!("{} {change}\n", object.object)
    };
    described.objects.iter().map(line).collect()
}

fn pairs(map: &BTreeMap<String, String>) -> Vec<String> {
    map.iter().map(|(key, value)| format!("{key}={value}")).collect()
}
