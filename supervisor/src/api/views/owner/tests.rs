//! The tenant's part of the state. `tests/all/owners.rs` reads every route as an owner.

use super::*;
use crate::api::views::explain::{ExplainError, explain};
use crate::api::views::facts::Facts;
use crate::fixture::{mid_failover, name};

/// `web` belongs to shop and moves from n1 to n2; `db` belongs to bank and runs on n3.
pub(crate) fn two_tenants() -> (ClusterState, View) {
    let fixture = mid_failover();
    let (mut state, mut view) = (fixture.state, fixture.view);
    let web = state.instances.get_mut(&name::<InstanceId>("web")).unwrap();
    Arc::make_mut(&mut web.instance).tenant = Some(name("shop"));
    let mut db = web.clone();
    let described = Arc::make_mut(&mut db.instance);
    (described.name, described.tenant, described.volumes) = (name("db"), Some(name("bank")), vec![]);
    (described.node, db.node) = (name("n3"), name("n3"));
    state.instances.insert(name("db"), db);
    let applies = &mut state.policies.get_mut(&name("quick")).unwrap().policy.applies;
    applies.tenants = [name("shop"), name("bank")].into();
    let missing = vec![(name("n3"), "it carries db".to_owned())];
    view.instances.insert(name("web"), vec![Waiting::NoFittingSpare { missing: missing.clone().into() }]);
    view.instances.insert(name("db"), vec![Waiting::NoFittingSpare { missing: missing.into() }]);
    (state, view)
}

#[test]
fn of_a_diagnosis_only_the_consoles_lines_are_shown_and_only_to_the_project_that_had_the_instance() {
    let (mut state, view) = two_tenants();
    let lines =
        ["incomplete: 10.1.0.1 is busy", "console, not connected: 10.1.0.1, last lines:", "root password"];
    let outcome = Outcome::Done(Confirmation::Diagnosed(lines.map(String::from).into()));
    for plan in state.plans.values_mut() {
        (plan.tenant, plan.intents[0].end) = (Some(name("shop")), Some((outcome.clone(), Wall(1))));
    }
    let reads_console = |state: &ClusterState, tenant| {
        let own = format!("{:?}", part(state, &view, &name(tenant)).0);
        assert!(!own.contains("10.1.0.1"), "{own}");
        own.contains("root password")
    };
    assert!(reads_console(&state, "shop"));

    let mut for_readers = state.clone();
    for_readers.hide_console_text();
    assert!(!reads_console(&for_readers, "shop"));

    state.instances.values_mut().for_each(|it| Arc::make_mut(&mut it.instance).tenant = Some(name("bank")));
    assert!(!reads_console(&state, "bank"));
}

#[test]
fn an_event_of_an_unlisted_kind_is_hidden() {
    let is_shown = |code: &str| {
        let written = serde_json::json!({ "index": 1, "at": 1, "about": [], "text": "", "code": code });
        event(&serde_json::from_value(written).unwrap()).is_some()
    };
    assert!(is_shown("started"));
    for code in ["", "dependency_tests_ordered", "of_a_later_release"] {
        assert!(!is_shown(code), "{code}");
    }
}

#[test]
fn the_part_of_a_tenant_has_nothing_of_another() {
    let (state, view) = two_tenants();
    let visible_json = |tenant: &str| {
        let (own, own_view) = part(&state, &view, &name(tenant));
        let own = serde_json::to_string(&own).unwrap();
        own + &serde_json::to_string(&own_view).unwrap()
    };
    let shop = visible_json("shop");
    for (other, is_there) in [("\"web\"", true), ("bank", false), ("db", false), ("n3", false)] {
        assert_eq!(shop.contains(other), is_there, "{other}: {shop}");
    }
    let bank = visible_json("bank");
    for other in ["web", "shop", "n1", "n2"] {
        assert!(!bank.contains(other), "{other}: {bank}");
    }
    let (nobody, nobody_view) = part(&state, &view, &name("nobody"));
    assert!(nobody.instances.is_empty() && nobody.nodes.is_empty() && nobody.plans.is_empty());
    assert!(nobody.policies.is_empty() && nobody_view.nodes.is_empty() && nobody_view.checks.is_empty());
}

#[test]
fn a_tenant_s_node_names_no_other_instance_that_its_holder_knows() {
    let (mut state, view) = two_tenants();
    let mut status = crate::fixture::holding(policies::ServiceState::Running, None, policies::Epoch(1));
    status.prepared.insert(name("payroll"), policies::SpareReadiness::default());
    status.strays.insert(name("payroll"), policies::Strays::default());
    let dependency = policies::Dependency::Volume { volume: name("payroll") };
    let (token, result) = (LogIndex(1), policies::DependencyResult::Works);
    status.tested.push(policies::DependencyReport { token, instance: name("payroll"), dependency, result });
    let volumes = status.holding.as_ref().unwrap().volumes.clone();
    let node = state.nodes.get_mut(&name("n1")).unwrap();
    node.holder = Some(Box::new(policies::HolderRecord {
        status,
        since: Wall(1),
        is_silent: false,
        in_maintenance: false,
        binding: None,
        is_outdated: false,
        had_inspection: false,
        is_interrupted: false,
        escalates_at: None,
        more_times: Default::default(),
    }));
    node.leftovers = Some(Box::new(policies::Leftovers { volumes, ..Default::default() }));
    let own = serde_json::to_string(&part(&state, &view, &name("shop")).0).unwrap();
    assert!(own.contains("holder") && !own.contains("payroll") && !own.contains("orders"), "{own}");
}

#[test]
fn a_tenant_does_not_learn_which_spares_test_its_fault() {
    let (mut state, mut view) = two_tenants();
    let (node, spare) = (name::<policies::NodeId>("n1"), name::<policies::NodeId>("n7"));
    let dependency = policies::Dependency::Volume { volume: name("vol-web") };

    let testers = Some([spare.clone()].into());
    let episode = FaultEpisode { token: LogIndex(1), since: Wall(1), testers, has_result: true };
    let dependencies = &mut state.instances.get_mut(&name::<InstanceId>("web")).unwrap().dependencies;
    dependencies.episode = Some(Box::new(episode));
    dependencies.left.push(policies::Departure { node: spare.clone(), at: Wall(1) });

    let why = format!("{spare} cannot test it");
    let unknown = Waiting::UnknownFault { node: node.clone(), dependency: dependency.clone(), why };
    view.instances.insert(
        name("web"),
        vec![unknown, Waiting::SharedFault { node, dependency, spare: Some(spare), replica_wait: None }],
    );

    let own = serde_json::to_string(&part(&state, &view, &name("shop"))).unwrap();
    assert!(own.contains("episode") && !own.contains("n7"), "{own}");
}

#[test]
fn answers_are_made_of_the_part() {
    let (state, view) = two_tenants();
    let (own, own_view) = part(&state, &view, &name("shop"));
    let facts = Facts { state: &own, view: &own_view, now: Wall(0) };
    assert_eq!(facts.instances().len(), 1);
    assert_eq!(facts.instances()[0].waiting, ["no spare left"]);
    let plan = *own.plans.keys().next().unwrap();
    assert_eq!(facts.failover(plan).unwrap().plan.decision.runners_up, []);
    assert_eq!(facts.effective_policy(&name("web")).unwrap().detail.instances, 1);
    assert!(explain(facts, "web").is_ok() && explain(facts, &format!("{plan}")).is_ok());
    for other in ["db", "n2", "n3", "nothing"] {
        assert_eq!(explain(facts, other), Err(ExplainError::NotFound(other.to_owned())));
    }
}

#[test]
fn a_tenant_sees_all_its_instances_on_a_node_and_nothing_of_another_s() {
    let mut fixture = crate::fixture::shared();
    let mut status = fixture.all_running("n1");
    status.holdings_mut().for_each(|it| it.stale = Some("iscsiadm at 192.0.2.20 hangs".into()));
    fixture.report(9, "n1", status);
    fixture.withhold_both();

    for (instance, tenant) in [("mail", "shop"), ("mqtt", "shop"), ("web", "bank")] {
        let record = fixture.state.instances.get_mut(&name(instance)).unwrap();
        Arc::make_mut(&mut record.instance).tenant = Some(name(tenant));
    }
    let mail = fixture.state.instances.get_mut(&name("mail")).unwrap();
    Arc::make_mut(&mut mail.instance).apart_from = [name("web")].into();

    let (own, view) = part(&fixture.state, &fixture.view, &name("shop"));
    assert_eq!(own.nodes[&name::<NodeId>("n1")].holdings().count(), 2);
    let facts = Facts { state: &own, view: &view, now: Wall(0) };
    assert_eq!(facts.instance(&name("mail")).unwrap().neighbours, [name::<InstanceId>("mqtt")]);

    let text = serde_json::to_string(&own).unwrap();
    for hidden in ["\"web\"", "192.0.2.20", "it is full"] {
        assert!(!text.contains(hidden), "{hidden} is in {text}");
    }
}
