//! Renders the list of problems as the alerts of docs/alerts.yml, for sites without Prometheus.

use crate::security::expiry::Validity;
use crate::webhook::{Notice, NoticeStatus};
use ha_api::base::variant::variant_name;
use policies::model::webhook::Alert;
use policies::query::problems::{MemberFault, Problem, ProblemCode, Severity};
use policies::{MemberId, Millis, Mono, Now, Wall};
use std::collections::{BTreeMap, BTreeSet};

/// An alert's name and its Prometheus `for` duration. A test compares both, and the problem codes, with docs/alerts.yml.
type AlertRule = (&'static str, Millis);

const NO_LEADER: AlertRule = ("HaNoLeader", Millis::secs(15));
const CERTIFICATE: AlertRule = ("HaCertificateExpiring", Millis(0));
const INSTANCE_DOWN: AlertRule = ("HaInstanceDown", Millis::secs(300));
const NOT_ACTED_ON: AlertRule = ("HaFailedNodeNotActedOn", Millis::secs(60));
/// The rule for problem codes without a specific alert.
const OTHER: AlertRule = ("HaProblem", Millis::secs(600));

/// Each rule with its codes and a description. The description is fixed, because a problem's text may quote a device.
const RULES: [(AlertRule, &[ProblemCode], &str); 24] = [
    (
        ("HaSecondWriter", Millis(0)),
        &[ProblemCode::Strays, ProblemCode::AddressClaimed, ProblemCode::VolumeClaimed],
        "has a volume, an address or a unit that is also in use elsewhere",
    ),
    (
        ("HaNodeNotBlocklisted", Millis(0)),
        &[ProblemCode::NotBlocklisted],
        "is fenced, but has lost its blocklist entry",
    ),
    (("HaSplitBrain", Millis(0)), &[ProblemCode::SplitBrain], "has a DRBD volume with a split brain"),
    (("HaFailoverStuck", Millis::secs(60)), &[ProblemCode::FailoverStuck], "is stuck"),
    (NOT_ACTED_ON, &[ProblemCode::InstanceDown], "has failed, but its failover is blocked"),
    (
        ("HaServiceFailed", Millis::secs(30)),
        &[ProblemCode::DependencyFailed, ProblemCode::ServiceFailed],
        "has a failed service",
    ),
    (
        ("HaServiceUnreachable", Millis::secs(30)),
        &[ProblemCode::ServiceUnreachable],
        "is not reached by a spare",
    ),
    (
        ("HaServiceUnknown", Millis::secs(120)),
        &[ProblemCode::ServiceUnknown],
        "is not reported by its holder",
    ),
    (("HaDisarmed", Millis::secs(3600)), &[ProblemCode::Disarmed, ProblemCode::Unverified], "is disarmed"),
    (
        ("HaInstanceUncovered", Millis::secs(300)),
        &[ProblemCode::Unprotected],
        "would not survive the loss of its node",
    ),
    (("HaNodeUnfenceable", Millis::secs(300)), &[ProblemCode::Unfenceable], "cannot be fenced"),
    (("HaFencingAtRisk", Millis::secs(900)), &[ProblemCode::FencingAtRisk], "has a faulty fence device"),
    (
        ("HaNodeUnjudged", Millis::secs(120)),
        &[ProblemCode::Unjudged, ProblemCode::NeverHeard],
        "is silent, and gets no verdict",
    ),
    (("HaHardwareFault", Millis::secs(60)), &[ProblemCode::HardwareFault], "has a hardware fault"),
    (
        ("HaWatchdogFault", Millis::secs(120)),
        &[ProblemCode::WatchdogFault],
        "has a fault of its watchdog or its lease",
    ),
    (("HaSpareDrillFailed", Millis(0)), &[ProblemCode::DrillFailed], "failed its drill"),
    (
        ("HaHardwareNotAsDeclared", Millis::secs(600)),
        &[ProblemCode::HardwareMismatch],
        "has less hardware than is declared",
    ),
    (("HaNodeUnclean", Millis::secs(60)), &[ProblemCode::Unclean], "could not be cleaned"),
    (("HaMemberDown", Millis::secs(60)), &[ProblemCode::MemberSilent, ProblemCode::MemberUnheard], "is down"),
    (
        ("HaNodeQuarantined", Millis::secs(900)),
        &[ProblemCode::Quarantined, ProblemCode::NotIsolated, ProblemCode::QuarantinedRunning],
        "is quarantined",
    ),
    (
        ("HaAgentSilent", Millis::secs(120)),
        &[ProblemCode::AgentSilent],
        "sends heartbeats that do not reach every member",
    ),
    (("HaNodeDegraded", Millis::secs(120)), &[ProblemCode::Degraded], "is degraded"),
    (
        ("HaUserExpiring", Millis(0)),
        &[ProblemCode::UserExpiring],
        "loses its access within 7 days, or has lost it",
    ),
    (("HaBackupFailed", Millis(0)), &[ProblemCode::BackupFailed], "has a failed instance backup"),
];

/// Problems that the leader does not alert on. Each member reports its own expiring certificates. `PowerOnOnly` (the spare has nothing to
/// run) may be intentional, and would be reported forever.
const UNREPORTED: [ProblemCode; 2] = [ProblemCode::CertificateExpiring, ProblemCode::PowerOnOnly];

/// How long a new leader keeps an inherited alert firing without finding the problem. The leader must first check the fence devices and
/// compute the coverage.
pub(super) const INHERITED_FOR: Millis = Millis::secs(300);
/// How long Alertmanager wants a resolved alert repeated (its alerts_api.md).
const RESOLVED_FOR: Millis = Millis::secs(300);

/// A rule and a subject.
type AlertKey = (AlertRule, String);
/// Current problems with their severity and text, in the form "what is wrong; what to do".
pub(super) type ActiveProblems = BTreeMap<AlertKey, (Severity, String)>;

/// The problems that only this member can report. `machine` gives its name for people.
pub(super) fn of_member(
    me: MemberId,
    machine: impl Fn() -> String,
    is_leaderless: bool,
    certificates: &[Validity],
    now: Wall,
) -> ActiveProblems {
    let mut found = ActiveProblems::new();
    if is_leaderless {
        let text =
            format!("{} sees no leader; nothing fails over without one: run `hactl member list`", machine());
        found.insert((NO_LEADER, format!("member/{me}")), (Severity::Critical, text));
    }
    for certificate in certificates {
        if let Some(warning) = certificate.warning(now) {
            found.insert(
                (CERTIFICATE, format!("certificate/{}", certificate.name)),
                (Severity::Warning, format!("{}: {warning}", machine())),
            );
        }
    }
    found
}

/// A leader whose engine does not answer is as bad as none.
pub(super) fn of_silent_engine(me: MemberId, machine: &str) -> (AlertKey, (Severity, String)) {
    let text = format!("{machine} leads, but its engine does not answer; restart ha-supervisord there");
    ((NO_LEADER, format!("member/{me}")), (Severity::Critical, text))
}

/// A fault of the leader that other members report.
pub(super) fn of_leader(MemberFault { id, text, next, .. }: &MemberFault) -> (AlertKey, (Severity, String)) {
    ((OTHER, format!("member/{id}")), (Severity::Warning, format!("member/{id} {text}; next: {next}")))
}

/// The problems that the leader reports. Severity and impact decide whether there is an alert; the code only chooses its name.
pub(super) fn of_cluster(problems: &[Problem]) -> ActiveProblems {
    let mut found = ActiveProblems::new();
    for problem in problems.iter().filter(|it| it.severity > Severity::Info) {
        let next = problem.next.as_ref().map_or_else(|| "hactl status".to_owned(), ToString::to_string);
        let (key, mut text) = alert_of_code(problem);

        if problem.is_outage()
            && let Some(name) = &problem.instance
        {
            let down = format!("{name} is down");
            found
                .entry((INSTANCE_DOWN, format!("instance/{name}")))
                .or_insert((Severity::Critical, format!("{down}; next: {next}")));
            text = format!("{down}: {text}");
        }

        if !UNREPORTED.contains(&problem.code) {
            found.entry(key).or_insert((problem.severity, format!("{text}; next: {next}")));
        }
    }
    found
}

/// The alert of the problem's code, in the form of [`Notice::key`].
pub(super) fn key_of(problem: &Problem) -> String {
    let (((name, _), about), _) = alert_of_code(problem);
    format!("{name} {about}")
}

/// Like [`key_of`], but it tells apart the problems that have no alert of their own.
pub(super) fn exact_key_of(problem: &Problem) -> String {
    let ((rule, _), _) = alert_of_code(problem);
    let key = key_of(problem);
    if rule == OTHER { format!("{key} {}", variant_name(&problem.code)) } else { key }
}

/// True if one of the problem's alerts is among the keys.
pub(super) fn is_firing(problem: &Problem, firing: &BTreeSet<String>) -> bool {
    let is_down = |name| firing.contains(&format!("{} instance/{name}", INSTANCE_DOWN.0));
    let has_outage_alert = problem.is_outage() && problem.instance.as_ref().is_some_and(is_down);

    is_alerted(problem) && (has_outage_alert || firing.contains(&key_of(problem)))
}

/// True if the leader raises an alert for the problem, once it has lasted.
pub(super) fn is_alerted(problem: &Problem) -> bool {
    problem.severity > Severity::Info && !UNREPORTED.contains(&problem.code)
}

fn alert_of_code(problem: &Problem) -> (AlertKey, String) {
    let (rule, what) = match RULES.iter().find(|(_, codes, _)| codes.contains(&problem.code)) {
        Some((rule, _, what)) => (*rule, (*what).to_owned()),
        None => (OTHER, format!("has the problem {}", variant_name(&problem.code))),
    };
    let about = match &problem.node {
        Some(node) if rule == NOT_ACTED_ON => format!("node/{node}"),
        _ => problem.subject.to_string(),
    };

    let reason = String::from_iter(problem.reason.iter().map(|it| format!(" ({})", variant_name(it))));
    let subject = if rule == NOT_ACTED_ON { about.clone() } else { problem.subject_text() };
    let text = format!("{subject} {what}{reason}");
    ((rule, about), text)
}

/// Reports each problem when it has lasted long enough, when it gets more severe, and when it is resolved.
#[derive(Default)]
pub(super) struct AlertTracker {
    stages: BTreeMap<AlertKey, AlertState>,
    resolved: BTreeMap<AlertKey, (Mono, Notice)>,
}

enum AlertState {
    Pending {
        since: Mono,
    },
    /// The alert fired under an earlier leader, and this leader has not found its problem yet.
    Inherited {
        since: Mono,
        notice: Notice,
    },
    Firing(Notice),
}

impl AlertState {
    fn notice(&self) -> Option<&Notice> {
        match self {
            AlertState::Pending { .. } => None,
            AlertState::Inherited { notice, .. } | AlertState::Firing(notice) => Some(notice),
        }
    }
}

fn firing(((name, _), about): AlertKey, (severity, text): (Severity, String), at: Wall) -> Notice {
    Notice { name, status: NoticeStatus::Firing, about, at, text, severity }
}

impl AlertTracker {
    /// Takes over an earlier leader's alerts, except those unknown to this software release.
    pub(super) fn inherit<'a>(alerts: impl Iterator<Item = &'a Alert>, now: Now) -> AlertTracker {
        let stage = |alert: &Alert| {
            let mut rules = RULES.iter().map(|(rule, ..)| *rule).chain([INSTANCE_DOWN, OTHER]);
            let key = (rules.find(|(name, _)| *name == alert.name)?, alert.about.clone());
            let notice = firing(key.clone(), (alert.severity, alert.text.clone()), now.wall);
            Some((key, AlertState::Inherited { since: now.mono, notice }))
        };
        AlertTracker { stages: alerts.filter_map(stage).collect(), resolved: BTreeMap::new() }
    }

    pub(super) fn changes(&mut self, found: ActiveProblems, now: Now) -> Vec<Notice> {
        let mut notices = vec![];
        self.resolved.retain(|_, (since, _)| now.mono.since(*since) < RESOLVED_FOR);
        let is_gone = |key: &AlertKey, stage: &mut AlertState| {
            let may_show = matches!(stage, AlertState::Inherited { since, .. } if now.mono.since(*since) < INHERITED_FOR);
            !may_show && !found.contains_key(key)
        };
        for (key, stage) in self.stages.extract_if(.., is_gone) {
            let Some(old) = stage.notice() else { continue };
            let text = format!("resolved: {}", old.text.split(';').next().unwrap_or_default());
            let notice = Notice { status: NoticeStatus::Resolved, at: now.wall, text, ..old.clone() };
            self.resolved.insert(key, (now.mono, notice.clone()));
            notices.push(notice);
        }
        for (key, (severity, text)) in found {
            let stage = self.stages.entry(key.clone()).or_insert(AlertState::Pending { since: now.mono });
            let ((_, delay), _) = key;
            let is_due = match stage {
                AlertState::Pending { since } => now.mono.since(*since) >= delay,
                // Notify again: the earlier leader's notice may have been lost with its queue.
                AlertState::Inherited { .. } => true,
                AlertState::Firing(notice) => severity > notice.severity,
            };
            if is_due {
                self.resolved.remove(&key);
                // Never lower the severity: it is a label, so a different value would create another alert.
                let severity = stage.notice().map_or(severity, |old| old.severity.max(severity));
                let notice = firing(key, (severity, text), now.wall);
                *stage = AlertState::Firing(notice.clone());
                notices.push(notice);
            }
        }
        notices
    }

    /// Returns the firing and the recently resolved alerts.
    pub(super) fn alerts(&self) -> Vec<Notice> {
        let resolved = self.resolved.values().map(|(_, notice)| notice);
        self.stages.values().filter_map(AlertState::notice).chain(resolved).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{ClusterFixture, healthy, mid_failover, name};
    use policies::query::problems::{Impact, MemberFacts, MemberSummary, problems};
    use policies::{
        Cause, Command, Coverage, DeviceCheck, Evidence, FenceFault, FenceFinding, FenceReadiness, Step,
        Verdict,
    };

    #[test]
    fn a_problem_is_reported_once_if_it_lasts_and_once_when_it_ends() {
        let mut problems = AlertTracker::default();
        let (firing, resolved) = (Some(NoticeStatus::Firing), Some(NoticeStatus::Resolved));
        let (election, outage) = (
            [(0, true, None), (2, false, None)],
            [
                (10, true, None),
                (24, true, None),
                (25, true, firing),
                (90, true, None),
                (91, false, resolved),
                (92, false, None),
            ],
        );
        for (second, is_leaderless, expected) in election.into_iter().chain(outage) {
            let now = Now { mono: Mono(second * 1000), wall: Wall(0) };
            let changes = problems
                .changes(of_member(MemberId(1), || "m1".to_owned(), is_leaderless, &[], now.wall), now);
            assert_eq!(changes.first().map(|notice| notice.status), expected, "at {second} s");
        }
    }

    #[test]
    fn a_new_leader_goes_on_with_the_alerts_of_the_last() {
        let at = |second: u64| Now { mono: Mono(second * 1000), wall: Wall(0) };
        let (severity, text) = (Severity::Warning, "broken; mend it".to_owned());
        let alert = |name: &str, about: &str| Alert {
            name: name.into(),
            about: about.into(),
            severity,
            text: text.clone(),
        };
        let recorded = [alert(OTHER.0, "a"), alert(OTHER.0, "b"), alert("HaOfAnotherRelease", "c")];
        let mut problems = AlertTracker::inherit(recorded.iter(), at(0));
        let brief = |notices: Vec<Notice>| {
            Vec::from_iter(notices.iter().map(|it| format!("{} {}", it.about, variant_name(&it.status))))
                .join(", ")
        };
        for (second, found, changes, alerts) in [
            (0, None, "", "a firing, b firing"),
            (60, Some(severity), "a firing", "a firing, b firing"),
            (61, Some(Severity::Critical), "a firing", "a firing, b firing"),
            (300, Some(severity), "b resolved", "a firing, b resolved"),
            (301, None, "a resolved", "a resolved, b resolved"),
            (600, Some(severity), "", "a resolved"),
            (601, None, "", ""),
        ] {
            let found =
                ActiveProblems::from_iter(found.map(|it| ((OTHER, "a".to_owned()), (it, text.clone()))));
            assert_eq!(brief(problems.changes(found, at(second))), changes, "at {second} s");
            assert_eq!(brief(problems.alerts()), alerts, "at {second} s");
        }
    }

    #[test]
    fn a_user_s_expiry_is_not_resolved_by_the_end_of_its_access() {
        let mut fixture = healthy();
        let (role, credential, end) =
            (crate::security::auth::Role::Reader, crate::security::auth::credential_of(""), Wall(1 << 42));
        let (by, until) = (String::new(), Some(end));
        let user = policies::model::access::User { role, project: None, credential, by, at: Wall(0), until };
        std::sync::Arc::make_mut(&mut fixture.state.access).users.insert(name("ci"), user);
        for (now, is_reported) in [(end.0 - 8 * 86_400_000, false), (end.0 - 1, true), (end.0 * 2, true)] {
            fixture.view.at = Wall(now);
            assert_eq!(found(&fixture, &[]).contains("HaUserExpiring user/ci"), is_reported, "at {now}");
        }
    }

    fn found(fixture: &ClusterFixture, members: &[u64]) -> String {
        let all = members
            .iter()
            .map(|id| MemberSummary { id: MemberId(*id), is_voter: true, level: None })
            .collect();
        let members = MemberFacts { all, faults: vec![] };
        let found = of_cluster(&problems(&fixture.state, &fixture.view, &Coverage::default(), &members));
        assert!(!found.values().any(|(_, text)| text.contains('@')), "it quotes a device: {found:?}");
        Vec::from_iter(found.keys().map(|((rule, _), about)| format!("{rule} {about}"))).join(", ")
    }

    #[test]
    fn the_leader_finds_what_is_wrong_and_quotes_no_device() {
        let (mut fixture, mut failing) = (healthy(), mid_failover());
        let findings = vec![FenceFinding::blocking(FenceFault::Unreachable, "@all")];
        let levels = [DeviceCheck { findings, ..DeviceCheck::default() }].into();
        failing.view.nodes.values_mut().next().unwrap().fence =
            Some(FenceReadiness { levels, ..FenceReadiness::default() });
        // m3 reported long ago, m4 never.
        assert_eq!(
            found(&failing, &[1, 2, 3, 4]),
            "HaFailoverStuck failover/f9, HaInstanceDown instance/web, HaMemberDown member/m3, HaMemberDown member/m4, \
             HaNodeUnfenceable node/n1"
        );
        fixture.view = failing.view;
        assert_eq!(found(&fixture, &[1]), "HaAgentSilent node/n1, HaNodeUnfenceable node/n1");
        let (verdict, evidence) = (Verdict::Failed(Cause::Silent), Evidence::default());
        fixture.apply_step(8, Step::Judge { node: name("n1"), verdict, evidence });
        assert_eq!(
            found(&fixture, &[1]),
            "HaFailedNodeNotActedOn node/n1, HaInstanceDown instance/web, HaNodeUnfenceable node/n1"
        );
        fixture.apply(
            9,
            "admin",
            Command::Maintain { node: name("n1"), reason: Some("fans".into()), until: None },
        );
        assert_eq!(found(&fixture, &[1]), "");
    }

    #[test]
    fn a_failed_or_unknown_service_is_reported_except_in_maintenance() {
        let mut fixture = crate::fixture::held();
        assert_eq!(found(&fixture, &[]), "");
        fixture.service(9, "n1", policies::ServiceState::Failed { why: "@all".into() });
        assert_eq!(found(&fixture, &[]), "HaInstanceDown instance/orders, HaServiceFailed instance/orders");
        fixture.apply_step(10, Step::HolderSilent { node: name("n1") });
        assert_eq!(found(&fixture, &[]), "HaInstanceDown instance/orders, HaServiceUnknown instance/orders");
        let maintain = Command::Maintain { node: name("n1"), reason: Some("upgrade".into()), until: None };
        fixture.apply(11, "admin", maintain);
        assert_eq!(found(&fixture, &[]), "");
    }

    /// Serde's error names every variant, so a new code cannot be left out.
    fn all_codes() -> Vec<ProblemCode> {
        let error = serde_json::from_value::<ProblemCode>("?".into()).unwrap_err().to_string();
        let names = error.split_once("expected one of").unwrap().1.split('`').skip(1).step_by(2);
        names.map(|name| serde_json::from_value(name.into()).unwrap()).collect()
    }

    #[test]
    fn severity_and_impact_decide_on_the_alerts_of_every_code() {
        let alerts = |code, severity, impact| {
            let problem = Problem { code, severity, impact, ..Problem::power_on_only(&name("web")) };
            let found = of_cluster(&[problem]).into_iter().map(|((rule, _), (severity, _))| (rule, severity));
            found.partition::<Vec<_>, _>(|(rule, _)| *rule == INSTANCE_DOWN)
        };
        let impacts = [None, Some(Impact::Unprotected), Some(Impact::ServiceDown), Some(Impact::Down)];
        let codes = all_codes();
        assert!(codes.contains(&ProblemCode::NotActing) && codes.contains(&ProblemCode::LossUncovered));

        for (code, impact) in codes.into_iter().flat_map(|code| impacts.map(|impact| (code, impact))) {
            assert_eq!(alerts(code, Severity::Info, impact), (vec![], vec![]), "{code:?}");

            for severity in [Severity::Warning, Severity::Critical] {
                let (outages, own) = alerts(code, severity, impact);
                let outage =
                    impact.is_some_and(Impact::is_down).then_some((INSTANCE_DOWN, Severity::Critical));
                assert_eq!(outages, Vec::from_iter(outage), "{code:?}, {impact:?}");

                let expected = (!UNREPORTED.contains(&code)).then_some(severity);
                assert_eq!(own.first().map(|(_, severity)| *severity), expected, "{code:?}");
            }
        }

        let down = impacts.into_iter().flatten().filter(|it| it.is_down()).map(|it| variant_name(&it));
        let down = Vec::from_iter(down).join("|");
        let selector = format!("ha_problem{{impact=~\"{down}\",severity!=\"info\"}}");
        assert!(include_str!("../../../../docs/alerts.yml").contains(&selector), "{selector}");
    }

    #[test]
    fn names_delays_and_codes_are_those_of_the_alert_rules() {
        let rules = include_str!("../../../../docs/alerts.yml");
        let codes = |(name, lasting): AlertRule| {
            let rule = rules.split("- alert: ").find(|rule| rule.lines().next() == Some(name)).expect(name);
            let delay = rule.lines().find_map(|line| line.trim().strip_prefix("for: ")).unwrap_or("0s");
            assert_eq!(delay.parse::<Millis>().unwrap(), lasting, "{name}");
            let codes = rule.split_once("ha_problem{code").and_then(|(_, rest)| rest.split('"').nth(1));
            BTreeSet::from_iter(codes.into_iter().flat_map(|it| it.split('|')).map(str::to_owned))
        };
        assert_eq!(codes(NO_LEADER), [variant_name(&ProblemCode::NotActing)].into());
        for rule in [CERTIFICATE, INSTANCE_DOWN] {
            assert_eq!(codes(rule), BTreeSet::new());
        }
        for (rule, own, _) in RULES {
            assert_eq!(codes(rule), own.iter().map(variant_name).collect(), "{}", rule.0);
        }
        let known = RULES.iter().flat_map(|(_, codes, _)| *codes).chain(&UNREPORTED);
        assert_eq!(codes(OTHER), known.map(variant_name).collect());
    }
}
