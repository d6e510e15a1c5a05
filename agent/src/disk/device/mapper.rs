//! Controls the kernel's device mapper through the ioctls of `linux/dm-ioctl.h`.
//!
//! It does not use `dmsetup`: starting a process needs memory, and none may be reclaimable while writes wait for the volume.

use crate::node::file::failed;
use nix::errno::Errno;
use nix::sys::stat::{major, minor};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

const CONTROL: &str = "/dev/mapper/control";
/// The sizes of `struct dm_ioctl` and `struct dm_target_spec`.
const HEADER: usize = 312;
const SPEC: usize = 40;
/// Buffer size for a request and its response. The longest request is a table with one line of less than 80 bytes per disk.
const BUFFER: usize = 2048;
/// Offsets of `data_start`, `dev` and `uuid` in `struct dm_ioctl`.
const DATA_START: usize = 16;
const DEV: usize = 40;
const UUID: usize = 176;

const CREATE: u8 = 3;
const REMOVE: u8 = 4;
/// Despite its name, this command resumes the device unless [`SUSPEND_FLAG`] is set.
const SUSPEND: u8 = 6;
const DEV_STATUS: u8 = 7;
const TABLE_LOAD: u8 = 9;
const TABLE_STATUS: u8 = 12;
const LIST_VERSIONS: u8 = 13;
const TARGET_MSG: u8 = 14;
const SUSPEND_FLAG: u32 = 1 << 1;
const TABLE_FLAG: u32 = 1 << 4;
const SKIP_LOCKFS_FLAG: u32 = 1 << 10;

/// One line of a table. It begins where the line before it ends.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct DmTarget {
    pub(crate) sectors: u64,
    pub(crate) kind: &'static str,
    pub(crate) parameters: String,
}

impl DmTarget {
    pub(crate) fn linear(sectors: u64, below: &str, start: u64) -> DmTarget {
        DmTarget { sectors, kind: "linear", parameters: format!("{below} {start}") }
    }
}

#[derive(Clone, Copy)]
pub(crate) enum UsedBy<'a> {
    Guard,
    System { uuid: &'a str },
}

/// `DM_UDEV_PRIMARY_SOURCE_FLAG` of libdevmapper.h, as a cookie. Without it, udev drops a device's links when the system starts
/// (`55-dm.rules`).
const PRIMARY_SOURCE: u32 = 0x40 << 16;

#[derive(Default)]
struct DmRequest<'a> {
    command: u8,
    name: &'a str,
    uuid: &'a str,
    targets: u32,
    flags: u32,
    cookie: u32,
    data: &'a [u8],
}

impl DmRequest<'_> {
    fn bytes(&self) -> io::Result<[u8; BUFFER]> {
        let [size, start] = [BUFFER, HEADER].map(|it| u32::try_from(it).unwrap_or_default());
        // Version 4.0.0, `data_size`, `data_start`, `target_count`, `open_count`, `flags`, `event_nr`, `padding`, `dev`.
        let fields = [4, 0, 0, size, start, self.targets, 0, self.flags, self.cookie, 0, 0, 0];
        let mut bytes =
            Vec::from_iter(fields.into_iter().flat_map(u32::to_ne_bytes).chain(self.name.bytes()));
        bytes.resize(UUID, 0);
        bytes.extend(self.uuid.bytes());
        bytes.resize(HEADER, 0);
        bytes.extend(self.data);
        // Terminate the data with at least one zero byte.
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

fn request(command: u8, name: &str) -> DmRequest<'_> {
    DmRequest { command, name, ..DmRequest::default() }
}

fn field<const N: usize>(response: &[u8], at: usize) -> [u8; N] {
    response.get(at..).and_then(<[u8]>::first_chunk).copied().unwrap_or([0; N])
}

/// `MAJOR:MINOR`.
fn id(response: [u8; BUFFER]) -> String {
    let device = u64::from_ne_bytes(field(&response, DEV));
    format!("{}:{}", major(device), minor(device))
}

/// The device's id, if it exists.
fn find(name: &str) -> io::Result<Option<String>> {
    match request(DEV_STATUS, name).send() {
        Ok(response) => Ok(Some(id(response))),
        Err(error) if error.raw_os_error() == Some(Errno::ENXIO as i32) => Ok(None),
        Err(error) => Err(failed(format!("look for {name}"))(error)),
    }
}

/// Whether the module for this kind of target is loaded.
pub(crate) fn has_target(kind: &str) -> io::Result<bool> {
    let response = request(LIST_VERSIONS, "").send().map_err(failed("list the kinds of targets"))?;
    Ok(response.split(|byte| *byte == 0).any(|name| name == kind.as_bytes()))
}

/// The path of the device file with this id.
pub(crate) fn node(id: &str) -> io::Result<PathBuf> {
    let directory = Path::new("/sys/dev/block").join(id).canonicalize()?;
    Ok(Path::new("/dev").join(directory.file_name().unwrap_or_default()))
}

/// Creates a device or replaces its table. Returns its id.
pub(crate) fn set(name: &str, table: &[DmTarget], used_by: UsedBy) -> io::Result<String> {
    if find(name)?.is_none() {
        return create(name, table, used_by);
    }
    load(name, table)?;
    suspend(name)?;
    resume(name, used_by)
}

/// Creates a device unless it exists. Returns its id.
pub(crate) fn ensure(name: &str, table: &[DmTarget]) -> io::Result<String> {
    find(name)?.map_or_else(|| create(name, table, UsedBy::Guard), Ok)
}

/// Creates a device. On failure, removes the empty device so that [`find`] does not return it.
fn create(name: &str, table: &[DmTarget], used_by: UsedBy) -> io::Result<String> {
    let uuid = if let UsedBy::System { uuid } = used_by { uuid } else { "" };
    DmRequest { uuid, ..request(CREATE, name) }.send_to("create")?;
    load(name, table).and_then(|()| resume(name, used_by)).or_else(|error| {
        request(REMOVE, name)
            .send_to("remove")
            .map_err(|also| io::Error::other(format!("{error}; {also}")))?;
        Err(error)
    })
}

/// Loads a table, which takes effect at the next [`resume`].
pub(crate) fn load(name: &str, table: &[DmTarget]) -> io::Result<()> {
    let (mut data, mut start) = (vec![], 0);
    for target in table {
        let (at, length) = (data.len(), (SPEC + target.parameters.len() + 1).next_multiple_of(8));
        // `sector_start`, `length`, `status` and `next`.
        data.extend([start, target.sectors].into_iter().flat_map(u64::to_ne_bytes));
        data.extend(
            [0, u32::try_from(length).map_err(io::Error::other)?].into_iter().flat_map(u32::to_ne_bytes),
        );
        data.extend(target.kind.bytes());
        data.resize(at + SPEC, 0);
        data.extend(target.parameters.bytes());
        data.resize(at + length, 0);
        start += target.sectors;
    }
    let targets = u32::try_from(table.len()).map_err(io::Error::other)?;
    DmRequest { targets, data: &data, ..request(TABLE_LOAD, name) }.send_to("load the table of").map(drop)
}

/// Waits for in-flight I/O, and queues new I/O.
pub(crate) fn suspend(name: &str) -> io::Result<()> {
    DmRequest { flags: SUSPEND_FLAG | SKIP_LOCKFS_FLAG, ..request(SUSPEND, name) }
        .send_to("suspend")
        .map(drop)
}

pub(crate) fn resume(name: &str, used_by: UsedBy) -> io::Result<String> {
    let cookie = if matches!(used_by, UsedBy::Guard) { 0 } else { PRIMARY_SOURCE };
    DmRequest { cookie, ..request(SUSPEND, name) }.send_to("resume").map(id)
}

pub(crate) fn message(name: &str, text: &str) -> io::Result<()> {
    let data = [&0_u64.to_ne_bytes(), text.as_bytes()].concat();
    DmRequest { data: &data, ..request(TARGET_MSG, name) }.send_to(&format!("send {text} to")).map(drop)
}

/// What `dmsetup status` prints after the target's kind.
pub(crate) fn status(name: &str) -> io::Result<String> {
    Ok(first_target(&request(TABLE_STATUS, name).send_to("read the status of")?).1)
}

/// Returns the table of a device with a single linear target, or `None` if the device does not exist.
pub(crate) fn linear_table(name: &str) -> io::Result<Option<DmTarget>> {
    let table =
        |_| DmRequest { flags: TABLE_FLAG, ..request(TABLE_STATUS, name) }.send_to("read the table of");
    let target = find(name)?.map(table).transpose()?.map(|response| first_target(&response));
    Ok(target.map(|(sectors, parameters)| DmTarget { sectors, kind: "linear", parameters }))
}

/// Returns the length and parameter text of the first target in a response.
fn first_target(response: &[u8]) -> (u64, String) {
    let start = u32::from_ne_bytes(field(response, DATA_START)) as usize;
    let text =
        response.iter().skip(start + SPEC).take_while(|byte| **byte != 0).map(|byte| char::from(*byte));
    (u64::from_ne_bytes(field(response, start + 8)), text.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The offsets are those of `struct dm_ioctl`.
    #[test]
    fn a_request_has_the_kernels_layout() {
        let request = DmRequest {
            command: TABLE_LOAD,
            name: "ha-disk1",
            uuid: "HA",
            targets: 1,
            flags: 2,
            cookie: 7,
            data: b"data",
        };
        let bytes = request.bytes().unwrap();
        let number = |at| u32::from_ne_bytes(field(&bytes, at));
        assert_eq!([0, 12, DATA_START, 20, 28, 32].map(number), [4, 2048, 312, 1, 2, 7]);
        assert_eq!((&field(&bytes, 48), &field(&bytes, 312)), (b"ha-disk1\0", b"data\0"));
        assert_eq!(&field(&bytes, 48 + 128), b"HA\0");
    }

    #[test]
    fn a_text_that_would_lose_its_end_is_refused() {
        let with = |length| DmRequest { data: &vec![b'x'; length], ..request(TARGET_MSG, "a") }.bytes();
        assert!(with(BUFFER - HEADER - 1).is_ok());
        assert!(with(BUFFER - HEADER).is_err());
    }
}
