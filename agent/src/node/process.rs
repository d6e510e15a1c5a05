//! What `/proc` shows of a process. One that has ended meanwhile shows nothing. No reading here opens the process's files, which may be on
//! storage that does not answer.

use super::file::entries;
use super::text::without_controls;
use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, chroot, fchdir};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::{fs, io, thread};

/// The `loginuid` of a process that descends from no login.
const NO_LOGIN: &str = "4294967295";
/// No chain of parents is followed further, in case an id is reused meanwhile.
const ANCESTORS_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Process(pub(crate) u32);

/// Counters that change while a process computes, reads or writes. One that only wakes up now and then hardly changes them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Work {
    processor_ticks: [u64; 2],
    io: String,
}

impl Process {
    pub(crate) fn all() -> Vec<Process> {
        let id = |entry: &PathBuf| entry.file_name()?.to_str()?.parse().ok();
        entries("/proc").iter().filter_map(id).map(Process).collect()
    }

    pub(crate) fn own() -> Process {
        Process(std::process::id())
    }

    fn file(self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.0).into()
    }

    /// Names and paths in these files need not be UTF-8.
    fn text(self, name: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.file(name)).unwrap_or_default()).into_owned()
    }

    /// The process has chosen it, so it is cleared of control characters.
    pub(crate) fn name(self) -> String {
        without_controls(self.text("comm").trim_end())
    }

    pub(crate) fn parent(self) -> Option<Process> {
        self.text("status").lines().find_map(|it| it.strip_prefix("PPid:"))?.trim().parse().ok().map(Process)
    }

    /// True if one of its threads does.
    pub(crate) fn waits_for_disk(self) -> bool {
        entries(self.file("task")).iter().any(|thread| {
            let stat = fs::read(thread.join("stat")).unwrap_or_default();
            fields_after_name(&String::from_utf8_lossy(&stat)).first() == Some(&"D")
        })
    }

    /// A counter that rises when it writes to storage, and not to a pipe or a terminal. It includes the children that have ended
    /// (proc_pid_io(5)).
    pub(crate) fn written(self) -> u64 {
        let io = self.text("io");
        io.lines().find_map(|it| it.strip_prefix("write_bytes: ")?.parse().ok()).unwrap_or(0)
    }

    /// `None` if it has ended.
    pub(crate) fn work(self) -> Option<Work> {
        let stat = self.text("stat");
        let [user, system] = *fields_after_name(&stat).get(11..13)? else { return None };
        Some(Work { processor_ticks: [user.parse().ok()?, system.parse().ok()?], io: self.text("io") })
    }

    /// True also for the process itself.
    pub(crate) fn descends_from(self, ancestor: Process) -> bool {
        std::iter::successors(Some(self), |it| it.parent()).take(ANCESTORS_MAX).any(|it| it == ancestor)
    }

    /// The services and scopes whose control groups it is in, outermost first.
    pub(crate) fn units(self) -> Vec<String> {
        units_in(&self.text("cgroup"))
    }

    pub(crate) fn descends_from_login(self) -> bool {
        !["", NO_LOGIN].contains(&self.text("loginuid").trim())
    }

    pub(crate) fn mount_namespace(self) -> Option<PathBuf> {
        fs::read_link(self.file("ns/mnt")).ok()
    }

    pub(crate) fn mountinfo(self) -> String {
        self.text("mountinfo")
    }

    /// Unmounts what the process sees at `point`, unless that is in use. umount(8) is not used, because it may run a helper from the
    /// process's own files.
    pub(crate) fn unmount(self, point: &Path) -> io::Result<()> {
        let (namespace, root) = (fs::File::open(self.file("ns/mnt"))?, fs::File::open(self.file("root"))?);
        let unmount = || {
            // Only a thread that shares its root directory with no other may change its mount namespace (setns(2)).
            unshare(CloneFlags::CLONE_FS)?;
            setns(&namespace, CloneFlags::CLONE_NEWNS)?;
            fchdir(&root)?;
            chroot(".")?;
            umount2(point, MntFlags::UMOUNT_NOFOLLOW)
        };

        thread::scope(|scope| {
            let ended = thread::Builder::new().spawn_scoped(scope, unmount)?.join();
            Ok(ended.unwrap_or_else(|panic| resume_unwind(panic))?)
        })
    }

    /// The ids of the mounts with its working and root directories, and with the files that it has open or mapped. Only for the paths
    /// that `is_wanted` selects, because an NFS server may be asked for those.
    pub(crate) fn used_mounts(self, is_wanted: impl Fn(&Path) -> bool) -> impl Iterator<Item = u32> {
        let directories = ["cwd", "root"].map(|it| self.file(it));
        let files = ["fd", "map_files"].into_iter().flat_map(move |it| entries(self.file(it)));

        let links = directories.into_iter().chain(files);
        links
            .filter(move |it| fs::read_link(it).is_ok_and(|path| is_wanted(&path)))
            .filter_map(|it| mount_id(&it))
    }

    /// A process that has ended already is no error.
    pub(crate) fn kill(self) -> Result<(), Errno> {
        // 0 and negative ids would name whole groups.
        let id = i32::try_from(self.0).ok().filter(|it| *it > 0).ok_or(Errno::EINVAL)?;
        match kill(Pid::from_raw(id), Signal::SIGKILL) {
            Ok(()) | Err(Errno::ESRCH) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// `O_PATH` does not open the file itself (open(2), `proc_pid_fdinfo(5)`).
fn mount_id(link: &Path) -> Option<u32> {
    let place = fs::File::options().read(true).custom_flags(nix::libc::O_PATH).open(link).ok()?;
    let details = fs::read_to_string(format!("/proc/self/fdinfo/{}", place.as_raw_fd())).ok()?;
    details.lines().find_map(|it| it.strip_prefix("mnt_id:"))?.trim().parse().ok()
}

/// From the state on. The name may contain spaces and brackets (`proc_pid_stat(5)`).
fn fields_after_name(stat: &str) -> Vec<&str> {
    stat.rsplit_once(") ").map(|(_, fields)| fields.split(' ').collect()).unwrap_or_default()
}

/// `cgroups` has one line for each hierarchy (cgroups(7)). systemd's is the unified one, or has its name. The other may exist unused.
fn units_in(cgroups: &str) -> Vec<String> {
    let path_after = |mark| cgroups.lines().find_map(|it| Some(it.split_once(mark)?.1));
    let paths = ["::", ":name=systemd:"].into_iter().filter_map(path_after);
    let path = paths.max_by_key(|it| it.len()).unwrap_or_default();

    let units = path.split('/').filter(|it| it.ends_with(".service") || it.ends_with(".scope"));
    // systemd puts `_` before a name that could be one of the kernel's files.
    units.map(|it| without_controls(it.strip_prefix('_').unwrap_or(it))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_units_of_a_process_are_read_in_each_layout() {
        assert_eq!(units_in("0::/system.slice/_memory.service/payload\n"), ["memory.service"]);
        assert_eq!(
            units_in("3:cpu:/\n1:name=systemd:/user.slice/session-4.scope\n0::/\n"),
            ["session-4.scope"]
        );
        assert_eq!(
            units_in("0::/user.slice/user@0.service/app.slice/a.scope"),
            ["user@0.service", "a.scope"]
        );
        assert_eq!(units_in("1:name=systemd:/\n0::/system.slice/a.service\n"), ["a.service"]);
        assert_eq!(units_in(""), [""; 0]);
    }
}
