//! Takes and reads what lets the storage cut this node off: a SCSI reservation, or Ceph's blocklist.

use super::{Performed, TaskContext, node_fault};
use crate::hold::context::NodeContext;
use crate::hold::storage::reservation::decision::ReservationRefusal;
use crate::hold::storage::reservation::{self, ReservationState};
use crate::hold::storage::{StorageTarget, VolumeLocation};
use holder::{Outcome, VolumeReading};
use std::time::Duration;
use vocabulary::{HolderRequest, LogIndex, Millis, ServiceMount};

/// Interval between readings. Higher: a fenced node keeps its addresses longer.
const READ_EVERY: Duration = Duration::from_millis(500);
/// Readings that one task takes while nothing changes. Lower: the main loop is woken more often for nothing.
const READINGS_MAX: u32 = 20;

pub(super) fn reserve(
    context: &TaskContext,
    target: &StorageTarget,
    key: LogIndex,
    confirmed_after: Option<Millis>,
) -> Performed {
    // Asked right before each command that changes the reservation.
    let may_reserve = || {
        let terms = context.order.as_ref().zip(confirmed_after);
        terms.is_some_and(|(order, since)| {
            context.node.exchange.is_duty_confirmed(order, &context.instance, since)
        })
    };
    let state = reservation::acquire(target, key, may_reserve).map_err(node_fault)?;

    let weakness = state.weakness().map(str::to_owned);
    Ok(Outcome::Volume(match state {
        ReservationState::Held { .. } => VolumeReading::Reserved { weakness },
        ReservationState::Missing => VolumeReading::Unreserved { weakness: weakness.unwrap_or_default() },
        ReservationState::Multipath | ReservationState::Unsupported => {
            VolumeReading::Unreservable { weakness: weakness.unwrap_or_default() }
        }
        ReservationState::Refused(refusal) => {
            let newer_key =
                if let ReservationRefusal::Newer(key) = refusal { Some(key.to_string()) } else { None };
            VolumeReading::Refused { why: refusal.to_string(), newer_key }
        }
    }))
}

pub(super) fn watch(
    context: &TaskContext,
    target: &StorageTarget,
    key: Option<LogIndex>,
    confirmed_after: Option<Millis>,
    was_sound: bool,
) -> Performed {
    match (&target.volume, key) {
        (VolumeLocation::Rbd(image), _) => {
            if was_sound && stays(context, || image.is_blocklisted().is_ok_and(|is_listed| !is_listed)) {
                return Ok(Outcome::Done);
            }
            let is_listed = image.is_blocklisted().map_err(node_fault)?;
            Ok(Outcome::Volume(if is_listed {
                VolumeReading::Blocklisted
            } else {
                VolumeReading::NotBlocklisted
            }))
        }
        (VolumeLocation::Shared(_), Some(key)) => {
            if was_sound && stays(context, || reservation::is_held(target, key).is_ok_and(|is_held| is_held))
            {
                return Ok(Outcome::Done);
            }
            reserve(context, target, key, confirmed_after)
        }
        (VolumeLocation::Shared(_), None) | (VolumeLocation::Drbd(_), _) => {
            Ok(Outcome::Volume(VolumeReading::NothingToRead))
        }
    }
}

/// Returns false as soon as `is_unchanged` does, and true after [`READINGS_MAX`] readings or once the result is no longer wanted.
fn stays(context: &TaskContext, is_unchanged: impl Fn() -> bool) -> bool {
    let is_wanted = || context.is_wanted.strong_count() > 0;
    for _ in 0..READINGS_MAX {
        if !is_wanted() {
            break;
        }
        if !is_unchanged() {
            return !is_wanted();
        }
        std::thread::sleep(READ_EVERY);
    }
    true
}

/// Without a leader, the addresses that the `recorded` login listed are the best that is known.
pub(super) fn compare_addresses(
    node: &NodeContext,
    wanted: &ServiceMount,
    recorded: StorageTarget,
) -> Result<(), String> {
    match node.locations.ask(wanted, HolderRequest::Login).unwrap_or(recorded).volume {
        VolumeLocation::Rbd(image) => image.expect_fenceable(),
        VolumeLocation::Shared(_) | VolumeLocation::Drbd(_) => Ok(()),
    }
}
