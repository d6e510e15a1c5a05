//! A watchdog device of the Linux kernel, through its character device (Documentation/watchdog/watchdog-api.rst).
//!
//! The device is disarmed only on request.

use super::support::{self, Caveat};
use nix::libc::c_int;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use vocabulary::Millis;

/// Written before closing, to stop the watchdog. Drivers with `nowayout` ignore it.
const MAGIC_CLOSE: &[u8] = b"V";
/// Writing any byte other than the magic `V` feeds the watchdog.
const KEEPALIVE: &[u8] = b"\0";

pub(crate) struct KernelWatchdog {
    file: File,
    timeout: Millis,
    driver: String,
    pub(crate) caveat: Caveat,
}

impl KernelWatchdog {
    /// Opens the device, which starts the countdown.
    pub(crate) fn arm(path: &Path, wanted: Millis) -> io::Result<Self> {
        // Refuse other files, because feeding would write to them.
        if !path.metadata()?.file_type().is_char_device() {
            return Err(io::Error::other("not a character device; correct watchdog.device"));
        }
        let file = File::options().write(true).open(path)?;
        let set_up = info(&file)
            .and_then(|(options, driver)| Ok((support::judge(options)?, driver, set(&file, wanted)?)));
        match set_up {
            Ok((caveat, driver, timeout)) => Ok(KernelWatchdog { file, timeout, driver, caveat }),
            Err(error) => {
                // Disarm the device: if it is a watchdog, opening has started it, and it must not run unfed.
                KernelWatchdog { file, timeout: wanted, driver: String::new(), caveat: None }.disarm()?;
                Err(error)
            }
        }
    }

    /// The watchdog fires if it is not fed for this long.
    pub(crate) fn timeout(&self) -> Millis {
        self.timeout
    }

    pub(crate) fn driver(&self) -> &str {
        &self.driver
    }

    pub(crate) fn feed(&mut self) -> io::Result<()> {
        self.file.write_all(KEEPALIVE)
    }

    /// A driver keeps its old timeout if it cannot do this one.
    pub(crate) fn set_timeout(&mut self, wanted: Millis) -> io::Result<()> {
        self.timeout = set(&self.file, wanted)?;
        Ok(())
    }

    pub(crate) fn disarm(mut self) -> io::Result<()> {
        self.file.write_all(MAGIC_CLOSE)
    }
}

mod ioctl {
    #![allow(
        unsafe_code,
        reason = "the macros make unsafe functions, for whoever upholds what is said below"
    )]
    use nix::libc::c_int;

    // struct watchdog_info: options, firmware version, and 32 bytes of name.
    nix::ioctl_read!(get_support, b'W', 0, [u32; 10]);
    nix::ioctl_readwrite!(set_timeout, b'W', 6, c_int);
    nix::ioctl_read!(get_timeout, b'W', 7, c_int);
}

/// The driver's `WDIOF_*` flags, and its name.
fn info(file: &File) -> io::Result<(u32, String)> {
    let mut info = [0; 10];
    #[expect(unsafe_code, reason = "nix has no safe form of this call")]
    // SAFETY: the descriptor is open, and the kernel writes the 40 bytes of `info`, which outlives the call.
    let result = unsafe { ioctl::get_support(file.as_raw_fd(), &raw mut info) };
    result?;

    let [options, _firmware, name @ ..] = info;
    let name = name.into_iter().flat_map(u32::to_ne_bytes).take_while(|byte| *byte != 0);
    Ok((options, String::from_utf8_lossy(&Vec::from_iter(name)).into_owned()))
}

/// Sets the timeout if the device supports that, and returns the effective timeout.
fn set(file: &File, wanted: Millis) -> io::Result<Millis> {
    let (fd, mut seconds) = (file.as_raw_fd(), c_int::try_from(wanted.0 / 1000).unwrap_or(c_int::MAX));
    #[expect(unsafe_code, reason = "nix has no safe form of this call")]
    // SAFETY: the descriptor is open, and the kernel reads and writes one int there, which outlives the calls.
    let read_back = unsafe {
        // Some devices have a fixed timeout, which is still read back.
        ioctl::set_timeout(fd, &raw mut seconds).ok();
        ioctl::get_timeout(fd, &raw mut seconds)
    };
    read_back?;
    u64::try_from(seconds)
        .ok()
        .filter(|seconds| *seconds > 0)
        .map(Millis::secs)
        .ok_or_else(|| io::Error::other(format!("the driver reports an invalid timeout of {seconds} s")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_fed_with_anything_and_let_go_with_a_v() {
        let mut written = tempfile::NamedTempFile::new().unwrap();
        let armed = |file: File| KernelWatchdog {
            file,
            timeout: Millis::secs(10),
            driver: String::new(),
            caveat: None,
        };
        let mut kernel = armed(written.reopen().unwrap());
        kernel.feed().unwrap();
        kernel.feed().unwrap();
        drop(kernel);
        let text = |written: &mut tempfile::NamedTempFile| std::fs::read(written.path()).unwrap();
        assert_eq!(text(&mut written), b"\0\0", "an agent that was killed says nothing");
        armed(written.reopen().unwrap()).disarm().unwrap();
        assert_eq!(text(&mut written), b"V\0");
    }

    #[test]
    fn what_is_no_watchdog_is_refused_and_files_are_not_written_to() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let refused = |path: &Path| KernelWatchdog::arm(path, Millis::secs(10)).err().unwrap().to_string();
        assert_eq!(refused(file.path()), "not a character device; correct watchdog.device");
        assert_eq!(file.path().metadata().unwrap().len(), 0);
        assert!(refused(Path::new("/dev/null")).contains("Inappropriate ioctl"));
        assert!(refused(Path::new("/nowhere")).contains("No such file"));
    }
}
