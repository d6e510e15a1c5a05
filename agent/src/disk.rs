//! Mirrors the node's local disks onto a volume, so that a spare can go on from it (`docs/local-disks.md`).
//!
//! The kernel does the mirroring. The guard starts in the initial RAM disk, builds the mirror, and stays in memory. It makes writes
//! wait for the volume until the leader has committed that they may go on without it. It decides nothing else.

mod boot_files;
mod boot_saver;
mod comparer;
pub mod enable;
pub mod guard;
mod hooks;
mod iscsi;
mod label;
mod layout;
mod local;
mod mapper;
mod mirror;
mod mount_watcher;
mod nbd;
mod offer;
pub mod rules;
pub mod settings;
pub(crate) mod spare;
mod stack;
pub mod start;
mod superblock;
mod survey;
pub mod talk;
mod udev;
mod view;

use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};

/// An error that begins with what was being done.
fn failed(doing: impl std::fmt::Display) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("cannot {doing}: {error}"))
}

/// The output of a program that has succeeded.
fn run(command: &mut Command) -> io::Result<String> {
    let doing = format!("run {command:?}").replace('"', "");
    let output = command.stdin(Stdio::null()).output().map_err(failed(&doing))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(failed(doing)(io::Error::other(String::from_utf8_lossy(&output.stderr).trim()))),
    }
}

/// A short file, as sysfs has them.
pub(crate) fn text(file: impl AsRef<Path>) -> io::Result<String> {
    let file = file.as_ref();
    Ok(fs::read_to_string(file).map_err(failed(format!("read {}", file.display())))?.trim().to_owned())
}

pub(crate) fn number(file: impl AsRef<Path>) -> io::Result<u64> {
    text(file)?.parse().map_err(io::Error::other)
}

/// Writes a file, and the directories above it.
fn put(file: impl AsRef<Path>, content: impl AsRef<[u8]>) -> io::Result<()> {
    let file = file.as_ref();
    let written = file.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(file, content));
    written.map_err(failed(format!("write {}", file.display())))
}

/// The entries of a directory by name; none if it is not there.
pub(crate) fn entries(directory: impl AsRef<Path>) -> Vec<std::path::PathBuf> {
    let mut all = Vec::from_iter(fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path()));
    all.sort();
    all
}

/// Says each thing once in the kernel's log: no journal runs yet, or its disk stands still.
#[derive(Default)]
struct Log(String);

impl Log {
    fn say(&mut self, line: impl std::fmt::Display) {
        // As an error, or `quiet` would hide why the machine does not start.
        let line = format!("<3>ha-agent: {line}\n");
        if line != self.0 {
            // Without a log the guard must go on all the same.
            fs::File::create("/dev/kmsg").and_then(|mut log| log.write_all(line.as_bytes())).ok();
            self.0 = line;
        }
    }
}
