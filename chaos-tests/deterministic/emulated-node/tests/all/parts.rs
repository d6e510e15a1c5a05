//! Which parts a holder lists as not up, and how many reports that costs.

use crate::rig::*;
use emulated_node::Fault;
use vocabulary::*;

#[test]
fn the_parts_add_no_report_to_a_take_over_or_a_release() {
    let mut rig = Rig::spare();
    rig.outside.duration = Millis(300);

    for order in [hold(assignment(&checked_db())), hand_over(&db())] {
        rig.order = Some(order);
        let reports = rig.reports_in(RETRIED);
        assert!(reports.iter().any(|(_, it)| !it.parts.is_empty()) || rig.status().released.is_some());

        let others = Vec::from_iter(reports.into_iter().map(|(_, it)| Holding { parts: vec![], ..it }));
        assert!(others.windows(2).all(|it| it[0] != it[1]), "{others:#?}");
    }
}

#[test]
fn each_part_is_listed_while_it_is_not_up() {
    let mount = ServicePart::Mount { path: db().mounts[0].mount.path.clone() };
    let cases: [(fn(&mut Rig), _, _); 5] = [
        (|rig| rig.crash(&proxy()), ServicePart::Unit { unit: proxy() }, PartCondition::Failed),
        (
            |rig| rig.machine().stop_unit(&proxy()),
            ServicePart::Unit { unit: proxy() },
            PartCondition::Stopped,
        ),
        (|rig| rig.fail_check(None), ServicePart::Check { unit: None }, PartCondition::Failed),
        (|rig| rig.machine().mounts.clear(), mount, PartCondition::Failed),
        (
            |rig| rig.machine().addresses.clear(),
            ServicePart::Address { address: address(&db()) },
            PartCondition::Failed,
        ),
    ];

    for (break_part, part, condition) in cases {
        let mut rig = Rig::running(ServiceAssignment { supervision: None, ..assignment(&checked_db()) });
        assert!(rig.parts().is_empty());
        break_part(&mut rig);
        rig.run_for(RETRIED);
        assert_eq!(rig.parts()[0], (part, condition));

        rig.machine().check_errors.clear();
        rig.follow(hold(assignment(&checked_db())));
        rig.run_for(Millis::secs(60));
        assert!(rig.parts().is_empty());
    }
}

#[test]
fn a_release_that_is_held_up_lists_what_has_been_stopped() {
    let mut rig = Rig::active();
    rig.add_fault(Fault::BusyMount);
    rig.follow(hand_over(&db()));

    let units = db().units.into_iter().map(|unit| ServicePart::Unit { unit });
    let stopped = [ServicePart::Address { address: address(&db()) }].into_iter().chain(units);
    assert_eq!(rig.parts(), Vec::from_iter(stopped.map(|it| (it, PartCondition::Stopped))));
}

#[test]
fn a_crash_loop_causes_no_reports_once_it_is_failed() {
    let mut rig = Rig::running(assignment(&checked_db()));
    for crashes in 1..30 {
        rig.machine().restart_by_systemd(&proxy());
        let reports = rig.reports_in(Millis::secs(4));
        assert!(crashes < 7 || reports.is_empty(), "{reports:?}");
    }
}
