//! Errors of the test harness, with messages that tell a newcomer what to do.
//!
//! What it never does: hide what a program said; the tail of its log is part of the error.

use crate::rack::client::ClientError as RackClientError;
use crate::rack::description::DescriptionError;
use ha_api::client::ClientError;
use policies::BadName;
use std::fmt::Write;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Lines of a log that an error shows.
const TAIL_LINES_MAX: usize = 15;
/// Bytes of a log that are looked at for them.
const TAIL_BYTES_MAX: usize = 64 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum HarnessError {
    #[error("cannot {doing}")]
    System { doing: String, source: io::Error },
    #[error("{} not found; build everything first: cargo build --release --bins --workspace", .0.display())]
    NotBuilt(PathBuf),
    #[error("ipmi_sim is not installed; on Debian: apt-get install openipmi")]
    NoIpmiSim,
    #[error("{} {why}", dir.display())]
    Directory { dir: PathBuf, why: &'static str },
    /// A program that was run for its answer failed.
    #[error("{command}\n  failed ({status}):\n{output}")]
    Program {
        /// As one would type it.
        command: String,
        status: String,
        output: String,
    },
    /// A program that should run on has ended.
    #[error("{name} exited ({status}); last lines of {}:\n{tail}", log.display())]
    Ended { name: String, status: String, log: PathBuf, tail: String },
    #[error("waited {within:?} for {what}; last state: {seen}\n  last lines of {}:\n{tail}", log.display())]
    Late {
        what: String,
        within: Duration,
        /// What was seen instead.
        seen: String,
        /// The log that knows most about it.
        log: PathBuf,
        tail: String,
    },
    #[error("cannot {doing}")]
    Cluster { doing: &'static str, source: ClientError },
    #[error("cannot {doing}")]
    Rack { doing: &'static str, source: RackClientError },
    #[error("cannot read the rack's description")]
    Description(#[source] DescriptionError),
    #[error("invalid name for a demo node")]
    Name(#[source] BadName),
    /// What came is not what the demo needs to go on.
    #[error("{0}")]
    Unexpected(String),
    #[error("{failed} of {of} failed; the logs are in {}", logs.display())]
    DidNotHold { failed: usize, of: usize, logs: PathBuf },
}

/// Says what we were doing when the system refused.
pub fn system(doing: impl Into<String>) -> impl FnOnce(io::Error) -> HarnessError {
    let doing = doing.into();
    move |source| HarnessError::System { doing, source }
}

/// The last lines of a log, indented.
pub fn tail(log: &Path) -> String {
    let bytes = match std::fs::read(log) {
        Ok(bytes) => bytes,
        Err(error) => return format!("    (it cannot be read: {error})"),
    };
    let end = bytes.get(bytes.len().saturating_sub(TAIL_BYTES_MAX)..).unwrap_or_default();
    let text = String::from_utf8_lossy(end);
    let lines: Vec<&str> = text.lines().collect();
    let shown = lines.get(lines.len().saturating_sub(TAIL_LINES_MAX)..).unwrap_or_default();
    if shown.is_empty() {
        return "    (it is empty)".to_owned();
    }
    shown.iter().fold(String::new(), |mut text, line| {
        let separator = if text.is_empty() { "" } else { "\n" };
        // Writing into a String cannot fail.
        write!(text, "{separator}    {line}").ok();
        text
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tail_is_the_end_of_the_log_and_says_when_there_is_none() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        assert!(tail(&log).contains("cannot be read"));
        std::fs::write(&log, "").unwrap();
        assert_eq!(tail(&log), "    (it is empty)");
        let lines: String = (0..100).map(|line| format!("line {line}\n")).collect();
        std::fs::write(&log, lines).unwrap();
        let shown = tail(&log);
        assert_eq!(shown.lines().count(), TAIL_LINES_MAX);
        assert!(shown.starts_with("    line 85\n") && shown.ends_with("    line 99"), "{shown}");
    }
}
