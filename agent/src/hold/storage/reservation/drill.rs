//! Tests from a spare that the array enforces the reservation of the instance's node. Changes neither the reservation nor any data.
//!
//! The spare registers, expects RESERVATION CONFLICT for two writes, and unregisters. One is a WRITE of no
//! blocks, the other a COMPARE AND WRITE of the first block with its own content. So no data changes even if
//! the array accepts them. The drill sends no slow write.

use super::decision::{MULTIPATH, NO_ABORT, NOT_PERSISTENT, ReservationKey, UNSUPPORTED, drill_obstacle};
use super::scsi::{ScsiDisk, ScsiReply};
use super::{VolumePath, target_of};
use crate::hold::storage::VolumeAccess;
use crate::hold::storage::topology::Topology;
use vocabulary::{LogIndex, ReservationResult, ReservationTask};

/// One attempt. While `may_wait` is set, a reservation that the instance's node has yet to take is a reason to try again.
pub fn drill(task: &ReservationTask, may_wait: bool) -> ReservationResult {
    let target = target_of(task);
    let attempt = || {
        let access = target.access()?;
        let test = |path: Option<VolumePath>| match path {
            Some(VolumePath { is_multipath: true, .. }) => Ok(unproven(MULTIPATH)),
            Some(path) => drill_disk(&ScsiDisk(&path.device), task, may_wait),
            None => Ok(unproven(UNSUPPORTED)),
        };
        access.locked(|| match &access {
            VolumeAccess::Session(remote) => {
                let (result, logout) = remote.while_connected(None, |disk| {
                    target.device(&disk?)?;
                    test(VolumePath::find(&access, &Topology::fresh())?)
                });
                result.and_then(|result| logout.map(|()| result).map_err(String::from))
            }
            VolumeAccess::Attached(_)
            | VolumeAccess::Nfs(..)
            | VolumeAccess::Rbd(_)
            | VolumeAccess::Drbd(_) => test(VolumePath::connect(&target, &access)?),
        })
    };
    attempt().unwrap_or_else(ReservationResult::Retrying)
}

fn unproven(reason: &str) -> ReservationResult {
    ReservationResult::Unproven(reason.to_owned())
}

fn drill_disk(disk: &ScsiDisk, task: &ReservationTask, may_wait: bool) -> Result<ReservationResult, String> {
    let Some(found) = disk.reservation_if_supported()? else { return Ok(unproven(UNSUPPORTED)) };
    if let Some(obstacle) = drill_obstacle(found, task.owner_key) {
        return if may_wait { Err(obstacle) } else { Ok(unproven(&obstacle)) };
    }
    // Read this before registering, which would itself activate APTPL.
    if !disk.is_persistent()? {
        return Ok(unproven(NOT_PERSISTENT));
    }
    // Only the session that has the reservation can repeat RESERVE. By unregistering, that session would release it.
    if disk.reserve(ReservationKey::of(task.owner_key))? != ScsiReply::Conflict {
        return Ok(unproven(
            "the array does not tell the spare from the instance's node; give each its own initiator name",
        ));
    }
    let own = ReservationKey::of(task.token);
    if !disk.register(own)? {
        return Ok(unproven(UNSUPPORTED));
    }
    let result = try_writes(disk, own, task.owner_key);
    disk.unregister(own)?;
    result
}

fn try_writes(
    disk: &ScsiDisk,
    own: ReservationKey,
    owner_key: LogIndex,
) -> Result<ReservationResult, String> {
    // An array that has this command refuses it with a conflict, because nobody has registered the key.
    if disk.preempt_and_abort(own, ReservationKey::UNUSED)? == ScsiReply::Unsupported {
        return Ok(unproven(NO_ABORT));
    }
    let accepted = "the array accepts a write from the spare in spite of the reservation; ask its vendor";
    let is_empty_refused = match disk.write_nothing()? {
        ScsiReply::Executed(_) => return Ok(unproven(accepted)),
        reply => reply == ScsiReply::Conflict,
    };
    let refused = match (is_empty_refused, disk.rewrite_first_block()?) {
        (_, ScsiReply::Executed(_)) => return Ok(unproven(accepted)),
        (true, ScsiReply::Conflict) => "WRITE and COMPARE AND WRITE",
        (true, ScsiReply::Unsupported) => "WRITE",
        (false, ScsiReply::Conflict) => "COMPARE AND WRITE",
        (false, ScsiReply::Unsupported) => {
            return Ok(unproven("the array has no write command that leaves the data unchanged"));
        }
    };
    drill_obstacle(disk.reservation()?, owner_key).map_or(Ok(()), Err)?;
    Ok(ReservationResult::Proven(format!(
        "the array refused the registered spare's {refused}; it has APTPL and PREEMPT AND ABORT"
    )))
}
