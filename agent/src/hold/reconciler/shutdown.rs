//! Keeps a node that shuts down in the cluster until its instances have moved.
//!
//! systemd stops the service at once, as it would anyway. A transient unit, which is ordered after our programs, the network and the
//! storage's daemons, makes it wait with those while the holder releases them. That unit's stop runs [`await_move`].

use crate::hold::system::systemd;
use crate::hold::system::unit_files::{SHUTDOWN_UNIT, STORAGE_UNITS};
use crate::hold::{log_line, run_dir, spawn};
use crate::node::program;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

const NEEDED_UNITS: &str =
    "ha-agent-hold.service ha-agent.service ha-supervisord.service network-online.target drbd.service";
/// Exists while the leader waits for any release of this node.
const MOVE_MARK: &str = "moving";
/// How long a shutdown waits for the leader, before the release and after it. Lower: an election costs the node its power. Higher: a node
/// without a spare takes longer to shut down.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long a shutdown waits for the release itself, which the leader ends at the policy's deadline. systemd forces a reboot after this time
/// anyway (`reboot.target`).
const RELEASE_MAX: &str = "30min";
const POLL: Duration = Duration::from_millis(20);
const RETRY: Duration = Duration::from_secs(15);

/// Starts the unit in the background. It outlives this process.
pub(super) fn prepare(run_dir: PathBuf) {
    spawn("shutdown", move || {
        let mut last_error = String::new();
        while let Err(error) = start_unit(&run_dir) {
            if error != last_error {
                log_line(format_args!("a shutdown of this node would not move its instance first: {error}"));
                last_error = error;
            }
            sleep(RETRY);
        }
    });
}

fn start_unit(run_dir: &Path) -> Result<(), String> {
    if systemd::is_enabled_or_active(SHUTDOWN_UNIT)? {
        return Ok(());
    }

    let agent = std::env::current_exe().map_err(|error| format!("cannot find this program: {error}"))?;
    let arguments = [
        format!("--unit={SHUTDOWN_UNIT}"),
        "--description=Move of this node's instance in a shutdown".to_owned(),
        "--service-type=oneshot".to_owned(),
        "--remain-after-exit".to_owned(),
        format!("--property=After={NEEDED_UNITS} {STORAGE_UNITS}"),
        format!("--property=ExecStop={} await-move {}", quoted(&agent), quoted(run_dir)),
        format!("--property=TimeoutStopSec={RELEASE_MAX}"),
        "--no-block".to_owned(),
        "--collect".to_owned(),
        "--quiet".to_owned(),
        "true".to_owned(),
    ];

    match program::output("systemd-run", arguments, program::LOCAL_MAX)?.is_success() {
        true => Ok(()),
        false => {
            Err(format!("`systemd-run` cannot start {SHUTDOWN_UNIT}; see `systemctl status {SHUTDOWN_UNIT}`"))
        }
    }
}

/// One word of a command line in a unit (systemd.syntax(7)).
fn quoted(path: &Path) -> String {
    format!("\"{}\"", path.to_string_lossy().replace('\\', r"\\").replace('"', "\\\""))
}

pub(super) fn note_move(run_dir: &Path, is_moving: bool) -> Result<(), String> {
    let mark = run_dir.join(MOVE_MARK);
    if is_moving { run_dir::update(&mark, "", 0o644) } else { run_dir::remove(&mark) }
}

/// Returns once the node has no instance and the leader knows that, or no move is to be expected.
///
/// # Errors
/// systemd cannot be asked whether the node shuts down.
pub fn await_move(run_dir: &Path) -> Result<(), String> {
    if !systemd::is_shutting_down()? {
        return Ok(());
    }

    let mut waiting_since = Instant::now();
    while waiting_since.elapsed() < LEADER_WAIT_MAX {
        match (run_dir::has_record(run_dir), run_dir.join(MOVE_MARK).exists()) {
            (false, false) => return Ok(()),
            (true, true) => waiting_since = Instant::now(),
            (true, false) | (false, true) => {}
        }
        sleep(POLL);
    }

    log_line(format_args!("the cluster has not moved this node's instance; the shutdown goes on"));
    Ok(())
}
