//! Decides when the leader issues a report: after failovers, for an alert that no report has named, and when what was reported has ended.
//!
//! What has been reported is in the log, so a new leader neither repeats a report nor forgets one. `policies::query::report` has the text.

use super::problems::{INHERITED_FOR, exact_key_of, is_alerted, is_firing};
use crate::webhook::{Notice, NoticeStatus};
use policies::model::report::{IssuedReport, OPEN_PROBLEMS_MAX};
use policies::query::order_status::FailoverStatus;
use policies::query::problems::{Impact, Problem, ProblemCode, Severity};
use policies::query::report::{Report, is_news};
use policies::{ClusterState, InstanceId, LevelRule, Millis, Mono, NodeId, Now, Plan, Wall};
use std::collections::{BTreeMap, BTreeSet};
use std::iter::once;

/// After a failover, the problems need this long to show, such as that of the member which was lost with the node.
const FAILOVER_SETTLES: Millis = Millis::secs(5);
/// The longest that the report of a failover waits for a check to pass, or for other failovers to end.
const FAILOVER_WAITS_MAX: Millis = Millis::secs(120);
/// An older failover is not reported. It is from before the cluster's upgrade, or nobody has led since.
const FAILOVER_AGE_MAX: Millis = Millis::secs(86_400);
/// Problems count as ended once none has been seen for this long. One often gives way to the next, as when a released server boots.
const RECOVERY_SETTLES: Millis = Millis::secs(20);
/// Further alerts wait for this long after a report, and then share one.
const ALERTS_EVERY: Millis = Millis::secs(60);
/// Maximum number of problems in one incident. This keeps its log entry small.
const INCIDENT_PROBLEMS_MAX: usize = 200;

/// A report that is due.
#[derive(Clone)]
pub(super) struct DueReport {
    pub(super) record: IssuedReport,
    /// `None` for the report of an alert, which the webhooks get by itself.
    pub(super) notice: Option<Notice>,
}

/// What the leader has found in one scan.
pub(super) struct Scan<'a> {
    pub(super) state: &'a ClusterState,
    pub(super) problems: &'a [Problem],
    /// The keys of the alerts that are firing.
    pub(super) firing: &'a BTreeSet<String>,
    pub(super) now: Now,
}

/// Lasts for one leadership.
#[derive(Default)]
pub(super) struct Reporter {
    /// For each key of an open incident: when it counts as ended, unless its problem is seen before.
    ends_at: BTreeMap<String, Mono>,
    /// The keys of open incidents that had ended, and whose problem is back. That is news.
    recurred: BTreeSet<String>,
    last_alert_report: Option<Mono>,
}

impl Reporter {
    pub(super) fn due(&mut self, scan: &Scan) -> Option<DueReport> {
        if !scan.state.level.has(LevelRule::Reports) {
            return None;
        }
        self.watch_incidents(scan);

        // The report of a failover names all that follows from it, so everything else waits for that.
        let ended = scan.unreported_failovers();
        if !ended.is_empty() {
            return scan.have_settled(&ended).then(|| scan.failover_report(&ended));
        }
        self.alert_report(scan).or_else(|| self.recovery_report(scan))
    }

    fn watch_incidents(&mut self, scan: &Scan) {
        let open = BTreeSet::from_iter(scan.state.reports.incidents.iter().flat_map(|it| &it.problems));
        self.ends_at.retain(|key, _| open.contains(key));
        self.recurred.retain(|key| open.contains(key));
        if open.is_empty() {
            return;
        }

        // Planned work counts too: a server in maintenance is not back yet, and neither is its failed service.
        let mut present = BTreeSet::from_iter(scan.problems.iter().flat_map(incident_keys));
        let not_serving = scan
            .problems
            .iter()
            .filter(|it| it.impact.is_some_and(Impact::is_down) || it.code == ProblemCode::Stopped);
        present.extend(not_serving.filter_map(|it| it.instance.as_ref()).map(outage_key));

        let after = |time: Millis| Mono(scan.now.mono.0.saturating_add(time.0));
        for key in open {
            // A new leader takes a while to find every problem again.
            let ends_at = self.ends_at.entry(key.clone()).or_insert(after(INHERITED_FOR));
            if present.contains(key) {
                if *ends_at <= scan.now.mono {
                    self.recurred.insert(key.clone());
                }
                *ends_at = after(RECOVERY_SETTLES);
            }
        }
    }

    fn alert_report(&mut self, scan: &Scan) -> Option<DueReport> {
        let reports = &scan.state.reports;
        let has_just_reported =
            self.last_alert_report.is_some_and(|at| scan.now.mono.since(at) < ALERTS_EVERY);
        if scan.firing.is_empty() || has_just_reported || reports.open_problems() >= OPEN_PROBLEMS_MAX {
            return None;
        }

        let is_unreported = |key: String| !reports.is_open(&key) || self.recurred.contains(&key);
        let is_new = |it: &&Problem| is_firing(it, scan.firing) && is_unreported(news_key(it));
        let new = Vec::from_iter(scan.problems.iter().filter(is_new));
        let report = Report::of_problem(scan.state, new.first()?, scan.problems);
        self.last_alert_report = Some(scan.now.mono);
        for key in new.iter().copied().flat_map(incident_keys) {
            self.recurred.remove(&key);
        }

        let nodes = BTreeSet::from_iter(new.iter().filter_map(|it| it.node.as_ref()));
        let record =
            IssuedReport { problems: scan.incident(&new, &scan.related(&nodes)), ..scan.record(&report) };
        Some(DueReport { record, notice: None })
    }

    fn recovery_report(&self, scan: &Scan) -> Option<DueReport> {
        let has_ended = |key: &String| self.ends_at.get(key).is_some_and(|at| *at <= scan.now.mono);
        self.ends_at.keys().find(|key| has_ended(key))?;

        let incidents = &scan.state.reports.incidents;
        let closed = Vec::from_iter(incidents.iter().filter(|it| it.problems.iter().all(has_ended)));

        let (report, ended) = if closed.is_empty() {
            let has_returned = |name: &&InstanceId| has_ended(&outage_key(name));
            let returned = Vec::from_iter(scan.state.instances.keys().filter(has_returned));
            returned.first()?;
            (
                Report::of_return(scan.state, &returned, scan.problems),
                returned.into_iter().map(outage_key).collect(),
            )
        } else {
            // No report would follow when one of the others ends.
            let counts = |it: &&Problem| is_alerted(it) || it.severity == Severity::Info;
            let remaining = Vec::from_iter(scan.problems.iter().filter(counts).cloned());

            let titles = Vec::from_iter(closed.iter().map(|it| it.title.as_str()));
            (
                Report::of_recovery(&titles, &remaining),
                closed.iter().flat_map(|it| it.problems.clone()).collect(),
            )
        };

        // It says what is still wrong, so another must say when that has ended.
        let remaining = Vec::from_iter(scan.problems.iter().filter(|it| is_alerted(it)));
        let problems = scan.incident(&[], &remaining);
        let record = IssuedReport { ended, problems, ..scan.record(&report) };
        Some(DueReport { record, notice: Some(scan.notice("HaRecovered", Severity::Info, report)) })
    }
}

impl Scan<'_> {
    fn unreported_failovers(&self) -> Vec<&Plan> {
        let is_recent = |plan: &Plan| self.now.wall.since(last_change(plan)) < FAILOVER_AGE_MAX;
        let is_unreported = |plan: &&Plan| {
            plan.phase.is_over() && !self.state.reports.failovers.contains(&plan.id) && is_recent(plan)
        };
        self.state.plans.values().filter(is_unreported).filter(|it| is_news(self.state, it)).collect()
    }

    fn have_settled(&self, ended: &[&Plan]) -> bool {
        let awaits_check = |plan: &&Plan| {
            let record = plan.decision.instance.as_ref().and_then(|name| self.state.instances.get(name));
            record.is_some_and(|record| {
                let health = self.state.service_health(record);
                FailoverStatus::of_move(plan, record, health.as_ref()) == FailoverStatus::AwaitingCheck
            })
        };
        let is_more_to_come = self.state.running().any(|it| it.stuck.is_none() && is_news(self.state, it));

        let ages = || ended.iter().map(|plan| self.now.wall.since(last_change(plan)));
        let is_calm =
            !is_more_to_come && !ended.iter().any(awaits_check) && ages().all(|it| it >= FAILOVER_SETTLES);
        is_calm || ages().any(|it| it >= FAILOVER_WAITS_MAX)
    }

    fn failover_report(&self, ended: &[&Plan]) -> DueReport {
        let report = Report::of_failovers(self.state, ended, self.problems);

        let nodes = BTreeSet::from_iter(ended.iter().flat_map(|plan| plan.nodes()));
        let record = IssuedReport {
            failovers: ended.iter().map(|plan| plan.id).collect(),
            problems: self.incident(&self.related(&nodes), &[]),
            ..self.record(&report)
        };

        let severity =
            if self.problems.iter().any(Problem::is_outage) { Severity::Critical } else { Severity::Warning };
        DueReport { record, notice: Some(self.notice("HaFailoverReport", severity, report)) }
    }

    /// The problems of these nodes, and every loss of service or protection.
    fn related(&self, nodes: &BTreeSet<&NodeId>) -> Vec<&Problem> {
        let is_related = |it: &&Problem| {
            let is_of_nodes = it.node.as_ref().is_some_and(|node| nodes.contains(node));
            is_alerted(it) && (is_of_nodes || it.impact.is_some())
        };
        self.problems.iter().filter(is_related).collect()
    }

    /// The keys of a report that is about the `reported` problems, and only lists the `mentioned` ones. An outage or a critical problem
    /// among those still gets a report of its own.
    fn incident(&self, reported: &[&Problem], mentioned: &[&Problem]) -> BTreeSet<String> {
        let reported = reported.iter().copied().flat_map(incident_keys);
        let keys = reported.chain(mentioned.iter().copied().flat_map(lasting_keys));
        keys.filter(|key| !self.state.reports.is_open(key)).take(INCIDENT_PROBLEMS_MAX).collect()
    }

    fn record(&self, Report { title, summary, details }: &Report) -> IssuedReport {
        IssuedReport {
            number: self.state.reports.issued.saturating_add(1),
            title: title.clone(),
            body: format!("{summary}\n\n{details}").trim_end().to_owned(),
            ..IssuedReport::default()
        }
    }

    fn notice(&self, name: &'static str, severity: Severity, report: Report) -> Notice {
        Notice {
            name,
            status: NoticeStatus::Event,
            about: format!("report/{}", self.state.reports.issued.saturating_add(1)),
            at: self.now.wall,
            text: report.summary,
            severity,
        }
    }
}

/// A report is due unless an open incident has this key. So an outage is news whatever else is wrong, and so is a problem that gets critical.
fn news_key(problem: &Problem) -> String {
    match &problem.instance {
        Some(name) if problem.is_outage() => outage_key(name),
        _ if problem.severity == Severity::Critical => format!("critical {}", exact_key_of(problem)),
        _ => exact_key_of(problem),
    }
}

fn outage_key(instance: &InstanceId) -> String {
    format!("down instance/{instance}")
}

fn incident_keys(problem: &Problem) -> impl Iterator<Item = String> {
    once(news_key(problem)).chain(lasting_keys(problem))
}

/// An incident lasts while the problem does, and while its instance is down or unprotected, even if the reason changes.
fn lasting_keys(problem: &Problem) -> impl Iterator<Item = String> {
    let exposed = problem.impact.and(problem.instance.as_ref());
    once(exact_key_of(problem)).chain(exposed.map(|name| format!("instance/{name}")))
}

fn last_change(plan: &Plan) -> Wall {
    let phases = plan.entered.iter().map(|(_, at)| *at);
    phases.chain(plan.milestones.iter().map(|(_, at)| *at)).max().unwrap_or(plan.at)
}

#[cfg(test)]
mod tests;
