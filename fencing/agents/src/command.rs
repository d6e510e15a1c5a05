//! Builds the command that starts a fence agent.
//!
//! Agents copy their errors to syslog, including command lines with secrets, and no option turns that off (`SyslogLibHandler` in
//! fence-agents' `lib/fencing.py.py`). So this module disables syslog in Python agents. It never puts a parameter on the command line.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use tokio::process::Command;
use transport::program;

/// Runs the script in `sys.argv[1]` as Python would, but with `syslog.syslog` disabled. Removes the empty entry that `-c` adds to the
/// module path, since it means the working directory.
const PYTHON_PRELUDE: &str = "\
import sys
sys.path[:] = filter(None, sys.path)
import syslog
syslog.syslog = lambda *_: None
del sys.argv[0]
__file__ = sys.argv[0]
with open(__file__, 'rb') as _script: _code = compile(_script.read(), __file__, 'exec')
exec(_code)";
/// Linux reads at most this many bytes of a `#!` line (execve(2)).
const SHEBANG_MAX: u64 = 256;
/// Contains only the distribution's directories.
const PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";

pub(crate) fn without_syslog(agent: &Path) -> Command {
    let line = python_shebang(agent).unwrap_or_default();
    let mut tokens = line.split_whitespace();
    let mut command = match tokens.next() {
        Some(interpreter) => {
            let mut command = program::command(interpreter);
            command.args(tokens).args(["-c", PYTHON_PRELUDE]).arg(agent);
            command
        }
        // If the file is unreadable, spawning it reports the error.
        None => program::command(agent),
    };
    command.env("PATH", PATH);
    command
}

/// Returns the text after `#!` if it starts Python: `/usr/bin/python3 -tt`, `/usr/libexec/platform-python`, `/usr/bin/env python3`.
fn python_shebang(agent: &Path) -> Option<String> {
    let line = BufReader::new(File::open(agent).ok()?.take(SHEBANG_MAX)).lines().next()?.ok()?;
    let line = line.strip_prefix("#!")?;
    let is_python = |word: &str| word.rsplit('/').next().is_some_and(|name| name.contains("python"));
    line.split_whitespace().any(is_python).then(|| line.to_owned())
}
