//! Reads a reservation with the kernel's `SG_IO`, so that the watch of an active node starts no program.

use super::decision::{Reservation, ReservationKey};
use crate::hold::storage::block::BlockDevice;
use nix::errno::Errno;
use nix::libc::{c_int, c_uint, c_void};
use std::io;
use std::os::fd::AsRawFd;
use std::ptr::null_mut;

// The kernel's `scsi/sg.h`.
const SG_IO: u16 = 0x2285;
const SG_DXFER_FROM_DEV: c_int = -3;
const TIMEOUT_MILLISECONDS: c_uint = 60_000;

/// The size of READ RESERVATION's data if there is a reservation (SPC-4, 6.15.3).
const DATA_SIZE: u8 = 24;
/// PERSISTENT RESERVE IN with the service action READ RESERVATION.
const READ_RESERVATION: [u8; 10] = [0x5e, 0x01, 0, 0, 0, 0, 0, 0, DATA_SIZE, 0];
const WRITE_EXCLUSIVE: u8 = 1;
const SENSE_SIZE: u8 = 32;

// Status codes (SAM-5, 5.3) and sense keys (SPC-4, 4.5.6).
const GOOD: u8 = 0x00;
const CHECK_CONDITION: u8 = 0x02;
const RESERVATION_CONFLICT: u8 = 0x18;
const ILLEGAL_REQUEST: u8 = 5;
const UNIT_ATTENTION: u8 = 6;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum ReservationReading {
    Found(Option<Reservation>),
    /// The array has no persistent reservations.
    Unsupported,
    Conflict,
    /// The array has reported an event in place of executing the command.
    UnitAttention,
    /// The device's driver does not take `SG_IO`.
    NoPassThrough,
}

/// `struct sg_io_hdr`.
#[repr(C)]
struct Request {
    interface_id: c_int,
    dxfer_direction: c_int,
    cmd_len: u8,
    mx_sb_len: u8,
    iovec_count: u16,
    dxfer_len: c_uint,
    dxferp: *mut u8,
    cmdp: *const u8,
    sbp: *mut u8,
    timeout: c_uint,
    flags: c_uint,
    pack_id: c_int,
    usr_ptr: *mut c_void,
    status: u8,
    masked_status: u8,
    msg_status: u8,
    sb_len_wr: u8,
    host_status: u16,
    driver_status: u16,
    resid: c_int,
    duration: c_uint,
    info: c_uint,
}

pub(super) fn read_reservation(device: &BlockDevice) -> io::Result<ReservationReading> {
    let file = device.open(0)?;
    let (command, mut data, mut sense) =
        (READ_RESERVATION, [0; DATA_SIZE as usize], [0; SENSE_SIZE as usize]);
    let mut request = Request {
        interface_id: b'S'.into(),
        dxfer_direction: SG_DXFER_FROM_DEV,
        cmd_len: 10,
        mx_sb_len: SENSE_SIZE,
        iovec_count: 0,
        dxfer_len: DATA_SIZE.into(),
        dxferp: data.as_mut_ptr(),
        cmdp: command.as_ptr(),
        sbp: sense.as_mut_ptr(),
        timeout: TIMEOUT_MILLISECONDS,
        flags: 0,
        pack_id: 0,
        usr_ptr: null_mut(),
        status: 0,
        masked_status: 0,
        msg_status: 0,
        sb_len_wr: 0,
        host_status: 0,
        driver_status: 0,
        resid: 0,
        duration: 0,
        info: 0,
    };

    #[expect(unsafe_code, reason = "nix has no safe form of this call")]
    // SAFETY: the descriptor is open, `request` has the kernel's layout, and its three buffers have the stated sizes and outlive the call.
    let result = unsafe { nix::libc::ioctl(file.as_raw_fd(), SG_IO.into(), &raw mut request) };
    match Errno::result(result) {
        Ok(_) => {}
        Err(Errno::ENOTTY | Errno::EINVAL) => return Ok(ReservationReading::NoPassThrough),
        Err(error) => return Err(error.into()),
    }

    let received = data.len().saturating_sub(usize::try_from(request.resid).unwrap_or_default());
    match (request.status, sense_key(&sense)) {
        (GOOD, _) if request.host_status == 0 => parse(data.get(..received).unwrap_or_default()),
        (RESERVATION_CONFLICT, _) => Ok(ReservationReading::Conflict),
        (CHECK_CONDITION, Some(ILLEGAL_REQUEST)) => Ok(ReservationReading::Unsupported),
        (CHECK_CONDITION, Some(UNIT_ATTENTION)) => Ok(ReservationReading::UnitAttention),
        (status, key) => Err(io::Error::other(format!(
            "SCSI status {status:#x}, sense key {:#x}, host status {:#x}",
            key.unwrap_or_default(),
            request.host_status
        ))),
    }
}

/// Sense data has the fixed or the descriptor format (SPC-4, 4.5).
fn sense_key([format, second, third, ..]: &[u8; SENSE_SIZE as usize]) -> Option<u8> {
    match format & 0x7f {
        0x70 | 0x71 => Some(third & 0x0f),
        0x72 | 0x73 => Some(second & 0x0f),
        _ => None,
    }
}

/// Data that is cut short is an error, and never means that there is no reservation.
fn parse(data: &[u8]) -> io::Result<ReservationReading> {
    let length = data.get(4..).and_then(<[u8]>::first_chunk).copied().map(u32::from_be_bytes);
    let key = data.get(8..).and_then(<[u8]>::first_chunk).copied().map(u64::from_be_bytes);

    match (length, key, data.get(21)) {
        (Some(0), _, _) => Ok(ReservationReading::Found(None)),
        (Some(16..), Some(key), Some(scope_and_type)) => Ok(ReservationReading::Found(Some(Reservation {
            key: ReservationKey(key),
            is_write_exclusive: scope_and_type & 0x0f == WRITE_EXCLUSIVE,
        }))),
        (_, _, _) => Err(io::Error::other("the array's reply is incomplete")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_reply_is_a_reading() {
        let held = |kind| [0, 0, 0, 2, 0, 0, 0, 16, 0x48, 0x41, 0, 0, 0, 0, 0, 10, 0, 0, 0, 0, 0, kind, 0, 0];
        let found = |is_write_exclusive| {
            ReservationReading::Found(Some(Reservation {
                key: ReservationKey(0x4841 << 48 | 10),
                is_write_exclusive,
            }))
        };

        assert_eq!(parse(&held(1)).unwrap(), found(true));
        assert_eq!(parse(&held(5)).unwrap(), found(false));
        assert_eq!(parse(&[0, 0, 0, 2, 0, 0, 0, 0]).unwrap(), ReservationReading::Found(None));
        assert!([0, 7, 8, 21].iter().all(|length| parse(&held(1)[..*length]).is_err()));
    }
}
