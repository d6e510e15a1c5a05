//! What a holder reports of the instances that it does not hold.

use crate::rig::*;
use emulated_node::{Fault, UnitState};
use vocabulary::*;

/// Longer than the interval between a spare's rounds.
const NOTICED: Millis = Millis::secs(3);

fn strays<'a>(rig: &'a Rig, service: &Service) -> Option<&'a Strays> {
    rig.status().strays.get(&service.instance)
}

#[test]
fn each_part_is_reported_and_left_alone_until_it_is_gone() {
    for mut rig in [Rig::spare(), Rig::active()] {
        rig.mount_by_hand(&web());
        rig.machine().addresses.insert(address(&web()));
        rig.machine().units.insert(unit(&web()), UnitState::Running(100));
        rig.run_for(NOTICED);

        let found = strays(&rig, &web()).unwrap();
        assert_eq!(found.volumes, [volume(&web())].into());
        assert_eq!(found.addresses, [address(&web())].into());
        assert_eq!(found.units, [unit(&web())].into());
        assert_eq!((found.findings.len(), strays(&rig, &db())), (3, None));
        assert!(rig.changes().is_empty());

        rig.unmount_by_hand();
        rig.machine().addresses.remove(&address(&web()));
        rig.machine().units.remove(&unit(&web()));
        rig.run_for(NOTICED);
        assert!(rig.status().strays.is_empty());
    }
}

#[test]
fn a_spare_is_not_ready_for_an_instance_of_which_it_has_a_stray() {
    let mut rig = Rig::spare();
    rig.mount_by_hand(&db());
    rig.run_for(NOTICED);

    let prepared = &rig.status().prepared;
    assert_eq!(prepared[&db().instance].lacks, strays(&rig, &db()).unwrap().findings);
    assert!(prepared[&web().instance].lacks.is_empty());
}

#[test]
fn another_disk_at_the_mount_point_is_a_lack_but_no_stray() {
    let mut rig = Rig::spare();
    let local = Volume { volume: "local".parse().unwrap(), ..volume(&db()) };
    rig.machine().mounts.insert(db().mounts[0].mount.path.clone(), local);
    rig.run_for(NOTICED);

    assert!(rig.status().strays.is_empty());
    assert!(rig.status().prepared[&db().instance].lacks[0].contains("umount /srv/db"));
}

#[test]
fn a_stray_stays_listed_while_the_holder_cannot_tell() {
    let mut rig = Rig::spare();
    rig.machine().units.insert(unit(&db()), UnitState::Running(100));
    rig.run_for(NOTICED);
    let found = strays(&rig, &db()).cloned().unwrap();

    rig.add_fault(Fault::StalledSystemd);
    rig.machine().units.clear();
    rig.run_checking(RETRIED, |rig| assert_eq!(strays(rig, &db()), Some(&found)));

    rig.recover();
    assert!(rig.status().strays.is_empty());
}

#[test]
fn a_stray_device_stays_listed_during_a_new_inspection() {
    let mut rig = Rig::spare();
    rig.mount_by_hand(&db());
    rig.run_for(NOTICED);

    rig.watch.revision = LogIndex(2);
    rig.run_checking(MOMENT, |rig| assert!(strays(rig, &db()).is_some()));
}

#[test]
fn a_unit_that_the_node_does_not_allow_is_its_own() {
    let mut rig = Rig::spare();
    rig.machine().own_units.insert(unit(&db()));
    rig.machine().units.insert(unit(&db()), UnitState::Running(100));
    rig.run_for(NOTICED);
    assert!(rig.status().strays.is_empty());
}

#[test]
fn a_unit_that_two_instances_name_is_no_stray_where_one_of_them_runs() {
    let mut rig = Rig::active();
    rig.watch.services = vec![db(), Service { units: db().units, ..web() }];
    rig.run_checking(NOTICED, |rig| assert!(rig.status().strays.is_empty()));

    rig.order = Some(hand_over(&db()));
    rig.run_checking(NOTICED, |rig| assert!(rig.status().strays.is_empty()));
}

#[test]
fn a_revision_is_covered_only_together_with_what_its_inspection_has_found() {
    let mut rig = Rig::spare();
    assert_eq!(rig.status().inspected, Some(LogIndex(1)));

    rig.mount_by_hand(&db());
    rig.watch.revision = LogIndex(2);
    rig.run_checking(MOMENT, |rig| {
        assert!(rig.status().inspected == Some(LogIndex(1)) || strays(rig, &db()).is_some());
    });
    assert_eq!(rig.status().inspected, Some(LogIndex(2)));
}

#[test]
fn a_revision_is_not_covered_by_an_inspection_that_cannot_tell() {
    let mut rig = Rig::spare();
    rig.add_fault(Fault::StalledSystemd);
    rig.watch.revision = LogIndex(2);
    rig.run_for(NOTICED);
    assert_eq!(rig.status().inspected, Some(LogIndex(1)));

    rig.machine().faults.clear();
    rig.run_for(NOTICED);
    assert_eq!(rig.status().inspected, Some(LogIndex(2)));
}

#[test]
fn a_device_that_does_not_answer_delays_a_revision_for_ten_seconds_only() {
    let mut rig = Rig::spare();
    rig.add_fault(Fault::SlowDevices);
    rig.watch.revision = LogIndex(2);
    rig.run_for(Millis(INSPECTION_AGE_MAX.0 - 1));
    assert_eq!(rig.status().inspected, Some(LogIndex(1)));

    rig.run_for(Millis(1));
    assert_eq!(rig.status().inspected, Some(LogIndex(2)));
}

#[test]
fn an_active_node_that_cannot_read_another_volume_warns_and_goes_on() {
    let mut rig = Rig::active();
    rig.add_fault(Fault::UnreadableDevices);
    rig.run_for(INSPECTION_AGE_MAX);

    let warning = format!(
        "cannot tell whether volume {} is in use here: a disk does not answer",
        volume(&web()).volume
    );
    assert_eq!(rig.holding().warnings, [warning]);
    rig.expect_running(&db());
}
