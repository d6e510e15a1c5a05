//! What a spare's holder process does with the SCSI persistent reservation of a shared volume (`docs/devices/shared-volumes.md`).
//!
//! A reservation key is a log index, so keys only grow, and a holder takes a reservation only from a key that is not newer than its own. A
//! late order therefore changes nothing, which replaces the lease (R5, R8). No holder ever releases a reservation: a fenced node that still
//! runs could then write again.

use crate::base::primitives::LogIndex;
use crate::inventory::Volume;
use crate::inventory::shared_volume::SharedVolume;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReservationTask {
    pub kind: ReservationTaskKind,
    /// The log index of the step or drill. It is the key with which the spare registers.
    pub token: LogIndex,
    pub volume: Volume,
    pub location: SharedVolume,
    /// The newest key that the node with the volume was given.
    pub owner_key: LogIndex,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReservationTaskKind {
    /// Take the reservation with PREEMPT AND ABORT, and read it back.
    Preempt,
    /// Leave the reservation alone, and see whether the array refuses a write that would change nothing.
    Drill,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReservationReport {
    pub token: LogIndex,
    pub volume: Volume,
    pub result: ReservationResult,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReservationResult {
    /// Every condition of a proof holds. Contains what was read back.
    Proven(String),
    /// The task has ended without a proof, for this reason.
    Unproven(String),
    /// The last attempt failed with this error, and the holder tries again.
    Retrying(String),
}

impl ReservationResult {
    pub fn text(&self) -> &str {
        let (ReservationResult::Proven(text)
        | ReservationResult::Unproven(text)
        | ReservationResult::Retrying(text)) = self;
        text
    }
}
