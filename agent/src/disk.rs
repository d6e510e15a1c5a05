//! Mirrors the node's local disks onto a volume, so that a spare can take over from it (`docs/local-disks.md`).
//!
//! The kernel does the mirroring. The disk guard process starts in the initial RAM disk, builds the mirror, and stays in memory. If the
//! volume is lost, the guard blocks writes until the leader commits a decision to continue without it. The guard decides nothing else.
//!
//! The leader never permits that while a failover of the instance is decided. So revoking the volume also stops the writes to the local
//! disk, even if the BMC is dead. The kernel's mirror ignores a failed flush, so the storage must write copies synchronously. At each boot,
//! the regions that were written last are copied again before anything is mounted.

mod boot_files;
pub mod client;
pub(crate) mod device;
pub mod enable;
pub mod guard;
mod offer;
pub mod rules;
pub(crate) mod spare;
pub mod start;
mod udev;

use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};

/// Returns a function that prefixes an error with the failed operation.
fn failed(operation: impl std::fmt::Display) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("cannot {operation}: {error}"))
}

fn run(command: &mut Command) -> io::Result<String> {
    let operation = format!("run {command:?}").replace('"', "");
    let output = command.stdin(Stdio::null()).output().map_err(failed(&operation))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(failed(operation)(io::Error::other(String::from_utf8_lossy(&output.stderr).trim()))),
    }
}

/// Reads a short text file, such as a sysfs attribute.
pub(crate) fn text(file: impl AsRef<Path>) -> io::Result<String> {
    let file = file.as_ref();
    Ok(fs::read_to_string(file).map_err(failed(format!("read {}", file.display())))?.trim().to_owned())
}

pub(crate) fn number(file: impl AsRef<Path>) -> io::Result<u64> {
    text(file)?.parse().map_err(io::Error::other)
}

/// Writes a file, creating its parent directories.
fn put(file: impl AsRef<Path>, content: impl AsRef<[u8]>) -> io::Result<()> {
    let file = file.as_ref();
    let written = file.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(file, content));
    written.map_err(failed(format!("write {}", file.display())))
}

/// The sorted entries of a directory. Empty if it does not exist.
pub(crate) fn entries(directory: impl AsRef<Path>) -> Vec<std::path::PathBuf> {
    let mut all = Vec::from_iter(fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path()));
    all.sort();
    all
}

/// Writes to the kernel log, because the journal may not run yet or its disk may be stalled. Suppresses repeats.
#[derive(Default)]
struct KernelLog(String);

impl KernelLog {
    fn print(&mut self, line: impl std::fmt::Display) {
        // Use error priority, or `quiet` would hide why the machine does not start.
        let line = format!("<3>ha-agent: {line}\n");
        if line != self.0 {
            // The guard must continue even if logging fails.
            fs::File::create("/dev/kmsg").and_then(|mut log| log.write_all(line.as_bytes())).ok();
            self.0 = line;
        }
    }
}
