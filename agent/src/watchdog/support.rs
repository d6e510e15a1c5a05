//! What a watchdog device can do, from its driver's flags (Linux, include/uapi/linux/watchdog.h).
//!
//! `/dev/watchdog` is whichever driver registered first, and some drivers never reset the machine. This module never opens a device, because
//! opening a watchdog starts it.

use nix::sys::stat::{major, minor};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

const WDIOF_MAGICCLOSE: u32 = 0x0100;
const WDIOF_ALARMONLY: u32 = 0x0400;
/// Device number of `/dev/watchdog`, an alias of `watchdog0`.
const FIRST_WATCHDOG: (u64, u64) = (10, 130);

/// A limitation of a watchdog that the operator should know.
pub(crate) type Caveat = Option<&'static str>;

/// Refuses a driver that resets nothing, such as Intel AMT's (drivers/watchdog/mei_wdt.c).
pub(crate) fn judge(options: u32) -> io::Result<Caveat> {
    if options & WDIOF_ALARMONLY != 0 {
        return Err(io::Error::other(
            "it only raises an alarm and never resets the machine; set watchdog.device to another /dev/watchdogN",
        ));
    }
    // A watchdog without Magic Close is still worth arming: it fires when the node is cut off or hangs.
    let stops = "its driver does not report Magic Close, so it may stop if the agent is killed; \
                 load the driver with nowayout=1 or use another device";
    Ok((options & WDIOF_MAGICCLOSE == 0).then_some(stops))
}

/// Major and minor number of a character device.
pub(crate) fn number(device: &Path) -> io::Result<(u64, u64)> {
    let metadata = device
        .metadata()
        .map_err(|error| io::Error::other(format!("{error}; load its driver, or name another device")))?;
    match metadata.file_type().is_char_device() {
        true => Ok((major(metadata.rdev()), minor(metadata.rdev()))),
        false => Err(io::Error::other("not a character device; name a watchdog")),
    }
}

pub(crate) fn folder(sys: &Path, number: (u64, u64)) -> PathBuf {
    match number {
        FIRST_WATCHDOG => sys.join("class/watchdog/watchdog0"),
        (major, minor) => sys.join(format!("dev/char/{major}:{minor}")),
    }
}

/// Judges a device by sysfs (Documentation/ABI/testing/sysfs-class-watchdog).
pub(crate) fn inspect(sys: &Path, number: (u64, u64)) -> io::Result<Caveat> {
    let folder = folder(sys, number);
    if folder.join("subsystem").read_link().is_ok_and(|class| !class.ends_with("watchdog")) {
        return Err(io::Error::other("not a watchdog; correct watchdog.device"));
    }
    let options = std::fs::read_to_string(folder.join("options")).ok();
    match options.and_then(|text| u32::from_str_radix(text.trim().trim_start_matches("0x"), 16).ok()) {
        Some(options) => judge(options),
        None => Ok(Some(
            "sysfs does not show its capabilities; the agent checks and logs them when it arms \
                 the watchdog",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_driver_is_judged_by_its_flags() {
        let sys = tempfile::tempdir().unwrap();
        let folder = sys.path().join("class/watchdog/watchdog0");
        fs::create_dir_all(&folder).unwrap();
        assert!(inspect(sys.path(), FIRST_WATCHDOG).unwrap().unwrap().contains("does not show"));
        let with = |options: &str| {
            fs::write(folder.join("options"), options).unwrap();
            inspect(sys.path(), FIRST_WATCHDOG)
        };
        assert_eq!(with("0x8180\n").unwrap(), None);
        assert!(with("0x8080\n").unwrap().unwrap().contains("Magic Close"));
        assert!(with("0x8480\n").unwrap_err().to_string().contains("never resets"), "mei_wdt");
    }

    #[test]
    fn another_kind_of_device_is_refused() {
        let sys = tempfile::tempdir().unwrap();
        let folder = sys.path().join("dev/char/1:3");
        fs::create_dir_all(&folder).unwrap();
        std::os::unix::fs::symlink("../../class/mem", folder.join("subsystem")).unwrap();
        assert!(inspect(sys.path(), (1, 3)).unwrap_err().to_string().starts_with("not a watchdog"));
    }
}
