//! Tests of the metrics, and of the docs, alerts and dashboard that refer to them.

use super::*;
use crate::fixture::{healthy, mid_failover};
use crate::security::expiry::Validity;
use policies::query::problems;
use policies::*;

pub(super) fn text(metrics: &Metrics, state: &ClusterState) -> String {
    let replicated = [(MemberId(2), LogIndex(7))].into();
    let progress = LogProgress { last: Some(LogIndex(9)), replicated, ..LogProgress::default() };
    let leader = Some(MemberId(1));
    let losses =
        [("rack/r1".to_owned(), Loss { spares: [("web".parse().unwrap(), None)].into(), ..Loss::default() })];
    let findings = vec![FenceFinding::blocking(FenceFault::Password, "no")];
    let levels = [DeviceCheck { findings, ..DeviceCheck::default() }].into();
    let fences = [("n1".parse().unwrap(), FenceReadiness { levels, ..FenceReadiness::default() })].into();
    let coverage = &Coverage { losses: losses.into(), fences, ..Coverage::default() };
    let (me, progress) = (MemberId(1), &progress);
    let all =
        [1, 2, 3].map(|id| problems::MemberSummary { id: MemberId(id), is_voter: true, level: None }).into();
    let mut view = mid_failover().view;
    view.nodes.extend(detection::tests::view().nodes);
    let (view, members) = (&view, &MemberFacts { all, faults: vec![] });
    let problems = problems::problems(state, view, coverage, members);
    metrics
        .text(ScrapeContext {
            view,
            members,
            state,
            me,
            leader,
            progress,
            coverage: Some(coverage),
            problems: &problems,
        })
        .unwrap()
}

#[test]
fn an_empty_cluster_shows_its_gauges() {
    let metrics = Metrics::new("demo", MemberId(1)).unwrap();
    let text = text(&metrics, &ClusterState::default());
    for line in [
        "ha_armed 0",
        "ha_nodes_unfenceable 1",
        "ha_node_fence_fault{fault=\"password\",impact=\"unfenceable\",node=\"n1\"} 1",
        "ha_raft_behind_entries{member=\"2\"} 2",
        "ha_raft_is_leader 1",
        "ha_nodes{state=\"spare\"} 0",
        "ha_failover_in_progress 0",
        "ha_instances_uncovered 0",
        "ha_losses_uncovered{kind=\"rack\"} 1",
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
    }
    assert!(text.contains("ha_build_info{cluster=\"demo\",member=\"1\",version="));
}

#[test]
fn unknown_methods_share_a_series() {
    let metrics = Metrics::new("demo", MemberId(1)).unwrap();
    for method in ["GET", "get", "BREW"] {
        metrics.request_served(method, "/boot", 405, Duration::ZERO);
    }
    let text = text(&metrics, &ClusterState::default());
    assert!(text.contains(r#"method="GET",route="/boot"} 1"#), "{text}");
    assert!(text.contains(r#"method="other",route="/boot"} 2"#), "{text}");
}

#[test]
fn what_happened_is_counted_by_its_words() {
    let metrics = Metrics::new("demo", MemberId(1)).unwrap();
    let node: NodeId = "n1".parse().unwrap();
    let done = Outcome::Done(Confirmation::On);
    metrics.effect(&Action::PowerOn { node: node.clone() }, &done, Millis(300));
    metrics.heartbeats([("accepted", 5)]);
    metrics.heartbeats([("accepted", 7)]);
    metrics.request_served("GET", "/v1/nodes/{name}", 200, Duration::from_millis(2));
    let step = Step::Withhold { node, instance: None, why: Waiting::FencesInFlight { now: 1, max: 1 } };
    let command = Command::Lead { leader: LeaderEpoch(1), step };
    metrics.applied(&Proposal { at: Wall(0), by: "member/m1".into(), command }, &ClusterState::default());
    let text = text(&metrics, &ClusterState::default());
    for line in [
        "ha_effects_total{action=\"power_on\",result=\"done\"} 1",
        "ha_effect_duration_seconds_bucket{action=\"power_on\",le=\"0.5\"} 1",
        "ha_heartbeats_total{result=\"accepted\"} 7",
        "ha_guard_blocks_total{guard=\"fences_in_flight\"} 1",
        "ha_decisions_total{decision=\"withheld\"} 1",
        "ha_api_requests_total{code=\"200\",method=\"GET\",route=\"/v1/nodes/{name}\"} 1",
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
    }
}

#[test]
fn every_name_follows_the_conventions() {
    let metrics = Metrics::new("demo", MemberId(1)).unwrap();
    metrics.proposed("applied", Duration::from_millis(1));
    metrics.heartbeats([("accepted", 1)]);
    for line in text(&metrics, &ClusterState::default()).lines().filter(|line| line.starts_with("# TYPE ")) {
        let tokens: Vec<&str> = line.split(' ').collect();
        let (name, kind) = (tokens[2], tokens[3]);
        assert!(name.starts_with("ha_"), "{name}");
        assert_eq!(kind == "counter", name.ends_with("_total"), "{name}");
        assert_eq!(kind == "histogram", name.ends_with("_duration_seconds"), "{name}");
    }
}

/// Renders every metric family at least once, with its labels.
pub(super) fn everything() -> String {
    let metrics = Metrics::new("demo", MemberId(1)).unwrap();
    let mut state = ClusterState::default();
    let node: Node = toml::from_str("name = \"n1\"\ncapabilities = { cpus = 64 }").unwrap();
    let documents = Documents { nodes: vec![node], ..Documents::default() };
    let n1: NodeId = "n1".parse().unwrap();
    let maintain = Command::Maintain { node: n1.clone(), reason: Some("fans".into()), until: None };
    let took_over = Command::TookOver { member: MemberId(1), boot: BootId(1) };
    let lead = |step| Command::Lead { leader: LeaderEpoch(3), step };
    let verdict = Verdict::Failed(Cause::Silent);
    let judge = lead(Step::Judge { node: n1.clone(), verdict, evidence: Evidence::default() });
    let withhold = lead(Step::Withhold { node: n1.clone(), instance: None, why: Waiting::NothingToMove });
    let found = Box::new(Capabilities { cpus: Some(32), ..Capabilities::default() });
    let discover = lead(Step::Discover { node: n1.clone(), found });
    let describe = Command::ApplyInventory(Box::new(documents));
    let health = policies::HardwareHealth { severity: policies::HealthSeverity::Warning, causes: [].into() };
    let (raise, sicken) = (
        lead(Step::Raise { level: policies::Level::NEWEST }),
        lead(Step::Health { node: n1.clone(), health }),
    );
    let commands = [describe, maintain, took_over, judge, withhold, discover, raise, sicken];
    for (index, command) in (1..).zip(commands) {
        let proposal = Proposal { at: Wall(0), by: "test".into(), command };
        state.apply(LogIndex(index), &proposal).unwrap();
        metrics.applied(&proposal, &state);
    }
    let stage = DrillStage::Ended { result: DrillResult::Passed(String::new()), at: Wall(0) };
    let drill = Drill { id: LogIndex(7), order: Order::default(), start_max: Millis(0), stage };
    state.nodes.get_mut(&n1).unwrap().drill = Some(Box::new(drill));
    metrics.effect(&Action::PowerOn { node: n1 }, &Outcome::Done(Confirmation::On), Millis(300));
    metrics.heartbeats([("accepted", 1)]);
    metrics.replies([("sent", 1)]);
    metrics.flight(&FlightStats::default());
    metrics.drift([(&"gone".parse().unwrap(), 7)]);
    metrics.drift([(&"cloud".parse().unwrap(), 2)]);
    metrics.proposed("applied", Duration::from_millis(1));
    metrics.request_served("GET", "/v1/status", 200, Duration::from_millis(2));
    metrics.failovers.with_label_values(&["done"]).inc();
    metrics.cut_again.with_label_values(&["n1"]).inc();
    metrics.phase_seconds.with_label_values(&["fencing"]).observe(1.0);
    metrics.health.certificates(&[Validity { name: "ca".into(), from: Wall(0), until: Wall(0) }]);
    let (calm, failing) = (healthy().state, mid_failover().state);
    state.nodes.insert(
        "n2".parse().unwrap(),
        calm.nodes.iter().next().map(|(name, record)| (name.clone(), record.clone())).unwrap().1,
    );
    (state.instances, state.plans) = (calm.instances, failing.plans);
    let (by, until) = (String::new(), Some(Wall(u64::MAX)));
    let (role, credential) = (crate::security::auth::Role::Reader, crate::security::auth::credential_of(""));
    let user = policies::model::access::User { role, project: None, credential, by, at: Wall(0), until };
    std::sync::Arc::make_mut(&mut state.access).users.insert("anna".parse().unwrap(), user);
    let held = crate::fixture::held().state.instances;
    state.instances.extend(held.iter().map(|(name, record)| (name.clone(), record.clone())));
    state.plans.values_mut().for_each(|plan| plan.phase = Phase::Done);
    text(&metrics, &state)
}

#[test]
fn members_agents_placements_and_failovers_are_shown() {
    let metrics = Metrics::new("demo", MemberId(1)).unwrap();
    let text = text(&metrics, &healthy().state)
        + &text(&metrics, &mid_failover().state)
        + &text(&metrics, &crate::fixture::held().state);
    for line in [
        r#"ha_service_condition{condition="running",name="orders",node="n1"} 1"#,
        r#"ha_failover_total{result="failed"} 0"#,
        r#"ha_problem{about="failover/f9",code="failover_stuck",impact="down",name="web",node="n1",reason="",severity="critical"} 1"#,
        r#"ha_member_up{member="2"} 1"#,
        r#"ha_member_up{member="3"} 0"#,
        r#"ha_agent_silent{node="n1"} 1"#,
        r#"ha_instance_info{name="web",node="n1",policy="quick"} 1"#,
        r#"ha_failover_start_timestamp_seconds{node="n1",trigger="failure"} 1795411260"#,
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
    }
}

#[test]
fn a_failover_is_counted_as_stuck_once() {
    let metrics = Metrics::new("demo", MemberId(1)).unwrap();
    for reason in ["no answer", "refused"] {
        metrics.applied_step(
            &Step::MarkStuck { plan: PlanId(9), why: Some(reason.into()) },
            &mid_failover().state,
        );
    }
    assert_eq!(metrics.failovers.with_label_values(&["stuck"]).get(), 1);
}

#[test]
fn a_restart_does_not_count_old_entries_again() {
    let metrics = Metrics::new("demo", MemberId(1)).unwrap().counting_after(LogIndex(7));
    let command =
        Command::Lead { leader: LeaderEpoch(1), step: Step::CutAgain { node: "n1".parse().unwrap() } };
    let (proposal, mut state) = (Proposal { at: Wall(0), by: "test".into(), command }, healthy().state);
    for index in 6..=8 {
        state.applied = LogIndex(index);
        metrics.applied(&proposal, &state);
    }
    assert_eq!(metrics.cut_again.with_label_values(&["n1"]).get(), 1);
}

#[test]
fn alerts_and_dashboard_ask_for_metrics_that_exist() {
    let text = everything();
    let docs = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
    let rules =
        ["alerts.yml", "dashboard.json"].map(|file| std::fs::read_to_string(docs.join(file)).unwrap());
    let rules = rules.concat();
    let tokens = rules.lines().filter(|line| line.contains("expr"));
    let tokens = tokens.flat_map(|line| line.split(|c: char| c != '_' && !c.is_ascii_alphanumeric()));
    let names: Vec<&str> = tokens.filter(|word| word.starts_with("ha_")).collect();
    assert!(names.len() >= 8, "{names:?}");
    for name in names {
        assert!(text.lines().any(|line| line.split([' ', '{']).next() == Some(name)), "{name}");
    }
}

#[test]
fn the_reference_lists_every_metric() {
    let text = everything();
    let mut found = String::new();
    for line in text.lines() {
        let Some((name, help)) = line.strip_prefix("# HELP ").and_then(|rest| rest.split_once(' ')) else {
            continue;
        };
        let kind = text.lines().find_map(|line| line.strip_prefix(&format!("# TYPE {name} "))).unwrap();
        let is_its = |line: &&str| line.starts_with(name) && !line.starts_with('#');
        let sample = text.lines().find(is_its).unwrap();
        let labels = sample
            .split_once('{')
            .and_then(|(_, rest)| rest.rsplit_once('}'))
            .map_or("", |(labels, _)| labels);
        let labels = labels.split("\",").filter_map(|label| label.split_once('=')).map(|(label, _)| label);
        let labels: Vec<&str> = labels.filter(|label| *label != "le").collect();
        let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
        // The page says how a name gives the kind; `every_name_follows_the_conventions` checks the same for a fresh registry.
        let by_name = [("_total", "counter"), ("_duration_seconds", "histogram"), ("", "gauge")];
        assert_eq!(by_name.iter().find(|(end, _)| name.ends_with(end)).unwrap().1, kind, "{name}");
        found.push_str(&format!("- `{name}{labels}`: {help}\n"));
    }
    test_support::manual::assert_section("metrics.md", "metrics", &found);
}

#[test]
fn a_node_with_several_instances_repeats_no_series() {
    let mut fixture = crate::fixture::shared();
    fixture.withhold_both();
    let text = text(&Metrics::new("demo", MemberId(1)).unwrap(), &fixture.state);

    let series = Vec::from_iter(
        text.lines().filter(|it| !it.starts_with('#')).filter_map(|it| Some(it.rsplit_once(' ')?.0)),
    );
    assert_eq!(std::collections::BTreeSet::from_iter(&series).len(), series.len(), "{text}");
    for line in [
        r#"ha_node_withheld{node="n1",reason="approval"} 1"#,
        r#"ha_node_withheld{node="n1",reason="no_fitting_spare"} 1"#,
        r#"ha_nodes{state="active"} 2"#,
        r#"ha_nodes{state="spare"} 0"#,
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
    }
}
