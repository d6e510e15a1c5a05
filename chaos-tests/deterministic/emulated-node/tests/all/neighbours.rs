//! Several instances on one node: whatever happens to one, its neighbour is neither touched nor kept waiting.

use crate::rig::*;
use emulated_node::Fault;
use vocabulary::*;

/// A node that has got [`db`] first, and then [`web`].
fn shared_node() -> Rig {
    let mut rig = Rig::active();
    rig.follow(hold_all(&[db(), web()]));

    rig.expect_running(&db());
    rig.expect_running_among_others(&web());
    rig.outside.ended.clear();
    rig
}

fn beside_web(entry: Entry) -> HolderOrder {
    each([entry, to_hold(assignment(&web()))]).into()
}

fn names(rig: &Rig) -> Vec<&str> {
    rig.status().holdings().map(|it| it.instance.as_str()).collect()
}

/// Nothing happens to [`web`] in this time, and afterwards its crash is answered as promptly as ever.
#[track_caller]
fn expect_web_undisturbed(rig: &mut Rig, time: Millis) {
    let before = rig.holding_of(&web()).clone();
    rig.run_checking(time, |rig| {
        rig.expect_running_among_others(&web());
        assert_eq!((rig.holding_of(&web()), &rig.status().stale), (&before, &None));
    });
    assert!(rig.changes().iter().all(|it| !it.contains("web")), "{:?}", rig.changes());

    rig.crash(&unit(&web()));
    rig.run_for(Millis::secs(2));
    rig.expect_running_among_others(&web());
}

#[test]
fn holdings_are_listed_oldest_first_and_the_oldest_gives_the_epoch() {
    let mut rig = Rig::running(ServiceAssignment { epoch: Epoch(4), ..assignment(&web()) });
    let web_in = |epoch| to_hold(ServiceAssignment { epoch: Epoch(epoch), ..assignment(&web()) });

    rig.follow(each([web_in(4), to_hold(assignment(&db()))]).into());
    assert_eq!((names(&rig), rig.node.epoch()), (vec!["web", "db"], Epoch(4)));

    rig.restart_holder(false);
    rig.run_for(MOMENT);
    assert_eq!(names(&rig), ["web", "db"]);

    rig.follow(each([web_in(5), to_hold(assignment(&db()))]).into());
    assert_eq!((names(&rig), rig.node.epoch()), (vec!["db", "web"], Epoch(1)));
}

#[test]
fn ten_services_start_and_stop_in_the_time_of_one() {
    let times = |count: u64| {
        let services =
            Vec::from_iter((0..count).map(|n| service(&format!("s{n}"), &format!("192.0.2.{}", 60 + n))));
        let mut rig = Rig::spare();
        rig.outside.duration = Millis(300);

        let mut time_until = |order: HolderOrder, is_done: &dyn Fn(&HolderStatus) -> usize| {
            let (began, mut ended) = (rig.now, None);
            rig.order = Some(order);
            rig.run_checking(RETRIED, |rig| {
                ended = ended.or((is_done(rig.status()) == services.len()).then_some(rig.now));
            });
            ended.unwrap().0 - began.0
        };

        let running =
            |it: &HolderStatus| it.holdings().filter(|it| it.state == ServiceState::Running).count();
        let handovers = services.iter().zip(1..).map(|(it, token)| to_hand_over(it, LogIndex(token)));
        [
            time_until(hold_all(&services), &running),
            time_until(each(handovers).into(), &|it| it.releases().count()),
        ]
    };

    assert_eq!(times(10), times(1));
}

#[test]
fn one_is_handed_over_or_dropped_alone() {
    for (order, releases) in
        [(beside_web(to_hand_over(&db(), TOKEN)), vec![TOKEN]), (hold_all(&[web()]), vec![])]
    {
        let mut rig = shared_node();
        rig.order = Some(order);
        expect_web_undisturbed(&mut rig, MOMENT);

        assert_eq!((names(&rig), Vec::from_iter(rig.status().releases())), (vec!["web"], releases));
        assert!(!rig.uses_part_of(&db()));
        assert_eq!(rig.machine().permits, web().units.into_iter().collect());
    }
}

#[test]
fn one_is_restarted_alone() {
    let mut rig = shared_node();
    let restart = Some(Restart { token: LogIndex(9), unit: None });
    rig.order = Some(beside_web(to_hold(ServiceAssignment { restart, ..assignment(&db()) })));

    expect_web_undisturbed(&mut rig, RETRIED);
    assert!(rig.changes().contains(&"start db.service".to_owned()));
    rig.expect_running(&db());
}

#[test]
fn one_waits_alone() {
    let mut rig = Rig::active();
    rig.follow(beside_web(to_wait(&db())));

    rig.expect_running(&db());
    rig.expect_running_among_others(&web());
}

#[test]
fn a_long_check_holds_up_neither_the_start_nor_the_stop_of_a_neighbour() {
    let mut rig = Rig::spare();
    rig.add_fault_of(&db(), Fault::SlowCheck);
    rig.follow(hold_all(&[db(), web()]));

    rig.outside.ended.clear();
    expect_web_undisturbed(&mut rig, RETRIED);
    assert_eq!(rig.holding_of(&db()).obstacle, Some(Obstacle::FileSystemCheck));

    rig.follow(each([to_hold(assignment(&db())), to_hand_over(&web(), TOKEN)]).into());
    assert_eq!((names(&rig), rig.status().released), (vec!["db"], Some(TOKEN)));
}

#[test]
fn a_stop_that_fails_concerns_only_its_instance() {
    for fault in [Fault::FailingStop, Fault::SurvivingProcesses, Fault::BusyMount, Fault::Deadlock] {
        let mut rig = shared_node();
        rig.add_fault_of(&db(), fault);
        rig.order = Some(beside_web(to_hand_over(&db(), TOKEN)));

        expect_web_undisturbed(&mut rig, RETRIED);
        assert!(rig.holding_of(&db()).state.trouble().is_some(), "{fault:?}");

        rig.follow(each([to_hand_over(&db(), TOKEN), to_hand_over(&web(), LogIndex(78))]).into());
        assert_eq!(Vec::from_iter(rig.status().releases()), [LogIndex(78)], "{fault:?}");
    }
}

#[test]
fn a_dropped_instance_that_does_not_stop_holds_up_no_handover() {
    let mut rig = shared_node();
    rig.add_fault_of(&web(), Fault::BusyMount);
    rig.follow(hand_over(&db()));

    assert_eq!((names(&rig), rig.status().released), (vec!["web"], Some(TOKEN)));
}

#[test]
fn a_lost_volume_or_link_concerns_only_its_instance() {
    for fault in [Fault::VolumeHangs, Fault::VolumeErrors, Fault::NoCarrier] {
        let mut rig = shared_node();
        rig.add_fault_of(&db(), fault);

        expect_web_undisturbed(&mut rig, Millis::secs(120));
        assert!(rig.holding_of(&db()).faults.iter().any(|it| it.is_confirmed), "{fault:?}");
    }
}

#[test]
fn volumes_of_one_name_at_two_providers_are_told_apart() {
    let mut namesake = web();
    (namesake.mounts[0].provider, namesake.mounts[0].mount.volume) =
        ("nas".parse().unwrap(), volume(&db()).volume);
    let mut rig = Rig::spare();
    rig.follow(hold_all(&[db(), namesake]));

    rig.add_fault_of(&db(), Fault::VolumeErrors);
    rig.run_for(RETRIED);
    assert_eq!([db(), web()].map(|it| rig.holding_of(&it).faults.len()), [1, 0]);
}

#[test]
fn what_cannot_be_read_makes_only_its_instance_stale() {
    let mut rig = shared_node();
    rig.add_fault_of(&db(), Fault::StalledSystemd);
    expect_web_undisturbed(&mut rig, RETRIED);
    assert!(rig.holding_of(&db()).stale.is_some());

    rig.add_fault(Fault::StalledSystemd);
    rig.run_for(RETRIED);
    assert!(rig.status().stale.is_some() && rig.status().holdings().all(|it| it.stale.is_none()));
}

#[test]
fn what_the_node_no_longer_allows_concerns_only_its_instance() {
    let mut rig = shared_node();
    rig.machine().own_units.insert(unit(&db()));

    expect_web_undisturbed(&mut rig, RETRIED);
    assert_eq!(rig.holding_of(&db()).warnings, ["[hold] does not allow db.service"]);
}

#[test]
fn two_are_handed_over_at_once() {
    let mut rig = shared_node();
    rig.follow(each([to_hand_over(&db(), TOKEN), to_hand_over(&web(), LogIndex(78))]).into());

    assert_eq!(Vec::from_iter(rig.status().releases()), [TOKEN, LogIndex(78)]);
    assert!(names(&rig).is_empty() && !rig.uses_part_of(&db()) && !rig.uses_part_of(&web()));
}

#[test]
fn a_new_holder_goes_on_with_both_records() {
    let mut rig = shared_node();
    rig.restart_holder(false);
    rig.order = None;

    rig.run_checking(RETRIED, |rig| [db(), web()].iter().for_each(|it| rig.expect_running_among_others(it)));
    assert!(rig.changes().is_empty());
    expect_web_undisturbed(&mut rig, MOMENT);
}

#[test]
fn what_was_handed_over_on_a_full_run_is_not_repaired_by_the_next_holder() {
    let mut rig = shared_node();
    rig.add_fault(Fault::RunIsFull);
    rig.follow(beside_web(to_hand_over(&db(), TOKEN)));
    assert_eq!(rig.status().released, Some(TOKEN));

    rig.restart_holder(false);
    (rig.order, rig.has_leader) = (None, false);
    rig.recover();
    assert!(!rig.uses_part_of(&db()));
    rig.expect_running(&web());
}

#[test]
fn an_instance_waits_only_for_a_leaving_one_that_is_in_its_way() {
    let mut nested = web();
    nested.mounts[0].mount.path = "/srv/db/web".parse().unwrap();
    let mut same_volume = web();
    same_volume.mounts[0].mount.volume = volume(&db()).volume;

    for (arrival, waits) in [
        (assignment(&web()), false),
        (assignment(&nested), true),
        (assignment(&same_volume), true),
        (assignment(&Service { units: db().units, ..web() }), true),
        (assignment(&Service { addresses: db().addresses, ..web() }), true),
        (ServiceAssignment { has_tenant: true, ..assignment(&web()) }, true),
    ] {
        let (mut rig, service) = (Rig::active(), arrival.service.clone());
        rig.outside.refuses_stops = true;
        rig.follow(each([to_hand_over(&db(), TOKEN), to_hold(arrival.clone())]).into());
        assert_eq!(rig.status().holding_of(&service.instance).is_none(), waits, "{service:?}");

        rig.outside.refuses_stops = false;
        rig.order = Some(each([to_hold(arrival)]).into());
        rig.run_for(RETRIED);
        rig.expect_running(&service);
    }
}

#[test]
fn a_change_waits_until_the_neighbour_has_given_the_part_up() {
    let mut rig = shared_node();
    let larger = Service { units: [web().units, vec![proxy()]].concat(), ..web() };

    rig.follow(hold_all(&[db(), larger.clone()]));
    assert!(rig.holding_of(&web()).state.trouble().is_some_and(|it| it.contains("db uses db-proxy.service")));
    assert!(rig.changes().is_empty());

    rig.follow(hold_all(&[Service { units: vec![unit(&db())], ..db() }, larger.clone()]));
    rig.expect_running_among_others(&larger);
}

#[test]
fn a_node_that_holds_one_prepares_and_tests_for_others() {
    let mut rig = Rig::active();
    let rival = Service { units: vec![proxy()], ..service("mail", "192.0.2.52") };
    rig.watch.services.push(rival.clone());

    let dependencies = [Dependency::Volume { volume: volume(&web()).volume }].into();
    let tests = vec![DependencyTest { token: TOKEN, service: web(), dependencies, time_limit: MOMENT }];
    let prepare = vec![web(), rival.clone()];
    rig.follow(NodeOrder { prepare, tests, ..each([to_hold(assignment(&db()))]) }.into());

    let HolderStatus { prepared, tested, strays, .. } = rig.status();
    assert!(strays.is_empty() && prepared[&web().instance].lacks.is_empty());
    assert_eq!(
        prepared[&rival.instance].lacks,
        ["db uses db-proxy.service on this node; move db away, or change one of the two"]
    );
    assert_eq!(tested[0].result, DependencyResult::Works);
    rig.expect_running(&db());
}
