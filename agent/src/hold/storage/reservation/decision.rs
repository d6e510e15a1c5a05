//! Decides what a reading of a persistent reservation allows, and whether it proves a fence. Pure: the readings are arguments.
//!
//! A reading cannot see root on the old node: the array lets any registered initiator preempt, and only the
//! holder respects the order of the keys. Nor can it see an array that ends PREEMPT AND ABORT before the
//! writes in flight, or that aborts by key and so misses a write sent under the old node's previous key. The
//! old node may also get an acknowledgement after the proof, for data that landed before it; LIO has done
//! that behind a slow flush.

use std::fmt;
use vocabulary::{LogIndex, ReservationResult};

/// The top 16 bits of every key of ours: "HA". A key without them belongs to other software, and is never preempted.
const TAG: u64 = 0x4841;
const INDEX_BITS: u32 = 48;
const INDEX_MAX: u64 = (1 << INDEX_BITS) - 1;

pub(super) const MULTIPATH: &str =
    "multipath stays unproven, because a write-exclusive reservation admits only one path";
pub(super) const UNSUPPORTED: &str = "the storage has no SCSI persistent reservations";
pub(super) const NOT_PERSISTENT: &str = "the array would forget the reservation in a restart (APTPL is not active; LIO needs the directory /var/target/pr)";
pub(super) const NO_ABORT: &str = "the array has no PREEMPT AND ABORT, so a write in flight could land later";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReservationKey(pub u64);

impl ReservationKey {
    /// No log reaches this index, so no node registers this key.
    pub(super) const UNUSED: ReservationKey = ReservationKey(TAG << INDEX_BITS | INDEX_MAX);

    pub fn of(index: LogIndex) -> ReservationKey {
        ReservationKey(TAG << INDEX_BITS | index.0.min(INDEX_MAX - 1))
    }

    pub(super) fn is_ours(self) -> bool {
        self.0 >> INDEX_BITS == TAG
    }
}

impl fmt::Display for ReservationKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reservation {
    pub key: ReservationKey,
    /// Type 1. Under the registrants' types, a preempted node writes again as soon as it registers.
    pub is_write_exclusive: bool,
}

impl Reservation {
    pub fn exclusive(key: ReservationKey) -> Reservation {
        Reservation { key, is_write_exclusive: true }
    }
}

/// The command with which a registered node gets the reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReservationStep {
    Reserve,
    /// The reservation has the node's own key, but perhaps belongs to an earlier session. RESERVE succeeds only if it does not.
    Confirm(Reservation),
    Preempt(Reservation),
}

/// Why a node must leave a reservation alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReservationRefusal {
    Newer(ReservationKey),
    Foreign(ReservationKey),
}

impl fmt::Display for ReservationRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReservationRefusal::Newer(key) => {
                write!(f, "another node has reserved it with the newer key {key}")
            }
            ReservationRefusal::Foreign(key) => write!(f, "other software has reserved it with key {key}"),
        }?;
        f.write_str("; if no machine uses it, clear the reservation (docs/devices/shared-volumes.md)")
    }
}

pub fn next_step(
    found: Option<Reservation>,
    own: ReservationKey,
) -> Result<ReservationStep, ReservationRefusal> {
    match found {
        None => Ok(ReservationStep::Reserve),
        Some(Reservation { key, .. }) if !key.is_ours() => Err(ReservationRefusal::Foreign(key)),
        Some(Reservation { key, .. }) if key > own => Err(ReservationRefusal::Newer(key)),
        Some(held) if held.key == own => Ok(ReservationStep::Confirm(held)),
        Some(held) => Ok(ReservationStep::Preempt(held)),
    }
}

/// The last command that may have given this node the reservation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Acquisition {
    /// This process has not seen such a command end.
    #[default]
    Unseen,
    Reserved,
    Preempted(Reservation),
    PreemptedAndAborted(Reservation),
}

/// What a spare with a single path saw when it took a reservation.
#[derive(Clone, Copy, Debug)]
pub struct PreemptObservation {
    pub acquisition: Acquisition,
    pub read_back: Option<Reservation>,
    /// APTPL is active.
    pub is_persistent: bool,
}

/// Whether the node that had `owner_key` can no longer write, and has no write in flight.
pub fn judge_preempt(seen: PreemptObservation, owner_key: LogIndex, token: LogIndex) -> ReservationResult {
    let own = ReservationKey::of(token);
    let reason = match seen.acquisition {
        _ if seen.read_back != Some(Reservation::exclusive(own)) => {
            format!("the reservation does not read back as write exclusive with key {own}")
        }
        Acquisition::Unseen => {
            "the spare has the reservation, but did not see PREEMPT AND ABORT end, so a write may be in flight".to_owned()
        }
        Acquisition::Reserved => "the volume had no reservation, so no write in flight was aborted".to_owned(),
        Acquisition::Preempted(_) => NO_ABORT.to_owned(),
        Acquisition::PreemptedAndAborted(Reservation { is_write_exclusive: false, .. }) => {
            "the reservation was not write exclusive (type 1), so other sessions may have writes in flight".to_owned()
        }
        Acquisition::PreemptedAndAborted(Reservation { key, .. })
            if !key.is_ours() || key > ReservationKey::of(owner_key) =>
        {
            format!("the reservation had key {key}, which is not the old node's; an earlier preemption may not have ended")
        }
        Acquisition::PreemptedAndAborted(_) if !seen.is_persistent => NOT_PERSISTENT.to_owned(),
        Acquisition::PreemptedAndAborted(Reservation { key, .. }) => {
            return ReservationResult::Proven(format!(
                "key {key} is preempted and its writes have ended; key {own} has the reservation (write exclusive, APTPL)"
            ));
        }
    };
    ReservationResult::Unproven(reason)
}

/// Why the reservation is not the one that the instance's node should have.
pub fn drill_obstacle(found: Option<Reservation>, owner_key: LogIndex) -> Option<String> {
    let owner = ReservationKey::of(owner_key);
    let what = match found {
        None => "the volume has no reservation (multipath takes none, and stays unproven)".to_owned(),
        Some(Reservation { key, .. }) if key != owner => {
            format!("the reservation has key {key}, not {owner}")
        }
        Some(Reservation { is_write_exclusive: false, .. }) => {
            "the reservation is not write exclusive (type 1)".to_owned()
        }
        Some(_) => return None,
    };
    Some(format!("{what}; see `journalctl -u ha-agent-hold` on the instance's node"))
}

/// Parses the output of `sg_persist --read-reservation`. Unknown text is an error, and never means that there is no reservation.
pub fn parse_reservation(output: &str) -> Result<Option<Reservation>, String> {
    if output.contains("there is NO reservation held") {
        return Ok(None);
    }
    let after = |label| output.lines().find_map(|line| Some(line.split_once(label)?.1.trim()));
    let key = after("Key=0x").and_then(|hex| u64::from_str_radix(hex, 16).ok()).map(ReservationKey);
    match (key, after("type:")) {
        (Some(key), Some(kind)) => {
            Ok(Some(Reservation { key, is_write_exclusive: kind == "Write Exclusive" }))
        }
        (_, _) => {
            Err("cannot understand sg_persist; check `sg_persist --read-reservation DEVICE`".to_owned())
        }
    }
}
