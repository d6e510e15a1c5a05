use super::search::SearchQuery;
use super::*;
use crate::fixture::{ClusterFixture, configured_node, healthy, mid_failover, name};
use policies::query::problems::{MemberFault, ProblemCode};
use policies::{Cause, Command, Documents, Event, Evidence, Level, MemberId, Step, Verdict, Wall};
use serde_json::{Value, json};

fn dashboard(fixture: &ClusterFixture) -> Dashboard {
    with_faults(fixture, vec![])
}

fn with_faults(fixture: &ClusterFixture, faults: Vec<MemberFault>) -> Dashboard {
    let view = Arc::new(fixture.view.clone());
    Dashboard::for_cluster(&Arc::new(Assessment::new(fixture.state.clone(), view, vec![], faults)))
}

fn problems(fixture: &ClusterFixture) -> Value {
    all_problems(fixture).into_iter().filter(|it| it["problem"] != "untold").collect()
}

fn all_problems(fixture: &ClusterFixture) -> Vec<Value> {
    let summary = serde_json::to_value(dashboard(fixture).summary()).unwrap();
    let all = summary["problems"].as_array().unwrap().iter();
    all.filter(|it| it["problem"] != "loss_uncovered").cloned().collect()
}

#[test]
fn untold_instances_are_one_problem() {
    let problems = all_problems(&larger());
    let untold =
        Vec::from_iter(problems.iter().filter(|it| it["problem"] == "untold").map(|it| &it["count"]));
    assert_eq!(untold, [7]);
}

#[test]
fn a_failed_service_is_a_problem_although_its_node_runs() {
    let mut fixture = crate::fixture::held();
    assert_eq!(all_problems(&fixture), [Value::Null; 0]);
    fixture.service(9, "n1", policies::ServiceState::Failed { why: "exit status 1".into() });
    assert_eq!(dashboard(&fixture).instances[0].condition, RowCondition::ServiceDown);
    let problem = &problems(&fixture)[0];
    assert_eq!(
        (&problem["problem"], &problem["text"]),
        (&json!("service_failed"), &json!("service failed: exit status 1"))
    );
}

#[test]
fn a_start_that_takes_long_shows_as_an_outage() {
    let mut fixture = crate::fixture::held();
    fixture.service(9, "n1", policies::ServiceState::Starting { trouble: None });
    fixture.view.at = Wall(0);
    assert_eq!(dashboard(&fixture).instances[0].condition, RowCondition::ServiceStarting);

    fixture.view.at = crate::fixture::NOW;
    assert_eq!(dashboard(&fixture).instances[0].condition, RowCondition::ServiceDown);
}

fn fail(fixture: &mut ClusterFixture, node: &str, reason: Waiting) {
    let (verdict, evidence) = (Verdict::Failed(Cause::Silent), Evidence { dead: 2, ..Evidence::default() });
    fixture.apply_step(60, Step::Judge { node: name(node), verdict, evidence });
    fixture.apply_step(60, Step::Withhold { node: name(node), instance: None, why: reason });
}

fn hold() -> Waiting {
    Waiting::Hold { place: "the cluster".into(), failed: 2, max: 1, common: None }
}

/// Adds to the base cluster (`web` on n1, spares n2 and n3) the nodes n4 to n9 in one rack, running `app4` to `app9` of the tenant
/// `shop`.
fn larger() -> ClusterFixture {
    let mut fixture = healthy();
    let mut documents = Documents::default();
    for number in 4..=9 {
        let mut node = configured_node(number);
        node.domains.insert("rack".into(), "big".into());
        documents.nodes.push(node);
        let instance = format!("name = 'app{number}'\nnode = 'n{number}'\ntenant = 'shop'\npolicy = 'quick'");
        documents.instances.push(toml::from_str(&instance).unwrap());
    }
    fixture.apply(5, "admin", Command::ApplyInventory(Box::new(documents)));
    for number in 4..=9 {
        let (verdict, evidence) = (Verdict::Healthy, Evidence::default());
        fixture.apply_step(6, Step::Judge { node: name(&format!("n{number}")), verdict, evidence });
    }
    fixture
}

#[test]
fn a_stuck_failover_is_one_problem_and_not_three() {
    let mut fixture = mid_failover();
    fixture.view.members.clear();
    let problems = problems(&fixture);
    assert_eq!(problems.as_array().unwrap().len(), 1, "{problems}");
    assert_eq!(
        (&problems[0]["code"], &problems[0]["severity"]),
        (&json!("failover_stuck"), &json!("critical"))
    );
    assert_eq!(
        problems[0]["about"],
        json!([{ "subject": "failover/f9", "instance": "web", "node": "n1", "failover": 9, "member": null }])
    );
}

#[test]
fn an_instance_whose_planned_move_is_stuck_before_its_first_step_is_not_down() {
    let mut fixture = mid_failover();
    let condition = |fixture: &ClusterFixture| {
        let dashboard = dashboard(fixture);
        let web = dashboard.instances.iter().find(|it| it.name == name("web"));
        web.unwrap().condition
    };
    assert_eq!(condition(&fixture), RowCondition::Down);

    fixture.state.nodes.get_mut(&name("n1")).unwrap().verdict = Verdict::Healthy;
    let plan = fixture.state.plans.get_mut(&policies::PlanId(9)).unwrap();
    plan.decision.cause = Cause::Ordered;
    plan.phase = policies::Phase::Reserved;
    plan.intents.clear();
    assert_eq!(condition(&fixture), RowCondition::Moving);

    let node = fixture.state.nodes.get_mut(&name("n1")).unwrap();
    node.verdict = Verdict::Failed(Cause::Silent);
    node.judged = fixture.view.at;
    assert_eq!(condition(&fixture), RowCondition::Down, "its node has failed while the move waited");
}

#[test]
fn nodes_that_are_down_for_one_reason_are_one_problem_with_what_they_share() {
    let mut fixture = larger();
    assert_eq!(problems(&fixture), json!([]));
    ["n5", "n7"].into_iter().for_each(|node| fail(&mut fixture, node, hold()));
    let down = &problems(&fixture)[0];
    assert_eq!(
        (&down["code"], &down["count"], &down["common"]),
        (&json!("down"), &json!(2), &json!(["rack/big"]))
    );
    assert_eq!((&down["reason"]["code"], &down["reason"]["values"]["max"]), (&json!("hold"), &json!(1)));
}

#[test]
fn pages_hold_every_match_once_and_trouble_first() {
    let mut fixture = larger();
    fail(&mut fixture, "n8", hold());
    let (dashboard, mut seen) = (dashboard(&fixture), vec![]);
    let mut search = SearchQuery { q: "rack/big app".into(), limit: Some(4), ..SearchQuery::default() };
    for more in [true, false] {
        let page = dashboard.page(&dashboard.nodes, &search, Dashboard::node_row);
        assert_eq!((page.matched, page.next.is_some()), (6, more));
        seen.extend(page.rows.iter().map(|row| row.name.to_string()));
        search.after = page.next;
    }
    assert_eq!(seen, ["n8", "n4", "n5", "n6", "n7", "n9"]);
    let matched = |search| dashboard.page(&dashboard.nodes, &search, Dashboard::node_row).matched;
    assert_eq!(matched(SearchQuery { state: Some(RowCondition::Down), ..SearchQuery::default() }), 1);
    assert_eq!(matched(SearchQuery { name: Some("n".into()), ..SearchQuery::default() }), 0);
    let racks: Vec<_> = dashboard
        .racks(&SearchQuery::default())
        .rows
        .into_iter()
        .map(|it| (it.name, it.rows.len()))
        .collect();
    assert_eq!(json!(racks), json!([["big", 6], ["r1", 1], ["r2", 1], ["r3", 1]]));
}

#[test]
fn a_problem_of_a_node_is_in_its_row_and_its_instances_and_makes_a_spare_unusable() {
    let mut fixture = larger();
    let usable = |fixture: &ClusterFixture| json!(dashboard(fixture).summary())["spares_usable"].take();
    assert_eq!(usable(&fixture), 1, "n3 is cordoned");
    let findings = vec![policies::FenceFinding::blocking(policies::FenceFault::Password, "RAKP 2")];
    let levels = [policies::DeviceCheck { findings, ..Default::default() }].into();
    let fence = policies::FenceReadiness { levels, ..Default::default() };
    for node in ["n2", "n7"] {
        fixture.view.nodes.entry(name(node)).or_default().fence = Some(fence.clone());
    }
    assert_eq!(usable(&fixture), 0);
    let (all, search) = (dashboard(&fixture), SearchQuery::default());
    let nodes = json!(all.page(&all.nodes, &search, Dashboard::node_row));
    let first = Vec::from_iter(
        (0..3).map(|at| &nodes["rows"][at]).map(|it| json!([it["name"], it["problems"][0]["problem"]])),
    );
    assert_eq!(json!(first), json!([["n2", "unfenceable"], ["n7", "unfenceable"], ["n1", null]]));
    assert_eq!(nodes["rows"][0]["fixes"], json!([policies::FenceFault::Password.fix()]));
    let search = SearchQuery { name: Some("app7".into()), ..search };
    let row =
        |it: &Dashboard| json!(it.page(&it.instances, &search, Dashboard::instance_row))["rows"][0].take();
    assert_eq!(row(&all)["problems"][0]["problem"], "unfenceable");
    assert!(!row(&all.for_tenant(&name("shop"))).to_string().contains("RAKP"));
}

#[test]
fn a_spare_is_unusable_as_soon_as_its_bmc_is_silent_or_a_port_is_missing() {
    let mut fixture = healthy();
    fixture.view.nodes.entry(name("n2")).or_default().power = Some((None, policies::Millis(0)));
    let port = fixture.state.nodes[&name("n3")].node.ports[0].clone();
    let (check, finding) =
        (Arc::new(policies::Check::Port(port)), policies::Finding::Absent("no such port".into()));
    let (age, lasting) = Default::default();
    fixture.view.checks = [policies::CheckResult { check, finding, age, lasting }].into_iter().collect();
    let all = dashboard(&fixture);
    assert_eq!(json!(all.summary())["spares_usable"], 0);
    let page = json!(all.page(&all.nodes, &SearchQuery::default(), Dashboard::node_row));
    assert_eq!(page["rows"][0]["problems"][0]["text"], "its BMC does not answer");
    assert_eq!(page["rows"][1]["problems"][0]["problem"], "device_fault");

    let status = all.facts().status(vec![], None, all.assessment.problems(), usize::MAX).problems.unwrap();
    let listed = status.iter().filter(|it| it.code == "device_fault").map(|it| it.line.about.as_str());
    assert_eq!(Vec::from_iter(listed), ["node/n2", "node/n3"]);
}

#[test]
fn what_a_spare_lacks_is_a_list() {
    let mut fixture = crate::fixture::held();
    let lacks = ["a.service is missing; install it", "user db is missing; add it"].map(String::from).to_vec();
    let prepared =
        [(name("orders"), policies::SpareReadiness { lacks: lacks.clone(), warnings: vec![] })].into();
    fixture.report(9, "n2", policies::HolderStatus { prepared, ..Default::default() });
    assert_eq!(problems(&fixture)[0]["lacks"], json!({ "n2": lacks }));

    fixture.apply(10, "admin", Command::Cordon { node: name("n2"), on: true, reason: None });
    assert_eq!(problems(&fixture)[0]["lacks"], json!({ "n2": ["cordoned"] }));
}

#[test]
fn a_tenant_learns_that_it_is_protected_and_not_by_what() {
    let mut fixture = larger();
    fail(
        &mut fixture,
        "n4",
        Waiting::NoFittingSpare { missing: [(name("n2"), "kept for web".into())].into() },
    );
    let own = dashboard(&fixture).for_tenant(&name("shop"));
    let page =
        serde_json::to_value(own.page(&own.instances, &SearchQuery::default(), Dashboard::instance_row))
            .unwrap();
    assert_eq!(page["counts"], json!({ "down": 1, "running": 5 }));
    assert_eq!(page["rows"][0]["reasons"][0]["code"], "no_fitting_spare");
    assert_eq!((&page["rows"][0]["protected"], &page["rows"][1]["protected"]), (&json!(false), &json!(true)));
    for other in ["web", "n1", "n2", "n3"] {
        assert!(!page.to_string().contains(other), "{other}: {page}");
    }
}

#[test]
fn a_refusal_keeps_its_evidence_after_the_node_is_back() {
    let mut fixture = healthy();
    fail(&mut fixture, "n1", hold());
    fixture.apply_step(
        61,
        Step::Withhold {
            node: name("n1"),
            instance: None,
            why: Waiting::NoFittingSpare { missing: [].into() },
        },
    );
    fixture.apply(62, "admin", Command::Note { text: "no action taken on n1: a note".into() });
    assert_eq!(refusals::records(&fixture.events)[0].end, None);
    fixture.apply_step(
        70,
        Step::Judge { node: name("n1"), verdict: Verdict::Healthy, evidence: Evidence::default() },
    );
    let [record] = &refusals::records(&fixture.events)[..] else { panic!("{:?}", fixture.events) };
    let reasons = |record: &refusals::RefusalRecord| {
        Vec::from_iter(record.reasons.iter().map(|it| it.reason.text.clone()))
    };
    assert_eq!(reasons(record), [hold().to_string(), "no spare left".to_owned()]);
    assert_eq!((&*record.id, &json!(record.evidence)["dead"]), ("9-n1", &json!(2)));
    // The format stored by release f055d52.
    let stored = |it: &Event| json!({ "index": it.index, "at": it.at, "about": it.about, "text": it.text });
    let old: Vec<Event> = serde_json::from_value(fixture.events.iter().map(stored).collect()).unwrap();
    let [old] = &refusals::records(&old)[..] else { panic!("{old:?}") };
    assert_eq!((reasons(old), &old.verdict, old.end.is_some()), (reasons(record), &record.verdict, true));
    assert!(record.verdict.as_ref().unwrap().starts_with("n1 is judged failed"));
    assert!(record.end.as_ref().unwrap().text.starts_with("n1 is judged healthy"));
}

#[test]
fn a_failover_ends_a_refusal() {
    let (mut held, moved) = (healthy(), mid_failover());
    fail(&mut held, "n1", hold());
    held.events.extend(moved.events.into_iter().filter(|event| event.text.starts_with("failover f9")));
    assert_eq!(refusals::records(&held.events)[0].end.as_ref().unwrap().index.0, 9);
}

#[test]
fn a_refusal_lists_the_gates_behind_the_first_closed_one_too() {
    let mut fixture = healthy();
    fixture.state.policies.get_mut(&name("quick")).unwrap().policy.acting.mode = policies::Mode::Shadow;
    fail(&mut fixture, "n1", hold());
    let gates = refusals::records(&fixture.events)[0].reasons[0].gates.clone();
    let gates = json!(gates);
    let open =
        Vec::from_iter(gates.as_array().unwrap().iter().map(|it| format!("{} {}", it["name"], it["open"])));
    assert_eq!(
        open.join(", ").replace('"', ""),
        "armed true, maintenance true, hold false, fences_in_flight true, fences_per10_min null, starting null, spare null, mode false"
    );
}

#[test]
fn numbers_in_names_sort_by_their_value() {
    let mut names = ["web-10", "web", "web-3b", "web-3", "é2", "db-2-10", "db-2-9", "db-11-1"];
    names.sort_by_key(|name| natural_sort_key(name));
    assert_eq!(names, ["db-2-9", "db-2-10", "db-11-1", "web", "web-3", "web-3b", "web-10", "é2"]);
}

#[test]
fn unverified_records_and_members_concerns_are_problems() {
    let mut fixture = healthy();
    fixture.state.level = Level::PROOFS;
    fixture.apply(5, "restore", Command::MarkUnverified { reason: "restored".into() });
    let (text, next) =
        crate::api::views::member_issues::describe(MemberId(2), &raft_store::MemberIssue::OldCopy);
    let old_copy = MemberFault { id: MemberId(2), code: ProblemCode::MemberFault, text, next };
    let problems =
        serde_json::to_value(with_faults(&fixture, vec![old_copy]).summary()).unwrap()["problems"].take();
    let [unverified, member, ..] = &problems.as_array().unwrap()[..] else { panic!("{problems}") };
    assert_eq!((&unverified["code"], &unverified["orders"]), (&json!("unverified"), &json!([])));
    assert_eq!((&member["code"], &member["about"][0]["member"]), (&json!("member"), &json!(2)));
    assert!(member["next"].as_str().unwrap().starts_with("start every other voter"));
}

#[test]
fn the_console_lists_what_the_status_lists() {
    let mut fixture = mid_failover();
    let (by, until) = (String::new(), Some(policies::Wall(fixture.view.at.0 + 86_400_000)));
    let (role, credential) = (crate::security::auth::Role::Reader, crate::security::auth::credential_of(""));
    let user =
        policies::model::access::User { role, project: None, credential, by, at: policies::Wall(0), until };
    Arc::make_mut(&mut fixture.state.access).users.insert(name("anna"), user);
    let dashboard = dashboard(&fixture);
    let status =
        dashboard.facts().status(vec![], None, dashboard.assessment.problems(), usize::MAX).problems.unwrap();
    let status =
        Vec::from_iter(status.iter().map(|it| json!([it.code, it.line.about, it.line.what, it.line.next])));
    let console = all_problems(&fixture).into_iter();
    let console = console.map(|it| json!([it["problem"], it["about"][0]["subject"], it["text"], it["next"]]));
    assert_eq!(Vec::from_iter(console), status);
    assert!(status.iter().any(|it| it[1] == "user/anna"), "{status:?}");
}

#[test]
fn an_instance_that_is_starting_needs_nobody() {
    let mut fixture = healthy();
    fixture.state.level = Level::PROOFS;
    let (pause, reason) = (policies::Pause::Starting, "mains are back".into());
    fixture.apply(5, "admin", Command::Pause { node: name("n1"), pause, reason, until: None });
    let starting = &problems(&fixture)[0];
    assert_eq!((&starting["code"], &starting["severity"]), (&json!("starting"), &json!("info")));
}

fn node_row(fixture: &ClusterFixture, node: &str) -> Value {
    let dashboard = dashboard(fixture);
    let entry = dashboard.nodes.iter().find(|it| it.name.as_str() == node).unwrap();
    serde_json::to_value(dashboard.node_row(entry)).unwrap()
}

#[test]
fn a_shared_node_lists_each_instance_with_its_spare() {
    let fixture = crate::fixture::shared();
    let running = |name| json!({ "name": name, "condition": "running", "spare": "n2" });

    let row = node_row(&fixture, "n1");
    assert_eq!(row["instances"], json!([running("mail"), running("mqtt")]));
    assert_eq!((&row["instance"], &row["spare"]), (&json!("mail"), &json!("n2")));

    let summary = serde_json::to_value(dashboard(&fixture).summary()).unwrap();
    assert_eq!((&summary["spares_busy"], &summary["covered"]), (&json!(2), &json!(3)));
}

#[test]
fn a_move_is_no_condition_of_the_neighbours_on_either_node() {
    let mut fixture = crate::fixture::shared();
    let order = Command::Move { instance: name("mail"), to: None, reason: "load".into(), ends_users: false };
    fixture.apply(59, "admin", order);
    fixture.begin_move(60, "mail", "n2");

    let conditions =
        dashboard(&fixture).instances.iter().map(|it| (it.name.to_string(), it.condition)).collect();
    let (moving, running) = (RowCondition::Moving, RowCondition::Running);
    let expected =
        [("mail", moving), ("mqtt", running), ("web", running)].map(|(name, it)| (name.to_owned(), it));
    assert_eq!(BTreeMap::from(expected), conditions);
    assert_eq!(node_row(&fixture, "n2")["instances"][1]["name"], "mail");
}

#[test]
fn each_instance_of_a_node_has_its_own_refusal() {
    let mut fixture = crate::fixture::shared();
    fixture.withhold_both();

    let records = refusals::records(&fixture.events);
    let codes = Vec::from_iter(records.iter().flat_map(|it| &it.reasons).map(|it| it.reason.code.as_str()));
    assert_eq!((records.len(), codes), (2, vec!["no_fitting_spare", "approval"]));

    let dashboard = dashboard(&fixture);
    let mqtt = dashboard.instances.iter().find(|it| it.name.as_str() == "mqtt").unwrap();
    assert!(matches!(dashboard.blockers(mqtt)[0], Waiting::NoFittingSpare { .. }));
}
