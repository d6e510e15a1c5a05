use super::*;
use crate::api::facts::Facts;
use crate::api::progress::{Progress, evacuation};
use crate::story::{NOW, Story, calm, held, moved, name};
use policies::{Command, Documents, LogIndex, ServiceState, Step};

fn facts(story: &Story) -> Facts<'_> {
    Facts { state: &story.state, view: &story.view, now: NOW }
}

fn problems(story: &Story) -> Vec<String> {
    facts(story).attention().iter().map(|it| format!("{}: {}", it.about, it.what)).collect()
}

fn progress(story: &Story) -> Progress {
    let plans = [facts(story).failover(story.last_plan().id).unwrap()];
    evacuation(LogIndex(0), &facts(story).instance(&name("orders")).unwrap(), &plans)
}

#[test]
fn a_start_needs_attention_only_if_it_has_trouble() {
    let mut story = held();
    story.service(9, "n1", ServiceState::Starting { trouble: None });
    assert_eq!((problems(&story).len(), ServiceCounts::of(&story.state).starting), (0, 1));
    story.service(10, "n1", ServiceState::Starting { trouble: Some("no route".into()) });
    assert_eq!(problems(&story), ["instance/orders: service starting: no route"]);
    assert_eq!(ServiceCounts::of(&story.state), ServiceCounts { down: 1, ..ServiceCounts::default() });
}

#[test]
fn a_silent_spare_and_leftovers_need_attention() {
    let mut story = held();
    story.leads(9, Step::HolderSilent { node: name("n2") });
    let mut instance = (*story.state.instances[&name::<InstanceId>("orders")].instance).clone();
    instance.addresses.clear();
    let documents = Documents { instances: vec![instance], ..Documents::default() };
    story.then(10, "admin", Command::Describe(Box::new(documents)));
    assert_eq!(
        problems(&story),
        [
            "node/n1: has not released address 192.0.2.50",
            "node/n2: its holder is silent, so it cannot take over a service"
        ]
    );
}

#[test]
fn an_untold_instance_is_a_warning_and_no_fault() {
    let warned =
        |story: &Story| facts(story).overview(Some(&Coverage::of(&story.state, &story.view)), None).warnings;
    assert!(matches!(&warned(&calm())[..], [it] if it.about == "instance/web" && it.what == UNTOLD));
    assert_eq!((problems(&calm()).len(), warned(&held()).len()), (0, 0));
}

#[test]
fn a_move_is_done_when_the_check_has_passed() {
    let mut story = moved();
    story.finish_move();
    let Progress::UnderWay(lines) = progress(&story) else { panic!("{:?}", progress(&story)) };
    assert_eq!(lines.last().unwrap(), "waiting for the check of orders (TCP port 5432)");
    story.service(70, "n2", ServiceState::Failed { why: "exit status 1".into() });
    assert!(matches!(progress(&story), Progress::Ended(_, why) if why.contains("failed: exit status 1")));
    story.service(80, "n2", ServiceState::Running);
    let Progress::Done(lines) = progress(&story) else { panic!("{:?}", progress(&story)) };
    let id = story.last_plan().id;
    let end = [
        format!("failover {id}: units started (after 5s)"),
        format!("failover {id}: done (after 5s)"),
        format!("failover {id}: check passed (after 20s)"),
        "orders runs on n2".to_owned(),
    ];
    assert!(lines.ends_with(&end), "{lines:?}");
}

#[test]
fn a_failover_that_has_failed_ends_the_wait_with_the_reason() {
    let mut story = moved();
    story.leads(70, Step::Fail { plan: story.last_plan().id, why: "exit status 1".into() });
    assert!(matches!(progress(&story), Progress::Ended(_, why) if why.contains("exit status 1")));
}

#[test]
fn a_node_that_was_fenced_from_a_shared_volume_only_needs_a_release() {
    let mut story = held();
    let decision = policies::Decision { shutdown: None, ..moved().last_plan().decision.clone() };
    story.then(9, "admin", Command::Evacuate { instance: name("orders"), reason: "smoke".into() });
    let plan = policies::PlanId(story.leads(10, Step::Begin(Box::new(decision))).0);
    let action = policies::Action::PowerOff { node: name("n1"), level: 0 };
    let token = story.leads(10, Step::Intend { plan, action });
    let seen = policies::Seen::OffTwice { already: false, took: policies::Millis(340) };
    story.leads(11, Step::Resolve { token, outcome: policies::Outcome::Done(seen) });
    story.leads(11, Step::Place { plan, tried: policies::Millis(0) });
    assert!(story.state.nodes[&name::<policies::NodeId>("n1")].must_stay_off());
    assert_eq!(problems(&story), ["node/n1: quarantined"]);
    assert!(facts(&story).next_step("node/n1").starts_with("once it is repaired"));
}
