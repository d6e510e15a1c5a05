//! Network namespaces, for tests that need a private network.
//!
//! What it never does: touch this computer's own network, unless it is told the names of its interfaces.

use super::error::HarnessError;
use crate::harness::process::run;
use nix::sched::{CloneFlags, setns};
use std::fs::File;
use std::io;
use std::path::Path;
use std::process::Command;

/// Puts the calling thread, and all that it will start, into the network namespace of this file.
pub fn enter(file: &Path) -> io::Result<()> {
    Ok(setns(File::open(file)?, CloneFlags::CLONE_NEWNET)?)
}

/// Runs `ip`, which must succeed.
pub fn ip(args: &[&str]) -> Result<(), HarnessError> {
    run(Command::new("ip").args(args), None)
}
