//! Problems of services: those that do not run, and holders that are too old for them.

use super::advice::holder_journal;
use super::instances::about;
use super::{
    Advice, Impact, PLANNED_OUTAGE_MAX, Problem, ProblemCode, ProblemContext, ProblemSubject, Remedy,
    Severity,
};
use crate::model::{Verdict, Waiting};
use crate::rules::leader_state::REPORT_AGE_MAX;
use crate::state::service_health::{ServiceCondition, ServiceHealth};
use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState};
use vocabulary::{
    Epoch, Holding, Millis, Observation, PartCondition, ServicePart, ServiceState, UnitName, Wall,
};

/// Maximum number of instances named in one problem.
const NAMED_MAX: usize = 5;
/// The members' reports show the epoch of a service at most this long after it has started.
const EPOCH_DELAY_MAX: Millis = Millis(2 * REPORT_AGE_MAX.0);

/// Why a service on a working node does not count as running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// Also if nothing is heard of it, and nothing suggests that it runs.
    Down,
    Unknown,
    /// Starting, or restarting on an order, without an error and within its deadline. No action is needed.
    Starting,
    /// The same, but the clients have waited for [`PLANNED_OUTAGE_MAX`].
    SlowStart,
}

/// The outage of the instance's service, if any. Returns `None` while the node is down or the instance is stopped or moving, because those
/// cases are reported separately.
pub fn outage(state: &ClusterState, record: &InstanceRecord, now: Wall) -> Option<(Outage, ServiceHealth)> {
    if state.is_stopped(record) {
        return None;
    }

    let (host, mut health) = (state.nodes.get(&record.node)?, state.service_health(record)?);
    let mut kind = match (health.condition, &health.trouble) {
        (ServiceCondition::Running | ServiceCondition::Stopped, _) | (ServiceCondition::Unknown, None) => {
            return None;
        }
        (ServiceCondition::Unknown, Some(_)) if may_still_run(state, record, host) => Outage::Unknown,
        (ServiceCondition::Unknown, Some(_)) => Outage::Down,
        (ServiceCondition::Starting | ServiceCondition::Stopping, None) => Outage::Starting,
        (ServiceCondition::Starting | ServiceCondition::Stopping, Some(_))
        | (ServiceCondition::Restarting | ServiceCondition::Failed, _) => Outage::Down,
    };

    if health.condition == ServiceCondition::Unknown
        && let Some((trouble, why)) = health.trouble.as_mut().zip(sign_of_outage(state, record, host))
    {
        *trouble = format!("{why}, and {trouble}");
    }

    if kind == Outage::Starting
        && let Some(why) = unplanned_start(state, record, host, health.since, now)
    {
        (kind, health.trouble) = (Outage::Down, Some(why));
    }

    let began = record.runs.start_ordered.or(health.since);
    if kind == Outage::Starting && began.is_some_and(|it| now.since(it) >= PLANNED_OUTAGE_MAX) {
        kind = Outage::SlowStart;
    }

    state.plan_of_instance(&record.instance.name).is_none().then_some((kind, health))
}

/// False if anything shows an outage, if the service did not run at the last report, or if the node's holder and heartbeats are both missing.
fn may_still_run(state: &ClusterState, record: &InstanceRecord, host: &NodeRecord) -> bool {
    if sign_of_outage(state, record, host).is_some() {
        return false;
    }

    // A node that the operator has just started may not be running its holder process yet.
    if state.may_be_silent(host) {
        return true;
    }

    let holding = host.holding_of(record);
    let was_running = holding.is_some_and(|it| it.state == ServiceState::Running);
    if !host.has_silent_holder() {
        return was_running || holding.is_none();
    }

    let sends_heartbeats = host.evidence.members.values().any(|it| matches!(it, Observation::Alive { .. }));
    was_running && (sends_heartbeats || !host.is_degraded())
}

/// What shows that a service is down, although its holder cannot say so.
fn sign_of_outage<'a>(
    state: &ClusterState,
    record: &InstanceRecord,
    host: &'a NodeRecord,
) -> Option<&'a str> {
    // The holder probes its links and volumes even while it cannot read the units.
    let of_probes = || host.faults_of(record).first().map(|it| it.why.as_str());
    let of_spares = || state.have_spares_lost(record).then_some("the spares no longer reach it");
    host.holding_of(record).and_then(failing_check).or_else(of_probes).or_else(of_spares)
}

/// The holder runs the checks even while it cannot read the units.
fn failing_check(holding: &Holding) -> Option<&str> {
    let failed = holding.parts.iter().filter(|it| it.condition == PartCondition::Failed);
    failed.filter(|it| matches!(it.part, ServicePart::Check { .. })).find_map(|it| it.why.as_deref())
}

/// Why a start counts as an outage. `began` is the time of its first report.
fn unplanned_start(
    state: &ClusterState,
    record: &InstanceRecord,
    host: &NodeRecord,
    began: Option<Wall>,
    now: Wall,
) -> Option<String> {
    if began.is_some_and(|began| is_start_late(state, record, began, now)) {
        return Some("takeover.start_deadline has passed".to_owned());
    }

    let is_interrupted = host.holder.as_ref().is_some_and(|it| it.is_interrupted);
    is_interrupted.then(|| format!("{} has rebooted", record.node))
}

/// True if a start has taken longer than anybody planned for. It may still succeed, as after a file system check or a replay of a log.
pub(super) fn is_start_late(state: &ClusterState, record: &InstanceRecord, began: Wall, now: Wall) -> bool {
    let policy = state.policies.get(&record.policy);
    policy.is_some_and(|it| now.since(began) >= it.policy.takeover.start_deadline)
}

/// The next step for a service that does not run, whatever keeps it from moving.
pub fn service_advice(state: &ClusterState, record: &InstanceRecord, now: Wall) -> Option<Advice> {
    let (kind, health) = outage(state, record, now)?;
    let node = &record.node;
    if let Some(outage) = state.dependency_outage(record) {
        return Some(super::dependencies::advice(record, &outage));
    }

    match kind {
        Outage::Starting => None,
        Outage::SlowStart | Outage::Unknown => Some(Advice::manual(holder_journal(node))),
        Outage::Down if health.condition == ServiceCondition::Unknown => {
            Some(Advice::manual(holder_journal(node)))
        }
        Outage::Down if !record.instance.is_held() => {
            Some(Advice::manual(format!("repair the service on {node}, or correct the node's probe.http")))
        }
        Outage::Down => {
            let units = String::from_iter(record.instance.units.iter().map(|unit| format!(" -u {unit}")));
            let journal = format!("on {node}, see `journalctl -u ha-agent-hold{units}`");

            if health.condition != ServiceCondition::Failed {
                return Some(Advice::manual(journal));
            }
            if awaits_end_of_maintenance(state, record) {
                let condition =
                    "the holder repairs no mount or address in maintenance; when the work is done";
                return Some(Advice::when(condition, Remedy::EndMaintenance(node.clone())));
            }

            let advice = restart(state, record)
                .map(|it| Advice::when(format!("{journal}; once the cause is fixed"), it));
            Some(advice.filter(|it| !it.is_refused(state)).unwrap_or_else(|| Advice::manual(journal)))
        }
    }
}

/// True if a mount or an address has failed on a node in maintenance. No restart would bring that back.
fn awaits_end_of_maintenance(state: &ClusterState, record: &InstanceRecord) -> bool {
    let Some(host) = state.nodes.get(&record.node).filter(|it| it.maintenance().is_some()) else {
        return false;
    };

    let parts = host.holding_of(record).into_iter().flat_map(|it| &it.parts);
    let mut failed = parts.filter(|it| it.condition == PartCondition::Failed);
    failed.any(|it| matches!(it.part, ServicePart::Mount { .. } | ServicePart::Address { .. }))
}

/// The smallest restart that covers what has failed, if the node's holder would carry it out.
fn restart(state: &ClusterState, record: &InstanceRecord) -> Option<Remedy> {
    let host = state.nodes.get(&record.node).filter(|it| !it.may_have_old_holder())?;
    let (holding, units) = (host.holding_of(record)?, &record.instance.units);
    if units.is_empty() || record.restart.is_some() {
        return None;
    }

    let unit = only_failed_unit(holding).filter(|unit| units.len() > 1 && units.contains(unit));
    Some(Remedy::Restart(record.instance.name.clone(), unit.cloned()))
}

/// The unit that every failed part belongs to, if there is one.
fn only_failed_unit(holding: &Holding) -> Option<&UnitName> {
    let failed = holding.parts.iter().filter(|it| it.condition == PartCondition::Failed);
    let mut units = failed.map(|it| match &it.part {
        ServicePart::Unit { unit } => Some(unit),
        ServicePart::Check { unit } => unit.as_ref(),
        ServicePart::Mount { .. } | ServicePart::Address { .. } => None,
    });

    let first = units.next()??;
    units.all(|unit| unit == Some(first)).then_some(first)
}

impl ProblemContext<'_> {
    /// The one problem of a service that does not run.
    pub(super) fn service(&self, record: &InstanceRecord, host: &NodeRecord) -> Option<Problem> {
        let (kind, health) = outage(self.state, record, self.view.at)?;
        let dependencies = self.state.dependency_outage(record);

        let (code, severity) = match kind {
            Outage::Down if dependencies.is_some() => (ProblemCode::DependencyFailed, Severity::Critical),
            Outage::Down if health.condition == ServiceCondition::Failed => {
                (ProblemCode::ServiceFailed, Severity::Critical)
            }
            Outage::Down if health.condition == ServiceCondition::Unknown => {
                (ProblemCode::ServiceUnknown, Severity::Critical)
            }
            Outage::Down => (ProblemCode::ServiceDown, Severity::Critical),
            Outage::Unknown => (ProblemCode::ServiceUnknown, Severity::Warning),
            Outage::SlowStart => (ProblemCode::ServiceStarting, Severity::Critical),
            Outage::Starting => (ProblemCode::ServiceStarting, Severity::Info),
        };

        let awaits_holder = kind == Outage::Unknown && self.state.may_be_silent(host);
        let is_planned = host.maintenance.is_some() || awaits_holder;
        let severity = if is_planned { Severity::Info } else { severity };

        let is_to_move =
            health.condition == ServiceCondition::Failed && record.evacuate.is_none() && !is_planned;
        let reason = if is_to_move { self.blockers(record).first().copied() } else { None };
        let mut text = format!("service {health}");
        match &dependencies {
            Some(outage) => text = format!("{text}; {}", self.blame(record, outage, reason)),
            None => text.extend(reason.map(|it| format!("; it is not moved: {}", self.text([it], None)))),
        }
        if kind == Outage::SlowStart
            && let Some(why) = self.state.start_blocker(record, host)
        {
            text = format!("{text}: {why}");
        }

        let choice =
            reason.filter(|it| awaits_operator(it)).and_then(|it| self.advice_for_blocked(record, it));
        Some(Problem {
            impact: matches!(kind, Outage::Down | Outage::SlowStart).then_some(Impact::ServiceDown),
            next: choice.or_else(|| service_advice(self.state, record, self.view.at)),
            since: health.since,
            ..about(record, code, severity, text).because(reason)
        })
    }

    /// The problem of a service that runs according to the log, while the heartbeats do not bear that out. After a power cut, the members
    /// may be back before the holder can correct the log.
    pub(super) fn unconfirmed_service(&self, record: &InstanceRecord, host: &NodeRecord) -> Option<Problem> {
        let (node, since) = (&record.node, host.holding_since(record)?);
        let is_running = host.holding_of(record)?.state == ServiceState::Running;
        let has_failed = matches!(host.verdict, Verdict::Failed(_));
        if !is_running || self.view.leads.is_none() || has_failed || self.state.may_be_silent(host) {
            return None;
        }

        let seen = self.view.nodes.get(node)?;
        if let Some(epoch) = seen.heartbeat_epoch() {
            // A heartbeat has room for one epoch, so with several instances it says only whether there is any.
            let is_expected = if host.is_shared() { epoch != Epoch(0) } else { epoch == record.epoch };
            let has_rebooted = !is_expected && self.view.at.since(since) > EPOCH_DELAY_MAX;
            return has_rebooted.then(|| {
                let text = format!("{node} has rebooted, and its holder has not reported yet");
                let problem = about(record, ProblemCode::ServiceDown, Severity::Critical, text);
                Problem {
                    impact: Some(Impact::ServiceDown),
                    ..problem.next(Advice::manual(holder_journal(node)))
                }
            });
        }

        let is_unheard =
            seen.observations.values().all(|it| matches!(it, Observation::Silent { never: true, .. }));
        let is_explained = seen.waiting.iter().any(|it| it.delays_verdict() || *it == Waiting::HolderHeard);
        (is_unheard && !is_explained).then(|| {
            let text = format!("the members have not heard {node} since they started");
            about(record, ProblemCode::ServiceUnknown, Severity::Critical, text).explained()
        })
    }

    /// The holder's warnings. While a dependency fails they are left out, because most then have that cause.
    pub(super) fn service_warnings(&self, record: &InstanceRecord) -> Vec<Problem> {
        let warnings = self.state.service_health(record).map(|health| health.warnings).unwrap_or_default();
        if warnings.is_empty() || self.state.dependency_outage(record).is_some() {
            return Vec::new();
        }

        warnings
            .into_iter()
            .map(|text| about(record, ProblemCode::ServiceWarning, Severity::Warning, text))
            .collect()
    }

    /// The instances of which a holder of release 0.3 would leave out some checks, or their timing.
    pub(super) fn instances_with_newer_checks(&self) -> Vec<&InstanceRecord> {
        self.state.instances.values().filter(|it| !it.instance.all_checks().fit_level_3()).collect()
    }
}

/// The problem of a node whose holder is too old for the checks of one of these instances, if it runs that or is a spare.
pub(super) fn outdated_holder(record: &NodeRecord, with_newer_checks: &[&InstanceRecord]) -> Option<Problem> {
    let (node, is_of_0_3) = (&record.node.name, record.may_have_old_holder());
    let concerned = with_newer_checks
        .iter()
        .filter(|it| record.state == NodeState::Spare || it.node == *node)
        .filter(|it| is_of_0_3 || it.instance.all_checks().name_address());
    let names = crate::first_of(concerned.map(|it| it.instance.name.to_string()), NAMED_MAX);
    if names.is_empty() {
        return None;
    }

    let release = if is_of_0_3 { "0.3" } else { "0.4" };
    let text =
        format!("its holder is of release {release}, and cannot run the checks of {}", names.join(", "));
    let severity = if record.maintenance.is_some() { Severity::Info } else { Severity::Warning };
    let subject = ProblemSubject::Node(node.clone());
    let next = Advice::manual(format!("upgrade ha-agent on {node}"));
    Some(Problem::new(ProblemCode::HolderOutdated, severity, subject, text).next(next))
}

/// The problem of a node whose holder is too old for the number of its instances.
pub(super) fn outgrown_holder(state: &ClusterState, record: &NodeRecord) -> Option<Problem> {
    let (node, text) = (&record.node.name, state.outgrown_holder(record)?);
    let problem = Problem::new(
        ProblemCode::HolderOutdated,
        Severity::Critical,
        ProblemSubject::Node(node.clone()),
        text,
    );
    Some(problem.next(Advice::manual(format!("upgrade ha-agent on {node}"))))
}

fn awaits_operator(reason: &Waiting) -> bool {
    if let Waiting::OutsideWindow { meanwhile, .. } = reason {
        return awaits_operator(meanwhile);
    }
    matches!(reason, Waiting::Approval { .. } | Waiting::ReplicaBehind { .. } | Waiting::Neighbours { .. })
}
