//! `ha-agent watchdog enable` and `disable`. They only change `watchdog.toml`, which the running feeder follows when that is safe.

use super::device;
use super::settings::{self, TIMEOUT, WatchdogSettings};
use super::shared_file::state_file;
use crate::config::Config;
use crate::node::clock::now;
use crate::node::program::{self, systemctl};
use atomic_file::Attributes;
use node_lease::FeederState;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use vocabulary::{Millis, SOFTDOG, causes};

const UNIT: &str = "ha-agent-watchdog";
const SOFTDOG_AT_BOOT: &str = "/etc/modules-load.d/ha-agent-softdog.conf";
/// The feeder reads its settings once a second. Under a lease it also needs the leader's order.
const CHANGE_MAX: Duration = Duration::from_secs(15);
/// After this long, the feeder's state is of the new settings.
const SETTINGS_READ: Millis = Millis(1_500);
const POLL: Duration = Duration::from_millis(100);

/// The options of `enable`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Choice {
    pub device: Option<PathBuf>,
    pub timeout: Option<Millis>,
    pub softdog: bool,
}

/// Returns what to print.
///
/// # Errors
/// No watchdog is armed. The text says what to do.
pub fn enable(config_file: &Path, choice: &Choice) -> Result<String, String> {
    let config =
        Config::read(config_file).map_err(|error| format!("{}; join this node first", causes(&error)))?;
    if config.hold.is_none() {
        return Err(
            "a watchdog can fence only a node that holds services; run `ha-agent allow` first".to_owned()
        );
    }

    let device = choose_device(choice)?;
    if config
        .watchdog
        .as_ref()
        .and_then(|it| it.device.as_ref())
        .is_some_and(|it| device::is_same(it, &device))
    {
        let (file, device) = (config_file.display(), device.display());
        return Err(format!("[watchdog] in {file} uses {device}; remove that section, and restart ha-agent"));
    }

    let settings = WatchdogSettings { device, timeout: choice.timeout.unwrap_or(TIMEOUT) }.checked()?;
    write_settings(config_file, &settings)?;

    systemctl("enable", UNIT)?;
    systemctl("start", UNIT)?;
    // The drill resets the machine, and must find all this on its disk.
    nix::unistd::sync();

    let state = wait_for_feeder(&config, |it| it.device.is_ok())?;
    let (node, device) = (&config.node, state.device.map_err(|why| format!("no watchdog is armed: {why}"))?);

    // A feeder that restarts under a lease arms the timeout that the driver has chosen, and must find that in its settings.
    if device.timeout != settings.timeout {
        write_settings(config_file, &WatchdogSettings::of(&device))?;
    }

    let acceptance = if device.is_softdog() { " watchdog.accept_softdog=true" } else { "" };
    Ok(format!(
        "{device} is armed.\nIt counts as a fence after these commands. The drill resets {node}, which must be a spare:\n  \
         hactl node set {node} watchdog.fence=true{acceptance}\n  hactl node drill-watchdog {node}\n"
    ))
}

/// # Errors
/// The settings cannot be removed, or the node still has a lease.
pub fn disable(config_file: &Path) -> Result<String, String> {
    let config = Config::read(config_file).map_err(|error| causes(&error))?;
    let file = settings::file_beside(config_file);
    let was_enabled = file.exists();

    for file in [&file, Path::new(SOFTDOG_AT_BOOT)] {
        atomic_file::remove_if_exists(file)
            .map_err(|error| format!("cannot remove {}: {error}", file.display()))?;
    }
    systemctl("disable", UNIT)?;

    if was_enabled && wait_for_feeder(&config, |it| it.lease.is_none())?.lease.is_some() {
        return Err("the watchdog stays armed until the leader has suspended the lease; see `hactl status`"
            .to_owned());
    }
    Ok(format!(
        "The watchdog is no fence any more. Tell the cluster:\n  hactl node set {} watchdog.fence=false\n",
        config.node
    ))
}

fn choose_device(choice: &Choice) -> Result<PathBuf, String> {
    if let Some(device) = &choice.device {
        return std::path::absolute(device).map_err(|error| format!("--device: {error}"));
    }
    if choice.softdog {
        program::modprobe("softdog", "a software watchdog")?;
        write(Path::new(SOFTDOG_AT_BOOT), "softdog\n")?;
    }

    let found = device::find().into_iter().find(|(_, driver)| (driver == SOFTDOG) == choice.softdog);
    found.map(|(device, _)| device).ok_or_else(|| {
        "this machine shows no hardware watchdog. Enable it in the firmware and load its driver at boot, such as iTCO_wdt, \
         sp5100_tco or wdat_wdt. Or give --softdog, which does not reset a frozen kernel"
            .to_owned()
    })
}

fn write_settings(config_file: &Path, settings: &WatchdogSettings) -> Result<(), String> {
    let text = toml::to_string(settings).map_err(|error| error.to_string())?;
    write(&settings::file_beside(config_file), &format!("# Written by `ha-agent watchdog enable`.\n{text}"))
}

fn write(file: &Path, text: &str) -> Result<(), String> {
    let written = atomic_file::replace(
        file,
        &file.with_extension("new"),
        text.as_bytes(),
        Attributes::with_mode(0o644),
    );
    written.map_err(|error| format!("cannot write {}: {error}; run this as root", file.display()))
}

/// Returns the feeder's state once it is as wanted, or when there is no reason to wait any longer.
fn wait_for_feeder(config: &Config, is_wanted: fn(&FeederState) -> bool) -> Result<FeederState, String> {
    let file = state_file(config.hold.clone().unwrap_or_default().run_dir(), config.boot);
    let (changed_at, deadline) = (now(), Instant::now() + CHANGE_MAX);

    loop {
        let state = file.read()?.filter(|it| it.written_at.0 > changed_at.0 + SETTINGS_READ.0);
        let is_over = Instant::now() >= deadline;
        match state {
            Some(state) if is_wanted(&state) || state.lease.is_none() || is_over => return Ok(state),
            None if is_over => return Err(format!("{UNIT} does not run; see `journalctl -u {UNIT}`")),
            Some(_) | None => std::thread::sleep(POLL),
        }
    }
}
