//! Starts the disk guard from the initial RAM disk, in a root directory that outlives the RAM disk and does not depend on the system disk.

use super::device::iscsi;
use super::device::layout::{Disk, Layout};
use super::spare::SpareIdentity;
use super::{KernelLog, put, run, spare};
use crate::config::Config;
use crate::config::disk::{self, DiskConfig};
use crate::disk::device::local::read_setup;
use crate::node::file::{failed, text};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::mman::{MlockAllFlags, mlockall};
use std::io::{self, BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The agent's configuration, as the hooks put it into the RAM disk.
const CONFIG: &str = "/etc/ha-agent/disk.toml";
/// Exists while a guard runs.
pub(super) const PID_FILE: &str = "/run/ha-agent/guard.pid";
/// The system's root directory, once it has started.
pub(super) const SYSTEM: &str = "/proc/1/root";
/// Where the guard leaves files for the system.
const SHARED: &str = "/run/ha-agent";
const HOME: &str = "/run/ha-agent/root";
pub(super) const PROGRAMS: [&str; 3] = ["iscsid", "iscsiadm", "partx"];
const SEARCHED: [&str; 4] = ["/usr/sbin", "/sbin", "/usr/bin", "/bin"];
/// Units that the guard replaces. open-iscsi's units would also end the guard's session at shutdown.
const REPLACED: [&str; 4] = ["ha-agent.service", "iscsid.service", "iscsid.socket", "open-iscsi.service"];
/// Units whose stop command is disabled: ifupdown would take the network cards down at shutdown, while writes still wait for the volume.
const NEVER_STOPPED: [&str; 2] = ["networking.service", "ifup@.service"];
/// What the guard prints when the disk may be mounted.
pub(super) const READY: &str = "ready";
const DISK_WAIT: Duration = Duration::from_secs(60);
/// From linux/prctl.h.
const PR_SET_IO_FLUSHER: nix::libc::c_int = 57;

/// Starts the disk guard, and returns when the disk may be mounted. A failed guard is restarted: only an operator may decide to boot without
/// it.
///
/// # Errors
/// The guard cannot be started at all.
pub fn start() -> io::Result<()> {
    if has_argument("ha.disk=off")? {
        start_unguarded();
        return Ok(());
    }
    identify()?;
    let mut guard = Command::new(std::env::current_exe()?);
    guard.arg0("@ha-agent").args(["disk", "guard"]).env("PATH", SEARCHED.join(":")).process_group(0);
    guard.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(std::fs::File::create("/dev/kmsg")?);
    loop {
        let mut child = guard.spawn().map_err(failed("start the guard"))?;
        let line = child.stdout.take().and_then(|out| BufReader::new(out).lines().next()).transpose()?;
        if line.as_deref() == Some(READY) {
            start_arrays();
            return Ok(());
        }
        child.wait()?;
        std::thread::sleep(Duration::from_secs(5));
    }
}

/// Starts degraded arrays. A spare has only one member of each RAID 1, and would wait in vain for the other.
fn start_arrays() {
    if Path::new(spare::CONFIG).exists()
        && let Some(mdadm) = program("mdadm")
        && let Err(error) = run(Command::new("udevadm").arg("settle"))
            .and_then(|_| run(Command::new(mdadm).args(["--incremental", "--run", "--scan"])))
    {
        KernelLog::default().print(error);
    }
}

fn wait_for_disk() {
    let began = Instant::now();
    while Disk::labelled().next().is_none() && began.elapsed() < DISK_WAIT {
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// On a former spare that booted from its own disk, installs the spare's configuration into this RAM disk. Returns the replacements for
/// the kernel's network arguments.
///
/// # Errors
/// A disk or the configuration cannot be read.
pub fn identify() -> io::Result<Option<Vec<String>>> {
    if std::fs::exists(spare::CONFIG)? {
        return Ok(None);
    }
    wait_for_disk();
    let (config, _) = disk::read(Path::new(CONFIG))?;
    let newest = Disk::labelled()
        .max_by_key(|(_, label)| (label.node == config.node, label.placed.as_ref().map(|(_, epoch)| *epoch)));
    let setup = newest.map(|(disk, _)| read_setup(&disk)).transpose()?.flatten();
    let Some(identity) = setup.and_then(|setup| setup.identity) else { return Ok(None) };
    identity.install().map(|()| Some(identity.arguments))
}

/// Whether the kernel's command line has this word.
pub(super) fn has_argument(argument: &str) -> io::Result<bool> {
    Ok(text("/proc/cmdline")?.split_whitespace().any(|word| word == argument))
}

/// Invalidates the disk's copy before anything is mounted, because a `single` or `emergency` boot never reaches the unit that notifies the
/// leader. This is the emergency boot path, so errors are only logged.
fn start_unguarded() {
    let mut log = KernelLog::default();
    log.print("ha.disk=off: starting from the local disk without asking the members");
    wait_for_disk();
    if let Err(error) = Disk::void_copies() {
        log.print(format_args!("{error}; run `ha-agent disk void-copy` before the next start"));
    }
}

/// The settings that the guard reads before the RAM disk is freed.
pub struct GuardSettings {
    pub config: Config,
    pub(super) disk: DiskConfig,
    /// The disk's layout, if a standby image has started this kernel.
    pub(super) inherited: Option<Layout>,
    /// Set if this node took the instance over as a spare.
    pub(super) identity: Option<SpareIdentity>,
}

/// Moves this process out of the RAM disk. Call it before there are threads.
///
/// # Errors
/// Something is missing in the RAM disk.
pub fn leave_ram_disk() -> io::Result<GuardSettings> {
    try_leave_ram_disk().inspect_err(|error| {
        KernelLog::default()
            .print(format_args!("{error}; to start without the guard, boot with ha.disk=off"));
    })
}

fn try_leave_ram_disk() -> io::Result<GuardSettings> {
    let (mut config, mut disk) = disk::read(Path::new(CONFIG))?;
    let mut probe = config.write_probe.take();
    let identity = std::fs::exists(spare::CONFIG)?.then(SpareIdentity::read).transpose()?;
    if identity.is_some() {
        let expendable = std::mem::take(&mut disk.expendable);
        (config, disk) = disk::read(Path::new(spare::CONFIG))?;
        disk.expendable = expendable;
    }
    let inherited = std::fs::exists(spare::LAYOUT)?.then(|| text(spare::LAYOUT)).transpose()?;
    let inherited = inherited.map(|text| serde_json::from_str(&text)).transpose()?;
    probe.iter_mut().for_each(|probe| probe.file = below(SYSTEM, &probe.file));
    config.write_probe = probe;
    let modules = ["dm_raid", "raid1", "dm_multipath", "dm_round_robin"];
    run(Command::new("modprobe").arg("-a").args(modules).args(iscsi::MODULES))?;
    if let Err(error) = run(Command::new("modprobe").arg("dm_zero")) {
        KernelLog::default().print(format_args!("warning: {error}; repeat `ha-agent disk enable`"));
    }
    write_runtime_files()?;
    // Move to the root control group: systemd kills whatever is left in the control group of the unit that ran the hook.
    let group = "/sys/fs/cgroup/cgroup.procs";
    std::fs::exists(group)?.then(|| put(group, "0")).transpose()?;
    put("/proc/self/oom_score_adj", "-1000")?;
    if let Err(error) = become_io_flusher() {
        KernelLog::default().print(format_args!(
            "warning: with swap on this disk the guard can hang; it needs Linux 5.6 ({error})"
        ));
    }
    move_out().map_err(failed("move the guard out of the RAM disk"))?;
    mlockall(MlockAllFlags::MCL_CURRENT | MlockAllFlags::MCL_FUTURE)?;
    Ok(GuardSettings { config, disk, inherited, identity })
}

/// Stops the kernel from writing pages out to satisfy this process's allocations. Such a write would wait for the mirror, which waits for
/// this process. Threads and children inherit the flag (PR_SET_IO_FLUSHER(2const)).
fn become_io_flusher() -> nix::Result<()> {
    let (on, unused): (nix::libc::c_ulong, nix::libc::c_ulong) = (1, 0);
    #[expect(unsafe_code, reason = "nix does not wrap this option")]
    // SAFETY: the call takes numbers only.
    let result = unsafe { nix::libc::prctl(PR_SET_IO_FLUSHER, on, unused, unused, unused) };
    nix::errno::Errno::result(result).map(drop)
}

pub(super) fn below(root: impl AsRef<Path>, path: &Path) -> PathBuf {
    root.as_ref().join(path.strip_prefix("/").unwrap_or(path))
}

pub(super) fn program(name: &str) -> Option<PathBuf> {
    SEARCHED.into_iter().map(|directory| Path::new(directory).join(name)).find(|path| path.exists())
}

/// Writes the PID file, unit drop-ins and link files to `/run`, which the booted system inherits.
fn write_runtime_files() -> io::Result<()> {
    put(PID_FILE, std::process::id().to_string())?;
    // Avoid /run/systemd/system: once that directory exists, LVM's rules leave activation to systemd, which may not be running yet.
    let drop_in = |unit: &str, text: &str| {
        put(format!("/run/systemd/system.control/{unit}.d/ha-agent-disk.conf"), text)
    };
    REPLACED
        .iter()
        .try_for_each(|unit| drop_in(unit, &format!("[Unit]\nConditionPathExists=!{PID_FILE}\n")))?;
    NEVER_STOPPED.iter().try_for_each(|unit| drop_in(unit, "[Service]\nExecStop=\n"))?;
    for link in spare::links() {
        put(
            Path::new("/run/systemd/network").join(link.file_name().unwrap_or_default()),
            text(&link)? + "\n",
        )?;
    }
    Ok(())
}

/// Moves the process into a ramfs, which is never swapped, in a private mount namespace.
fn move_out() -> io::Result<()> {
    let fresh = |kind: &str, at: &Path| {
        std::fs::create_dir_all(at)?;
        mount(Some(kind), at, Some(kind), MsFlags::empty(), None::<&str>).map_err(io::Error::from)
    };
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>)?;
    fresh("ramfs", Path::new(HOME))?;
    // The guard can do without partx (`view.rs`).
    for name in PROGRAMS.into_iter().filter(|name| *name != "partx" || program(name).is_some()) {
        let program = program(name).ok_or_else(|| io::Error::other(format!("{name} is missing")))?;
        // List the program's libraries, as ldd(1) does.
        let libraries = run(Command::new(&program).env("LD_TRACE_LOADED_OBJECTS", "1"))?;
        for file in libraries
            .split_whitespace()
            .filter(|word| word.starts_with('/'))
            .map(Path::new)
            .chain([&*program])
        {
            let to = below(HOME, file);
            to.parent().map_or(Ok(()), std::fs::create_dir_all)?;
            if !to.exists() {
                std::fs::copy(file, to)?;
            }
        }
    }
    for (kind, at) in [("proc", "proc"), ("sysfs", "sys"), ("devtmpfs", "dev")] {
        fresh(kind, &Path::new(HOME).join(at))?;
    }
    std::fs::create_dir_all(Path::new(HOME).join("etc/ha-agent"))?;
    let shared = below(HOME, Path::new(SHARED));
    std::fs::create_dir_all(&shared)?;
    mount(Some(SHARED), &shared, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
    std::os::unix::fs::chroot(HOME)?;
    std::env::set_current_dir("/")
}
