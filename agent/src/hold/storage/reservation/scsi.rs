//! Sends the commands of persistent reservations (SPC-4, 5.13) through `sg_persist` and `sg_raw`, and READ RESERVATION
//! directly. It has no RELEASE and no CLEAR.

use super::decision::{Reservation, ReservationKey, parse_reservation};
use super::sg_io::{self, ReservationReading};
use crate::hold::storage::block::BlockDevice;
use crate::node::program;
use nix::sys::memfd::{MFdFlags, memfd_create};
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::time::Duration;

/// `sg_persist` gives a command 60 s. PREEMPT AND ABORT takes as long as the slowest write in flight.
const COMMAND_MAX: Duration = Duration::from_secs(70);
/// An array reports each queued event, such as a lost registration, in place of executing one command.
const UNIT_ATTENTIONS_MAX: usize = 8;

// Exit statuses of sg3_utils(8).
const ILLEGAL_REQUEST: i32 = 5;
const UNIT_ATTENTION: i32 = 6;
const INVALID_OPCODE: i32 = 9;
const MISCOMPARE: i32 = 14;
const RESERVATION_CONFLICT: i32 = 24;

const SCSI_2_RESERVATION: &str = "another machine has a SCSI-2 reservation on it; release it there";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum ScsiReply {
    /// Contains the program's output.
    Executed(String),
    Conflict,
    Unsupported,
}

pub(super) struct ScsiDisk<'a>(pub(super) &'a BlockDevice);

impl ScsiDisk<'_> {
    fn send(&self, program: &str, options: &[&str], cdb: &[&str]) -> Result<ScsiReply, String> {
        let node = self.0.node.to_string_lossy();
        // Open the device read-only, or udev would probe it again after each command.
        let args = [&["--readonly"], options, &[&node], cdb].concat();
        let mut attentions = 0;
        loop {
            let output = program::output(program, &args, COMMAND_MAX)?;
            match output.code() {
                Some(0 | MISCOMPARE) => return Ok(ScsiReply::Executed(output.stdout)),
                Some(RESERVATION_CONFLICT) => return Ok(ScsiReply::Conflict),
                Some(ILLEGAL_REQUEST | INVALID_OPCODE) => return Ok(ScsiReply::Unsupported),
                Some(UNIT_ATTENTION) if attentions < UNIT_ATTENTIONS_MAX => attentions += 1,
                Some(_) | None => {
                    return Err(format!("{}; check the storage and the path to it", output.error_message()));
                }
            }
        }
    }

    /// PERSISTENT RESERVE IN. `None` if the device lacks it.
    fn query(&self, action: &str) -> Result<Option<String>, String> {
        if !self.0.is_scsi() {
            return Ok(None);
        }
        match self.send("sg_persist", &["--no-inquiry", "--in", action], &[])? {
            ScsiReply::Executed(output) => Ok(Some(output)),
            ScsiReply::Unsupported => Ok(None),
            ScsiReply::Conflict => Err(SCSI_2_RESERVATION.to_owned()),
        }
    }

    /// PERSISTENT RESERVE OUT.
    fn change(
        &self,
        options: &[&str],
        own: ReservationKey,
        other: ReservationKey,
    ) -> Result<ScsiReply, String> {
        let keys = [format!("--param-rk={own}"), format!("--param-sark={other}")];
        self.send("sg_persist", &[&["--no-inquiry", "--out", &keys[0], &keys[1]], options].concat(), &[])
    }

    /// The outer `None` means that the device has no persistent reservations.
    pub(super) fn reservation_if_supported(&self) -> Result<Option<Option<Reservation>>, String> {
        if !self.0.is_scsi() {
            return Ok(None);
        }
        let cannot = |cause: &str| {
            let node = self.0.node.display();
            format!("cannot read the reservation of {node}: {cause}; check the storage and the path to it")
        };

        for _ in 0..=UNIT_ATTENTIONS_MAX {
            match sg_io::read_reservation(self.0).map_err(|error| cannot(&error.to_string()))? {
                ReservationReading::Found(found) => return Ok(Some(found)),
                ReservationReading::Unsupported => return Ok(None),
                ReservationReading::Conflict => return Err(SCSI_2_RESERVATION.to_owned()),
                ReservationReading::UnitAttention => {}
                ReservationReading::NoPassThrough => {
                    return self.query("--read-reservation")?.as_deref().map(parse_reservation).transpose();
                }
            }
        }
        Err(cannot("the array keeps reporting events"))
    }

    pub(super) fn reservation(&self) -> Result<Option<Reservation>, String> {
        self.reservation_if_supported()?
            .ok_or_else(|| "the array no longer reports reservations; check its settings".to_owned())
    }

    /// Whether APTPL is active.
    pub(super) fn is_persistent(&self) -> Result<bool, String> {
        Ok(self.query("--report-capabilities")?.is_some_and(|it| it.contains("(PTPL_A): 1")))
    }

    fn is_registered(&self, key: ReservationKey) -> Result<bool, String> {
        let keys = self.query("--read-keys")?.unwrap_or_default();
        Ok(keys.lines().any(|line| line.trim() == key.to_string()))
    }

    /// Registers this session, with APTPL if the array has it. If the session has the reservation, this changes the reservation's key.
    /// Returns false if the array takes no registrations.
    pub(super) fn register(&self, key: ReservationKey) -> Result<bool, String> {
        let none = ReservationKey(0);
        let reply = match self.change(&["--register-ignore", "--param-aptpl"], none, key) {
            Ok(ScsiReply::Unsupported) => self.change(&["--register-ignore"], none, key),
            reply => reply,
        };
        match reply {
            Ok(ScsiReply::Executed(_)) => Ok(true),
            Ok(ScsiReply::Unsupported) => Ok(false),
            Ok(ScsiReply::Conflict) => {
                Err("the array refuses to register this node; check its log".to_owned())
            }
            // LIO reports a failure if it cannot save the registration, which takes effect all the same.
            Err(_) if self.is_registered(key)? => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Removes this session's registration only if it has `key`. The caller must know that the session does not have the reservation.
    pub(super) fn unregister(&self, key: ReservationKey) -> Result<(), String> {
        // The last REGISTER sets APTPL for all nodes, even one that only unregisters.
        match self.change(&["--register", "--param-aptpl"], key, ReservationKey(0))? {
            ScsiReply::Executed(_) | ScsiReply::Conflict => Ok(()),
            ScsiReply::Unsupported => Err(format!("the array keeps key {key} registered; check its log")),
        }
    }

    pub(super) fn reserve(&self, key: ReservationKey) -> Result<ScsiReply, String> {
        self.change(&["--reserve", "--prout-type=1"], key, ReservationKey(0))
    }

    pub(super) fn preempt(&self, own: ReservationKey, other: ReservationKey) -> Result<ScsiReply, String> {
        self.change(&["--preempt", "--prout-type=1"], own, other)
    }

    pub(super) fn preempt_and_abort(
        &self,
        own: ReservationKey,
        other: ReservationKey,
    ) -> Result<ScsiReply, String> {
        self.change(&["--preempt-abort", "--prout-type=1"], own, other)
    }

    /// WRITE (10) of no blocks.
    pub(super) fn write_nothing(&self) -> Result<ScsiReply, String> {
        self.send("sg_raw", &[], &["2a", "0", "0", "0", "0", "0", "0", "0", "0", "0"])
    }

    /// COMPARE AND WRITE of the first block with its own content. If the block changes meanwhile, the array writes nothing.
    pub(super) fn rewrite_first_block(&self) -> Result<ScsiReply, String> {
        let cannot =
            |error: std::io::Error| format!("cannot buffer a block: {error}; check the node's memory");
        let buffer = memfd_create("block", MFdFlags::MFD_CLOEXEC).map_err(|it| cannot(it.into()))?;
        let (buffer, size) = (File::from(buffer), self.0.block_size()?);
        let path = format!("/proc/{}/fd/{}", std::process::id(), buffer.as_raw_fd());
        let read = ["28", "0", "0", "0", "0", "0", "0", "0", "1", "0"];
        let reply = self.send("sg_raw", &["--request", &size.to_string(), "--outfile", &path], &read)?;
        let block = fs::read(&path).map_err(cannot)?;
        if !matches!(reply, ScsiReply::Executed(_)) || block.len() as u64 != size {
            return Err("cannot read the volume's first block; see `journalctl -k`".to_owned());
        }
        fs::write(&path, block.repeat(2)).map_err(cannot)?;
        let write = ["89", "0", "0", "0", "0", "0", "0", "0", "0", "0", "0", "0", "0", "1", "0", "0"];
        self.send("sg_raw", &["--send", &(2 * size).to_string(), "--infile", &path], &write)
    }
}
