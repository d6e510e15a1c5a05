//! Each transport against Linux's own servers, which `chaos-tests/system/volumes/storage` sets up. One test runs at a time.

mod probes;
mod rbd;
mod reservations;

use super::super::isolation::{assert_fails, assert_one, sh, wait_until};
use super::{OtherNamespace, lacks, mount, target};
use ha_agent::hold::storage::VolumeSharing::{Exclusive, Open};
use ha_agent::hold::storage::reservation::{ReservationState, acquire};
use ha_agent::hold::storage::{
    MountSource, StorageTarget, VolumeLocation, check, connect, disconnect, disconnect_unless, peers, start,
    usage, warnings,
};
use ha_agent::hold::system::mounts::MountTable;
use std::fs::{self, File};
use std::path::Path;
use vocabulary::{Chap, LogIndex, SharedVolume, VolumeUrl};

const NONE: [&str; 0] = [];

/// These tests change the whole system, so they refuse to run anywhere else.
fn begin() {
    assert!(fs::exists("/early/order").unwrap(), "run `make test-volumes`");
    sh(
        "mkdir -p /a /b /run/bin; umount /a /b || true; iscsiadm -m node -u || true; rm -rf /etc/iscsi/nodes/* /run/bin/* /run/ha",
    );
}

fn iscsi(host: &str, name: &str, lun: u32) -> StorageTarget {
    target(&format!("url = 'iscsi://{host}/iqn.2026-01.example:{name}/{lun}'"))
}

fn nvme(name: &str, namespace: u32) -> StorageTarget {
    target(&format!("url = 'nvme+tcp://nas/nqn.2026-01.example:{name}/{namespace}'"))
}

/// Of a LUN, where the targets count from 1.
fn wwid(target: u8, lun: u8) -> String {
    format!("naa.60014051{target}{lun}{:022}", 0)
}

fn with_wwid(mut target: StorageTarget, wwid: &str) -> StorageTarget {
    if let VolumeLocation::Shared(volume) = &mut target.volume {
        volume.wwid = Some(wwid.parse().unwrap());
    }
    target
}

fn partition(target: StorageTarget, number: u8) -> StorageTarget {
    StorageTarget { partition: number.try_into().ok(), ..target }
}

fn sessions() -> usize {
    let count = |class| fs::read_dir(format!("/sys/class/{class}")).map_or(0, Iterator::count);
    count("iscsi_session") + count("nvme")
}

/// The names and checksums of all node records.
fn records() -> String {
    sh("find /etc/iscsi/nodes -type f -exec cksum {} + | sort")
}

/// Connects, checks, mounts at `path` and writes.
fn take(target: &StorageTarget, path: &str) -> MountSource {
    let source = connect(target).unwrap();
    check(&source, &mount("")).unwrap();
    let kind = if source.is_block { "auto" } else { "nfs" };
    let options = match target.volume {
        VolumeLocation::Shared(SharedVolume { url: Some(VolumeUrl::Nfs { port, .. }), .. }) => {
            format!("port={port}")
        }
        _ => "rw".to_owned(),
    };
    sh(&format!(
        "mount -t {kind} -o {options} {} {path}; echo written > {path}/file; sync {path}/file",
        source.what
    ));
    assert_eq!(connect(target).as_ref(), Ok(&source));
    assert!(user(target).is_some_and(|it| it.contains(&format!("is mounted at {path}"))));
    source
}

fn user(target: &StorageTarget) -> Option<String> {
    let found = usage(std::slice::from_ref(target), &[], &MountTable::read().unwrap()).remove(0);
    found.unwrap().map(|it| it.to_string())
}

fn release(target: &StorageTarget, path: &str) {
    assert!(disconnect(target).is_err());
    assert_eq!(sh(&format!("dd if={path}/file iflag=direct; umount {path}")), "written");
    assert_eq!([disconnect(target), disconnect(target)], [Ok(()), Ok(())]);
}

#[test]
#[ignore = "make test-volumes"]
fn a_volume_is_found_through_any_portal_and_has_one_wwid() {
    begin();
    let (mounted, other) = (iscsi("127.0.0.1", "plain", 0), iscsi("127.0.0.2", "plain", 0));
    let by_wwid = target(&format!("wwid = '{}'", wwid(1, 0)));
    assert_eq!([user(&other), user(&by_wwid)], [None, None]);

    let source = take(&mounted, "/a");
    assert_eq!(ha_agent::hold::storage::wwid(&source).unwrap().to_string(), wwid(1, 0));
    assert_eq!(peers(&by_wwid), peers(&mounted));
    assert!(user(&other).is_some() && user(&by_wwid).is_some());
    assert_fails(disconnect(&other), "is mounted at /a");

    release(&mounted, "/a");
    assert_eq!([user(&other), user(&by_wwid)], [None, None]);
}

#[test]
#[ignore = "make test-volumes"]
fn iscsi_logs_in_and_out_and_never_at_boot() {
    begin();
    for host in ["127.0.0.1", "[::1]", "nas"] {
        let target = with_wwid(iscsi(host, "plain", 0), &wwid(1, 0));
        take(&target, "/a");
        assert_eq!(sh("grep -rh 'startup' /etc/iscsi/nodes | cut -d= -f2 | sort -u"), "manual");
        release(&target, "/a");
        assert_eq!((sessions(), sh("find /etc/iscsi/nodes -type f")), (0, String::new()));
    }
}

#[test]
#[ignore = "make test-volumes"]
fn volumes_and_partitions_share_a_session_until_the_last_goes() {
    begin();
    let portal = "127.0.0.1";
    for (whole, divided) in
        [(iscsi(portal, "two", 0), iscsi(portal, "two", 1)), (nvme("two", 1), nvme("two", 2))]
    {
        assert_eq!((lacks(&whole, &mount(""), Open), sessions()), (Vec::new(), 0));
        let [first, second] = [1, 2].map(|number| partition(divided.clone(), number));
        take(&whole, "/a");
        take(&first, "/b");
        assert_eq!(sessions(), 1);
        release(&whole, "/a");
        take(&second, "/a");
        release(&first, "/b");
        assert_eq!(sessions(), 1);
        release(&second, "/a");
        assert_eq!(sessions(), 0);
    }
}

#[test]
#[ignore = "make test-volumes"]
fn a_session_stays_for_a_volume_that_is_connected_and_not_yet_mounted() {
    begin();
    let portal = "127.0.0.1";
    for (waiting, other) in
        [(iscsi(portal, "two", 0), iscsi("nas", "two", 1)), (nvme("two", 1), nvme("two", 2))]
    {
        let other = partition(other, 1);
        take(&other, "/b");
        let source = connect(&waiting).unwrap();
        release(&other, "/b");
        assert_eq!((sessions(), check(&source, &mount(""))), (1, Ok(())));

        assert_eq!((disconnect(&waiting), sessions()), (Ok(()), 0));
    }
}

#[test]
#[ignore = "make test-volumes"]
fn the_logout_of_a_trial_spares_a_volume_that_was_connected_meanwhile() {
    begin();
    // A trial of this partition waits for seconds, because the disk has no such partition.
    let (tried, waiting) = (partition(iscsi("127.0.0.1", "two", 1), 9), iscsi("127.0.0.1", "two", 0));

    let source = std::thread::scope(|scope| {
        let trial = scope.spawn(|| lacks(&tried, &mount(""), Open));
        wait_until("the trial has logged in", || sessions() == 1);

        let source = connect(&waiting).unwrap();
        assert!(!trial.is_finished(), "the connection has waited for the trial");
        source
    });

    assert_eq!((sessions(), check(&source, &mount(""))), (1, Ok(())));
    assert_eq!((disconnect(&waiting), sessions()), (Ok(()), 0));
}

#[test]
#[ignore = "make test-volumes"]
fn chap_comes_from_the_provider_the_node_or_a_discovered_record() {
    begin();
    let plain = iscsi("127.0.0.1", "chap", 0);
    let with = |secret: &str| StorageTarget {
        chap: Some(Chap { user: "node".to_owned(), secret: secret.to_owned() }),
        ..plain.clone()
    };
    assert_fails(connect(&plain), "check CHAP");
    let why = connect(&with("wrong-horse")).unwrap_err().to_string();
    assert!(why.contains("check CHAP") && !why.contains("horse"), "{why}");
    assert_fails(connect(&with("a\nnode.startup = automatic")), "control characters");
    take(&with("correct-horse"), "/a");
    release(&plain, "/a");
    assert_eq!(sh("grep -rl horse /etc/iscsi || true"), "");

    sh("cd /etc/iscsi; cp iscsid.conf saved
        printf 'node.session.auth.%s = %s\n' authmethod CHAP username node password correct-horse >> iscsid.conf");
    take(&plain, "/a");
    release(&plain, "/a");

    sh("iscsiadm -m discovery -t sendtargets -p 127.0.0.1; mv /etc/iscsi/saved /etc/iscsi/iscsid.conf");
    let before = records();
    take(&plain, "/a");
    release(&plain, "/a");
    assert_eq!(records(), before);
}

#[test]
#[ignore = "make test-volumes"]
fn an_administrators_record_is_used_as_it_is() {
    begin();
    let node = "iscsiadm -m node -T iqn.2026-01.example:chap -p 127.0.0.1";
    let set = |key: &str, value: &str| sh(&format!("{node} -o update -n node.{key} -v {value}"));
    let (by_address, by_name) = (iscsi("127.0.0.1", "chap", 0), iscsi("nas", "chap", 0));
    let chap = Some(Chap { user: "node".to_owned(), secret: "correct-horse".to_owned() });
    let of_provider = StorageTarget { chap, ..by_address.clone() };

    sh(&format!("{node} -o new"));
    assert_fails(connect(&by_address), "check CHAP in its record");
    assert_one(&lacks(&of_provider, &mount(""), Exclusive), "lacks the provider's CHAP secret");

    set("startup", "automatic");
    set("session.auth.authmethod", "CHAP");
    set("session.auth.username", "node");
    set("session.auth.password", "correct-horse");
    set("session.timeo.replacement_timeout", "600");
    let before = records();

    for target in [&by_address, &by_name, &of_provider] {
        assert_eq!((lacks(target, &mount(""), Open), sessions()), (Vec::new(), 0));
        take(target, "/a");
        assert_eq!(sh("cat /sys/class/iscsi_session/*/recovery_tmo"), "600");
        release(target, "/a");
        assert_eq!((records(), sessions()), (before.clone(), 0));
    }
}

#[test]
#[ignore = "make test-volumes"]
fn a_record_is_found_under_a_host_name_and_at_an_ipv6_address() {
    for (in_record, in_url) in [("nas", "127.0.0.1"), ("[::1]", "[::1]")] {
        begin();
        let node = format!("iscsiadm -m node -T iqn.2026-01.example:plain -p {in_record}:3260");
        sh(&format!("{node} -o new; {node} -o update -n node.session.timeo.replacement_timeout -v 600"));
        let (target, before) = (iscsi(in_url, "plain", 0), records());

        take(&target, "/a");
        assert_eq!(sh("cat /sys/class/iscsi_session/*/recovery_tmo"), "600");
        release(&target, "/a");
        assert_eq!((records(), sessions()), (before, 0));
    }
}

#[test]
#[ignore = "make test-volumes"]
fn records_that_the_administrator_adds_or_changes_later_are_kept() {
    begin();
    let node = "iscsiadm -m node -T iqn.2026-01.example:plain -p 127.0.0.1";
    let target = iscsi("nas", "plain", 0);

    take(&target, "/a");
    sh(&format!("{node} -o new"));
    release(&target, "/a");
    assert_eq!(sh("ls /etc/iscsi/nodes/*"), "127.0.0.1,3260");

    sh(&format!("{node} -o delete"));
    take(&target, "/a");
    sh(&format!("{node} -o update -n node.session.timeo.replacement_timeout -v 600"));
    let changed = records();
    release(&target, "/a");
    assert_eq!(records(), changed);
}

#[test]
#[ignore = "make test-volumes"]
fn a_record_for_each_of_two_interfaces_leaves_no_session() {
    begin();
    sh("for it in one two; do
            iscsiadm -m iface -I $it -o new
            iscsiadm -m node -T iqn.2026-01.example:plain -p 127.0.0.1:3260,1 -I $it -o new
        done");
    let (target, before) = (iscsi("127.0.0.1", "plain", 0), records());

    take(&target, "/a");
    assert_eq!(sessions(), 2);
    release(&target, "/a");
    assert_eq!((records(), sessions()), (before, 0));
    sh("rm -r /etc/iscsi/nodes/* /etc/iscsi/ifaces/one /etc/iscsi/ifaces/two");
}

#[test]
#[ignore = "make test-volumes"]
fn an_administrators_session_stays_open() {
    begin();
    sh("node='iscsiadm -m node -T iqn.2026-01.example:plain -p 127.0.0.1'; $node -o new; $node -l
        modprobe nvme_tcp
        nvme connect --transport tcp --traddr 127.0.0.1 --trsvcid 4420 --nqn nqn.2026-01.example:two");
    let targets = [iscsi("127.0.0.1", "plain", 0), nvme("two", 1)];

    for target in &targets {
        take(target, "/a");
        release(target, "/a");
        assert_eq!(sessions(), 2);
    }

    // A holder that has marked nothing yet is no reason to close them.
    let run_dir = Path::new("/run/ha");
    start(run_dir, [].iter()).unwrap();
    start(run_dir, targets.iter()).unwrap();
    assert_eq!((targets.each_ref().map(disconnect), sessions()), ([Ok(()), Ok(())], 2));

    // After an upgrade from release 0.3, the sessions of the record's volumes are the holder's.
    sh("rm -r /run/ha");
    start(run_dir, targets.iter()).unwrap();
    assert_eq!((targets.each_ref().map(disconnect), sessions()), ([Ok(()), Ok(())], 0));
}

#[test]
#[ignore = "make test-volumes"]
fn a_session_is_closed_under_another_name_of_its_portal() {
    begin();
    let (first, second) = (iscsi("nas", "two", 0), partition(iscsi("127.0.0.1", "two", 1), 1));
    take(&first, "/a");
    take(&second, "/b");

    release(&first, "/a");
    release(&second, "/b");
    assert_eq!((sessions(), sh("find /run/ha /etc/iscsi/nodes -type f")), (0, String::new()));
}

#[test]
#[ignore = "make test-volumes"]
fn the_holders_record_from_before_a_crash_is_not_the_administrators() {
    begin();
    connect(&iscsi("nas", "plain", 0)).unwrap();
    sh("iscsiadm -m node -u; rm -r /run/ha");

    let target = iscsi("127.0.0.1", "plain", 0);
    take(&target, "/a");
    release(&target, "/a");
    assert_eq!((sessions(), sh("find /etc/iscsi/nodes -type f")), (0, String::new()));
}

#[test]
#[ignore = "make test-volumes"]
fn a_volume_that_is_not_offered_is_named_before_it_is_needed() {
    begin();
    let portal = "127.0.0.1";
    for (target, why) in [
        (iscsi(portal, "foreign", 0), "allow iqn.2026-01.example:node on the storage"),
        (iscsi(portal, "unknown", 0), "cannot log in to iqn.2026-01.example:unknown"),
        (iscsi(portal, "plain", 7), "no LUN 7"),
        (with_wwid(iscsi(portal, "two", 0), &wwid(2, 1)), &*format!("has WWID {}", wwid(2, 0))),
        (nvme("foreign", 1), "allow /etc/nvme/hostnqn"),
        (nvme("two", 7), "no namespace 7"),
        (with_wwid(nvme("two", 1), &wwid(1, 0)), "has WWID uuid."),
    ] {
        assert_eq!(lacks(&target, &mount(""), Exclusive), NONE);
        assert_one(&lacks(&target, &mount(""), Open), why);
        assert_eq!(sessions(), 0);
        let refusal = connect(&target).unwrap_err().to_string();
        println!("{refusal}");
        assert!(refusal.contains(why));
        assert_eq!((disconnect(&target), sessions()), (Ok(()), 0));
    }
}

#[test]
#[ignore = "make test-volumes"]
fn a_spare_logs_in_rarely_and_never_ends_the_session_of_a_take_over() {
    begin();
    let session_id = |target: &StorageTarget| {
        connect(target).unwrap();
        let id = sh("ls /sys/class/iscsi_session").trim_start_matches("session").parse::<u32>().unwrap();
        disconnect(target).unwrap();
        id
    };
    let target = iscsi("127.0.0.2", "plain", 0);
    let before = session_id(&target);
    (0..5).for_each(|_| assert_eq!(lacks(&target, &mount(""), Open), NONE));
    assert_eq!(session_id(&target), before + 2);

    // Each spelling is a target that has had no trial yet.
    let [during, after] = ["naa.", "0x"].map(|it| with_wwid(target.clone(), &wwid(1, 0).replace("naa.", it)));
    std::thread::scope(|scope| {
        let trial = scope.spawn(|| lacks(&during, &mount(""), Open));
        wait_until("the trial has logged in", || sessions() == 1 || trial.is_finished());
        connect(&target).unwrap();
        assert_eq!(trial.join().unwrap(), NONE);
    });
    assert_eq!((lacks(&after, &mount(""), Open), sessions()), (Vec::new(), 1));
    disconnect(&target).unwrap();
}

#[test]
#[ignore = "make test-volumes"]
fn a_wwid_alone_finds_a_disk_that_has_grown_and_leaves_it_connected() {
    begin();
    let target = target(&format!("wwid = '{}'", wwid(1, 0)));
    assert_one(&lacks(&target, &mount(""), Open), "no working disk");
    sh("node='iscsiadm -m node -T iqn.2026-01.example:plain -p 127.0.0.1'; $node -o new; $node -l");
    wait_until("the disk is there", || lacks(&target, &mount(""), Open).is_empty());
    sh("truncate -s 32M /images/plain; losetup -c $(losetup -nO NAME -j /images/plain)");
    let source = take(&target, "/a");
    assert_eq!(sh(&format!("blockdev --getsize64 {}", source.what)), (32 << 20).to_string());
    release(&target, "/a");
    assert_eq!(sessions(), 1);
}

#[test]
#[ignore = "make test-volumes"]
fn the_commands_of_the_manual_grow_a_mounted_volume() {
    begin();
    let target = iscsi("127.0.0.1", "plain", 0);
    let blocks = || sh("stat --file-system --format %b /a").parse::<u64>().unwrap();
    take(&target, "/a");
    let before = blocks();

    sh("truncate -s +16M /images/plain; losetup -c $(losetup -nO NAME -j /images/plain)");
    sh(r#"iscsiadm --mode session --rescan; resize2fs "$(findmnt --noheadings --output SOURCE /a)" 2>&1"#);
    let grown = blocks();
    assert!(grown > before);

    release(&target, "/a");
    take(&target, "/a");
    assert_eq!(blocks(), grown);
    release(&target, "/a");
}

/// Last by name: udev and multipathd stay, and slow the machine down.
#[test]
#[ignore = "make test-volumes"]
fn with_multipathd_the_map_is_mounted() {
    begin();
    sh("/lib/systemd/systemd-udevd --daemon > /dev/null 2>&1; multipathd > /dev/null 2>&1");
    wait_until("multipathd answers", || sh("multipathd show daemon || true").contains("idle"));
    let by_url = [iscsi("127.0.0.1", "multipath", 0), partition(iscsi("127.0.0.1", "multipath", 1), 2)];
    // As the holder does, after a device has taken too long.
    wait_until("the maps are there", || {
        by_url.iter().all(|it| connect(it).inspect_err(|why| println!("{why}")).is_ok())
    });
    for (target, path) in by_url.iter().zip(["/a", "/b"]) {
        assert!(take(target, path).what.starts_with("/dev/mapper/"));
        assert_eq!(acquire(target, LogIndex(1), || true), Ok(ReservationState::Multipath));
    }
    release(&by_url[0], "/a");
    release(&by_url[1], "/b");
    assert_eq!((sessions(), sh("multipath -l")), (0, String::new()));

    // The administrator's record gives each map two paths, which the holder opens and closes.
    let node = "iscsiadm -m node -T iqn.2026-01.example:multipath -p";
    sh(&format!("{node} 127.0.0.1 -o new; {node} 127.0.0.1 -o update -n node.session.nr_sessions -v 2"));
    wait_until("the map is there", || connect(&by_url[0]).inspect_err(|why| println!("{why}")).is_ok());
    wait_until("both maps have two paths", || sh("multipath -l").matches(" running").count() == 4);
    take(&by_url[0], "/a");
    release(&by_url[0], "/a");
    assert_eq!((sessions(), sh("multipath -l")), (0, String::new()));
    sh(&format!("{node} 127.0.0.1 -o delete"));

    sh(&format!("for portal in 127.0.0.1 127.0.0.2; do {node} $portal -o new; {node} $portal -l; done"));
    wait_until("both maps have both paths", || sh("multipath -l").matches(" running").count() == 4);

    // Another node grows a partition of a map that stays connected here.
    let second = partition(target(&format!("wwid = '{}'", wwid(5, 1))), 2);
    // Its name depends on whether udev has made the one in /dev/mapper yet.
    let number = |name: &str| sh(&format!("stat --dereference --format %r {name}"));
    let name = connect(&second).unwrap().what;
    let number_before = number(&name);
    sh("echo ,12288 | sfdisk --quiet -N 2 /images/parts");
    assert_eq!(number(&connect(&second).unwrap().what), number_before);
    assert_eq!(sh(&format!("blockdev --getsz {name}")), "12288");

    let target = target(&format!("wwid = '{}'", wwid(5, 0)));
    assert_eq!(take(&target, "/a").what, format!("/dev/mapper/{}", wwid(5, 0).replace("naa.", "3")));
    sh(&format!("{node} 127.0.0.1 -u"));
    release(&target, "/a");
    assert_eq!(sessions(), 1);
}

#[test]
#[ignore = "make test-volumes"]
fn nfs_is_in_use_while_any_namespace_or_open_file_has_it() {
    begin();
    let [ours, other] = ["nas/a", "127.0.0.1:2050/b"].map(|it| target(&format!("url = 'nfs://{it}'")));
    assert_eq!(lacks(&ours, &mount(""), Open), NONE);
    take(&other, "/b");
    let source = take(&ours, "/a");
    assert_eq!(warnings(&source, &mount("")), NONE);
    assert_one(&warnings(&source, &mount("options = 'vers=3'")), "file locks");
    assert_eq!(warnings(&source, &mount("options = 'vers=3,local_lock=all'")), NONE);
    assert_fails(check(&source, &mount("type = 'ext4'")), "is an NFS export");

    let namespace = OtherNamespace::start();
    sh("umount /a");
    assert_fails(disconnect(&ours), &format!("mounted at /a for process {}", namespace.0.id()));
    drop(namespace);
    assert_eq!(disconnect(&ours), Ok(()));

    take(&ours, "/a");
    let file = File::open("/a/file").unwrap();
    sh("umount --lazy /a");
    assert_fails(disconnect(&ours), "unmounted but still in use");
    drop(file);
    assert_eq!(disconnect(&ours), Ok(()));
    release(&other, "/b");
}

#[test]
#[ignore = "make test-volumes"]
fn the_nodes_own_export_is_no_use_of_the_export_around_it() {
    begin();
    sh("mkdir -p /srv/a/inner");
    let [outer, inner] = ["nas/a", "nas/a/inner"].map(|it| [target(&format!("url = 'nfs://{it}'"))]);
    take(&inner[0], "/b");

    let table = MountTable::read().unwrap();
    assert_eq!(usage(&outer, &inner, &table), [Ok(None)]);
    assert!(usage(&outer, &[], &table)[0].as_ref().is_ok_and(Option::is_some));

    assert_eq!(disconnect_unless(&outer[0], &inner, || false), Ok(()));
    assert_fails(disconnect(&outer[0]), "is mounted at /b");
    release(&inner[0], "/b");
}
