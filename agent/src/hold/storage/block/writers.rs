//! Finds a program that writes to a device without having claimed it, which an exclusive open does not show.

use super::file_name;
use crate::hold::storage::DeviceUse;
use crate::node::file::entries;
use crate::node::process::Process;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

/// One reading of `/proc`: each process that has a block device open for writing, with that device's number.
pub(in crate::hold::storage) struct Writers(Vec<(u32, u64)>);

impl Writers {
    /// Takes time in proportion to the open files of all processes.
    pub(in crate::hold::storage) fn read() -> Writers {
        let mut writers = Vec::new();
        for process in entries("/proc") {
            let Ok(pid) = file_name(&process).parse() else { continue };
            let descriptors = entries(process.join("fd"));
            writers.extend(descriptors.iter().filter_map(|it| Some((pid, written_device(it)?))));
        }
        Writers(writers)
    }

    /// Leaves out the holder's own programs. `sg_persist` opens a disk for writing, also on a spare.
    pub(in crate::hold::storage) fn without_own(mut self) -> Writers {
        self.0.retain(|(pid, _)| Process(*pid).parent() != Some(Process::own()));
        self
    }

    /// `devices` are listed by their numbers.
    pub(in crate::hold::storage) fn find(&self, devices: &BTreeMap<u64, PathBuf>) -> Option<DeviceUse> {
        self.0.iter().find_map(|(pid, number)| {
            Some(DeviceUse::OpenForWriting { device: devices.get(number)?.clone(), pid: *pid })
        })
    }
}

/// `descriptor` is a link in `/proc/PID/fd`. Its own mode shows how the file was opened (`proc_pid_fd(5)`).
fn written_device(descriptor: &Path) -> Option<u64> {
    let is_writable = descriptor.symlink_metadata().ok()?.mode() & nix::libc::S_IWUSR != 0;
    // Look only into /dev: any other file may be on a server that does not answer.
    if !is_writable || !fs::read_link(descriptor).ok()?.starts_with("/dev") {
        return None;
    }

    let file = fs::metadata(descriptor).ok()?;
    file.file_type().is_block_device().then(|| file.rdev())
}
