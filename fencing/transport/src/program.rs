//! Runs an external program so that it cannot outlive the lease, the deadline or this process (R5).
//!
//! Why it exists: a program logs in first and sends its command seconds later, without checking the permit. So we check the permit for
//! as long as it runs, and a guard process kills it if those checks stop. What it never does: leave a process of the program's group
//! running.

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use std::ffi::OsStr;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep, sleep_until};
use vocabulary::{Permit, Refusal};

/// The interval between permit checks; well within the 50 ms for which one check is valid.
const PERMIT_EVERY: Duration = Duration::from_millis(20);
/// A program with a permit is killed if the permit has not been checked for this long. Lower: a busy member kills its own fences. Higher:
/// more of `power_effect_max` and `provider_effect_max` is used up before the command is sent.
const STALL_MAX: Duration = Duration::from_secs(1);
/// The script of the guard process. It kills its process group when its input closes (this process died) or stays empty for `$1` seconds
/// (this process is frozen). It survives the `kill 0` with which scripts end their children.
const GUARD: &str = r#"trap '' HUP INT TERM; while read -r -t "$1"; do :; done; kill -KILL 0"#;
/// Maximum number of stderr bytes retained.
const STDERR_MAX: usize = 256 * 1024;
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

#[derive(Debug)]
pub struct ProgramOutput {
    pub status: ExitStatus,
    pub stdout: Vec<u8>,
    /// The first lines of stderr. No line is truncated, so secrets can still be recognised and redacted.
    pub stderr: String,
}

/// The reason why a program did not exit on its own. The program has been killed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    NotStarted(io::Error),
    /// The permit was refused before the program received its input.
    #[error("{0}")]
    NotPermitted(Refusal),
    #[error("it was stopped: {0}")]
    PermitEnded(Refusal),
    #[error("it was stopped because this member stalled")]
    Stalled,
    #[error("no answer in {:.1} s", .0.as_secs_f32())]
    TimedOut(Duration),
    #[error(transparent)]
    Io(io::Error),
}

/// Returns a command that runs in `/` and inherits no environment variables.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("PATH", PATH).current_dir("/");
    command
}

/// Runs the command with this standard input. The permit is checked before the input is written and until the program ends.
///
/// # Errors
/// [`Error`], also if it prints more than `stdout_max` bytes.
pub async fn run(
    mut command: Command,
    input: &[u8],
    stdout_max: usize,
    permit: Option<&dyn Permit>,
    deadline: Instant,
) -> Result<ProgramOutput, Error> {
    let limit = deadline.saturating_duration_since(Instant::now());
    restore_sighup_for_children().map_err(Error::NotStarted)?;
    // Make the program a group leader, which cannot leave its group with `setsid` or, as timeout(1) does, with `setpgid`.
    command.process_group(0).kill_on_drop(true);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(Error::NotStarted)?;
    let guard_timeout = if permit.is_some() { STALL_MAX } else { limit + STALL_MAX };
    let mut guard = Guard::start(&child, guard_timeout).map_err(Error::NotStarted)?;
    permit.map_or(Ok(()), Permit::check).map_err(Error::NotPermitted)?;
    let output = tokio::select! {
        biased;
        error = guard.feed(permit) => Err(error),
        () = sleep_until(deadline) => Err(Error::TimedOut(limit)),
        output = communicate(&mut child, input, stdout_max) => output.map_err(Error::Io),
    }?;
    match output.status.signal() == Some(Signal::SIGKILL as i32) && guard.has_expired() {
        true => Err(Error::Stalled),
        false => Ok(output),
    }
}

/// A watchdog process in the program's group. It is reaped only after this value is dropped, so the group id cannot be reused until then.
struct Guard {
    child: Child,
    group: Pid,
    timeout: Duration,
    /// When the guard process last received input, or slightly earlier.
    fed_at: std::time::Instant,
}

impl Guard {
    fn start(program: &Child, guard_timeout: Duration) -> io::Result<Guard> {
        let group = program.id().and_then(|id| i32::try_from(id).ok());
        let group = group.ok_or_else(|| io::Error::other("cannot get its process id"))?;
        let fed_at = std::time::Instant::now();
        let mut bash = command("/bin/bash");
        bash.args(["-c", GUARD, "guard", &format!("{:.3}", guard_timeout.as_secs_f64())])
            .process_group(group);
        match bash.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn() {
            Ok(child) => Ok(Guard { child, group: Pid::from_raw(group), timeout: guard_timeout, fed_at }),
            Err(error) => Err(io::Error::other(format!("/bin/bash: {error}"))),
        }
    }

    /// Whether the guard process may have killed the program. The guard's pipe does not show this: it may close only after the program
    /// exits.
    fn has_expired(&self) -> bool {
        self.fed_at.elapsed() >= self.timeout
    }

    /// Writes to the guard process regularly until the program may no longer send commands, then returns the reason.
    async fn feed(&mut self, permit: Option<&dyn Permit>) -> Error {
        let Some(permit) = permit else { return std::future::pending().await };
        loop {
            sleep(PERMIT_EVERY).await;
            let now = std::time::Instant::now();
            if let Err(refusal) = permit.check() {
                return Error::PermitEnded(refusal);
            }
            let is_late = self.has_expired();
            let Some(input) = self.child.stdin.as_mut().filter(|_| !is_late) else { return Error::Stalled };
            if input.write_all(b"\n").await.is_err() {
                return Error::Stalled;
            }
            self.fed_at = now;
        }
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        // `killpg` fails only if the group is gone. Processes that pexpect started in their own session (ssh, snmpset) exit on SIGHUP when
        // the program's end of their terminal closes.
        killpg(self.group, Signal::SIGKILL).unwrap_or_default();
    }
}

/// Under `nohup`, children would inherit the ignored SIGHUP. This installs a permanent handler, so that only this process ignores it.
fn restore_sighup_for_children() -> io::Result<()> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let ignored =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    match ignored.is_some_and(|signals| signals & 1 == 1) {
        true => signal(SignalKind::hangup()).map(drop),
        false => Ok(()),
    }
}

async fn communicate(child: &mut Child, input: &[u8], stdout_max: usize) -> io::Result<ProgramOutput> {
    let (Some(mut stdin), Some(mut stdout), Some(mut stderr)) =
        (child.stdin.take(), child.stdout.take(), child.stderr.take())
    else {
        return Err(io::Error::other("cannot open its standard input and output"));
    };
    let write = async move {
        match stdin.write_all(input).await {
            // Some programs respond or fail without reading all their input.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            written => written,
        }
    };
    let stdout = async {
        let bytes = read(&mut stdout, stdout_max + 1).await?;
        match bytes.len() <= stdout_max {
            true => Ok(bytes),
            false => Err(io::Error::other(format!("it printed more than {stdout_max} bytes"))),
        }
    };
    let stderr = async {
        let mut bytes = read(&mut stderr, STDERR_MAX).await?;
        // Drain the rest, or the program would block.
        if tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await? > 0 {
            bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').unwrap_or(0));
        }
        Ok(String::from_utf8_lossy(&bytes).trim().to_owned())
    };
    let ((), stdout, stderr, status) = tokio::try_join!(write, stdout, stderr, child.wait())?;
    Ok(ProgramOutput { status, stdout, stderr })
}

async fn read(stream: impl AsyncRead + Unpin, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![];
    stream.take(bytes_max as u64).read_to_end(&mut bytes).await?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn sh(script: &str) -> ProgramOutput {
        let mut sh = command("sh");
        sh.args(["-c", script]);
        run(sh, b"request\n", 100, None, Instant::now() + Duration::from_secs(60)).await.unwrap()
    }

    #[tokio::test]
    async fn nothing_is_left_running_even_under_timeout() {
        let output = sh("read -r _; exec timeout 60 sh -c 'sleep 600 >/dev/null 2>&1 & echo $!'").await;
        let stat = format!("/proc/{}/stat", String::from_utf8(output.stdout).unwrap().trim());
        let runs = || std::fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z "));
        until("its child has ended", || !runs()).await;
    }

    async fn until(what: &str, is_so: impl Fn() -> bool) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !is_so() {
            assert!(Instant::now() < deadline, "timed out waiting until {what}");
            sleep(Duration::from_millis(10)).await;
        }
    }

    #[tokio::test]
    async fn much_error_output_is_no_failure_and_is_cut_between_lines() {
        let output = sh("yes s3cret | head -n 100000 >&2; echo done").await;
        assert_eq!(output.stdout, b"done\n");
        assert!(output.stderr.len() <= STDERR_MAX && output.stderr.ends_with("\ns3cret"));
    }
}
