//! Takes the SCSI persistent reservation of a shared volume: for the instance's node, and for a spare that fences that node.
//!
//! Keys only grow, and PREEMPT names the key that it replaces, so a late command cannot take a reservation from a successor. Nothing here
//! releases a reservation, because a fenced node that still runs could then write again.

pub mod decision;
mod drill;
mod scsi;
mod sg_io;

pub use drill::drill;

use super::block::BlockDevice;
use super::topology::Topology;
use super::{StorageTarget, VolumeAccess, VolumeLocation, wait_for};
use crate::node::program;
use decision::{
    Acquisition, MULTIPATH, NOT_PERSISTENT, PreemptObservation, Reservation, ReservationKey,
    ReservationRefusal, ReservationStep, UNSUPPORTED, judge_preempt, next_step,
};
use scsi::{ScsiDisk, ScsiReply};
use vocabulary::{LogIndex, ReservationResult, ReservationTask};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReservationState {
    /// This node's session has the reservation. `is_persistent` means that APTPL is active.
    Held {
        is_persistent: bool,
    },
    /// There is no reservation, and the caller did not allow a new one.
    Missing,
    Multipath,
    Unsupported,
    Refused(ReservationRefusal),
}

impl ReservationState {
    /// Why a failover could not use the reservation as its proof, although the service can run.
    pub fn weakness(self) -> Option<&'static str> {
        match self {
            ReservationState::Held { is_persistent: true } | ReservationState::Refused(_) => None,
            ReservationState::Held { is_persistent: false } => Some(NOT_PERSISTENT),
            ReservationState::Missing => {
                Some("it has no reservation, and this node reserves only on a new order from the leader")
            }
            ReservationState::Multipath => Some(MULTIPATH),
            ReservationState::Unsupported => Some(UNSUPPORTED),
        }
    }
}

/// A working path to a volume.
struct VolumePath {
    device: BlockDevice,
    /// Also set for a multipath map with one path, because it may gain another at any time.
    is_multipath: bool,
}

impl VolumePath {
    /// Finds the path without logging in. `None` if the volume is not a disk of a `shared` provider.
    fn find(access: &VolumeAccess, topology: &Topology) -> Result<Option<VolumePath>, String> {
        let (device, path_count) = match access {
            VolumeAccess::Session(remote) => (remote.disk()?, 1),
            VolumeAccess::Attached(wwid) => (topology.working_path(wwid)?, topology.paths(wwid).len()),
            VolumeAccess::Nfs(..) | VolumeAccess::Rbd(_) | VolumeAccess::Drbd(_) => return Ok(None),
        };
        Ok(Some(VolumePath { is_multipath: path_count > 1 || device.map().is_some(), device }))
    }

    fn connect(target: &StorageTarget, access: &VolumeAccess) -> Result<Option<VolumePath>, String> {
        match access {
            VolumeAccess::Session(remote) => target.device(&remote.connect(None)?).map(drop)?,
            VolumeAccess::Attached(wwid) => {
                wait_for(|| Topology::fresh().working_path(wwid)?.usable(None)).map(drop)?;
            }
            VolumeAccess::Nfs(..) | VolumeAccess::Rbd(_) | VolumeAccess::Drbd(_) => {}
        }
        VolumePath::find(access, &Topology::fresh())
    }

    /// `may_change` is asked before the reservation changes, with the reservation that was found.
    fn acquire(
        &self,
        own: ReservationKey,
        may_change: impl Fn(Option<Reservation>) -> bool,
        acquisition: &mut Acquisition,
    ) -> Result<ReservationState, String> {
        let disk = ScsiDisk(&self.device);
        let Some(found) = disk.reservation_if_supported()? else { return Ok(ReservationState::Unsupported) };
        // Decide before registering: on the session that has the reservation, registering alone would lower its key.
        match (next_step(found, own), found) {
            (Err(refusal), _) => return Ok(ReservationState::Refused(refusal)),
            (Ok(_), Some(held)) if self.is_multipath => return Err(blocks_multipath(held)),
            (Ok(_), None) if self.is_multipath => return Ok(ReservationState::Multipath),
            (Ok(_), _) if !may_change(found) => return Ok(ReservationState::Missing),
            (Ok(_), _) => {}
        }
        if !disk.register(own)? {
            return Ok(ReservationState::Unsupported);
        }
        let found = disk.reservation()?;
        let preempted = match next_step(found, own) {
            Err(refusal) => return Ok(ReservationState::Refused(refusal)),
            Ok(_) if !may_change(found) => return Ok(ReservationState::Missing),
            Ok(ReservationStep::Reserve) => {
                *acquisition = Acquisition::Reserved;
                match disk.reserve(own)? {
                    ScsiReply::Executed(_) => None,
                    ScsiReply::Conflict => return Err(CHANGED.to_owned()),
                    ScsiReply::Unsupported => return Ok(ReservationState::Unsupported),
                }
            }
            Ok(ReservationStep::Confirm(held)) => match disk.reserve(own)? {
                ScsiReply::Executed(_) => None,
                ScsiReply::Conflict | ScsiReply::Unsupported => Some(held),
            },
            Ok(ReservationStep::Preempt(held)) => Some(held),
        };
        if let Some(held) = preempted {
            *acquisition = Acquisition::Unseen;
            *acquisition = take_from(&disk, own, held)?;
        }
        let found = disk.reservation()?;
        match next_step(found, own) {
            Err(refusal) => Ok(ReservationState::Refused(refusal)),
            Ok(_) if found != Some(Reservation::exclusive(own)) => Err(CHANGED.to_owned()),
            Ok(_) => Ok(ReservationState::Held { is_persistent: disk.is_persistent()? }),
        }
    }
}

const CHANGED: &str =
    "the reservation changed while this node was taking it; if that goes on, check the array's log";

fn blocks_multipath(Reservation { key, .. }: Reservation) -> String {
    format!(
        "it is reserved with key {key}, which a node with multipath cannot take over; use a single path on every node, or multipath on \
         every node and clear the reservation (docs/devices/shared-volumes.md)"
    )
}

fn take_from(disk: &ScsiDisk, own: ReservationKey, held: Reservation) -> Result<Acquisition, String> {
    let (reply, acquisition) = match disk.preempt_and_abort(own, held.key)? {
        // This proves nothing, but the service must still start on such an array once the old node is off.
        ScsiReply::Unsupported => (disk.preempt(own, held.key)?, Acquisition::Preempted(held)),
        reply => (reply, Acquisition::PreemptedAndAborted(held)),
    };
    match reply {
        ScsiReply::Executed(_) => Ok(acquisition),
        ScsiReply::Conflict => Err(CHANGED.to_owned()),
        ScsiReply::Unsupported => Err(format!(
            "the array cannot preempt key {}; clear the reservation (docs/devices/shared-volumes.md)",
            held.key
        )),
    }
}

/// Gives a connected volume's reservation to this node. Taking it from an older key is always safe. An unreserved volume may be a
/// successor's whose reservation the array has lost, so it is reserved only if `may_reserve` says so.
pub fn acquire(
    target: &StorageTarget,
    key: LogIndex,
    may_reserve: impl Fn() -> bool,
) -> Result<ReservationState, String> {
    let access = target.access()?;
    access.locked(|| {
        let Some(path) = VolumePath::find(&access, &Topology::fresh())? else {
            return Ok(ReservationState::Unsupported);
        };
        let may_change = |found: Option<Reservation>| found.is_some() || may_reserve();
        let state = path.acquire(ReservationKey::of(key), may_change, &mut Acquisition::Unseen)?;
        // An array may refuse MODE SENSE under another node's reservation. Linux then assumes that the disk has no write cache, and
        // sends no flushes until it is rescanned.
        if matches!(state, ReservationState::Held { .. }) {
            path.device.rescan()?;
        }
        Ok(state)
    })
}

/// Whether the reservation still has this key. Only reads, and starts no program.
pub fn is_held(target: &StorageTarget, key: LogIndex) -> Result<bool, String> {
    let Some(path) = VolumePath::find(&target.access()?, &Topology::recent())? else { return Ok(false) };
    Ok(ScsiDisk(&path.device).reservation()? == Some(Reservation::exclusive(ReservationKey::of(key))))
}

pub fn target_of(task: &ReservationTask) -> StorageTarget {
    StorageTarget { volume: VolumeLocation::Shared(task.location.clone()), chap: None, partition: None }
}

/// One attempt to fence the instance's node. Leaves the volume connected. `acquisition` carries what earlier attempts saw, and
/// `is_ordered` says whether the leader still wants the task.
pub fn preempt(
    task: &ReservationTask,
    acquisition: &mut Acquisition,
    is_ordered: impl Fn() -> bool,
) -> ReservationResult {
    let (target, own) = (target_of(task), ReservationKey::of(task.token));
    let state = target.access().map_err(String::from).and_then(|access| {
        access.locked(|| match VolumePath::connect(&target, &access)? {
            Some(VolumePath { is_multipath: true, .. }) => Ok(ReservationState::Multipath),
            Some(path) => path.acquire(own, |_| is_ordered(), acquisition),
            None => Ok(ReservationState::Unsupported),
        })
    });
    match state {
        Ok(ReservationState::Held { is_persistent }) => {
            let read_back = Some(Reservation::exclusive(own));
            let seen = PreemptObservation { acquisition: *acquisition, read_back, is_persistent };
            judge_preempt(seen, task.owner_key, task.token)
        }
        Ok(ReservationState::Multipath) => ReservationResult::Unproven(MULTIPATH.to_owned()),
        Ok(ReservationState::Unsupported) => ReservationResult::Unproven(UNSUPPORTED.to_owned()),
        Ok(ReservationState::Refused(refusal)) => ReservationResult::Unproven(refusal.to_string()),
        Ok(ReservationState::Missing) => {
            ReservationResult::Retrying("waiting for an order from the leader; see `hactl status`".to_owned())
        }
        Err(error) => ReservationResult::Retrying(error),
    }
}

/// Fails if the volume has a reservation that would keep this spare from writing. `is_wanted` means that the provider has
/// `reservations = true`.
pub(super) fn expect_obtainable(
    access: &VolumeAccess,
    topology: &Topology,
    is_wanted: bool,
) -> Result<(), String> {
    if program::missing("sg_persist").is_some() {
        return Ok(());
    }
    let Some(path) = VolumePath::find(access, topology)? else { return Ok(()) };
    let found = match ScsiDisk(&path.device).reservation_if_supported() {
        // A site without reservations must not lose its spares to a command that it does not need.
        Err(_) if !is_wanted => None,
        found => found?.flatten(),
    };
    match (found, is_wanted) {
        (Some(Reservation { key, .. }), false) if key.is_ours() => Err(format!(
            "it is still reserved with key {key}; set `reservations = true`, or clear the reservation (docs/devices/shared-volumes.md)"
        )),
        (Some(Reservation { key, .. }), true) if !key.is_ours() => {
            Err(ReservationRefusal::Foreign(key).to_string())
        }
        (Some(held), true) if path.is_multipath => Err(blocks_multipath(held)),
        (_, _) => Ok(()),
    }
}
