//! A real member keeps a node with a dead BMC on the blocklist of a real Ceph cluster, all on loopback: `make test-ceph`.

use crate::rack::node;
use crate::real::member::Member;
use crate::real::{program, run};
use demo::rack::{BehaviorChange, Fault};
use std::fs;
use std::net::IpAddr;
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;
use test_support::own_address;
use test_support::wait::until_every;

const CLUSTER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../system/ceph/cluster");
/// Several readings of an entry, on a loaded machine.
const PATIENCE: Duration = Duration::from_secs(90);
/// Each look starts a program, and takes processor time from the member and from Ceph.
const LOOK_EVERY: Duration = Duration::from_millis(500);

const EVENTS: &str = "events --limit 1000";
const LOST: &str = "has lost its blocklist entry";
const PUT_BACK: &str = "block node-1 again at ceph done";

struct Ceph {
    monitor: IpAddr,
    dir: TempDir,
}

impl Ceph {
    /// The pool `vols` has the image `orders`.
    fn start() -> Ceph {
        let ceph = Ceph { monitor: own_address().ip(), dir: tempfile::tempdir().unwrap() };
        ceph.sh(&format!("{CLUSTER} . {}; rbd create vols/orders --size 8M", ceph.monitor));
        ceph
    }

    /// Runs a script as Ceph's administrator, and returns its output.
    fn sh(&self, script: &str) -> String {
        let mut shell = Command::new("timeout");
        shell.args(["300", "sh", "-ec", script]);
        shell.current_dir(self.dir.path()).env("CEPH_CONF", self.dir.path().join("ceph.conf"));
        run(&mut shell).unwrap()
    }

    fn lists(&self, address: IpAddr) -> bool {
        self.sh("ceph osd blocklist ls").contains(&format!("{address}:0/0 "))
    }

    fn remove_entry(&self, address: IpAddr) {
        let output = self.sh(&format!("ceph osd blocklist rm {address}"));
        assert!(output.contains("un-blocklisting"), "{output}");
    }

    /// Sets what the members' account may do at the monitors.
    fn allow(&self, rights: &str) {
        self.sh(&format!("ceph auth caps client.ha mon '{rights}' osd 'profile rbd pool=vols'"));
    }

    /// Gives the image to the member's instance. Returns the storage address of the instance's node.
    fn add_to(&self, member: &Member) -> IpAddr {
        let key = fs::read_to_string(self.dir.path().join("ha.key")).unwrap();
        let (monitor, key) = (self.monitor, key.trim());
        let document = format!(
            "[[provider]]\nname = 'ceph'\nkind = 'ceph'\nmonitors = ['{monitor}']\npool = 'vols'\nuser = 'ha'\nsecrets.key = '{key}'\n"
        );
        let file = self.dir.path().join("provider.toml");
        fs::write(&file, document).unwrap();
        member.hactl(&format!("apply -f {}", file.display())).unwrap();

        let (active, spare) = (own_address().ip(), own_address().ip());
        member.hactl(&format!("node set node-1 storage_addresses={active} --force")).unwrap();
        member.hactl(&format!("node set node-2 storage_addresses={spare} --force")).unwrap();
        member.hactl("instance set web-1 volumes=rack/vol-1,ceph/orders --force").unwrap();
        active
    }
}

impl Drop for Ceph {
    fn drop(&mut self) {
        self.sh(&format!("{CLUSTER} . stop"));
    }
}

/// Waits until the command's output passes the test, and returns that output.
async fn until(member: &Member, command: &str, passes: impl Fn(&str) -> bool) -> String {
    let look = async || {
        let output = member.says(command);
        if passes(&output) { Ok(output) } else { Err(output) }
    };
    let seen = until_every(LOOK_EVERY, PATIENCE, look).await;
    seen.unwrap_or_else(|output| panic!("`hactl {command}` stays at:\n{output}\n{}", member.says(EVENTS)))
}

/// Waits until the entry was put back more often than in the `earlier` events, and returns the events.
async fn until_put_back(member: &Member, earlier: &str) -> String {
    until(member, EVENTS, |events| events.matches(PUT_BACK).count() > earlier.matches(PUT_BACK).count()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-ceph"]
async fn a_member_puts_a_removed_entry_back_before_the_take_over_after_it_and_after_a_restart() {
    // The member finds it beside its own program.
    program("ha-ceph");
    let ceph = Ceph::start();
    let (mut member, rack) = Member::with_rack().await;
    let address = ceph.add_to(&member);
    member.hactl("arm --reason test").unwrap();
    member.shows("instance list", "healthy").await;

    // The policy accepts no isolation alone, so the failover waits between the revocation and the proof.
    assert!(rack.fault(&node(1), Fault::BmcBehavior { change: BehaviorChange::Dead }).await);
    assert!(rack.fault(&node(1), Fault::Hang).await);
    until(&member, EVENTS, |events| events.contains("revoke orders from node-1 done")).await;
    ceph.remove_entry(address);
    member.hactl("policy set cautious fencing.isolation_alone=1s --reason test").unwrap();

    let events = until(&member, EVENTS, |events| events.contains("after the decision")).await;
    let (before_attach, _) = events.split_once("attach orders to node-2").unwrap();
    assert!(before_attach.contains(LOST) && before_attach.contains(PUT_BACK), "{events}");
    assert!(ceph.lists(address));

    // The failover is over, so only the periodic reading finds this.
    ceph.remove_entry(address);
    let events = until_put_back(&member, &events).await;
    assert!(ceph.lists(address));

    // The entry goes while no member runs, and the account may no longer add one.
    member.kill();
    ceph.remove_entry(address);
    ceph.allow("allow r");
    member.start_again();
    until(&member, "status", |status| status.contains(LOST) && status.contains("client.ha may not")).await;
    assert!(!ceph.lists(address));

    ceph.allow("profile rbd, allow command \"osd blocklist\"");
    until_put_back(&member, &events).await;
    assert!(ceph.lists(address));
    until(&member, "status", |status| status.contains("web-1") && !status.contains(LOST)).await;
    rack.stop().await;
}
