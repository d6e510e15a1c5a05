//! Tests the screens of a held instance: one that consists of addresses, mounts and units.

use super::tests::{golden, screen, status_alone};
use super::*;
use crate::fixture::*;
use policies::*;
use supervisor::api::views::explain::explain;

fn status_text(fixture: &ClusterFixture) -> String {
    status(&status_alone(fixture), &screen())
}

#[test]
fn only_a_running_service_is_healthy_and_protected() {
    let reason = || "exit status 1".to_owned();
    for (state, word, headline) in [
        (ServiceState::Running, " healthy ", "PROTECTED: "),
        (ServiceState::Starting { trouble: None }, "service-starting", "STARTING: "),
        (ServiceState::Starting { trouble: Some(reason()) }, "service-starting", "SERVICE DOWN: "),
        (ServiceState::Restarting { why: reason() }, "service-restarting", "SERVICE DOWN: "),
        (ServiceState::Failed { why: reason() }, "service-failed", "SERVICE DOWN: "),
    ] {
        let mut fixture = held();
        fixture.service(9, "n1", state);
        let (list, status) = (instances(&fixture.facts().instances(), &screen()), status_text(&fixture));
        assert!(
            list.contains(word) && status.contains(word) && status.starts_with(headline),
            "{list}{status}"
        );
    }
    let mut fixture = held();
    fixture.apply_step(9, Step::HolderSilent { node: name("n1") });
    assert!(status_text(&fixture).starts_with("SERVICE UNKNOWN: "), "{}", status_text(&fixture));
}

#[test]
fn a_service_that_is_down_in_maintenance_is_planned_work() {
    let mut fixture = held();
    let maintain = Command::Maintain { node: name("n1"), reason: Some("fans".into()), until: None };
    fixture.apply(9, "admin", maintain);
    fixture.service(10, "n1", ServiceState::Failed { why: "exit status 1".to_owned() });

    let (code, text) = check(&status_alone(&fixture));
    assert!(code == 0 && text.starts_with("OK - DOWN FOR PLANNED WORK: orders; "), "{text}");
}

#[test]
fn a_service_without_its_link_is_critical_and_shows_which_part_fails() {
    let mut fixture = held();
    fixture.state.level = Level::INSPECTIONS;
    let (dependency, why) = (Dependency::Link { address: name("192.0.2.50") }, "eth1 has no carrier".into());
    let fault = DependencyFault {
        dependency,
        symptom: Symptom::Error,
        is_confirmed: true,
        is_intermittent: false,
        why,
    };
    let mut report = holding(ServiceState::Running, Some(Milestone::CheckPassed), Epoch(1));
    report.inspected = Some(LogIndex(0));
    report.holding.as_mut().unwrap().faults = vec![fault];
    fixture.report(9, "n1", report);

    let (code, text) = check(&status_alone(&fixture));
    let headline = "CRITICAL - SERVICE DOWN: orders; NOT PROTECTED: 0 of 1 instance can fail over | critical=1 warning=0";
    assert_eq!((code, text.lines().next()), (2, Some(headline)));

    let shown = instance(&fixture.facts().instance(&name("orders")).unwrap(), &screen());
    for line in [
        "Mounts       orders at /srv/orders - up",
        "Addresses    192.0.2.50/24 - failed: eth1 has no carrier",
    ] {
        assert!(shown.lines().any(|it| it == line), "{shown}");
    }
}

#[test]
fn the_reason_for_a_stuck_failover_is_given_once() {
    let mut fixture = mid_failover();
    let reason = fixture.view.plans[&PlanId(9)][0].to_string();
    fixture.apply_step(91, Step::MarkStuck { plan: PlanId(9), why: Some(reason.clone()) });

    let facts = fixture.facts();
    let shown = failover(&facts.failover(PlanId(9)).unwrap(), &screen());
    let explained = explanation(&explain(facts, "f9").unwrap(), &screen());
    for text in [status_text(&fixture), shown, explained] {
        assert_eq!(text.matches(&reason).count(), 1, "{text}");
    }
}

#[test]
fn a_stuck_failover_offers_the_orders_that_act_in_its_phase() {
    let mut fixture = mid_failover();
    fixture.state.level = Level::NEWEST;

    for (phase, expected) in [
        // A node without a fence device waits for the confirmation in this phase.
        (Phase::Reserved, vec!["failover cancel", "confirm-off"]),
        (Phase::Fencing, vec!["confirm-off", "failover abort"]),
        (Phase::Moving, vec!["failover abort"]),
    ] {
        let plan = fixture.state.plans.get_mut(&PlanId(9)).unwrap();
        plan.phase = phase;
        plan.intents.clear();
        let shown = failover(&fixture.facts().failover(PlanId(9)).unwrap(), &screen());

        let mut offered = vec!["failover cancel", "confirm-off", "failover abort"];
        offered.retain(|order| shown.contains(order));
        assert_eq!(offered, expected, "{shown}");
    }
}

#[test]
fn a_stuck_failover_promises_no_power_off_while_the_records_are_unverified() {
    let mut fixture = mid_failover();
    fixture.state.level = Level::NEWEST;
    fixture.state.verification = Verification::Due(fixture.state.armed.order.clone());

    let shown = failover(&fixture.facts().failover(PlanId(9)).unwrap(), &screen());
    assert!(shown.contains("hactl verify") && shown.contains("end it: hactl failover abort"), "{shown}");
}

#[test]
fn a_stuck_failover_of_an_older_member_has_a_next_step() {
    let detail = mid_failover().facts().failover(PlanId(9)).unwrap();
    let older = ha_api::types::FailoverDetail { can_abort: true, next_steps: vec![], ..detail };

    let shown = failover(&older, &screen());
    assert!(shown.contains("see `hactl status`") && shown.contains("abort f9"), "{shown}");
}

#[test]
fn a_failed_service_and_a_spare_that_lacks_something() {
    let mut fixture = held();
    let spare_list = |fixture: &ClusterFixture| {
        spares(&fixture.facts().spares(&spare_uses(&fixture.state, &fixture.view)), &screen())
    };
    let ready = spare_list(&fixture);
    fixture.service(9, "n1", ServiceState::Failed { why: "postgresql.service: exit status 1".into() });
    let lacks = vec!["postgresql.service is not installed".to_owned()];
    let prepared = [(name("orders"), SpareReadiness { lacks, warnings: vec![] })].into();
    fixture.report(10, "n2", HolderStatus { prepared, ..HolderStatus::default() });
    let facts = fixture.facts();
    let screens = [
        status_text(&fixture),
        instance(&facts.instance(&name("orders")).unwrap(), &screen()),
        explanation(&explain(facts, "orders").unwrap(), &screen()),
        node(&facts.node(&name("n2")).unwrap(), &screen()),
        ready,
        spare_list(&fixture),
        coverage(&Coverage::of(&fixture.state, &fixture.view), &screen()),
    ];
    golden("service_failed", &screens.join("\n"));
}

#[test]
fn a_node_shows_the_version_of_its_holder() {
    let mut fixture = held();
    fixture.state.level = Level::NEWEST;
    let version = Some("0.12.3".to_owned().try_into().unwrap());
    fixture.report(10, "n2", HolderStatus { version, ..HolderStatus::default() });

    let shown = node(&fixture.facts().node(&name("n2")).unwrap(), &screen());
    assert!(shown.lines().any(|it| it == "Version      ha-agent 0.12.3"), "{shown}");
}

#[test]
fn a_clean_move_shows_its_milestones_and_no_fence() {
    let mut fixture = moved();
    fixture.finish_move();
    fixture.service(68, "n2", ServiceState::Running);
    let (facts, id) = (fixture.facts(), fixture.last_plan().id);
    let text = failover(&facts.failover(id).unwrap(), &screen())
        + "\n"
        + &explanation(&explain(facts, &id.to_string()).unwrap(), &screen());
    assert!(["fenc", "shut", "power"].iter().all(|word| !text.contains(word)), "{text}");
    golden("service_moved", &text);
}

#[test]
fn lint_notes_an_isolation_that_cannot_stand_alone() {
    let mut fixture = held();
    let mut notes = |after| {
        fixture.state.policies.get_mut(&name("quick")).unwrap().policy.fencing.isolation_alone = after;
        let facts = fixture.facts();
        isolation_notes(&Coverage::of(facts.state, facts.view), &facts.policies(), &facts.instances())
    };
    assert_eq!(notes(After::Never), [""; 0]);
    let found = notes(After::Time(Millis::secs(30)));
    assert!(
        matches!(&found[..], [note] if note.contains("policy quick does not apply to orders")),
        "{found:?}"
    );
}

#[test]
fn lint_recommends_to_move_a_failed_service() {
    let mut fixture = held();
    let mut notes = |moves| {
        fixture.state.policies.get_mut(&name("quick")).unwrap().policy.services.moves = moves;
        let facts = fixture.facts();
        move_notes(&Coverage::of(facts.state, facts.view), &facts.policies(), &facts.instances())
    };

    assert_eq!(notes(true), [""; 0]);
    let found = notes(false);
    assert!(
        matches!(&found[..], [note] if note.contains("policy set quick services.move=true")),
        "{found:?}"
    );
}
