//! An instance, with its service and its backups.

use super::failover::snapshot;
use super::view::{DetailView, LABEL_WIDTH, pairs};
use crate::render::layout::one_line;
use crate::render::list::failovers;
use crate::render::{Screen, Tone, checked, user_name};
use ha_api::types::{InstanceDetail, PartLine, listed};
use policies::{
    Actor, Backup, Escalation, Order, PartCondition, Pause, ServiceCondition, ServiceHealth, ServicePart,
};

pub(crate) fn instance(detail: &InstanceDetail, screen: &Screen) -> String {
    let record = &detail.record;
    let config = &record.instance;
    let mut view = DetailView::new();
    view.line("Instance", screen.tint(Tone::Strong, &config.name.to_string()));
    view.line("Node", record.node.to_string());
    view.lines("Shared with", (!detail.neighbours.is_empty()).then(|| listed(&detail.neighbours)));
    view.lines("Home", home(detail, screen));
    view.line(
        if detail.line.service.is_some() { "Node health" } else { "Health" },
        detail.line.verdict.to_string(),
    );
    view.lines("Service", detail.line.service.iter().flat_map(|health| service(health, screen)));
    view.lines("Next", detail.escalations.iter().map(|it| escalation(it, screen)));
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
    view.lines("Checked", detail.checks.iter().map(|it| checked(it, screen)));
    view.lines("Needs", pairs(&config.needs));
    view.lines("Apart from", config.apart_from.iter().map(ToString::to_string));
    view.lines("Requires", config.requires.lines());
    if let Some(order) = &record.evacuate {
        let Order { by, reason, at, .. } = &order.order;
        let label = match &order.destination {
            Some(_) => "Move",
            None if order.is_release() => "Release",
            None => "Evacuate",
        };
        view.line(label, format!("{}: {reason}, {}", user_name(by), screen.at(*at)));
        if detail.line.failover.is_none() {
            view.lines("Expires", order.order.until.map(|at| screen.deadline(at)));
        }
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

/// The instance's home, and how it gets back there if it is away.
fn home(detail: &InstanceDetail, screen: &Screen) -> Vec<String> {
    let record = &detail.record;
    let Some(home) = &record.instance.home else { return vec![] };
    if record.node == *home {
        return vec![home.to_string()];
    }

    let by_order =
        format!("to return it: hactl instance move {} --to {home} --reason TEXT", record.instance.name);
    match (detail.return_after, record.stays_away.as_deref()) {
        (None, _) => vec![format!("{home}; it does not return by itself"), by_order],
        // The line `Waiting` says when.
        (Some(_), None) => vec![format!("{home}; it returns by itself")],
        (Some(_), Some(Order { by: Actor::Cluster, at, .. })) => {
            vec![
                format!("{home}; the return that was ordered at {} is not repeated", screen.at(*at)),
                by_order,
            ]
        }
        (Some(_), Some(Order { by, reason, at, .. })) => vec![
            format!("{home}; its return is {}", screen.tint(Tone::Warning, "suspended")),
            format!("moved by {}: {reason}, {}", user_name(by), screen.at(*at)),
            by_order,
        ],
    }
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

fn escalation(Escalation { step, at, condition }: &Escalation, screen: &Screen) -> String {
    let time = at.map(|at| format!(" at {}", screen.deadline(at))).unwrap_or_default();
    format!("{step}{time}, {}", one_line(condition))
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
