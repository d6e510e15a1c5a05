//! The probes of volumes and portals, on the active node and on a spare. Each test has WWIDs of its own.

use super::{Loop, lacks, mount, target, with_image};
use crate::real::isolation::{leave_to_test_volumes, sh, until, wait_until};
use ha_agent::hold::probes::{DependencyTester, ProbeContext, Probed, Prober};
use ha_agent::hold::storage::VolumeSharing::Open;
use ha_agent::hold::storage::{MountSource, StorageTarget, VolumeLocation};
use ha_agent::hold::system::mounts::MountTable;
use holder::{DependencyReading, Observation, Presence, Probes, VolumeConnection, VolumeProbe};
use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use vocabulary::{
    Dependency, DependencyResult, DependencyTest, LogIndex, Millis, Mount, ServiceMount, Symptom,
    VolumeSource,
};

pub(super) fn volume() -> Dependency {
    Dependency::Volume { volume: "data".parse().unwrap() }
}

pub(super) fn portal() -> Dependency {
    Dependency::Portal { volume: "data".parse().unwrap() }
}

/// `path` may be relative.
pub(super) fn wanted(target: &StorageTarget, path: &str) -> ServiceMount {
    let VolumeLocation::Shared(volume) = target.volume.clone() else { unreachable!("{target:?}") };
    let path = std::path::absolute(path).unwrap().to_str().unwrap().parse().unwrap();

    let (mount, provider) = (Mount { path, ..mount("") }, "nas".parse().unwrap());
    ServiceMount { mount, provider, source: VolumeSource::Shared(volume), reservation_key: None }
}

fn context() -> Arc<ProbeContext> {
    let locate = |wanted: &ServiceMount| match wanted.source.clone() {
        VolumeSource::Shared(it) => {
            Some(StorageTarget { volume: VolumeLocation::Shared(it), chap: None, partition: None })
        }
        VolumeSource::Provider | VolumeSource::Drbd(_) => None,
    };
    ProbeContext::new(|| (), locate)
}

pub(super) struct Active {
    context: Arc<ProbeContext>,
    prober: Prober,
    probes: Probes,
}

impl Active {
    pub(super) fn new(wanted: ServiceMount, source: Option<MountSource>) -> Active {
        let connect = |source: MountSource| {
            let device = source.is_block.then(|| fs::metadata(&source.what).unwrap().rdev());
            VolumeConnection { source, device, wwid: None }
        };
        let probe = VolumeProbe { wanted, connection: source.map(connect), with_file_system: true };

        let (context, probes) =
            (context(), Probes { volumes: vec![probe], interval: Millis(20), ..Probes::default() });
        Active { prober: Prober::new(&context), context, probes }
    }

    /// As if the device had this WWID when it was connected.
    pub(super) fn with_wwid(mut self, wwid: &str) -> Active {
        self.probes.volumes[0].connection.as_mut().unwrap().wwid = Some(wwid.parse().unwrap());
        self
    }

    /// The volume is, or will be, mounted at `m`.
    fn on(disk: &Loop, id: &str) -> Active {
        let (target, source) = disk.publish_as(id);
        Active::new(wanted(&target, "m"), Some(source))
    }

    fn reading(&mut self, dependency: &Dependency) -> Option<(Millis, DependencyReading)> {
        let table = MountTable::read();
        self.prober.observe_volumes(&self.probes, || &table).0.remove(dependency)
    }

    fn file_system(&mut self) -> Option<Observation<String>> {
        let table = MountTable::read();
        self.prober.observe_volumes(&self.probes, || &table).1.into_values().next()
    }

    /// The result of a probe that begins after this call. The second from now may be the first to do so.
    pub(super) fn next_file_system(&mut self) -> Presence<String> {
        let mut newest = until("it is probed", || self.file_system());
        for _ in 0..2 {
            newest = until("it is probed again", || self.file_system().filter(|it| it.at > newest.at));
        }
        newest.presence
    }

    #[track_caller]
    pub(super) fn wait_until_works(&mut self, dependency: &Dependency) {
        wait_until("it works", || matches!(self.reading(dependency), Some((_, DependencyReading::Works))));
    }

    #[track_caller]
    pub(super) fn wait_for_fault(&mut self, dependency: &Dependency) -> (Symptom, String) {
        until("it fails", || match self.reading(dependency)?.1 {
            DependencyReading::Fails { symptom, why, .. } => Some((symptom, why)),
            DependencyReading::Works
            | DependencyReading::WritesHang { .. }
            | DependencyReading::Unknown(_) => None,
        })
    }

    /// Returns once no probe keeps the mount busy.
    pub(super) fn stop(self) {
        let probed = Probed::FileSystem(self.probes.volumes[0].wanted.mount.path.clone());
        self.context.pauses.while_paused(&probed, || drop(self.prober));
    }

    /// Waits until the device has been read a few more times.
    fn let_probes_pass(&mut self) {
        let mut last = Millis(0);
        for _ in 0..5 {
            last = until("it is read again", || self.reading(&volume()).filter(|it| it.0 > last)).0;
        }
    }
}

pub(super) struct Spare {
    tester: DependencyTester,
    pub(super) test: DependencyTest,
}

impl Spare {
    pub(super) fn new(wanted: &ServiceMount, dependency: Dependency) -> Spare {
        let service = serde_json::json!({ "instance": "db", "mounts": [wanted], "addresses": [], "units": [], "owners": {} });
        let service = serde_json::from_value(service).unwrap();
        let test = DependencyTest {
            token: LogIndex(1),
            service,
            dependencies: [dependency].into(),
            time_limit: Millis::secs(50),
        };
        Spare { tester: DependencyTester::new(&context()), test }
    }

    pub(super) fn result(&mut self) -> DependencyResult {
        until("there is a result", || self.tester.follow(std::slice::from_ref(&self.test)).pop()).result
    }

    pub(super) fn result_under_new_token(&mut self) -> DependencyResult {
        self.test.token.0 += 1;
        self.result()
    }

    pub(super) fn stop(&mut self) {
        assert_eq!(self.tester.follow(&[]), []);
    }
}

/// A frozen file system. It is thawed also if the test fails, whose processes could not end otherwise.
struct Frozen(&'static str);

impl Frozen {
    fn at(path: &'static str) -> Frozen {
        sh(&format!("fsfreeze --freeze {path}"));
        Frozen(path)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        Command::new("fsfreeze").args(["--unfreeze", self.0]).status().unwrap();
    }
}

/// Repeats a command until it is dropped.
struct Load(Child);

impl Load {
    fn start(command: &str) -> Load {
        let script = format!("touch load; while [ -e load ]; do {command} status=none; done");
        let load = Load(Command::new("sh").args(["-ec", &script]).stdout(Stdio::null()).spawn().unwrap());
        wait_until("the load has begun", || fs::exists("load").unwrap());
        load
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        fs::remove_file("load").unwrap();
        assert!(self.0.wait().unwrap().success() || std::thread::panicking(), "the load has failed");
    }
}

fn mounted(make: &str) -> Loop {
    sh(make);
    let disk = Loop::attach();
    sh(&format!("mount {} m", disk.0));
    disk
}

/// The reads and the writes that wait for the device.
fn in_flight(disk: &Loop) -> Vec<u32> {
    let counts = fs::read_to_string(format!("{}/inflight", disk.0.replace("/dev", "/sys/block"))).unwrap();
    counts.split_whitespace().map(|it| it.parse().unwrap()).collect()
}

fn each_failure_is_found(id: &str, make: &str, abort: &str) {
    let disk = mounted(make);
    let mut active = Active::on(&disk, id);
    let contents = || sh("stat -c '%y %z' m; stat -f -c %d m; ls -A m");
    let before = contents();
    assert_eq!((active.next_file_system(), contents()), (Presence::Absent, before));

    sh(
        "dd if=/dev/zero of=m/last count=1 status=none; fallocate -l $(($(stat -f -c '%a * %S' m) - 2000000)) m/most",
    );
    assert!(sh("cat /dev/zero 2>&1 > m/last || true").contains("No space left"));
    assert_eq!(active.next_file_system(), Presence::Absent);

    let reads = Load::start(&format!("dd if={} bs=64k count=64 iflag=direct", disk.0));
    let frozen = Frozen::at("m");
    let (symptom, why) = active.wait_for_fault(&volume());
    assert!(symptom == Symptom::Silence && why.ends_with("/m is frozen"), "{why}");
    drop((frozen, reads));
    active.wait_until_works(&volume());

    // A remount fails while a probe has write access.
    wait_until("it is read-only", || sh("mount -o remount,ro m 2>&1 || true").is_empty());
    assert!(
        matches!(active.next_file_system(), Presence::Present(why) if why.ends_with("/m has turned read-only"))
    );
    sh("mount -o remount,rw m");
    assert_eq!(active.next_file_system(), Presence::Absent);

    sh(abort);
    assert!(matches!(active.next_file_system(), Presence::Present(_)));
    active.wait_until_works(&volume());
}

#[test]
fn ext4_is_sound_when_full_and_fails_when_frozen_read_only_or_aborted() {
    with_image(|| {
        each_failure_is_found("6000000000000b01", "mkfs.ext4 -q image", "mount -o remount,abort m");
    });
}

#[test]
fn xfs_is_sound_when_full_and_fails_when_frozen_read_only_or_shut_down() {
    with_image(|| {
        if sh("modprobe xfs 2> /dev/null || true; grep -w xfs /proc/filesystems || true").is_empty() {
            return leave_to_test_volumes("this kernel has no XFS");
        }
        let make = "truncate -s 300M image; mkfs.xfs -q image";
        each_failure_is_found("6000000000000b02", make, "xfs_io -x -c shutdown m");
    });
}

#[test]
fn a_mount_that_is_meant_to_be_read_only_has_not_failed() {
    with_image(|| {
        let disk = mounted("mkfs.ext4 -q image");
        sh("mount -o remount,ro m");
        let mut active = Active::on(&disk, "6000000000000b03");

        for (options, has_failed) in [("noatime,ro", false), ("ro,rw", true), ("errors=remount-ro", true)] {
            active.probes.volumes[0].wanted.mount.options = Some(options.parse().unwrap());
            assert_eq!(active.next_file_system() != Presence::Absent, has_failed, "{options}");
        }
    });
}

#[test]
fn a_probe_that_waits_is_no_hang_while_the_device_completes_other_requests() {
    // Holds the lock of the directory `m`, which the probe needs, by listing it into a page of a frozen file system.
    let hold_lock = "import ctypes, mmap, os
page = (ctypes.c_char * 4096).from_buffer(mmap.mmap(os.open('other/page', os.O_RDWR), 4096))
ctypes.CDLL(None).getdents64(os.open('m', os.O_RDONLY), page, 4096)";

    with_image(|| {
        let disk = mounted("mkfs.ext4 -q image");
        sh("mkfs.ext4 -q second 4M > /dev/null");
        let other = Loop::of("second");
        sh(&format!("mkdir other; mount {} other; truncate -s 4096 other/page; touch m/file", other.0));
        let mut active = Active::on(&disk, "6000000000000b04");

        let frozen = Frozen::at("other");
        let mut holder = Command::new("python3").args(["-c", hold_lock]).spawn().unwrap();
        for load in [
            // Older kernels take the directory's lock for every `O_CREAT`.
            "dd if=/dev/zero of=m/file bs=1M count=4 oflag=direct conv=notrunc,nocreat",
            "dd if=m/file bs=1M iflag=direct",
        ] {
            // The device can be read, so a spare's read would show nothing.
            wait_until("writes hang", || {
                matches!(active.reading(&volume()), Some((_, DependencyReading::WritesHang { .. })))
            });

            let _load = Load::start(load);
            active.wait_until_works(&volume());
        }

        drop(frozen);
        assert!(holder.wait().unwrap().success());
    });
}

#[test]
fn no_probe_runs_in_a_pause_or_below_a_missing_mount() {
    with_image(|| {
        // A probe of the directory below would find it read-only.
        sh("mount -t tmpfs -o ro none m");
        let disk = mounted("mkfs.ext4 -q image");
        let mut active = Active::on(&disk, "6000000000000b05");
        assert_eq!(active.next_file_system(), Presence::Absent);

        let (context, old_table) = (active.context.clone(), MountTable::read());
        let probed = Probed::FileSystem(active.probes.volumes[0].wanted.mount.path.clone());
        let last = context.pauses.while_paused(&probed, || {
            active.let_probes_pass();
            let last = active.file_system();
            active.let_probes_pass();
            assert_eq!(active.file_system(), last);

            sh("umount m");
            last
        });

        let mut observe = || active.prober.observe_volumes(&active.probes, || &old_table);
        let read_at = observe().0[&volume()].0;
        wait_until("more probes were due", || observe().0[&volume()].0.0 > read_at.0 + 200);
        assert_eq!(observe().1.into_values().next(), last);
        assert_eq!(active.file_system(), None);
    });
}

#[test]
fn a_probe_is_made_at_once_when_the_holder_asks_for_one() {
    with_image(|| {
        let disk = mounted("mkfs.ext4 -q image");
        let mut active = Active::on(&disk, "6000000000000b06");
        active.probes.interval = Millis::secs(3600);
        let first = until("it is probed", || active.file_system()).at;
        let (read_at, _) = until("it is read", || active.reading(&volume()));

        active.probes.after = first.max(read_at);
        let after = active.probes.after;
        wait_until("it is probed again", || active.file_system().is_some_and(|it| it.at > after));
        wait_until("it is read again", || active.reading(&volume()).is_some_and(|it| it.0 > after));
    });
}

#[test]
fn failing_reads_are_found_on_every_node() {
    with_image(|| {
        let disk = Loop::unreadable();
        let (target, _) = disk.publish_as("6000000000000b07");

        let why = format!("cannot read {}: Input/output error (os error 5)", disk.0);
        let fault = Active::on(&disk, "6000000000000b07").wait_for_fault(&volume());
        assert_eq!(fault, (Symptom::Error, why.clone()));

        let result = Spare::new(&wanted(&target, "m"), volume()).result();
        assert!(matches!(result, DependencyResult::Fails(it) if it.starts_with(&why)));
        wait_until("the spare lacks it", || {
            lacks(&target, &mount(""), Open).iter().any(|it| it.contains(&why))
        });
    });
}

#[test]
fn a_disk_that_loses_its_size_fails_until_it_is_back() {
    with_image(|| {
        let disk = Loop::attach();
        let (target, _) = disk.publish_as("6000000000000b0b");
        let (mut active, mut spare) =
            (Active::on(&disk, "6000000000000b0b"), Spare::new(&wanted(&target, "m"), volume()));
        assert_eq!(spare.result(), DependencyResult::Works);

        sh(&format!("truncate -s 0 image; losetup --set-capacity {}", disk.0));
        assert_eq!(active.wait_for_fault(&volume()).0, Symptom::Error);
        assert!(matches!(spare.result_under_new_token(), DependencyResult::Fails(_)));

        sh(&format!("truncate -s 16M image; losetup --set-capacity {}", disk.0));
        active.wait_until_works(&volume());
        wait_until("the spare reads it", || spare.result() == DependencyResult::Works);
    });
}

#[test]
fn a_device_is_followed_by_its_number_until_it_is_gone() {
    with_image(|| {
        let disk = Loop::of("--partscan image");
        sh(&format!("addpart {0} 1 2048 8192; ln -s {0}p1 /dev/mapper/data", disk.0));
        let source = MountSource { what: "/dev/mapper/data".to_owned(), is_block: true };
        let mut active = Active::new(wanted(&target("wwid = 'naa.6000000000000b08'"), "m"), Some(source));

        sh("mv /dev/mapper/data /dev/mapper/renamed");
        active.wait_until_works(&volume());

        // The kernel keeps a partition that a probe has open.
        wait_until("it is removed", || sh(&format!("delpart {} 1 2>&1 || true", disk.0)).is_empty());
        assert_eq!(active.wait_for_fault(&volume()).0, Symptom::Error);
    });
}

#[test]
fn writes_that_hang_are_noticed_although_every_probe_is_answered() {
    with_image(|| {
        // A loop device has a worker for each control group, so only that group's requests wait behind its write to a frozen file system.
        let Some(root) = ["/sys/fs/cgroup/blkio", "/sys/fs/cgroup"].into_iter().find(|root| {
            let has_io = fs::read_to_string(format!("{root}/cgroup.subtree_control"))
                .is_ok_and(|it| it.contains("io"));
            has_io || fs::exists(format!("{root}/blkio.reset_stats")).unwrap()
        }) else {
            return leave_to_test_volumes("no control group has the I/O controller");
        };

        let _outer = mounted("mkfs.ext4 -q image");
        sh("truncate -s 4M m/inner");
        let disk = Loop::of("m/inner");
        let mut active = Active::on(&disk, "6000000000000b0c");
        active.wait_until_works(&volume());

        let frozen = Frozen::at("m");
        let write = format!(
            "group=$(mktemp -d -p {root}); trap 'rmdir $group' EXIT
             sh -c \"echo 0 > $group/cgroup.procs; exec dd if=/dev/zero of={} bs=4k seek=9 count=1 oflag=direct status=none\"",
            disk.0
        );
        let mut write = Command::new("sh").args(["-ec", &write]).spawn().unwrap();
        wait_until("writes hang", || {
            matches!(active.reading(&volume()), Some((_, DependencyReading::WritesHang { .. })))
        });

        drop(frozen);
        assert!(write.wait().unwrap().success());
        active.wait_until_works(&volume());
    });
}

#[test]
fn a_probe_does_not_wait_for_the_write_of_a_changed_superblock() {
    with_image(|| {
        let disk = Loop::attach();
        let mut active = Active::on(&disk, "6000000000000b0d");
        let before = sh("cksum image");

        // The block stays in the page cache while the device is open.
        let mut device = fs::File::options().write(true).open(&disk.0).unwrap();
        std::io::Write::write_all(&mut device, &[1; 4096]).unwrap();
        active.wait_until_works(&volume());
        active.let_probes_pass();

        assert_eq!(sh("cksum image"), before);
    });
}

#[test]
fn a_device_that_hangs_is_silent_on_every_node_and_collects_no_threads() {
    with_image(|| {
        // A loop device serves one request at a time, so reads wait behind a write to a frozen file system.
        let _outer = mounted("mkfs.ext4 -q image");
        sh("truncate -s 4M m/inner");
        let (disk, other) = (Loop::of("m/inner"), Loop::attach());
        let (target, other) = (disk.publish_as("6000000000000b09").0, other.publish_as("6000000000000b0a").0);
        let (mut active, mut spare) =
            (Active::on(&disk, "6000000000000b09"), Spare::new(&wanted(&target, "m"), volume()));
        active.wait_until_works(&volume());

        let frozen = Frozen::at("m");
        let write = format!("dd if=/dev/zero of={} bs=4k seek=9 count=1 oflag=direct status=none", disk.0);
        let mut write = Command::new("sh").args(["-c", &write]).spawn().unwrap();
        assert_eq!(
            active.wait_for_fault(&volume()),
            (Symptom::Silence, format!("{} does not answer", disk.0))
        );

        spare.test.time_limit = Millis(100);
        for _ in 0..3 {
            assert_eq!(
                spare.result_under_new_token(),
                DependencyResult::Fails("no answer within 100ms".to_owned())
            );
            spare.stop();

            let probes = std::mem::take(&mut active.probes);
            assert_eq!(active.reading(&volume()), None);
            active.probes = probes;
            assert_eq!(active.wait_for_fault(&volume()).0, Symptom::Silence);
        }

        wait_until("the spare lacks it", || {
            lacks(&target, &mount(""), Open).iter().any(|it| it.contains("does not answer"))
        });
        assert_eq!(lacks(&other, &mount(""), Open), [""; 0]);
        // One read each of the active node, the spare's test and its advance check.
        assert_eq!(in_flight(&disk), [3, 1]);

        drop(frozen);
        write.wait().unwrap();
        active.wait_until_works(&volume());
        spare.test.time_limit = Millis::secs(50);
        wait_until("the spare reads it", || spare.result() == DependencyResult::Works);
        wait_until("the spare lacks nothing", || lacks(&target, &mount(""), Open).is_empty());
    });
}

#[test]
fn a_portal_works_refuses_or_is_silent() {
    with_image(|| {
        sh("ip link set lo up; ip link add eth0 up type veth peer name far; ip link set far up
            ip address add 192.0.2.2/24 dev eth0");
        let at = |portal: &str| wanted(&target(&format!("url = 'iscsi://{portal}/iqn.a/0'")), "m");
        let listener = TcpListener::bind("127.0.0.1:3260").unwrap();
        let (mut active, mut spare) =
            (Active::new(at("127.0.0.1"), None), Spare::new(&at("127.0.0.1"), portal()));
        active.wait_until_works(&portal());
        assert_eq!((active.reading(&volume()), spare.result()), (None, DependencyResult::Works));

        // A connection that is being made at this moment is reset instead.
        drop(listener);
        let is_refusal = |(_, why): &(Symptom, String)| why.contains("refused");
        let (symptom, why) =
            until("it refuses", || Some(active.wait_for_fault(&portal())).filter(is_refusal));
        assert_eq!(symptom, Symptom::Error);
        assert_eq!(spare.result_under_new_token(), DependencyResult::Fails(why));
        assert!(matches!(Spare::new(&at("127.0.0.1"), volume()).result(), DependencyResult::Fails(_)));

        let silent = Active::new(at("192.0.2.9"), None).wait_for_fault(&portal());
        assert_eq!(silent, (Symptom::Silence, "192.0.2.9:3260 does not answer".to_owned()));
    });
}

#[test]
fn a_spare_does_not_vouch_for_a_volume_that_it_may_not_read() {
    let export = wanted(&target("url = 'nfs://127.0.0.1/a'"), "/srv/a");
    let exclusive = ServiceMount { source: VolumeSource::Provider, ..export.clone() };
    for (wanted, dependency) in [(&export, volume()), (&exclusive, volume()), (&exclusive, portal())] {
        assert!(matches!(Spare::new(wanted, dependency).result(), DependencyResult::Unknown(_)));
    }
}
