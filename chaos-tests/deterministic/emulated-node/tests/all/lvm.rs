//! Volumes that are only linked, and logical volumes on them.

use crate::rig::*;
use emulated_node::UnitState;
use vocabulary::*;

const LINK: &str = "/run/ha/volumes/db";
const SECOND_LINK: &str = "/run/ha/volumes/more";

fn running() -> Rig {
    let mut rig = Rig::spare();
    rig.follow(hold(assignment(&db_on_lvm())));
    rig.run_for(MOMENT);
    rig.expect_running(&db_on_lvm());
    rig
}

fn has_stopped_a_unit(rig: &Rig) -> bool {
    rig.changes().iter().any(|it| it.starts_with("stop"))
}

#[test]
fn a_logical_volume_is_activated_only_once_all_volumes_are_reserved() {
    let steps = [("connect", LINK), ("connect", SECOND_LINK), ("reserve", LINK), ("reserve", SECOND_LINK)];
    let links = [("check", LINK), ("mount", LINK), ("check", SECOND_LINK), ("mount", SECOND_LINK)];
    let logical = [("activate", "/srv/db"), ("check", "/srv/db"), ("mount", "/srv/db")];
    let expected = steps.into_iter().chain(links).chain(logical).map(|(step, path)| format!("{step} {path}"));

    assert_eq!(running().changes()[..11], Vec::from_iter(expected));
}

#[test]
fn a_node_that_cannot_reserve_activates_nothing() {
    let mut rig = Rig::spare();
    rig.outside.is_preempted = true;
    rig.follow(hold(assignment(&db_on_lvm())));
    rig.run_for(RETRIED);

    assert!(rig.machine().activated.is_empty() && rig.machine().mounts.is_empty());
}

#[test]
fn a_release_leaves_nothing_active_linked_or_connected() {
    let mut rig = running();
    rig.follow(hand_over(&db_on_lvm()));
    rig.run_for(MOMENT);

    rig.expect_released();
    assert!(rig.machine().activated.is_empty() && !rig.uses_part_of(&db_on_lvm()));
}

#[test]
fn a_service_that_runs_on_an_active_group_is_adopted_without_a_stop() {
    let (mut rig, service) = (Rig::spare(), db_on_lvm());
    rig.machine().mounts.insert("/srv/db".parse().unwrap(), volume(&service));
    rig.machine().addresses.insert(address(&service));
    rig.machine().units.extend(service.units.iter().map(|it| (it.clone(), UnitState::Running(7))));

    rig.follow(hold(assignment(&service)));
    rig.run_for(MOMENT);

    rig.expect_running(&service);
    assert!(!has_stopped_a_unit(&rig), "{:?}", rig.changes());
}

#[test]
fn a_volume_is_added_to_the_group_and_a_lost_link_put_back_without_a_stop() {
    let mut smaller = db_on_lvm();
    smaller.mounts.remove(1);
    let mut rig = Rig::running(assignment(&smaller));

    rig.follow(hold(assignment(&db_on_lvm())));
    rig.expect_running(&db_on_lvm());
    rig.machine().mounts.remove(&LINK.parse().unwrap());
    rig.run_for(RETRIED);

    rig.expect_running(&db_on_lvm());
    assert!(!has_stopped_a_unit(&rig), "{:?}", rig.changes());
}

#[test]
fn a_logical_volume_is_unmounted_while_a_volume_leaves_its_group() {
    let (mut rig, mut smaller) = (running(), db_on_lvm());
    smaller.mounts.remove(1);
    rig.take_changes();

    rig.follow(hold(assignment(&smaller)));
    rig.run_for(RETRIED);

    rig.expect_running(&smaller);
    let position = |change: &str| rig.changes().iter().position(|it| it == change).unwrap();
    assert!(position("unmount /srv/db") < position(&format!("disconnect {SECOND_LINK}")));
}

#[test]
fn a_group_whose_devices_have_gone_is_activated_and_mounted_again() {
    let mut rig = running();
    rig.machine().lose_devices();
    rig.run_for(Millis::secs(90));

    rig.expect_running(&db_on_lvm());
}
