//! `watchdog.toml`, which `ha-agent watchdog enable` writes beside the agent's configuration.
//!
//! It is a file of its own, because an older agent would refuse an unknown key in `agent.toml`.

use crate::config::{ConfigError, read_bounded};
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use vocabulary::{Millis, WatchdogDevice, causes};

/// Lower: a short stall of the machine resets it. Higher: a failover without the BMC takes three times as much longer.
pub(super) const TIMEOUT: Millis = Millis::secs(5);
const TIMEOUTS: RangeInclusive<Millis> = Millis::secs(2)..=Millis::secs(600);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WatchdogSettings {
    pub(super) device: PathBuf,
    /// The driver may choose another.
    pub(super) timeout: Millis,
}

pub(super) fn file_beside(config_file: &Path) -> PathBuf {
    config_file.with_file_name("watchdog.toml")
}

impl WatchdogSettings {
    pub(super) fn of(device: &WatchdogDevice) -> WatchdogSettings {
        WatchdogSettings { device: device.path.clone().into(), timeout: device.timeout }
    }

    /// `None` if the watchdog is not enabled.
    pub(super) fn read(file: &Path) -> Result<Option<WatchdogSettings>, String> {
        let text = match read_bounded(file, "the watchdog's settings") {
            Err(ConfigError::Read { source, .. }) if source.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| causes(&error))?,
        };

        let settings = toml::from_str(&text).map_err(|error: toml::de::Error| error.message().to_owned());
        let settings = settings.and_then(WatchdogSettings::checked);
        settings.map(Some).map_err(|why| format!("{}: {why}", file.display()))
    }

    pub(super) fn checked(self) -> Result<WatchdogSettings, String> {
        if TIMEOUTS.contains(&self.timeout) && self.timeout.0.is_multiple_of(1000) {
            return Ok(self);
        }

        let (min, max) = TIMEOUTS.into_inner();
        Err(format!("the timeout is {}; choose whole seconds from {min} to {max}", self.timeout))
    }
}
