//! What the first line of the status promises, and how screens look on a narrow colour terminal.

use super::tests::{golden, members, screen, status_of};
use super::*;
use crate::story::*;
use policies::*;
use supervisor::api::answers::{Members, Status};

/// `web` runs on n1, and n2 would take over.
fn covered(story: &Story) -> Status {
    let coverage =
        Coverage { instances: [(name("web"), Cover::Spare(name("n2")))].into(), ..Coverage::default() };
    let mut found = status_of(story);
    found.overview = Some(story.facts().overview(Some(&coverage), None));
    found.coverage.as_mut().unwrap().losses_uncovered.clear();
    found.members.truncate(2);
    found
}

#[test]
fn protected_is_said_only_if_nothing_stands_in_the_way() {
    let good = covered(&calm());
    golden("status_protected", &status(&good, &screen()));
    let learning = Status { members: members(), ..good.clone() };
    assert!(status(&learning, &screen()).starts_with("PROTECTED, with warnings: "));
    let spoilers: [fn(&mut Status); 7] = [
        |it| it.local = true,
        |it| it.armed.armed = false,
        |it| it.coverage = None,
        |it| it.not_acting = Some("just elected".into()),
        |it| it.not_judging = Some("deaf".into()),
        |it| it.overview = covered(&mid_failover()).overview,
        |it| {
            it.overview = None;
            it.coverage.as_mut().unwrap().instances_uncovered = vec![name("web")];
        },
    ];
    for spoil in spoilers {
        let mut found = good.clone();
        spoil(&mut found);
        let text = status(&found, &screen());
        assert!(text.starts_with("NOT PROTECTED: ") && text.contains("Next:"), "{text}");
        assert!(!text.contains("Nothing needs attention"), "{text}");
    }
}

#[test]
fn an_untold_instance_is_not_protected_in_silence() {
    let story = calm();
    let instances = [(name("web"), Cover::Spare(name("n2")))].into();
    let untold = Coverage { instances, untold: [name("web")].into(), ..Coverage::default() };
    let overview = Some(story.facts().overview(Some(&untold), None));
    let text = status(&Status { overview, ..covered(&story) }, &screen());
    assert!(text.starts_with("PROTECTED, with warnings") && text.contains("docs/services.md"), "{text}");
}

#[test]
fn a_last_resort_spare_and_a_coming_hold_have_a_next_step() {
    let story = calm();
    let hold = Waiting::WouldHold { place: "the cluster".into(), max: 1, failed: vec!["n3".into()] };
    let coverage = Coverage {
        instances: [(name("web"), Cover::Uncovered(hold))].into(),
        last_resorts: [(name("web"), LastResort { spare: name("n2"), risk: Risk::DrillFailed })].into(),
        ..Coverage::default()
    };
    let attention = supervisor::api::overview::last_resorts(&coverage).collect();
    let text = status(&Status { attention, ..covered(&story) }, &screen());
    assert!(text.starts_with("PROTECTED, with warnings") && text.contains("hactl spare drill n2"), "{text}");
    let overview = Some(story.facts().overview(Some(&coverage), None));
    let text = status(&Status { overview, ..covered(&story) }, &screen());
    assert!(text.starts_with("NOT PROTECTED") && text.contains("hactl node maintenance on"), "{text}");
}

#[test]
fn of_many_instances_the_unprotected_come_first_and_a_finished_failover_stays_in_sight() {
    let mut story = mid_failover();
    story.state.plans.get_mut(&PlanId(9)).unwrap().phase = Phase::Done;
    let record =
        InstanceRecord { node: name("n3"), ..story.state.instances[&name::<InstanceId>("web")].clone() };
    story.state.instances.extend((10..30).map(|it| (name(&format!("db-{it}")), record.clone())));
    golden("status_many", &status(&Status { failovers: vec![], ..covered(&story) }, &screen()));
}

#[test]
fn screens_fit_80_columns_and_colours_move_nothing() {
    let mut story = mid_failover();
    story.view.nodes.entry(name("n2")).or_default().waiting = vec![Waiting::NeverHeard];
    let facts = story.facts();
    let all = |colour| {
        let screen = &Screen { colour, width: Some(80), ..screen() };
        [
            status(&status_of(&story), screen),
            nodes(&facts.nodes(), screen),
            instances(&facts.instances(), screen),
            spares(&facts.spares(&spare_uses(facts.state, facts.view)), screen),
            super::members(&Members { answered_by: MemberId(1), members: members() }, screen),
            instance(&facts.instance(&name("web")).unwrap(), screen),
            failover(&facts.failover(PlanId(9)).unwrap(), screen),
            events(&story.events[story.events.len() - 2..], screen),
        ]
        .join("\n")
    };
    golden("narrow", &all(false));
    assert!(all(false).lines().all(|line| line.len() <= 80));
    assert_eq!(layout::uncoloured(&all(true)), all(false));
}
