//! Tests the screens of nodes that run several services.

use super::tests::{golden, screen, status_alone};
use super::*;
use crate::fixture::*;
use ha_api::types::NodeLine;
use policies::*;
use std::sync::Arc;
use supervisor::api::views::explain::explain;

fn screens(fixture: &ClusterFixture) -> String {
    let (facts, screen) = (fixture.facts(), &screen());
    [
        status(&status_alone(fixture), screen),
        nodes(&facts.nodes(), screen),
        spares(&facts.spares(&spare_uses(&fixture.state, &fixture.view)), screen),
        node(&facts.node(&name("n1")).unwrap(), screen),
        instance(&facts.instance(&name("mail")).unwrap(), screen),
        explanation(&explain(facts, "n1").unwrap(), screen),
    ]
    .join("\n----\n")
}

#[test]
fn a_pair_without_an_empty_spare_is_protected_and_shows_all_its_instances() {
    let fixture = shared();
    let (code, text) = check(&status_alone(&fixture));
    assert!(code == 0 && text.starts_with("OK - PROTECTED: 3 of 3"), "{text}");

    golden("shared", &screens(&fixture));
}

#[test]
fn each_instance_of_a_failed_node_shows_its_own_reason() {
    let mut fixture = shared();
    fixture.withhold_both();
    golden("shared_failed", &screens(&fixture));

    let explained = explanation(&explain(fixture.facts(), "mqtt").unwrap(), &screen());
    assert!(explained.contains("it is full") && !explained.contains("approv"), "{explained}");
}

#[test]
fn a_node_is_explained_with_every_failover_that_runs_on_it() {
    let mut fixture = shared();
    let (reason, shutdown) = ("patch".into(), Millis::secs(60));
    fixture.apply(59, "admin", Command::Drain { node: name("n1"), reason, shutdown, ends_users: false });
    fixture.begin_move(60, "mail", "n2");
    fixture.begin_move(61, "mqtt", "n2");

    let explained = explanation(&explain(fixture.facts(), "n1").unwrap(), &screen());
    assert!(
        explained.contains("move mail from n1") && explained.contains("move mqtt from n1"),
        "{explained}"
    );
    let target = node(&fixture.facts().node(&name("n2")).unwrap(), &screen());
    assert!(target.contains("3 of 4 taken"), "{target}");
}

#[test]
fn an_older_member_s_single_instance_is_listed() {
    let line = NodeLine { instances: vec![], ..shared().facts().nodes().remove(0) };
    assert!(nodes(&[line], &screen()).contains(" mail "));
}

#[test]
fn an_instance_that_is_away_says_how_it_gets_home() {
    let mut fixture = shared();
    let shown =
        |fixture: &ClusterFixture| instance(&fixture.facts().instance(&name("mail")).unwrap(), &screen());
    let command = "hactl instance move mail --to n2";

    let mail = fixture.state.instances.get_mut(&name("mail")).unwrap();
    Arc::make_mut(&mut mail.instance).home = Some(name("n2"));
    let policy = mail.policy.clone();
    assert!(
        shown(&fixture).contains("n2; it does not return by itself") && shown(&fixture).contains(command)
    );

    fixture.state.policies.get_mut(&policy).unwrap().policy.services.return_after = Some(Millis::secs(600));
    assert!(shown(&fixture).contains("n2; it returns by itself") && !shown(&fixture).contains(command));

    for (by, words) in [("anna".into(), "its return is suspended"), (Actor::Cluster, "is not repeated")] {
        let order = Order { by, reason: "load".into(), at: NOW, ..Order::default() };
        fixture.state.instances.get_mut(&name("mail")).unwrap().stays_away = Some(Box::new(order));
        assert!(shown(&fixture).contains(words) && shown(&fixture).contains(command), "{}", shown(&fixture));
    }
}
