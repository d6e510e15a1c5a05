//! Shared nodes in troubles that the seeded operator does not draw, judged by what the machines do. Each test finds a planted bug.

use crate::world::{self, History};

const NODES: &str = "node n1 holder on ports=0 room=4
    node n2 holder on ports=0 room=4";

/// Adds n1 and n2 to the script. No script may give a volume two writers. A test that fails prints the scenario's output.
#[expect(clippy::print_stdout, reason = "the test harness shows it after a failure")]
#[track_caller]
fn play(script: &str) -> History {
    let history = world::observe(&format!("Shared nodes.\n{NODES}\n{script}")).unwrap();
    println!("{}", history.lines);

    assert_eq!(history.doubled_volume(), None, "two machines have mounted it");
    history
}

#[test]
fn no_instance_starts_while_its_fenced_node_runs_on() {
    let history = play(
        "nas
        instance db on n1 held networks=0 address=50
        instance web on n1 held networks=0 address=51
        at 1s n1 bmc lies
        at 1s n1 holder stops
        at 2s operator: fence n1 test
        at 20s n1 loses power",
    );

    for instance in ["db", "web"] {
        assert_eq!(history.servers(instance), ["n1", "-", "n2"], "{instance}");
    }
}

/// Only the quarantine of n2 makes `web` wait for it.
#[test]
fn an_arrival_ends_no_quarantine() {
    let history = play(
        "nas
        node n3 holder on ports=0 room=4
        instance db on n1 held networks=0 address=50
        instance web on n2 held networks=0 address=51
        at 1s n1 holder of db cannot unmount
        at 2s operator: move db to=n2
        at 3s n2 bmc lies
        at 3s n2 holder stops
        at 4s operator: evacuate web test
        at 8s n1 holder recovers
        at 30s n2 loses power",
    );

    assert_eq!(history.servers("web"), ["n2", "-", "n3"]);
}

/// The failover of `db` to n2 waits for `mq`, which has no spare. It is cancelled when n1 recovers.
#[test]
fn a_cancelled_arrival_ends_no_quarantine() {
    let history = play(
        "nas
        node n3 holder on ports=0 room=4
        instance db on n1 held networks=0 address=50 home=n2
        instance mq on n1 held networks=0 address=52 site=none
        instance web on n2 held networks=0 address=51
        at 1s n1 disk stalls
        at 13s n2 bmc lies
        at 13s n2 holder stops
        at 14s operator: evacuate web test
        at 20s n1 disk recovers
        at 30s n2 loses power",
    );

    assert_eq!(history.servers("web"), ["n2", "-", "n3"]);
    assert_eq!(history.servers("db"), ["n1"]);
}

/// The holder falls silent between its release of `web` and the end of that move, and never learns that `db` is deleted.
#[test]
fn a_move_frees_nothing_that_a_neighbour_has_left() {
    let history = play(
        "nas
        storage array
        instance db on n1 held networks=0 address=50
        instance web on n1 held=array networks=0 address=51
        at 1s revoke => takes 2s
        at 1s operator: move web
        at 2s n1 holder stops
        at 2s operator: force delete instance/db test
        at 5s operator: instance db on n2 held networks=0 address=50",
    );

    assert_eq!(history.servers("web"), ["n1", "-", "n2"]);
    assert_eq!(history.servers("db"), ["n1"]);
}

#[test]
fn a_volume_is_not_free_while_any_service_of_a_node_has_it() {
    let history = play(
        "nas
        instance db on n1 held networks=0 address=50
        instance web on n1 held networks=0 address=51
        at 1s n1 holder of web cannot unmount
        at 2s operator: force delete instance/web test
        at 4s n1 holder stops
        at 20s operator: instance web on n2 held networks=0 address=51",
    );

    assert_eq!(history.servers("web"), ["n1", "-"]);
}

#[test]
fn an_approval_loses_no_writes_of_a_neighbour() {
    let history = play(
        "drbd
        instance db on n1 held=drbd networks=0 address=50
        instance web on n1 held=drbd networks=0 address=51
        at 1s n2 holder replica db is disconnected
        at 1s n2 holder replica web is disconnected
        at 1s n1 holder replica db is alone in generation 4
        at 1s n1 holder replica web is alone in generation 4
        at 1s operator: write-alone n1 primary db
        at 1s operator: write-alone n1 primary web
        at 4s n1 hangs
        at 10s operator: approve web it can be rebuilt",
    );

    assert_eq!(history.servers("web"), ["n1", "-", "n2"]);
    assert_eq!(history.servers("db"), ["n1", "-"], "the copy on n2 lacks writes");
}

/// The oldest failover of n1 is an arrival. The primary asks after its own failover is decided, and before the fence begins.
#[test]
fn no_primary_writes_alone_once_its_failover_is_decided() {
    let history = play(
        "drbd
        instance db on n1 held=drbd networks=0 address=50
        instance web on n2 held=drbd networks=0 address=51
        commit 200ms
        at 1s n2 holder of web cannot unmount
        at 2s operator: move web
        at 5s operator: evacuate db test
        at 5300ms n1 holder replica db is suspended
        at 5300ms n2 holder replica db is disconnected
        at 5300ms operator: write-alone n1 primary db
        at 7s operator: write-alone n2 up_to_date db",
    );

    // The emulated DRBD does not obey its handler, so the handler's answers stand in for it.
    let is_refused = |node| history.lines.contains(&format!("{node} may not write without its peer"));
    assert!(is_refused("n1"), "n1 acknowledges writes that the copy on n2 lacks");
    assert!(!is_refused("n2"), "the copy on n2 cannot be promoted");
    assert_eq!(history.servers("db"), ["n1", "-", "n2"]);
}

/// The members also forget the cordon, so a second failover would take n3. The first assignment in the reports of n2 is one that they know.
const FORGOTTEN_FAILOVER: &str = "nas
    node n3 holder on ports=0 room=4
    instance db on n2 held networks=0 address=50
    instance web on n1 held networks=0 address=51
    at 1s cluster is backed up
    at 1s operator: cordon n3
    at 2s n1 hangs
    at 10s cluster is rolled back";

#[test]
fn a_forgotten_failover_is_not_repeated() {
    let history = play(FORGOTTEN_FAILOVER);

    assert_eq!(history.servers("web"), ["n1", "-", "n2"]);
}

#[test]
fn a_forgotten_failover_is_not_repeated_while_a_holder_is_late() {
    let history = play(&format!("{FORGOTTEN_FAILOVER}\nat 10s n2 holder stops\nat 17s n2 holder recovers"));

    assert_eq!(history.servers("web"), ["n1", "-", "n2"]);
}

/// The heartbeats of n2 carry the epoch of `web`, which was there first.
#[test]
fn a_node_that_serves_keeps_its_power_without_its_holder() {
    let history = play(
        "nas
        instance db on n1 held networks=0 address=50
        instance web on n2 held networks=0 address=51
        until 120s
        at 1s operator: move db
        at 5s n2 holder stops",
    );

    assert!(!history.has_lost_power("n2"));
    assert_eq!(history.servers("web"), ["n2"]);
}

#[test]
fn one_confirmation_brings_all_instances_back() {
    let history = play(
        "nas
        instance db on n1 held networks=0 address=50
        instance web on n1 held networks=0 address=51
        at 1s n1 loses power with its bmc
        at 20s operator: confirm-off n1 it is unplugged",
    );

    for instance in ["db", "web"] {
        assert_eq!(history.servers(instance), ["n1", "-", "n2"], "{instance}");
    }
}

#[test]
fn four_instances_are_back_as_soon_as_one() {
    let longest_outage = |count: u8| {
        let instance = |number| format!("instance app{number} on n1 held networks=0 address={number}0\n");
        let instances = String::from_iter((1..=count).map(instance));
        let history = play(&format!("nas\n{instances}at 1s power off => takes 2s\nat 2s n1 hangs"));

        (1..=count).map(|number| history.last_outage(&format!("app{number}")).unwrap()).max().unwrap()
    };

    let (one, four) = (longest_outage(1), longest_outage(4));
    assert!(10 * four <= 13 * one, "one instance is back after {one} ms, and four after {four} ms");
}
