//! Runs the system's programs with a time limit. Messages never repeat the arguments, which may hold secrets.

use super::child::{small_thread, wait};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{self, Read};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The limit for a program that only talks to the kernel. It is reached only on a node that is in trouble.
pub(crate) const LOCAL_MAX: Duration = Duration::from_secs(10);
/// Bytes kept of each output.
const OUTPUT_MAX: u64 = 8 << 20;
/// Maximum characters of a program's error output in a message, which must fit into a report together with the advice.
const ERROR_TEXT_MAX: usize = 160;
/// How long modprobe's result for a module counts, so that a spare does not run it for each service and in each inspection.
const MODULE_LOADED_FOR: Duration = Duration::from_secs(3600);
const MODULE_MISSING_FOR: Duration = Duration::from_secs(30);

/// The standard output of a program that has succeeded within `limit`.
pub(crate) fn run(
    program: &str,
    args: impl IntoIterator<Item = impl AsRef<OsStr>>,
    limit: Duration,
) -> Result<String, String> {
    output(program, args, limit)?.success()
}

#[derive(Debug)]
pub(crate) struct ProcessOutput {
    program: String,
    status: ExitStatus,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl ProcessOutput {
    pub(crate) fn is_success(&self) -> bool {
        self.status.success()
    }

    /// `None` if a signal ended it.
    pub(crate) fn code(&self) -> Option<i32> {
        self.status.code()
    }

    /// The standard output, or the program's error message on one line.
    pub(crate) fn success(self) -> Result<String, String> {
        if self.is_success() { Ok(self.stdout) } else { Err(self.error_message()) }
    }

    pub(crate) fn error_message(&self) -> String {
        let text = if self.stderr.trim().is_empty() { &self.stdout } else { &self.stderr };
        let words = text.split(|it: char| it.is_whitespace() || it.is_control()).filter(|it| !it.is_empty());
        let line = String::from_iter(Vec::from_iter(words).join(" ").chars().take(ERROR_TEXT_MAX));
        let failed = format!("{} failed ({})", self.program, self.status);
        if line.is_empty() { failed } else { format!("{failed}: {line}") }
    }
}

/// Like [`run`], for callers that interpret the exit status themselves.
pub(crate) fn output(
    program: &str,
    args: impl IntoIterator<Item = impl AsRef<OsStr>>,
    limit: Duration,
) -> Result<ProcessOutput, String> {
    run_command(Command::new(program).args(args).process_group(0), limit).map_err(|error| match error {
        ProgramError::Io(error) if error.kind() == io::ErrorKind::NotFound => not_installed(program),
        ProgramError::Io(error) => format!("cannot run {program}: {error}"),
        ProgramError::TimedOut(_) => format!("{program} {error}"),
    })
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ProgramError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("did not finish in {0:?} and was killed; see `journalctl -k`")]
    TimedOut(Duration),
}

/// Like [`output`], for callers that set up the command and word the errors themselves. The program stays in our process group, so
/// that Ctrl-C reaches it, unless the caller gives it another.
pub(crate) fn run_command(command: &mut Command, limit: Duration) -> Result<ProcessOutput, ProgramError> {
    let (stdout, to_stdout) = Capture::start()?;
    let (stderr, to_stderr) = Capture::start()?;
    command.env("LC_ALL", "C");
    command.stdin(Stdio::null()).stdout(to_stdout).stderr(to_stderr);

    let status = wait(command.spawn()?, limit)?.ok_or(ProgramError::TimedOut(limit))?;

    let program = command.get_program().display().to_string();
    Ok(ProcessOutput { program, status, stdout: stdout.finish()?, stderr: stderr.finish()? })
}

/// Captures one output stream of a child. Unlike a pipe, a socket can be shut down while a daemon that the child started keeps it open.
struct Capture {
    socket: UnixStream,
    reader: Option<JoinHandle<io::Result<Vec<u8>>>>,
}

impl Capture {
    fn start() -> io::Result<(Capture, OwnedFd)> {
        let (socket, other_end) = UnixStream::pair()?;
        let mut source = socket.try_clone()?;
        let reader = small_thread().spawn(move || {
            let mut bytes = Vec::new();
            source.by_ref().take(OUTPUT_MAX).read_to_end(&mut bytes)?;
            match io::copy(&mut source, &mut io::sink())? {
                0 => Ok(bytes),
                _ => Err(io::Error::other(format!("it printed more than {} MiB", OUTPUT_MAX >> 20))),
            }
        })?;
        Ok((Capture { socket, reader: Some(reader) }, other_end.into()))
    }

    fn finish(mut self) -> io::Result<String> {
        self.socket.shutdown(Shutdown::Read)?;
        let bytes = self.reader.take().and_then(|it| it.join().ok());
        Ok(String::from_utf8_lossy(&bytes.ok_or_else(|| io::Error::other("its output was lost"))??).into())
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        // Ends the reader. This cannot fail on a socket pair.
        self.socket.shutdown(Shutdown::Read).ok();
    }
}

pub(crate) fn is_executable(program: &Path) -> bool {
    program.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
}

/// Why a search finds no program to run.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Unusable {
    NotInstalled,
    NotExecutable(PathBuf),
}

/// Succeeds if one of `directories` has `program`, and it is executable. An absolute path is not searched for.
pub(crate) fn search(
    program: &str,
    directories: impl IntoIterator<Item = impl AsRef<Path>>,
) -> Result<(), Unusable> {
    let places = Vec::from_iter(directories.into_iter().map(|it| it.as_ref().join(program)));
    if places.iter().any(|it| is_executable(it)) {
        return Ok(());
    }

    Err(places.into_iter().find(|it| it.is_file()).map_or(Unusable::NotInstalled, Unusable::NotExecutable))
}

/// Returns advice if `program` cannot be run from the `PATH`.
pub(crate) fn missing(program: &str) -> Option<String> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    match search(program, std::env::split_paths(&path)) {
        Ok(()) => None,
        Err(Unusable::NotInstalled) => Some(not_installed(program)),
        Err(Unusable::NotExecutable(file)) => {
            Some(format!("{0} is not executable; run `chmod +x {0}`", file.display()))
        }
    }
}

fn not_installed(program: &str) -> String {
    let package = match program {
        "iscsiadm" => "open-iscsi (RHEL: iscsi-initiator-utils)",
        "drbdadm" | "drbdsetup" => "drbd-utils",
        "nvme" => "nvme-cli",
        "mount.nfs" => "nfs-common (RHEL: nfs-utils)",
        "multipath" => "multipath-tools (RHEL: device-mapper-multipath)",
        "e2fsck" => "e2fsprogs",
        "blkid" | "partx" => "util-linux",
        "sg_persist" | "sg_raw" => "sg3-utils (RHEL: sg3_utils)",
        "modprobe" => "kmod",
        "lvm" | "dmsetup" => "lvm2",
        _ => "it",
    };
    format!("{program} is not installed; install {package}")
}

/// Loads a kernel module, unless the file `evidence` shows that the kernel has it.
pub(crate) fn load_module(module: &str, evidence: &str) -> Result<(), String> {
    if Path::new(evidence).exists() {
        return Ok(());
    }
    modprobe(module, module)
}

/// Loads a kernel module. `feature` names it in the error.
pub(crate) fn modprobe(module: &str, feature: &str) -> Result<(), String> {
    type Results = BTreeMap<String, (Instant, Result<(), String>)>;
    static RESULTS: Mutex<Results> = Mutex::new(BTreeMap::new());
    let results = || RESULTS.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some((_, result)) = results().get(module).filter(|(expires, _)| *expires > Instant::now()) {
        return result.clone();
    }

    let result = modprobe_result(feature, output("modprobe", [module], LOCAL_MAX));
    let kept_for = if result.is_ok() { MODULE_LOADED_FOR } else { MODULE_MISSING_FOR };
    results().insert(module.to_owned(), (Instant::now() + kept_for, result.clone()));
    result
}

/// Only a modprobe that ran and failed shows that a module is missing. After a timeout, installing modules does not help.
fn modprobe_result(feature: &str, ended: Result<ProcessOutput, String>) -> Result<(), String> {
    let ended = ended.map_err(|reason| format!("cannot load the kernel module for {feature}: {reason}"))?;
    let loaded = ended.success().map(drop);
    loaded.map_err(|reason| format!("the kernel lacks {feature}; install its modules ({reason})"))
}

/// Longer than a restart for which systemd waits out its own limits: for the stop, the network and the start.
const SYSTEMCTL_MAX: Duration = Duration::from_secs(600);

pub(crate) fn systemctl(verb: &str, unit: &str) -> Result<(), String> {
    let reason = match run_command(Command::new("systemctl").args([verb, unit]), SYSTEMCTL_MAX) {
        Ok(output) if output.is_success() => return Ok(()),
        Ok(output) => output.stderr,
        Err(error) => error.to_string(),
    };
    Err(format!("`systemctl {verb} {unit}` failed: {}", reason.trim_end_matches(['.', '\n'])))
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::signal::Signal;
    use nix::unistd::Pid;

    const LONG: Duration = Duration::from_secs(60);

    #[test]
    fn a_failure_has_the_complaint_on_one_line_and_no_argument() {
        assert_eq!(run("sh", ["-c", "echo out; echo noise >&2"], LONG).unwrap(), "out\n");
        let reason = run("sh", ["-c", "printf 'no\\n\\033such\\n' >&2; exit 3", "s3cret"], LONG).unwrap_err();
        assert_eq!(reason, "sh failed (exit status: 3): no such");
        assert_eq!(run("no-such-program", ["a"], LONG).unwrap_err(), missing("no-such-program").unwrap());
        assert_eq!(missing("sh"), None);
    }

    #[test]
    fn a_file_that_is_not_executable_is_named_unless_a_later_directory_has_the_program() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("sh");
        std::fs::write(&file, "").unwrap();

        assert_eq!(search("sh", [directory.path(), Path::new("/bin")]), Ok(()));
        assert_eq!(search("sh", [directory.path()]), Err(Unusable::NotExecutable(file.clone())));

        let file = file.to_str().unwrap();
        assert_eq!(missing(file).unwrap(), format!("{file} is not executable; run `chmod +x {file}`"));
    }

    #[test]
    fn a_program_that_does_not_end_is_killed() {
        let began = Instant::now();
        let reason = run("sh", ["-c", "sleep 600; true"], Duration::from_millis(50)).unwrap_err();
        assert!(reason.contains("did not finish") && began.elapsed() < LONG, "{reason}");
    }

    #[test]
    fn a_command_shares_our_process_group_and_is_killed_all_the_same() {
        let mut print_group = Command::new("cut");
        let group = run_command(print_group.args(["-d", " ", "-f", "5", "/proc/self/stat"]), LONG).unwrap();
        assert_eq!(group.stdout.trim(), nix::unistd::getpgrp().to_string());

        let late = run_command(Command::new("sleep").arg("600"), Duration::from_millis(50));
        assert!(matches!(late, Err(ProgramError::TimedOut(_))), "{late:?}");
    }

    #[test]
    fn only_a_modprobe_that_fails_advises_installing_modules() {
        let advice = |script, limit| modprobe_result("nfs", output("sh", ["-c", script], limit)).unwrap_err();
        assert!(advice("exit 1", LONG).starts_with("the kernel lacks nfs; install its modules"));
        let late = advice("sleep 600; true", Duration::from_millis(50));
        assert!(late.starts_with("cannot load the kernel module for nfs: sh did not finish"), "{late}");
    }

    #[test]
    fn a_daemon_that_keeps_the_output_open_is_not_waited_for() {
        let pid = run("sh", ["-c", "sleep 600 & echo $!"], LONG).unwrap();
        nix::sys::signal::kill(Pid::from_raw(pid.trim().parse().unwrap()), Signal::SIGKILL).unwrap();
    }

    #[test]
    fn output_is_whole_or_an_error() {
        assert_eq!(run("head", ["-c", "1000000", "/dev/zero"], LONG).unwrap().len(), 1_000_000);
        assert!(run("head", ["-c", "9000000", "/dev/zero"], LONG).unwrap_err().contains("more than 8 MiB"));
    }
}
