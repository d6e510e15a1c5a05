//! Persistent reservations against LIO, between two initiators that both run the holder's code. `chaos-tests/system/volumes/lun` is the array.

use super::{NONE, begin, iscsi, sessions, take};
use crate::real::isolation::{assert_fails, assert_one, sh, wait_until};
use crate::real::storage::{lacks, mount, target};
use ha_agent::hold::storage::VolumeSharing::{Open, Reserved};
use ha_agent::hold::storage::reservation::decision::{Acquisition, ReservationKey, ReservationRefusal};
use ha_agent::hold::storage::reservation::{ReservationState, acquire, drill, is_held, preempt};
use ha_agent::hold::storage::{StorageTarget, VolumeLocation, connect, disconnect};
use std::fs;
use std::process::{Child, Command};
use vocabulary::{LogIndex, ReservationResult, ReservationTask};

const OWNER: LogIndex = LogIndex(10);
const TOKEN: LogIndex = LogIndex(20);
const HELD: ReservationState = ReservationState::Held { is_persistent: true };
const WWID: &str = "naa.60014059900000000000000000000000";

fn key(index: LogIndex) -> ReservationKey {
    ReservationKey::of(index)
}

struct Node {
    target: StorageTarget,
    device: String,
}

impl Node {
    fn connect(target: StorageTarget) -> Node {
        Node { device: connect(&target).unwrap().what, target }
    }

    /// On a new LUN without a reservation.
    fn old() -> Node {
        begin();
        sh("bash /lun create");
        Node::connect(iscsi("127.0.0.2", "reserved", 0))
    }

    fn owner() -> Node {
        let old = Node::old();
        assert_eq!(old.acquire(OWNER), HELD);
        old
    }

    fn acquire(&self, key: LogIndex) -> ReservationState {
        acquire(&self.target, key, || true).unwrap()
    }

    fn start_write(&self, text: &str) -> Child {
        let script =
            format!("echo {text} | dd of={} bs=512 seek=1 conv=sync oflag=direct 2> /dev/null", self.device);
        Command::new("sh").args(["-c", &script]).spawn().unwrap()
    }

    fn can_write(&self) -> bool {
        self.start_write("written").wait().unwrap().success()
    }

    /// `sg_turs` collects a pending unit attention.
    fn persist(&self, options: &str) -> String {
        sh(&format!("sg_turs {0} > /dev/null 2>&1 || true; sg_persist -n {options} {0}", self.device))
    }

    fn reserve_by_hand(&self, key: ReservationKey, kind: u8) {
        self.persist(&format!("-o -I -Z -S {key}"));
        self.persist(&format!("-o -R -K {key} -T {kind}"));
    }
}

fn spare() -> StorageTarget {
    iscsi("127.0.0.1", "reserved", 0)
}

fn task(target: &StorageTarget, token: LogIndex) -> ReservationTask {
    let VolumeLocation::Shared(location) = &target.volume else { unreachable!() };
    let volume = serde_json::json!({ "provider": "san", "volume": "data" });
    let task = serde_json::json!({ "kind": "preempt", "token": token, "volume": volume, "location": location, "owner_key": OWNER });
    serde_json::from_value(task).unwrap()
}

fn fence() -> ReservationResult {
    preempt(&task(&spare(), TOKEN), &mut Acquisition::default(), || true)
}

fn run_drill() -> ReservationResult {
    drill(&task(&spare(), TOKEN), false)
}

#[track_caller]
fn assert_proven(result: &ReservationResult) {
    assert!(matches!(result, ReservationResult::Proven(_)), "{result:?}");
}

#[track_caller]
fn assert_unproven(result: &ReservationResult, with: &str) {
    assert!(matches!(result, ReservationResult::Unproven(why) if why.contains(with)), "{result:?}");
}

/// Plays another array: the program runs `script` in place of each command that has `word`. [`begin`] undoes it.
fn intercept(program: &str, word: &str, script: &str) {
    let text = format!(
        "#!/bin/sh\ncase \" $* \" in *' {word} '*) {script};; esac\nexec /usr/bin/{program} \"$@\"\n"
    );
    fs::write(format!("/run/bin/{program}"), text).unwrap();
    sh(&format!("chmod +x /run/bin/{program}"));
}

fn writes_in_flight() -> String {
    // The fields are: start, length, "delay", delayed reads, delayed writes.
    sh("dmsetup status slow").split_whitespace().nth(4).unwrap().to_owned()
}

fn stored() -> String {
    sh("dd if=/images/reserved bs=512 skip=1 count=1 status=none | tr -d '\\0'")
}

fn start_slow_write(old: &Node) -> Child {
    assert!(old.can_write());
    connect(&spare()).unwrap();
    sh("bash /lun delay 15000");
    let writer = old.start_write("late");
    wait_until("the write has reached the disk's queue", || writes_in_flight() != "0");
    writer
}

#[test]
#[ignore = "make test-volumes"]
fn a_proof_waits_for_a_slow_write_and_the_old_node_never_writes_again() {
    let old = Node::owner();
    let mut writer = start_slow_write(&old);
    assert_proven(&fence());
    assert_eq!(writes_in_flight(), "0");
    let at_proof = stored();
    writer.wait().unwrap();
    sh("bash /lun delay 0");
    assert_eq!(stored(), at_proof);

    assert!(!old.can_write());
    assert_eq!(is_held(&old.target, OWNER), Ok(false));
    // The array would let the old node preempt the newer key.
    assert_eq!(old.acquire(OWNER), ReservationState::Refused(ReservationRefusal::Newer(key(TOKEN))));
    old.persist(&format!("-o -I -Z -S {}", key(OWNER)));
    assert!(!old.can_write());

    let new = Node::connect(spare());
    assert_eq!(new.acquire(LogIndex(21)), HELD);
    take(&new.target, "/a");
    // A late copy of the task must not lower the key.
    assert_unproven(&fence(), "newer key");
    assert_eq!(is_held(&new.target, LogIndex(21)), Ok(true));
    sh("umount /a");
    disconnect(&new.target).unwrap();
    assert!(!old.can_write());
}

#[test]
#[ignore = "make test-volumes"]
fn preempt_without_abort_is_no_proof_but_lets_the_service_start() {
    let old = Node::owner();
    intercept("sg_persist", "--preempt-abort", "exit 5");
    assert_unproven(&run_drill(), "no PREEMPT AND ABORT");
    let mut writer = start_slow_write(&old);
    assert_unproven(&fence(), "no PREEMPT AND ABORT");
    assert_eq!(stored(), "written");
    assert!(writer.wait().unwrap().success());
    assert_eq!(stored(), "late");
    sh("bash /lun delay 0");
    assert!(Node::connect(spare()).can_write());
}

#[test]
#[ignore = "make test-volumes"]
fn a_preemption_whose_end_was_not_seen_is_no_proof() {
    let _old = Node::owner();
    intercept("sg_persist", "--preempt-abort", "/usr/bin/sg_persist \"$@\"; exit 33");
    let (task, mut acquisition) = (task(&spare(), TOKEN), Acquisition::default());
    assert!(matches!(preempt(&task, &mut acquisition, || true), ReservationResult::Retrying(_)));
    sh("rm /run/bin/*");
    assert_unproven(&preempt(&task, &mut acquisition, || true), "did not see");
    // The next spare's preemption ends no write of the old node.
    let next = self::task(&iscsi("127.0.0.2", "reserved", 0), LogIndex(30));
    assert_unproven(&preempt(&next, &mut Acquisition::default(), || true), "not the old node's");
}

#[test]
#[ignore = "make test-volumes"]
fn a_registrants_only_reservation_is_no_proof() {
    let old = Node::old();
    old.reserve_by_hand(key(OWNER), 5);
    assert_unproven(&run_drill(), "not write exclusive");
    assert_unproven(&fence(), "not write exclusive");
    old.persist(&format!("-o -I -Z -S {}", key(OWNER)));
    assert!(!old.can_write());
}

#[test]
#[ignore = "make test-volumes"]
fn a_key_without_a_reservation_is_no_proof() {
    let old = Node::old();
    old.persist(&format!("-o -I -Z -S {}", key(OWNER)));
    assert!(matches!(drill(&task(&spare(), TOKEN), true), ReservationResult::Retrying(_)));
    assert_unproven(&run_drill(), "has no reservation");
    let withdrawn = preempt(&task(&spare(), TOKEN), &mut Acquisition::default(), || false);
    assert!(matches!(withdrawn, ReservationResult::Retrying(_)) && old.can_write());
    assert_unproven(&fence(), "had no reservation");
    assert!(!old.can_write());
}

#[test]
#[ignore = "make test-volumes"]
fn a_foreign_key_is_left_alone() {
    let old = Node::old();
    old.reserve_by_hand(ReservationKey(0xa1), 1);
    assert_one(&lacks(&spare(), &mount(""), Reserved), "other software has reserved it with key 0xa1");
    assert_unproven(&fence(), "other software");
    let refusal = ReservationRefusal::Foreign(ReservationKey(0xa1));
    assert_eq!(Node::connect(spare()).acquire(TOKEN), ReservationState::Refused(refusal));
    assert!(old.can_write());
}

#[test]
#[ignore = "make test-volumes"]
fn without_aptpl_the_service_starts_and_nothing_is_proven() {
    let old = Node::old();
    // LIO then reports that each REGISTER has failed.
    sh("rm -r /var/target/pr");
    assert_eq!(old.acquire(OWNER), ReservationState::Held { is_persistent: false });
    assert!(old.can_write());
    assert_unproven(&run_drill(), "APTPL is not active");
    assert_unproven(&fence(), "APTPL is not active");

    let old = Node::old();
    assert_eq!(is_held(&old.target, TOKEN), Ok(false));
    assert_eq!(acquire(&old.target, OWNER, || false), Ok(ReservationState::Missing));
    assert!(old.persist("-k").contains("NO registered"));
}

#[test]
#[ignore = "make test-volumes"]
fn without_reservations_the_service_starts_and_nothing_is_proven() {
    let old = Node::old();
    sh("echo 0 > /sys/kernel/config/target/core/iblock_0/reserved/attrib/emulate_pr");
    assert_eq!(old.acquire(OWNER), ReservationState::Unsupported);
    assert_unproven(&run_drill(), "no SCSI persistent reservations");
    assert_unproven(&fence(), "no SCSI persistent reservations");
}

#[test]
#[ignore = "make test-volumes"]
fn the_owner_keeps_the_reservation_across_logins_and_new_keys() {
    // LIO recognises an initiator after a new login. On other arrays the earlier session keeps the reservation, as `other` does here.
    let other = Node::owner();
    let first = Node::connect(spare());
    assert!(!first.can_write());
    assert_eq!([first.acquire(OWNER), first.acquire(OWNER)], [HELD, HELD]);
    assert!(first.can_write());
    disconnect(&first.target).unwrap();
    assert!(!other.can_write());
    let again = Node::connect(spare());
    assert_eq!(acquire(&again.target, OWNER, || false), Ok(HELD));
    take(&again.target, "/a");
    assert_eq!(acquire(&again.target, TOKEN, || false), Ok(HELD));
    sh("echo more > /a/file; sync /a/file; umount /a");
    assert_eq!((is_held(&again.target, TOKEN), other.can_write()), (Ok(true), false));
    assert_one(&lacks(&other.target, &mount(""), Open), "still reserved");
}

#[test]
#[ignore = "make test-volumes"]
fn the_drill_changes_no_byte_even_if_the_array_accepts_its_writes() {
    let old = Node::owner();
    sh(&format!("dd if=/dev/urandom of={} bs=512 count=2 oflag=direct 2>&1", old.device));
    let state = || {
        let listed = |option| old.persist(option).lines().skip(1).collect::<String>();
        (sh("cksum /images/reserved"), listed("-k"), listed("-r"), old.persist("-c"), sessions())
    };
    let before = state();
    let result = run_drill();
    assert_proven(&result);
    assert!(result.text().contains("WRITE and COMPARE AND WRITE"), "{result:?}");
    assert_eq!(state(), before);
    for opcode in ["2a", "89"] {
        // The owner's session sends the command, so the array executes it.
        let redirect = format!("exec /usr/bin/sg_raw $(echo \"$@\" | sed 's|/dev/sd[a-z]*|{}|')", old.device);
        intercept("sg_raw", opcode, &redirect);
        assert_unproven(&run_drill(), "accepts a write");
        assert_eq!(state(), before);
    }
    assert_unproven(&drill(&task(&old.target, TOKEN), false), "its own initiator name");
    assert_eq!(state(), before);
    assert!(old.can_write());
}

#[test]
#[ignore = "make test-volumes"]
fn several_paths_take_no_reservation_and_prove_nothing() {
    let old = Node::old();
    connect(&spare()).unwrap();
    let both = target(&format!("wwid = '{WWID}'"));
    assert_eq!(lacks(&both, &mount(""), Reserved), NONE);
    assert_eq!(acquire(&both, OWNER, || true), Ok(ReservationState::Multipath));
    assert_unproven(&drill(&task(&both, TOKEN), true), "multipath stays unproven");
    assert_unproven(&preempt(&task(&both, TOKEN), &mut Acquisition::default(), || true), "multipath");
    assert!(old.persist("-k").contains("NO registered"));

    assert_eq!(old.acquire(OWNER), HELD);
    assert_one(&lacks(&both, &mount(""), Reserved), "a node with multipath cannot take over");
    assert_fails(acquire(&both, TOKEN, || true), "a node with multipath cannot take over");
}

#[test]
#[ignore = "make test-volumes"]
fn the_commands_of_the_manual_clear_a_reservation() {
    let old = Node::owner();
    let page = include_str!("../../../../../../docs/devices/shared-volumes.md");
    let commands = page.lines().filter_map(|it| it.strip_prefix("$ "));
    let commands = Vec::from_iter(commands.filter(|it| it.starts_with("sg_persist ")));
    sh(&commands.join("\n").replace("/dev/sdX", &Node::connect(spare()).device));
    assert_eq!(acquire(&old.target, OWNER, || false), Ok(ReservationState::Missing));
}
