//! Metrics of members, agents, certificates and placements, for the alerts and the dashboard.

use super::gauge_text::{GaugeText, Series};
use super::{MetricsError, ScrapeContext, add};
use crate::security::expiry::Validity;
use policies::query::problems::{expected_agents, is_silent};
use policies::{Cause, Decision, Wall};
use prometheus::{IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};

#[derive(Clone, Debug)]
pub(crate) struct HealthMetrics {
    certificates: IntGaugeVec,
    notices: IntCounterVec,
}

impl HealthMetrics {
    pub(super) fn new(r: &Registry) -> Result<Self, MetricsError> {
        let help = "Expiry time of each certificate that this member uses.";
        let certificates = gauges(r, "ha_certificate_expiry_timestamp_seconds", help, &["certificate"])?;
        let notices =
            Opts::new("ha_webhook_notices_total", "Webhook notifications, by result: `sent` or `lost`.");
        let notices = add(r, IntCounterVec::new(notices, &["result"]))?;
        for result in ["sent", "lost"] {
            notices.with_label_values(&[result]);
        }
        Ok(HealthMetrics { certificates, notices })
    }

    pub(crate) fn certificates(&self, certificates: &[Validity]) {
        self.certificates.reset();
        for certificate in certificates {
            self.certificates.with_label_values(&[&certificate.name]).set(timestamp(certificate.until));
        }
    }

    pub(crate) fn notices(&self, result: &str, count: usize) {
        self.notices.with_label_values(&[result]).inc_by(count as u64);
    }
}

pub(super) fn describe(r: &Registry, context: ScrapeContext<'_>) -> Result<(), MetricsError> {
    let ScrapeContext { state, view, me, .. } = context;
    let up = gauges(
        r,
        "ha_member_up",
        "1 if the member is in contact with the leader; reported by the leader.",
        &["member"],
    )?;
    for id in context.members.all.iter().map(|it| it.id).filter(|_| context.leader == Some(me)) {
        up.with_label_values(&[&id.0.to_string()]).set(i64::from(view.is_up(id)));
    }
    let help = "When the last failover from the node began; `trigger` is `failure`, `operator`, `return` (to its home) or `neighbour` (which needs a fence).";
    let began = gauges(r, "ha_failover_start_timestamp_seconds", help, &["node", "trigger"])?;
    for plan in state.plans.values() {
        began
            .with_label_values(&[plan.decision.from.as_str(), trigger(&plan.decision)])
            .set(timestamp(plan.at));
    }
    let help = "Instances with `backups.every` whose last backup failed.";
    add(r, IntGauge::new("ha_backups_failed", help))?.set(state.backups_failed().map(|_| 1).sum());
    let help = "When a user's access ends; absent if it never does, or was granted for less than 30 days.";
    let expiry = gauges(r, "ha_user_expiry_timestamp_seconds", help, &["user"])?;
    for (name, user) in &state.access.users {
        if let Some(until) = user.long_term_expiry() {
            expiry.with_label_values(&[name.as_str()]).set(timestamp(until));
        }
    }
    if let Some(bytes) = resident_bytes() {
        add(r, IntGauge::new("ha_resident_memory_bytes", "Resident memory of this member's process."))?
            .set(bytes);
    }
    Ok(())
}

fn trigger(decision: &Decision) -> &'static str {
    match decision.cause {
        _ if decision.is_return => "return",
        Cause::Ordered => "operator",
        Cause::NeighbourNeedsFence => "neighbour",
        _ => "failure",
    }
}

/// Adds the gauges that have a series for every instance or active node.
pub(super) fn describe_placements(gauges: &mut GaugeText, context: ScrapeContext<'_>) {
    let ScrapeContext { state, view, me, .. } = context;

    let help = "1 if this member gets no heartbeats from an active node; absent during maintenance and failover, and while all its instances are stopped.";
    let agents =
        expected_agents(state).map(|node| Series::new([("node", node.as_str())], is_silent(view, node, me)));
    gauges.add("ha_agent_silent", help, agents);

    // The label is not named `instance`, because Prometheus puts the scraped address into that label.
    let placed = state.instances.iter().map(|(name, it)| {
        Series::one([("name", name.as_str()), ("node", it.node.as_str()), ("policy", it.policy.as_str())])
    });
    gauges.add("ha_instance_info", "Always 1; the labels give each instance's node and policy.", placed);

    let help = "1 for the current condition of each instance's service; absent if nothing watches it.";
    let services = state.instances.iter().filter_map(|(name, it)| {
        let condition = state.service_health(it)?.condition.to_string();
        Some(Series::one([("name", name.as_str()), ("node", it.node.as_str()), ("condition", &condition)]))
    });
    gauges.add("ha_service_condition", help, services);
}

/// `None` where /proc is not mounted.
fn resident_bytes() -> Option<i64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.strip_suffix("kB"))?;
    kib.trim().parse::<i64>().ok()?.checked_mul(1024)
}

fn gauges(r: &Registry, name: &str, help: &str, labels: &[&str]) -> Result<IntGaugeVec, MetricsError> {
    add(r, IntGaugeVec::new(Opts::new(name, help), labels))
}

fn timestamp(at: Wall) -> i64 {
    i64::try_from(at.0 / 1000).unwrap_or(i64::MAX)
}
