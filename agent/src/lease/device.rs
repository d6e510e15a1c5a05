//! The kernel's watchdog devices, as far as they can enforce a lease (Documentation/ABI/testing/sysfs-class-watchdog).

use super::settings::WatchdogSettings;
use crate::watchdog::kernel::KernelWatchdog;
use crate::watchdog::support;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use vocabulary::{Millis, WatchdogDevice};

const CLASS: &str = "/sys/class/watchdog";
/// For a watchdog that cannot be disarmed, when the node shuts down. It is the default of systemd's `RebootWatchdogSec`.
pub(super) const SHUTDOWN_TIMEOUT: Millis = Millis::secs(600);

pub(super) struct ArmedDevice {
    kernel: KernelWatchdog,
    /// What was asked for.
    pub(super) settings: WatchdogSettings,
    /// What the driver has made of it.
    pub(super) device: WatchdogDevice,
    pub(super) fed_at: Millis,
}

impl ArmedDevice {
    /// Opens the device, which feeds it.
    pub(super) fn arm(settings: &WatchdogSettings, now: Millis) -> Result<ArmedDevice, String> {
        let path = settings.device.display().to_string();
        let failed = |error: io::Error| match error.kind() {
            ErrorKind::ResourceBusy => {
                format!(
                    "another program uses {path}; look for RuntimeWatchdogSec in systemd, sbd and watchdog(8)"
                )
            }
            _ => format!("{path}: {error}"),
        };

        // Opening another kind of device could have any effect.
        support::number(&settings.device)
            .and_then(|it| support::inspect(Path::new("/sys"), it))
            .map_err(failed)?;

        // Only sysfs tells whether a driver can be stopped, and one that cannot would reset the node after a refusal.
        if folder(&settings.device).is_none() {
            return Err(format!("{path} has no entry in {CLASS}, like ipmi_watchdog; use another driver"));
        }
        let kernel = KernelWatchdog::arm(&settings.device, settings.timeout).map_err(failed)?;

        if kernel.caveat.is_some() && !has_no_way_out(&settings.device) {
            kernel.disarm().map_err(failed)?;
            return Err(format!("{path} stops when its process is killed; load its driver with nowayout=1"));
        }

        let device = WatchdogDevice { path, driver: kernel.driver().to_owned(), timeout: kernel.timeout() };
        Ok(ArmedDevice { kernel, settings: settings.clone(), device, fed_at: now })
    }

    pub(super) fn feed(&mut self, now: Millis) -> Result<(), String> {
        self.kernel.feed().map_err(|error| format!("cannot feed {}: {error}", self.device.path))?;
        self.fed_at = now;
        Ok(())
    }

    pub(super) fn can_disarm(&self) -> bool {
        !has_no_way_out(&self.settings.device)
    }

    pub(super) fn disarm(mut self) -> Result<(), String> {
        let extended = if self.can_disarm() { Ok(()) } else { self.kernel.set_timeout(SHUTDOWN_TIMEOUT) };
        let disarmed = extended.and_then(|()| self.kernel.disarm());
        disarmed.map_err(|error| format!("cannot disarm {}: {error}", self.device.path))
    }
}

/// The devices that reset the machine, in the kernel's order, each with the name of its driver.
pub(super) fn find() -> Vec<(PathBuf, String)> {
    let names = fs::read_dir(CLASS).into_iter().flatten().flatten().map(|it| it.file_name());
    let mut devices = Vec::from_iter(names.map(|name| Path::new("/dev").join(name)));
    devices.sort();

    let resets = |device: &PathBuf| {
        support::number(device).and_then(|it| support::inspect(Path::new("/sys"), it)).is_ok()
    };
    let with_driver = |device: PathBuf| {
        let driver = attribute(&device, "identity").unwrap_or_default();
        (device, driver)
    };
    devices.into_iter().filter(resets).map(with_driver).collect()
}

/// True if both paths lead to one watchdog.
pub(super) fn is_same(one: &Path, other: &Path) -> bool {
    folder(one).is_some_and(|it| Some(it) == folder(other))
}

fn has_no_way_out(device: &Path) -> bool {
    attribute(device, "nowayout").is_some_and(|it| it == "1")
}

fn attribute(device: &Path, name: &str) -> Option<String> {
    Some(fs::read_to_string(folder(device)?.join(name)).ok()?.trim().to_owned())
}

fn folder(device: &Path) -> Option<PathBuf> {
    support::folder(Path::new("/sys"), support::number(device).ok()?).canonicalize().ok()
}
