//! The metrics of one member, in the Prometheus text form.
//!
//! Dashboards and alerts depend on the names, labels and units, so they are all defined in one table. Metrics drive no decisions and
//! keep no history, and no label contains an address or a secret.
//!
//! Counters and histograms are updated on events. Gauges that describe the cluster are computed from the committed state on each
//! scrape, so they cannot go stale.

mod detection;
mod gauge_text;
pub(crate) mod health;
mod readiness;
mod zero;

use crate::webhook::failures::WebhookFailures;
use gauge_text::{GaugeText, Series};
use ha_api::base::variant::variant_name;
use parking_lot::Mutex;
use policies::query::problems::{MemberFacts, Problem, ProblemCode};
use policies::{
    Action, ClusterState, Command, Coverage, LogIndex, MemberId, Millis, NodeState, OperationOwner, Outcome,
    PlanId, Proposal, ProviderId, Step, View,
};
use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{
    HistogramOpts, HistogramVec, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry, TextEncoder,
};
use raft_store::{FlightStats, LogProgress};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A metric could not be registered or encoded: a bug in the table below, which its test catches.
#[derive(Debug, thiserror::Error)]
#[error("cannot {doing} metrics")]
pub struct MetricsError {
    doing: &'static str,
    source: prometheus::Error,
}

/// The metrics of one member. Clones share their values.
#[derive(Clone, Debug)]
pub struct Metrics {
    registry: Registry,
    pub(crate) detection: detection::DetectionMetrics,
    pub(crate) health: health::HealthMetrics,
    pub(crate) webhook_failures: Arc<WebhookFailures>,
    /// The last log entry that an earlier run of this member counted.
    counted: Option<LogIndex>,
    /// The running failovers that were already counted as stuck. Each retry gets stuck again, and must not be counted again.
    stuck: Arc<Mutex<BTreeSet<PlanId>>>,
    heartbeats: IntCounterVec,
    replies: IntCounterVec,
    detections: IntCounterVec,
    decisions: IntCounterVec,
    guard_blocks: IntCounterVec,
    effects: IntCounterVec,
    effect_seconds: HistogramVec,
    failovers: IntCounterVec,
    cut_again: IntCounterVec,
    phase_seconds: HistogramVec,
    commit_seconds: HistogramVec,
    flight_records: IntCounterVec,
    flight_bytes: IntGauge,
    drift: IntGaugeVec,
    api_requests: IntCounterVec,
    api_seconds: HistogramVec,
}

/// The label `result` of `ha_failover_total`.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum FailoverResult {
    Done,
    Replaced,
    Cancelled,
    Aborted,
    Failed,
    Stuck,
}

/// The HTTP methods of RFC 9110 §9 and RFC 5789.
const METHODS: [&str; 9] = ["GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"];
/// Upper bounds in seconds for commits and API requests: from an SSD's fsync to the longest time limit.
const FAST: [f64; 12] = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0];
/// Upper bounds in seconds for effects and phases: from a BMC that answers at once to a server's slow POST.
const SLOW: [f64; 13] = [0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0, 600.0];

fn add<C: Collector + Clone + 'static>(
    registry: &Registry,
    made: prometheus::Result<C>,
) -> Result<C, MetricsError> {
    let failed = |source| MetricsError { doing: "register", source };
    let metric = made.map_err(failed)?;
    registry.register(Box::new(metric.clone())).map_err(failed)?;
    Ok(metric)
}

fn flight_metrics(r: &Registry) -> Result<(IntCounterVec, IntGauge), MetricsError> {
    let help = "Flight records, by result; lost records only affect policy replay.";
    let records = add(r, IntCounterVec::new(Opts::new("ha_flight_records_total", help), &["result"]))?;
    let help = "Last measured size of the flight record on disk.";
    Ok((records, add(r, IntGauge::new("ha_flight_size_bytes", help))?))
}

/// What a scrape needs beside the counters.
#[derive(Clone, Copy, Debug)]
pub struct ScrapeContext<'a> {
    /// The committed state as this member has applied it.
    pub state: &'a ClusterState,
    pub me: MemberId,
    pub leader: Option<MemberId>,
    pub progress: &'a LogProgress,
    pub view: &'a View,
    pub members: &'a MemberFacts,
    /// The coverage, if this member leads.
    pub coverage: Option<&'a Coverage>,
    pub problems: &'a [Problem],
}

impl Metrics {
    /// The counters and histograms, with their help texts, labels and buckets.
    ///
    /// # Errors
    /// [`MetricsError`], which the test of this file rules out.
    pub fn new(cluster: &str, me: MemberId) -> Result<Metrics, MetricsError> {
        let r = Registry::new();
        let counters =
            |name, help, labels: &[&str]| add(&r, IntCounterVec::new(Opts::new(name, help), labels));
        let seconds = |name, help, labels: &[&str], buckets: &[f64]| {
            add(&r, HistogramVec::new(HistogramOpts::new(name, help).buckets(buckets.to_vec()), labels))
        };
        let build = Opts::new("ha_build_info", "Always 1; the labels give the version, cluster and member.");
        let build = add(&r, IntGaugeVec::new(build, &["version", "cluster", "member"]))?;
        build.with_label_values(&[env!("CARGO_PKG_VERSION"), cluster, &me.0.to_string()]).set(1);
        let (flight_records, flight_bytes) = flight_metrics(&r)?;
        let drift = "Objects changed or removed in the cloud at the last comparison; reported by the leader, absent while the cloud cannot be read.";
        let drift = Opts::new("ha_provider_drift", drift);
        Ok(Metrics {
            heartbeats: counters(
                "ha_heartbeats_total",
                "Heartbeat datagrams received, by result.",
                &["result"],
            )?,
            replies: counters(
                "ha_heartbeat_answers_total",
                "Heartbeat replies to nodes with a watchdog, by result.",
                &["result"],
            )?,
            detections: counters(
                "ha_detections_total",
                "Changes of a node's health; the label value `gray` means degraded.",
                &["verdict"],
            )?,
            decisions: counters(
                "ha_decisions_total",
                "Decisions to fail over, or to take no action.",
                &["decision"],
            )?,
            guard_blocks: counters(
                "ha_guard_blocks_total",
                "Times that action on a failed node was blocked, by reason.",
                &["guard"],
            )?,
            effects: counters(
                "ha_effects_total",
                "Fencing and provider actions executed by this member.",
                &["action", "result"],
            )?,
            effect_seconds: seconds(
                "ha_effect_duration_seconds",
                "Duration of fencing and provider actions.",
                &["action"],
                &SLOW,
            )?,
            cut_again: counters(
                "ha_quarantine_power_off_total",
                "Times that a quarantined node was found powered on, triggering another power-off.",
                &["node"],
            )?,
            failovers: counters("ha_failover_total", "Failovers that ended, or got stuck.", &["result"])?,
            phase_seconds: seconds(
                "ha_failover_phase_duration_seconds",
                "Duration of completed failover phases.",
                &["phase"],
                &SLOW,
            )?,
            commit_seconds: seconds(
                "ha_raft_commit_duration_seconds",
                "Time from proposal to commit, on the proposing member.",
                &["result"],
                &FAST,
            )?,
            detection: detection::DetectionMetrics::new(&r)?,
            health: health::HealthMetrics::new(&r)?,
            webhook_failures: Arc::default(),
            counted: None,
            stuck: Arc::default(),
            flight_records,
            flight_bytes,
            drift: add(&r, IntGaugeVec::new(drift, &["provider"]))?,
            api_requests: counters(
                "ha_api_requests_total",
                "API requests served; `method` is `other` for one that HTTP does not define.",
                &["method", "route", "code"],
            )?,
            api_seconds: seconds(
                "ha_api_request_duration_seconds",
                "API request duration.",
                &["route"],
                &FAST,
            )?,
            registry: r,
        }
        .zeroed())
    }

    /// Skips entries up to `applied`: a member replays its log at start-up, and old events must not be counted again.
    pub(crate) fn counting_after(self, applied: LogIndex) -> Metrics {
        Metrics { counted: Some(applied), ..self }
    }

    pub fn effect(&self, action: &Action, outcome: &Outcome, took: Millis) {
        let action = variant_name(action);
        self.effects.with_label_values(&[action.as_str(), &variant_name(outcome)]).inc();
        self.effect_seconds.with_label_values(&[action.as_str()]).observe(seconds(took));
    }

    /// Counts an applied log entry; `state` is the state after it. Every member counts every entry, so dashboards take the maximum over
    /// members, not the sum.
    pub fn applied(&self, proposal: &Proposal, state: &ClusterState) {
        if Some(state.applied) <= self.counted {
            return;
        }
        match proposal.command.unforced() {
            Command::Lead { step, .. } => self.applied_step(step, state),
            Command::Cancel { plan, .. } => self.ended(state, *plan, FailoverResult::Cancelled),
            Command::Abort { plan, .. } => self.ended(state, *plan, FailoverResult::Aborted),
            _ => {}
        }
    }

    fn applied_step(&self, step: &Step, state: &ClusterState) {
        match step {
            Step::Batch(steps) => steps.iter().for_each(|step| self.applied_step(step, state)),
            Step::Judge { verdict, .. } => self.detections.with_label_values(&[&variant_name(verdict)]).inc(),
            Step::Withhold { why, .. } => {
                self.guard_blocks.with_label_values(&[&variant_name(why)]).inc();
                self.decisions.with_label_values(&["withheld"]).inc();
            }
            Step::Begin(decision) => {
                let what = if decision.instance.is_some() { "failover" } else { "fence" };
                self.decisions.with_label_values(&[what]).inc();
            }
            Step::Replace { plan, .. } => {
                self.decisions.with_label_values(&["replacement"]).inc();
                self.ended(state, *plan, FailoverResult::Replaced);
            }
            Step::Fail { plan, .. } => self.ended(state, *plan, FailoverResult::Failed),
            Step::Finish { plan, .. } => self.ended(state, *plan, FailoverResult::Done),
            Step::Operate { owner: OperationOwner::Node(node), action: Action::PowerOff { .. } }
            | Step::CutAgain { node } => self.cut_again.with_label_values(&[node.as_str()]).inc(),
            Step::MarkStuck { plan, why: Some(_) } => {
                let mut stuck = self.stuck.lock();
                stuck.retain(|id| state.plans.get(id).is_some_and(|it| !it.phase.is_over()));
                self.failovers
                    .with_label_values(&[variant_name(&FailoverResult::Stuck)])
                    .inc_by(stuck.insert(*plan).into());
            }
            _ => {}
        }
    }

    fn ended(&self, state: &ClusterState, plan: PlanId, result: FailoverResult) {
        self.failovers.with_label_values(&[variant_name(&result)]).inc();
        let entered = state.plans.get(&plan).map_or(&[][..], |plan| &plan.entered);
        for pair in entered.windows(2) {
            if let [(phase, from), (_, until)] = pair {
                let spent = self.phase_seconds.with_label_values(&[&phase.to_string()]);
                spent.observe(seconds(until.since(*from)));
            }
        }
    }

    /// Counts a proposal of this member; `result` is `applied`, `rejected` or `lost`.
    pub fn proposed(&self, result: &str, took: Duration) {
        self.commit_seconds.with_label_values(&[result]).observe(took.as_secs_f64());
    }

    /// Totals of the heartbeat socket since its start: `accepted`, `bad_mac`, ...
    pub fn heartbeats<'a>(&self, totals: impl IntoIterator<Item = (&'a str, u64)>) {
        raise_to(&self.heartbeats, totals);
    }

    /// Totals of the replies to heartbeats since the start: `sent`, `dropped`.
    pub fn replies<'a>(&self, totals: impl IntoIterator<Item = (&'a str, u64)>) {
        raise_to(&self.replies, totals);
    }

    pub fn flight(&self, writer: &FlightStats) {
        let (stored, lost) = (writer.stored.load(Relaxed), writer.lost.load(Relaxed));
        raise_to(&self.flight_records, [("kept", stored), ("lost", lost)]);
        self.flight_bytes.set(i64::try_from(writer.bytes.load(Relaxed)).unwrap_or(i64::MAX));
    }

    /// Sets the drift gauges of the given clouds, and removes all others.
    pub fn drift<'a>(&self, known: impl IntoIterator<Item = (&'a ProviderId, usize)>) {
        self.drift.reset();
        for (provider, drifted) in known {
            let gauge = self.drift.with_label_values(&[provider.as_str()]);
            gauge.set(i64::try_from(drifted).unwrap_or(i64::MAX));
        }
    }

    /// Counts a served request. `route` is the pattern, not the path, so that names do not become labels. `method` is normalized,
    /// because a client can send any word.
    pub fn request_served(&self, method: &str, route: &str, code: u16, took: Duration) {
        let method = if METHODS.contains(&method) { method } else { "other" };
        self.api_requests.with_label_values(&[method, route, &code.to_string()]).inc();
        self.api_seconds.with_label_values(&[route]).observe(took.as_secs_f64());
    }

    /// All metrics in the Prometheus text form.
    ///
    /// # Errors
    /// [`MetricsError`], which the test of this file rules out.
    pub fn text(&self, context: ScrapeContext<'_>) -> Result<String, MetricsError> {
        self.zero_nodes(context.state);
        let mut text = encode(&self.registry.gather())?;

        let (registry, mut gauges) = (Registry::new(), GaugeText::default());
        describe_cluster(&registry, context)?;
        health::describe(&registry, context)?;
        health::describe_placements(&mut gauges, context);
        describe_nodes(&registry, context.state)?;
        describe_node_states(&mut gauges, context.state);
        readiness::describe_hardware(&mut gauges, context.state);
        readiness::describe_drills(&registry, context.state)?;
        detection::describe(&registry, context.view)?;
        if let Some(coverage) = context.coverage {
            describe_coverage(&registry, coverage)?;
            readiness::describe_fences(&registry, &mut gauges, coverage)?;
        }
        describe_problems(&mut gauges, context.problems);

        gauges.add_registry(&registry)?;
        gauges.append_to(&mut text);
        Ok(text)
    }
}

fn encode(families: &[MetricFamily]) -> Result<String, MetricsError> {
    TextEncoder::new().encode_to_string(families).map_err(|source| MetricsError { doing: "write", source })
}

/// Raises counters to totals that are counted elsewhere.
fn raise_to<'a>(counters: &IntCounterVec, totals: impl IntoIterator<Item = (&'a str, u64)>) {
    for (result, total) in totals {
        let counter = counters.with_label_values(&[result]);
        counter.inc_by(total.saturating_sub(counter.get()));
    }
}

fn describe_cluster(r: &Registry, context: ScrapeContext<'_>) -> Result<(), MetricsError> {
    let state = context.state;
    let gauge = |name, help, value: u64| {
        let gauge: IntGauge = add(r, IntGauge::new(name, help))?;
        gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        Ok(())
    };
    let leads = u64::from(context.leader == Some(context.me));
    gauge("ha_raft_is_leader", "1 if this member is the leader.", leads)?;
    let led = u64::from(context.leader.is_some());
    gauge("ha_raft_has_leader", "1 if this member sees a leader; nothing fails over without one.", led)?;
    gauge("ha_raft_applied_index", "Log index of the last applied entry.", state.applied.0)?;
    let last = context.progress.last.map_or(0, |index| index.0);
    gauge("ha_raft_last_index", "Log index of the last entry on this member's disk.", last)?;
    let snapshot = context.progress.snapshot.map_or(0, |index| index.0);
    gauge("ha_raft_snapshot_index", "Log index of the last entry in the snapshot.", snapshot)?;
    let behind =
        Opts::new("ha_raft_behind_entries", "Log entries that a member is behind; reported by the leader.");
    let behind: IntGaugeVec = add(r, IntGaugeVec::new(behind, &["member"]))?;
    for (member, index) in &context.progress.replicated {
        let lacks = i64::try_from(last.saturating_sub(index.0)).unwrap_or(i64::MAX);
        behind.with_label_values(&[&member.0.to_string()]).set(lacks);
    }
    gauge("ha_armed", "1 if the cluster is armed.", u64::from(state.armed.armed))?;
    gauge("ha_instances", "Instances in the inventory.", state.instances.len() as u64)?;
    gauge("ha_failover_in_progress", "Failovers in progress.", state.running().count() as u64)?;
    // Only the leader lists problems, and only it knows that a failover waits for a neighbour which cannot leave.
    let recorded = state.running().filter(|plan| plan.stuck.is_some()).count();
    let listed = context.problems.iter().filter(|it| it.code == ProblemCode::FailoverStuck).count();
    gauge(
        "ha_failover_stuck",
        "Failovers that are stuck and need an operator.",
        recorded.max(listed) as u64,
    )?;
    let policies = Opts::new(
        "ha_policy_version_info",
        "Log index of each policy's version; 0 for an unmodified preset.",
    );
    let policies: IntGaugeVec = add(r, IntGaugeVec::new(policies, &["policy"]))?;
    for (name, record) in &state.policies {
        policies.with_label_values(&[name.as_str()]).set(i64::try_from(record.version.0).unwrap_or(i64::MAX));
    }
    Ok(())
}

/// Adds the coverage gauges. Only the leader reports them, so that dashboards need no sum over members.
fn describe_coverage(r: &Registry, coverage: &Coverage) -> Result<(), MetricsError> {
    let help =
        "Instances that would not fail over automatically if their node failed; reported by the leader.";
    let uncovered: IntGauge = add(r, IntGauge::new("ha_instances_uncovered", help))?;
    uncovered.set(i64::try_from(coverage.uncovered().count()).unwrap_or(i64::MAX));
    let help = "Failure domains whose loss would cause an outage, by kind; reported by the leader.";
    let losses: IntGaugeVec = add(r, IntGaugeVec::new(Opts::new("ha_losses_uncovered", help), &["kind"]))?;
    for (domain, loss) in &coverage.losses {
        let kind = domain.split('/').next().unwrap_or_default();
        losses.with_label_values(&[kind]).add(i64::from(!loss.is_covered()));
    }
    let help = "Failed provider checks of ports, volumes, boot images, snapshots and backups; reported by the leader.";
    let failed = Opts::new("ha_checks_failed", help);
    let failed: IntGaugeVec = add(r, IntGaugeVec::new(failed, &["kind", "finding"]))?;
    for kind in ["port", "volume", "boot", "snapshot"] {
        for finding in ["absent", "faulty", "cannot_tell"] {
            failed.with_label_values(&[kind, finding]).set(0);
        }
    }
    for checked in &coverage.troubles {
        failed.with_label_values(&[&variant_name(&*checked.check), &variant_name(&checked.finding)]).inc();
    }
    Ok(())
}

fn describe_problems(gauges: &mut GaugeText, problems: &[Problem]) {
    let help = "1 for each entry of the list of problems; `name` is the instance that it concerns. Reported by the leader.";
    let series = problems.iter().map(|problem| {
        Series::one([
            ("code", &variant_name(&problem.code)),
            ("severity", &variant_name(&problem.severity)),
            ("about", &problem.subject.to_string()),
            ("name", problem.instance.as_ref().map_or("", |it| it.as_str())),
            ("node", problem.node.as_ref().map_or("", |it| it.as_str())),
            ("impact", &variant_name(&problem.impact)),
            ("reason", &variant_name(&problem.reason)),
        ])
    });
    gauges.add("ha_problem", help, series);
}

fn describe_node_states(gauges: &mut GaugeText, state: &ClusterState) {
    let states = state
        .nodes
        .iter()
        .map(|(name, it)| Series::one([("node", name.as_str()), ("state", &variant_name(&it.state))]));
    gauges.add("ha_node_state", "1 for the node's current state.", states);

    let verdicts = state
        .nodes
        .iter()
        .map(|(name, it)| Series::one([("node", name.as_str()), ("verdict", &variant_name(&it.health()))]));
    gauges.add("ha_node_verdict", "1 for the node's current health; `gray` means degraded.", verdicts);
}

fn describe_nodes(r: &Registry, state: &ClusterState) -> Result<(), MetricsError> {
    let gauges = |name, help, labels: &[&str]| add(r, IntGaugeVec::new(Opts::new(name, help), labels));
    let waiting = gauges(
        "ha_node_withheld",
        "1 if action on a failed node is blocked, or a released node could not be cleaned.",
        &["node", "reason"],
    )?;
    let counts = gauges("ha_nodes", "Nodes by state; a `spare` has no instance.", &["state"])?;
    let maintenance = gauges("ha_node_maintenance", "1 if the node is in maintenance.", &["node"])?;
    let mismatch =
        gauges("ha_node_mismatch", "1 if the node's agent found less hardware than is declared.", &["node"])?;
    for state in ["spare", "reserved", "active", "fencing", "quarantined", "cleaning"] {
        counts.with_label_values(&[state]).set(0);
    }
    for (name, record) in &state.nodes {
        let of_instances = state.residents(name).filter_map(|it| state.withheld(it));
        let name = name.as_str();
        counts.with_label_values(&[record.state.name()]).inc();
        for reason in record.withheld.iter().chain(of_instances) {
            waiting.with_label_values(&[name, &variant_name(reason)]).set(1);
        }
        if record.maintenance.is_some() {
            maintenance.with_label_values(&[name]).set(1);
        }
        if let NodeState::Quarantined { unclean: Some(_), .. } = record.state {
            waiting.with_label_values(&[name, "unclean"]).set(1);
        }
        if record.mismatch().is_some() {
            mismatch.with_label_values(&[name]).set(1);
        }
    }
    Ok(())
}

fn seconds(length: Millis) -> f64 {
    Duration::from_millis(length.0).as_secs_f64()
}

#[cfg(test)]
mod tests;
