//! Logging for programs that run while the journal may not, or while its disk may be stalled.

use std::fs;
use std::io::Write;

/// Writes to the kernel log. Suppresses repeats.
#[derive(Default)]
pub(crate) struct KernelLog(String);

impl KernelLog {
    pub(crate) fn print(&mut self, line: impl std::fmt::Display) {
        // Use error priority, or `quiet` would hide why the machine does not start.
        let line = format!("<3>ha-agent: {line}\n");
        if line != self.0 {
            // The caller must continue even if logging fails.
            fs::File::create("/dev/kmsg").and_then(|mut log| log.write_all(line.as_bytes())).ok();
            self.0 = line;
        }
    }
}
