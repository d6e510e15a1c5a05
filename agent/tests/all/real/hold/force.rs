//! What the holder kills, and when: a unit that serves nobody, and the processes that keep a volume mounted.

use super::rig::{DAEMON, LIMITS, MOUNT_USER, Rig, assignment, db, hold, release};
use vocabulary::{HolderOrder, Service, ServiceAssignment, ServicePart, StopForce};

/// Like Debian's PostgreSQL in a deadlock: the stop command waits for the daemon, and fails if that was killed.
const DEADLOCKED: &str = "[Service]\nExecStart=sh -c 'trap \"\" TERM; sleep infinity & wait'\nTimeoutStopSec=1h\n\
    ExecStop=sh -c 'while kill -0 $MAINPID; do echo waiting > /dev/null; sleep 0.1; done; touch /run/cleaned-up; false'\n";
const SAVES_FOR_EVER: &str = "[Service]\nExecStart=sh -c 'trap \"\" TERM; while sleep 0.1; do echo > /run/saved; done'\nTimeoutStopSec=1h\n";
const SAVED_BY_STOP_COMMAND: &str = "[Service]\nExecStart=sleep infinity\nTimeoutStopSec=1h\n\
    ExecStop=sh -c 'until test -e /run/enough; do date > /srv/db/saved; sleep 0.1; done'\n";
pub(super) const PRIVATE_MOUNT: &str = "[Service]\nType=notify\nNotifyAccess=all\n\
    ExecStart=unshare --mount --propagation private sh -c 'systemd-notify --ready; exec sleep infinity'\n";
const BOUND_ELSEWHERE: &str = "[Service]\nType=notify\nNotifyAccess=all\nExecStart=unshare --mount --propagation slave \
    sh -c 'mount --bind /srv/db /mnt; systemd-notify --ready; exec sleep infinity'\n";
/// Like a container that has a directory of its own at the volume's path.
const SAME_PATH: &str = "[Service]\nType=notify\nNotifyAccess=all\nExecStart=unshare --mount --propagation private \
    sh -c 'umount -l /srv/db; mount -t tmpfs own /srv/db; cd /srv/db; systemd-notify --ready; exec sleep infinity'\n";

fn release_with(service: &Service, force: StopForce) -> HolderOrder {
    let mut order = release();
    if let HolderOrder::Release { handover: Some(handover), .. } = &mut order {
        (handover.service, handover.force) = (service.clone(), force);
    }
    order
}

/// Three services that use the volume, one whose copy of the mount goes with the holder's, and one that only seems to use it.
fn start_other_services(rig: &Rig) {
    let sandboxed = format!("{DAEMON}PrivateTmp=yes\n");
    rig.install(&[
        ("shell.service", MOUNT_USER),
        ("monitor.service", PRIVATE_MOUNT),
        ("backup.service", BOUND_ELSEWHERE),
        ("bystander.service", SAME_PATH),
        ("sandboxed.service", &sandboxed),
    ]);
    rig.node.run("systemctl start shell monitor backup sandboxed bystander");
}

#[test]
fn a_unit_that_fails_its_check_is_killed_whatever_its_file_allows() {
    let Some(rig) = Rig::new(1) else { return };
    rig.install(&[("db.service", DEADLOCKED)]);
    rig.node.run("systemctl daemon-reload");
    rig.start_holder();
    rig.run_service(&db());
    let pid = rig.property("db", "MainPID");

    rig.node.run("touch /run/mute");
    rig.state("restarting");
    rig.node.wait_until("systemctl show -p SubState db | grep -x SubState=stop");
    rig.node.run("rm /run/mute");

    assert!(rig.state("running").failed_stops.is_empty());
    assert_ne!(rig.property("db", "MainPID"), pid);
    rig.node.run("test -e /run/cleaned-up");
}

#[test]
fn only_a_release_for_a_failure_kills_a_unit_that_makes_progress() {
    let Some((rig, service)) = Rig::running(&[("app.service", SAVES_FOR_EVER)]) else { return };
    let pid = rig.property("app", "MainPID");

    rig.leader.order(release_with(&service, StopForce::OtherUsers));
    let holding = rig.state("has not stopped yet; see");
    assert_eq!((holding.escalation, rig.property("app", "MainPID")), (None, pid));

    rig.leader.order(release_with(&service, StopForce::Units));
    rig.expect_released();
}

#[test]
fn a_stop_command_that_writes_is_progress() {
    let Some((rig, service)) = Rig::running(&[("app.service", SAVED_BY_STOP_COMMAND)]) else { return };

    rig.leader.order(release_with(&service, StopForce::OtherUsers));
    let holding = rig.state("has not stopped yet");
    assert!(!holding.state.to_string().contains("idle"), "{}", holding.state);

    rig.node.run("touch /run/enough");
    rig.expect_released();
}

#[test]
fn a_unit_that_is_still_stopping_is_not_reported_as_stopped() {
    let Some((rig, service)) = Rig::running(&[("app.service", SAVED_BY_STOP_COMMAND)]) else { return };

    rig.leader.order(release_with(&service, StopForce::OtherUsers));
    let not_up = rig.state("has not stopped yet").parts;
    assert!(!not_up.iter().any(|it| matches!(it.part, ServicePart::Unit { .. })), "{not_up:?}");

    rig.node.run("touch /run/enough");
    rig.expect_released();
}

#[test]
fn a_unit_whose_stop_waits_for_another_is_not_taken_for_deadlocked() {
    let Some((rig, service)) = Rig::running(&[("app.service", DAEMON)]) else { return };
    rig.install(&[("local.service", &format!("[Unit]\nAfter=app.service\n{SAVED_BY_STOP_COMMAND}"))]);
    rig.node.run("systemctl start local; systemctl stop --no-block local");

    rig.leader.order(release_with(&service, StopForce::OtherUsers));
    let holding = rig.state("has not stopped yet");
    assert!(!holding.state.to_string().contains("idle"), "{}", holding.state);

    rig.node.run("touch /run/enough");
    rig.expect_released();
}

#[test]
fn a_planned_move_kills_a_unit_that_makes_no_progress() {
    let Some((rig, service)) = Rig::running(&[("app.service", DEADLOCKED)]) else { return };

    rig.leader.order(release_with(&service, StopForce::OtherUsers));
    rig.state("its processes are idle");
    rig.expect_released();
    rig.node.run("test -e /run/cleaned-up");
}

#[test]
fn other_users_are_named_while_the_order_asks_and_the_service_is_not() {
    let Some(rig) = Rig::holding(&db()) else { return };
    start_other_services(&rig);
    let listed = |count| {
        let users = |status: &vocabulary::HolderStatus| status.holding.clone()?.other_users;
        users(&rig.leader.wait_for(|it| users(it).map(|it| it.len()) == count))
    };

    let asking = ServiceAssignment { lists_users: true, ..assignment(1, &db(), Some(LIMITS)) };
    rig.leader.order(HolderOrder::Hold(Box::new(asking)));
    let users = listed(Some(3)).unwrap().join("\n");
    assert!(users.contains("in shell.service uses /srv/db"), "{users}");
    assert!(users.contains("in monitor.service has a mount of its own at /srv/db"), "{users}");
    assert!(users.contains("in backup.service has a mount of its own at /mnt"), "{users}");

    rig.node.run("systemctl stop shell monitor backup");
    listed(Some(0));
    rig.leader.order(hold(1, &db()));
    listed(None);
}

#[test]
fn a_release_kills_other_users_only_if_its_order_allows_that() {
    let Some(rig) = Rig::holding(&db()) else { return };
    start_other_services(&rig);

    rig.leader.order(release());
    rig.state("cannot unmount /srv/db");
    rig.expect_steady();
    rig.node.run("systemctl is-active shell; systemctl is-active monitor");

    rig.leader.order(release_with(&db(), StopForce::OtherUsers));
    rig.expect_released();
    rig.node.wait_until("! systemctl is-active shell monitor backup");
    rig.node.run("systemctl is-active sandboxed; systemctl is-active bystander");
}

#[test]
fn a_shutdown_waits_for_the_release() {
    let Some(rig) = Rig::holding(&db()) else { return };
    rig.node.wait_until("systemctl is-active ha-agent-shutdown");
    rig.node.run("systemctl start --no-block --job-mode replace-irreversibly shutdown.target umount.target");

    rig.leader.wait_for(|it| it.holding.as_ref().is_some_and(|it| it.is_shutting_down));
    rig.hand_over(&db());

    rig.leader.order(HolderOrder::wait("it is a spare"));
    rig.node.wait_until("! systemctl is-active ha-agent-hold");
}
