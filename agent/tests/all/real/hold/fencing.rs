//! What the holder does about reservations, against a script in place of the array. `make test-volumes` has the real one.

use super::rig::{DB_PID, DB_RUNS, HAS_ADDRESS, IS_MOUNTED, Rig, db, hold};
use crate::real::isolation::wait_until;
use ha_agent::hold::storage::reservation::decision::ReservationKey;
use serde_json::json;
use vocabulary::{HolderOrder, HolderStatus, LogIndex, ReservationResult, Service, ServiceState};

const FORGET: &str = "flock /run/array sh -c 'rm /run/array/*'";

/// The node's one disk looks like a SCSI disk.
fn rig() -> Option<Rig> {
    let rig = Rig::new(1)?;
    rig.node.write("/usr/local/bin/sg_persist", include_str!("sg_persist.sh"));
    rig.node.run(&format!(
        "chmod +x /usr/local/bin/sg_persist; mkdir /run/array
         disk=$(realpath /sys/class/block/$(basename {})); mount -t tmpfs none $disk; cd $disk
         mkdir -p device/scsi_disk; echo running > device/state; echo 32768 > size",
        rig.node.disks[0]
    ));
    rig.start_holder();
    Some(rig)
}

fn key(index: u64) -> ReservationKey {
    ReservationKey::of(LogIndex(index))
}

fn reserved(index: u64) -> Service {
    let mut service = db();
    service.mounts[0].reservation_key = Some(LogIndex(index));
    service
}

fn reserve_elsewhere(rig: &Rig, index: u64) {
    rig.node.run(&format!("cd /run/array; flock . sh -c 'rm -f own; echo {} > key'", key(index)));
}

fn wait_for_key(rig: &Rig, index: u64) {
    rig.node.wait_until(&format!("grep -q {} /run/array/key; test -e /run/array/own", key(index)));
}

#[test]
fn a_running_service_is_reserved_and_rekeyed_and_waits_for_a_leader_if_the_array_forgets() {
    let Some(rig) = rig() else { return };
    rig.leader.order(hold(1, &db()));
    rig.state("running");
    let (pid, reports) = (rig.node.run(DB_PID), rig.leader.report_count());
    for index in [10, 11] {
        rig.leader.order(hold(1, &reserved(index)));
        wait_for_key(&rig, index);
    }
    // As from members that were restored from a backup.
    rig.leader.order(hold(1, &reserved(10)));
    rig.leader.wait_for(|_| true);

    // The last order still counts as confirmed for 10 s.
    rig.leader.order(None);
    rig.node.run(FORGET);
    let is_warned = |it: &HolderStatus| {
        it.holding.iter().flat_map(|it| &it.warnings).any(|it| it.contains("no reservation"))
    };
    rig.leader.wait_for(is_warned);
    let statuses = rig.leader.statuses_since(reports);
    assert!(!rig.node.succeeds("test -e /run/array/key"));
    assert!(
        statuses.iter().all(|it| it.holding.as_ref().unwrap().state == ServiceState::Running),
        "{statuses:#?}"
    );

    rig.leader.order(hold(1, &reserved(10)));
    wait_for_key(&rig, 11);
    rig.leader.wait_for(|it| !is_warned(it));
    assert_eq!(rig.node.run(DB_PID), pid);
}

#[test]
fn a_fenced_node_gives_everything_up_without_a_leader_and_needs_a_new_order() {
    let Some(rig) = rig() else { return };
    rig.leader.order(hold(1, &reserved(10)));
    rig.state("running");
    rig.leader.order(None);
    reserve_elsewhere(&rig, 20);
    rig.state("failed: this node is fenced: another node has reserved volume v0");
    let has_nothing = || ![HAS_ADDRESS, DB_RUNS, IS_MOUNTED].iter().any(|it| rig.node.succeeds(it));
    wait_until("the node has given everything up", has_nothing);

    rig.node.run(FORGET);
    rig.leader.statuses_since(0);
    assert!(has_nothing() && rig.node.run("ls /run/array").is_empty());

    reserve_elsewhere(&rig, 20);
    rig.node.run("systemctl restart ha-agent-hold");
    rig.leader.order(hold(1, &reserved(10)));
    rig.state("cannot reserve volume v0: another node has reserved it with the newer key");
    assert!(has_nothing());
    rig.leader.order(hold(1, &reserved(21)));
    rig.state("running");
    wait_for_key(&rig, 21);
}

#[test]
fn a_spare_preempts_once_and_then_waits_for_the_address() {
    let Some(rig) = rig() else { return };
    reserve_elsewhere(&rig, 10);
    let task = json!({
        "kind": "preempt", "token": 20, "owner_key": 10,
        "volume": db().mounts[0].volume(), "location": { "wwid": "6000000000000000" },
    });
    for prepare in [vec![], vec![reserved(10)]] {
        let reservations = vec![serde_json::from_value(task.clone()).unwrap()];
        let prepared = prepare.len();
        rig.leader.order(HolderOrder::Release { handover: None, prepare, reservations, tests: vec![] });
        let status = rig.leader.wait_for(|it| !it.reservations.is_empty() && it.prepared.len() == prepared);
        assert!(matches!(status.reservations[0].result, ReservationResult::Proven(_)), "{status:?}");
        rig.leader.order(HolderOrder::wait("the leader has changed"));
        rig.leader.wait_for(|it| it.reservations.is_empty());
    }
    assert_eq!(rig.node.run("cat /run/array/log"), "--register-ignore\n--preempt-abort");

    rig.node.run("ip netns add old; ip link set port netns old; ip -n old link set port up; ip -n old address add 192.0.2.50/24 dev port");
    rig.leader.order(hold(2, &reserved(21)));
    rig.leader.wait_for(|it| it.holding.as_ref().is_some_and(|it| it.is_address_taken));
    rig.node.run("ip -n old address flush dev port");
    assert!(!rig.state("running").is_address_taken);
    wait_for_key(&rig, 21);
}
