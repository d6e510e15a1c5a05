//! Renders fence readiness: the output of `hactl node check`, and the summary line that other screens show.

use super::{Screen, Tone};
use ha_api::base::time;
use ha_api::types::NodeCheck;
use policies::{DeviceCheck, FenceFault, FenceReadiness, HardwareHealth, HealthSeverity, Permission, Power};

pub(crate) fn node_check(check: &NodeCheck, screen: &Screen) -> String {
    let NodeCheck { name, levels, fenceable, .. } = check;
    if levels.is_empty() {
        return format!(
            "{name} has no fence device. Add [[node.fencing]] to its document and run `hactl apply`.\n"
        );
    }
    let mut text = String::new();
    for (level, number) in levels.iter().zip(1..) {
        text.push_str(&format!("Level {number}: {}\n", screen.tint(Tone::Strong, &level.device)));
        let mut lines = steps(level, check.guid.is_some());
        lines.extend(level.power.map(|_| ("Hardware", hardware_health(level, screen))));
        lines.extend(findings(level, FenceFault::fix, screen));
        text.extend(lines.iter().map(|(label, value)| format!("  {label:<12}{value}\n")));
    }
    let (tone, verdict) = match (fenceable, levels.iter().all(|level| level.findings.is_empty())) {
        (true, true) => (Tone::Good, "can be fenced"),
        (true, false) => (Tone::Warning, "can be fenced, but needs the fixes above"),
        (false, _) => (Tone::Bad, "cannot be fenced"),
    };
    screen.fit(&(text + &screen.tint(tone, &format!("{name} {verdict}."))))
}

/// Three lines for each finding, as label and value.
pub(crate) fn findings(
    check: &DeviceCheck,
    fix: fn(FenceFault) -> &'static str,
    screen: &Screen,
) -> Vec<(&'static str, String)> {
    let mut lines = vec![];
    for finding in &check.findings {
        let (label, tone) = if finding.blocks { ("Fault", Tone::Bad) } else { ("Warning", Tone::Warning) };
        lines.push((label, screen.tint(tone, &finding.fault.to_string())));
        lines.extend([("Detail", finding.detail.clone()), ("Fix", fix(finding.fault).to_owned())]);
    }
    lines
}

pub(crate) fn permission(permission: Permission) -> &'static str {
    match permission {
        Permission::Granted => "may control power",
        Permission::Denied => "denied",
        Permission::Unverified => "not verified: this would need a power-off",
    }
}

pub(crate) fn hardware_health(check: &DeviceCheck, screen: &Screen) -> String {
    let Some(health) = &check.health else { return "health not reported".to_owned() };
    let remark = if check.health_incomplete { "; not all sensors were read" } else { "" };
    tinted_health(health, screen) + remark
}

pub(super) fn tinted_health(health: &HardwareHealth, screen: &Screen) -> String {
    let tone = match health.severity {
        HealthSeverity::Ok => Tone::Good,
        HealthSeverity::Warning => Tone::Warning,
        HealthSeverity::Critical => Tone::Bad,
    };
    screen.tint(tone, &health.to_string())
}

/// Returns the check's results as label and value; empty if the device could not be read.
fn steps(level: &DeviceCheck, has_guid: bool) -> Vec<(&'static str, String)> {
    let power = match level.power {
        Some(Power::On) => "on",
        Some(Power::Off) => "off",
        None => return vec![],
    };
    let identity = match &level.guid {
        _ if level.blocker() == Some(FenceFault::Identity) => "does not match".to_owned(),
        Some(guid) if has_guid => format!("matches ({guid})"),
        Some(guid) => format!("not verified; if {guid} is this machine, set it as `identity.guid`"),
        None => "not verified: the device reports no GUID".to_owned(),
    };
    let speed = format!("allow {} for a fence, {} for a power-on", level.fence_needs, level.start_needs);
    let mut steps = vec![
        ("Power", power.to_owned()),
        ("Identity", identity),
        ("Permission", permission(level.permission).to_owned()),
        ("Speed", speed),
    ];
    let cached = "not verified: the power state is Ironic's record; add `bmc` to check the BMC itself";
    steps.extend(level.power_cached.then(|| ("BMC", cached.to_owned())));
    let untried =
        |device| format!("{device}, not verified: `hactl spare drill` shows whether the BMC accepts it");
    steps.extend(level.boot_device.map(|device| ("Boot device", untried(device))));
    steps
}

pub(super) fn readiness(fence: &FenceReadiness, screen: &Screen) -> String {
    let result = match fence.summary() {
        None if fence.levels.is_empty() => return "not checked yet".to_owned(),
        None => screen.tint(Tone::Good, "passed"),
        Some(summary) => screen.tint(Tone::Bad, &summary),
    };
    format!("{result}, {} ago", time::length(fence.age))
}
