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
mod unprotected;

use crate::node::file::failed;
use crate::node::kernel_log::KernelLog;
use crate::node::program::{self, ProgramError};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

/// The limit for a program. The slowest, `udevadm settle`, gives up by itself after 2 min. Lower: a slow boot
/// fails. Higher: a program that hangs holds the guard up for longer.
const PROGRAM_MAX: Duration = Duration::from_secs(300);

/// The standard output of a program that has succeeded. An error has its arguments and its whole error output.
fn run(command: &mut Command) -> io::Result<String> {
    let operation = format!("run {command:?}").replace('"', "");

    let error = match program::run_command(command, PROGRAM_MAX) {
        Ok(output) if output.is_success() => return Ok(output.stdout),
        Ok(output) => io::Error::other(output.stderr.trim()),
        Err(ProgramError::Io(error)) => error,
        Err(late @ ProgramError::TimedOut(_)) => io::Error::new(io::ErrorKind::TimedOut, late),
    };
    Err(failed(operation)(error))
}

/// Writes a file, creating its parent directories.
fn put(file: impl AsRef<Path>, content: impl AsRef<[u8]>) -> io::Result<()> {
    let file = file.as_ref();
    let written = file.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(file, content));
    written.map_err(failed(format!("write {}", file.display())))
}
