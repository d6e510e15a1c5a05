use super::*;
use crate::fixture::{mid_failover, name};
use crate::tasks::notices::problems::key_of;
use policies::model::report::ReportChange;
use policies::query::problems::{Impact, ProblemCode, ProblemSubject};
use policies::{Command, Level, LogIndex, Phase, PlanId, Proposal};

/// A leader that scans once a second, and commits each report that is due.
struct Leader {
    state: ClusterState,
    reporter: Reporter,
    began: Wall,
    second: u64,
}

impl Leader {
    /// `web` is failing over from n1 to n2.
    fn new() -> Leader {
        let state = ClusterState { level: Level::APPROVALS, ..mid_failover().state };
        let began = state.plans[&PlanId(9)].at;
        Leader { state, reporter: Reporter::default(), began, second: 0 }
    }

    fn now(&self) -> Now {
        Now { mono: Mono(self.second * 1000), wall: Wall(self.began.0 + self.second * 1000) }
    }

    fn end_failover(&mut self) {
        let at = self.now().wall;
        let plan = self.state.plans.get_mut(&PlanId(9)).unwrap();
        (plan.phase, plan.stuck) = (Phase::Done, None);
        plan.entered.push((Phase::Done, at));
    }

    /// Returns each report as `SECOND: TITLE`, with the seconds counted from this call.
    fn scan_for(&mut self, seconds: u64, problems: &[Problem], firing: &[&Problem]) -> Vec<String> {
        let firing = BTreeSet::from_iter(firing.iter().map(|it| key_of(it)));

        let mut reports = vec![];
        for second in 1..=seconds {
            self.second += 1;
            let scan = Scan { state: &self.state, problems, firing: &firing, now: self.now() };
            let Some(DueReport { record, .. }) = self.reporter.due(&scan) else { continue };

            reports.push(format!("{second}: {}", record.title));
            let command = Command::Report(ReportChange::Issue(Box::new(record)));
            let proposal = Proposal { at: self.now().wall, by: "m1".into(), command };
            self.state.apply(LogIndex(self.state.applied.0 + 1), &proposal).unwrap();
        }
        reports
    }
}

fn of_node(code: ProblemCode, node: &str) -> Problem {
    let subject = ProblemSubject::Node(name(node));
    let problem = Problem::power_on_only(&name("web"));
    Problem { code, subject, text: "is unwell".to_owned(), node: Some(name(node)), instance: None, ..problem }
}

fn unprotected(severity: Severity) -> Problem {
    let problem = Problem::power_on_only(&name("web"));
    Problem { code: ProblemCode::Unprotected, severity, impact: Some(Impact::Unprotected), ..problem }
}

const NONE: [&str; 0] = [];

#[test]
fn a_failover_costs_one_report_and_its_repair_another() {
    let mut leader = Leader::new();
    let problems = [of_node(ProblemCode::Quarantined, "n1"), unprotected(Severity::Warning)];
    assert_eq!(leader.scan_for(10, &problems, &[]), NONE);

    leader.end_failover();
    assert_eq!(leader.scan_for(60, &problems, &[]), ["5: failover of web to n1; web is not protected"]);
    assert_eq!(
        leader.scan_for(900, &problems, &[&problems[0], &problems[1]]),
        NONE,
        "the alerts add nothing"
    );
    assert_eq!(
        leader.scan_for(900, &[unprotected(Severity::Info)], &[]),
        NONE,
        "the server is in maintenance"
    );
    assert_eq!(leader.scan_for(900, &[], &[]), ["20: all is well again"]);
}

#[test]
fn a_new_leader_reports_what_the_last_has_not_and_takes_time_to_find_the_problems() {
    let mut leader = Leader::new();
    leader.end_failover();
    let problems = [unprotected(Severity::Warning)];
    assert_eq!(leader.scan_for(2, &problems, &[]), NONE);

    leader.reporter = Reporter::default();
    assert_eq!(leader.scan_for(10, &problems, &[]).len(), 1);

    leader.reporter = Reporter::default();
    assert_eq!(leader.scan_for(400, &[], &[]), ["301: all is well again"]);
}

#[test]
fn a_lasting_problem_elsewhere_hides_neither_a_new_one_nor_its_end() {
    let mut leader = Leader::new();
    let both = [of_node(ProblemCode::HardwareFault, "n7"), of_node(ProblemCode::HardwareFault, "n8")];
    let (lasting, passing) = (&both[0], &both[1]);
    assert_eq!(leader.scan_for(10, &both[..1], &[lasting]), ["1: node/n7: is unwell"]);

    assert_eq!(leader.scan_for(100, &both, &[lasting, passing]), ["51: node/n8: is unwell"]);
    assert_eq!(leader.scan_for(100, &both[..1], &[lasting]), ["20: partly resolved; 1 other problem open"]);
    assert_eq!(leader.scan_for(100, &both, &[lasting, passing]), ["1: node/n8: is unwell"]);
}

#[test]
fn each_outage_and_its_end_are_reported_while_the_instance_stays_unprotected() {
    let mut leader = Leader::new();
    let exposed = unprotected(Severity::Warning);
    let down = Problem { impact: Some(Impact::ServiceDown), ..unprotected(Severity::Critical) };
    let both = [down.clone(), exposed.clone()];
    assert_eq!(leader.scan_for(100, &both[1..], &[&exposed]), ["1: web is not protected"]);

    for _ in 0..2 {
        assert_eq!(leader.scan_for(100, &both, &[&down, &exposed]), ["1: web is down"]);
        assert_eq!(leader.scan_for(100, &both[1..], &[&exposed]).len(), 1);
    }
    assert_eq!(leader.scan_for(100, &[], &[]), ["20: all is well again"]);
}

#[test]
fn the_end_of_an_outage_is_reported_before_the_rest_of_its_report_has_ended() {
    let mut leader = Leader::new();
    let down = Problem { impact: Some(Impact::ServiceDown), ..unprotected(Severity::Critical) };
    let both = [down.clone(), unprotected(Severity::Warning)];

    assert_eq!(leader.scan_for(100, &both, &[&down]), ["1: web is down"]);
    assert_eq!(leader.scan_for(100, &both[1..], &[]), ["20: web is no longer down"]);
}

#[test]
fn an_outage_does_not_end_by_a_maintenance_or_a_stop() {
    let down = Problem { impact: Some(Impact::ServiceDown), ..unprotected(Severity::Critical) };
    let in_maintenance = Problem { severity: Severity::Info, ..down.clone() };
    let stopped = Problem { code: ProblemCode::Stopped, impact: None, ..in_maintenance.clone() };

    for planned in [in_maintenance, stopped] {
        let mut leader = Leader::new();
        assert_eq!(leader.scan_for(100, std::slice::from_ref(&down), &[&down]), ["1: web is down"]);
        assert_eq!(leader.scan_for(100, &[planned], &[]), NONE);
        assert_eq!(leader.scan_for(100, &[], &[]), ["20: all is well again"]);
    }
}

#[test]
fn an_outage_that_another_report_has_only_mentioned_gets_its_own() {
    let down = Problem { impact: Some(Impact::ServiceDown), ..unprotected(Severity::Critical) };
    let both = [of_node(ProblemCode::HardwareFault, "n7"), down.clone()];

    let mut leader = Leader::new();
    assert_eq!(leader.scan_for(100, &both, &[&both[0]]), ["1: node/n7: is unwell"]);
    assert_eq!(leader.scan_for(100, &both, &[&both[0], &down]), ["1: web is down"]);

    let mut leader = Leader::new();
    assert_eq!(leader.scan_for(100, &both[..1], &[&both[0]]).len(), 1);
    assert_eq!(leader.scan_for(30, &both[1..], &[]), ["20: partly resolved; 1 other problem open"]);
    assert_eq!(leader.scan_for(30, &both[1..], &[&down]), ["1: web is down"]);
}

#[test]
fn a_problem_that_returns_or_gets_critical_is_news() {
    let mut leader = Leader::new();
    let both = [of_node(ProblemCode::HardwareFault, "n7"), of_node(ProblemCode::AgentSilent, "n7")];
    let firing = [&both[0], &both[1]];
    assert_eq!(leader.scan_for(100, &both, &firing).len(), 1);

    assert_eq!(leader.scan_for(100, &both[..1], &firing[..1]), NONE);
    assert_eq!(leader.scan_for(100, &both, &firing), ["1: node/n7: is unwell"]);

    let worse = [Problem { severity: Severity::Critical, ..both[0].clone() }, both[1].clone()];
    assert_eq!(leader.scan_for(100, &worse, &firing), ["1: node/n7: is unwell"]);
}

#[test]
fn all_is_well_follows_a_partial_recovery_even_if_the_rest_never_fires() {
    let mut leader = Leader::new();
    let both = [of_node(ProblemCode::HardwareFault, "n7"), of_node(ProblemCode::HardwareFault, "n8")];
    assert_eq!(leader.scan_for(10, &both[..1], &[&both[0]]).len(), 1);

    assert_eq!(leader.scan_for(30, &both[1..], &[]), ["20: partly resolved; 1 other problem open"]);
    assert_eq!(leader.scan_for(30, &[], &[]), ["20: all is well again"]);
}

#[test]
fn nothing_is_reported_until_every_member_is_upgraded_nor_long_afterwards() {
    let mut leader = Leader::new();
    leader.state.level = Level::INSPECTIONS;
    leader.end_failover();
    assert_eq!(leader.scan_for(200, &[], &[]), NONE);

    leader.state.level = Level::APPROVALS;
    leader.second += FAILOVER_AGE_MAX.0 / 1000;
    assert_eq!(leader.scan_for(200, &[], &[]), NONE);
}
