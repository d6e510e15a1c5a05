//! The kernel's device mapper, by the ioctls of `linux/dm-ioctl.h`. Every device here has one target.
//!
//! Not by `dmsetup`: starting a process needs memory, and there may be none to free while writes wait for the volume.

use super::failed;
use nix::errno::Errno;
use nix::sys::stat::{major, minor};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

const CONTROL: &str = "/dev/mapper/control";
/// The sizes of `struct dm_ioctl` and `struct dm_target_spec`.
const HEADER: usize = 312;
const SPEC: usize = 40;
/// Of a request, and of its answer. The longest has a few hundred bytes.
const BUFFER: usize = 2048;
/// Where `struct dm_ioctl` has `data_start` and `dev`.
const DATA_START: usize = 16;
const DEV: usize = 40;

const CREATE: u8 = 3;
const REMOVE: u8 = 4;
/// Resumes, without [`SUSPEND_FLAG`].
const SUSPEND: u8 = 6;
const DEV_STATUS: u8 = 7;
const TABLE_LOAD: u8 = 9;
const TABLE_STATUS: u8 = 12;
const TARGET_MSG: u8 = 14;
const SUSPEND_FLAG: u32 = 1 << 1;
const SKIP_LOCKFS_FLAG: u32 = 1 << 10;

/// One line of a table, from sector 0.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) sectors: u64,
    pub(super) kind: &'static str,
    pub(super) parameters: String,
}

/// Who uses a device. The values are udev cookies.
#[derive(Clone, Copy)]
pub(super) enum UsedBy {
    Guard = 0,
    /// `DM_UDEV_PRIMARY_SOURCE_FLAG` of libdevmapper.h. Without it, udev drops the device's links when the system starts (`55-dm.rules`).
    System = 0x40 << 16,
}

#[derive(Default)]
struct Request<'a> {
    command: u8,
    name: &'a str,
    flags: u32,
    cookie: u32,
    data: &'a [u8],
}

impl Request<'_> {
    fn bytes(&self) -> io::Result<[u8; BUFFER]> {
        let targets = u32::from(self.command == TABLE_LOAD);
        let [size, start] = [BUFFER, HEADER].map(|it| u32::try_from(it).unwrap_or_default());
        // Version 4.0.0, `data_size`, `data_start`, `target_count`, `open_count`, `flags`, `event_nr`, `padding`, `dev`.
        let fields = [4, 0, 0, size, start, targets, 0, self.flags, self.cookie, 0, 0, 0];
        let mut bytes =
            Vec::from_iter(fields.into_iter().flat_map(u32::to_ne_bytes).chain(self.name.bytes()));
        bytes.resize(HEADER, 0);
        bytes.extend(self.data);
        // At least one zero ends the data's text.
        bytes.resize(BUFFER.max(bytes.len() + 1), 0);
        bytes.try_into().map_err(|_| io::Error::other("the request is too long"))
    }

    fn send(&self) -> io::Result<[u8; BUFFER]> {
        let (control, mut bytes) =
            (File::open(CONTROL).map_err(failed(format!("open {CONTROL}")))?, self.bytes()?);
        let code = nix::request_code_readwrite!(0xfd, self.command, HEADER);
        #[expect(unsafe_code, reason = "the crate `devicemapper` needs libclang and C headers to build")]
        // SAFETY: the kernel reads and writes at most `data_size` bytes, which is the length of `bytes`.
        Errno::result(unsafe { nix::libc::ioctl(control.as_raw_fd(), code, bytes.as_mut_ptr()) })?;
        Ok(bytes)
    }

    fn send_to(&self, verb: &str) -> io::Result<[u8; BUFFER]> {
        self.send().map_err(failed(format!("{verb} {}", self.name)))
    }
}

fn request(command: u8, name: &str) -> Request<'_> {
    Request { command, name, ..Request::default() }
}

fn field<const N: usize>(answer: &[u8], at: usize) -> [u8; N] {
    answer.get(at..).and_then(<[u8]>::first_chunk).copied().unwrap_or([0; N])
}

/// `MAJOR:MINOR`.
fn id(answer: [u8; BUFFER]) -> String {
    let device = u64::from_ne_bytes(field(&answer, DEV));
    format!("{}:{}", major(device), minor(device))
}

/// The device's id, if it exists.
pub(super) fn find(name: &str) -> io::Result<Option<String>> {
    match request(DEV_STATUS, name).send() {
        Ok(answer) => Ok(Some(id(answer))),
        Err(error) if error.raw_os_error() == Some(Errno::ENXIO as i32) => Ok(None),
        Err(error) => Err(failed(format!("look for {name}"))(error)),
    }
}

/// Gives the new device's id. If that fails, no empty device is left for [`find`].
pub(super) fn create(name: &str, target: &Target, used_by: UsedBy) -> io::Result<String> {
    request(CREATE, name).send_to("create")?;
    load(name, target).and_then(|()| resume(name, used_by)).or_else(|error| {
        request(REMOVE, name)
            .send_to("remove")
            .map_err(|also| io::Error::other(format!("{error}; {also}")))?;
        Err(error)
    })
}

/// Changes the table of a device, and gives its id.
pub(super) fn replace(name: &str, target: &Target, used_by: UsedBy) -> io::Result<String> {
    load(name, target)?;
    suspend(name)?;
    resume(name, used_by)
}

fn load(name: &str, target: &Target) -> io::Result<()> {
    // `sector_start`, `length`, `status` and `next`.
    let numbers = [0, target.sectors, 0].into_iter().flat_map(u64::to_ne_bytes);
    let mut data = Vec::from_iter(numbers.chain(target.kind.bytes()));
    data.resize(SPEC, 0);
    data.extend(target.parameters.bytes());
    Request { data: &data, ..request(TABLE_LOAD, name) }.send_to("load the table of").map(drop)
}

/// Waits for the I/O that is under way, and holds the rest.
pub(super) fn suspend(name: &str) -> io::Result<()> {
    Request { flags: SUSPEND_FLAG | SKIP_LOCKFS_FLAG, ..request(SUSPEND, name) }.send_to("suspend").map(drop)
}

fn resume(name: &str, used_by: UsedBy) -> io::Result<String> {
    Request { cookie: used_by as u32, ..request(SUSPEND, name) }.send_to("resume").map(id)
}

pub(super) fn message(name: &str, text: &str) -> io::Result<()> {
    let data = [&0_u64.to_ne_bytes(), text.as_bytes()].concat();
    Request { data: &data, ..request(TARGET_MSG, name) }.send_to(&format!("send {text} to")).map(drop)
}

/// What `dmsetup status` prints after the target's kind.
pub(super) fn status(name: &str) -> io::Result<String> {
    let answer = request(TABLE_STATUS, name).send_to("read the status of")?;
    let start = u32::from_ne_bytes(field(&answer, DATA_START)) as usize;
    Ok(answer
        .iter()
        .skip(start + SPEC)
        .take_while(|byte| **byte != 0)
        .map(|byte| char::from(*byte))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The offsets are those of `struct dm_ioctl`.
    #[test]
    fn a_request_has_the_kernels_layout() {
        let request = Request { command: TABLE_LOAD, name: "ha-disk1", flags: 2, cookie: 7, data: b"data" };
        let bytes = request.bytes().unwrap();
        let number = |at| u32::from_ne_bytes(field(&bytes, at));
        assert_eq!([0, 12, DATA_START, 20, 28, 32].map(number), [4, 2048, 312, 1, 2, 7]);
        assert_eq!((&field(&bytes, 48), &field(&bytes, 312)), (b"ha-disk1\0", b"data\0"));
    }

    #[test]
    fn a_text_that_would_lose_its_end_is_refused() {
        let with = |length| Request { data: &vec![b'x'; length], ..request(TARGET_MSG, "a") }.bytes();
        assert!(with(BUFFER - HEADER - 1).is_ok());
        assert!(with(BUFFER - HEADER).is_err());
    }
}
