//! Why a take-over, a repair or a release does not get on.

use crate::action::ActionError;
use core::net::IpAddr;
use vocabulary::{Cidr, MountPath, NodeId, Obstacle, UnitName, VolumeId};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HoldError {
    #[error(transparent)]
    Action(#[from] ActionError),
    /// `[hold]` no longer allows the service.
    #[error("{0}")]
    Forbidden(String),
    #[error("{lost}, and {forbidden}")]
    RepairForbidden { lost: Loss, forbidden: String },
    #[error("{0}; it is put back when the maintenance ends")]
    InMaintenance(Loss),
    #[error("waiting for an order from the leader; see `hactl status`")]
    AwaitsOrder,
    #[error("volume {volume} is in use on {node}; end that use (see `hactl status`)")]
    VolumeUsedElsewhere { volume: VolumeId, node: NodeId },
    #[error("address {ip} is in use on {node}; end that use (see `hactl status`)")]
    AddressUsedElsewhere { ip: IpAddr, node: NodeId },
    #[error("cannot reserve volume {0}: waiting for a new order from the leader; see `hactl status`")]
    ReservationAwaitsOrder(VolumeId),
    #[error("cannot reserve volume {volume}: {why}")]
    ReservationRefused { volume: VolumeId, why: String },
    #[error("{device} is mounted at {path}, in place of volume {volume}; run `umount {path}`")]
    OtherMount { device: String, path: MountPath, volume: VolumeId },
    #[error(
        "the service already runs, and is left running; to adopt it, correct the mount's `path`. Otherwise: {0}"
    )]
    NotAdopted(String),
    #[error("{device} is mounted over {path}; run `umount {path}`")]
    MountedOver { device: String, path: MountPath },
    #[error(
        "systemd has mounted {path}, but the holder does not see volume {volume} there; check `findmnt {path}`, and that the holder has no \
         mount namespace of its own"
    )]
    MountNotSeen { path: MountPath, volume: VolumeId },
    #[error("{0} was unmounted, and is mounted again; check `findmnt {0}`")]
    MountedAgain(MountPath),
    #[error(
        "address {0} was added, but does not stay in place; take it out of the node's network configuration"
    )]
    AddressNotSeen(Cidr),
    #[error("{0} was stopped, but still has processes; end them (`systemctl status {0}`)")]
    StillRuns(UnitName),
    #[error("{}", failed_stop(.0))]
    FailedStop(UnitName),
    /// `systemctl reset-failed` would change nothing that the holder can see.
    #[error(
        "the stop of {0} has failed, and it has not run since; see `journalctl -u {0}`, and reboot this node"
    )]
    ErasedStop(UnitName),
    /// A part of a service that is handed over is in use, although the holder has not set it up or has undone that.
    #[error("{0}")]
    LeftOver(String),
    #[error("cannot tell whether everything is free: {0}")]
    Unreadable(String),
}

/// What a running service has lost.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Loss {
    #[error("volume {volume} is no longer mounted at {path}")]
    Mount { volume: VolumeId, path: MountPath },
    #[error("{0}")]
    FileSystem(String),
    #[error("address {0} is gone")]
    Address(Cidr),
}

pub(crate) fn failed_stop(unit: &UnitName) -> String {
    format!(
        "the stop of {unit} has failed; see `journalctl -u {unit}`, undo what it has left, and run `systemctl reset-failed {unit}`"
    )
}

impl HoldError {
    /// True if another machine has the part, so that neither a restart nor a move would help.
    pub(crate) fn is_use_elsewhere(&self) -> bool {
        matches!(
            self,
            HoldError::VolumeUsedElsewhere { .. }
                | HoldError::AddressUsedElsewhere { .. }
                | HoldError::Action(ActionError::AddressTaken(_))
        )
    }

    /// What stands in the way. `None` for a wait that is nobody's fault on this node.
    pub(crate) fn obstacle(&self) -> Option<Obstacle> {
        match self {
            HoldError::Action(ActionError::Volume(_)) | HoldError::ReservationRefused { .. } => {
                Some(Obstacle::Volume)
            }
            HoldError::Action(
                ActionError::Node(_) | ActionError::Stalled(_) | ActionError::Unreachable(_),
            )
            | HoldError::Forbidden(_)
            | HoldError::RepairForbidden { .. }
            | HoldError::OtherMount { .. }
            | HoldError::MountedOver { .. }
            | HoldError::MountNotSeen { .. }
            | HoldError::MountedAgain(_)
            | HoldError::AddressNotSeen(_)
            | HoldError::StillRuns(_)
            | HoldError::FailedStop(_)
            | HoldError::ErasedStop(_)
            | HoldError::Unreadable(_) => Some(Obstacle::Node),
            HoldError::Action(ActionError::InUse(_)) | HoldError::NotAdopted(_) | HoldError::LeftOver(_) => {
                Some(Obstacle::InUse)
            }
            HoldError::Action(ActionError::AddressTaken(_))
            | HoldError::InMaintenance(_)
            | HoldError::AwaitsOrder
            | HoldError::VolumeUsedElsewhere { .. }
            | HoldError::AddressUsedElsewhere { .. }
            | HoldError::ReservationAwaitsOrder(_) => None,
        }
    }
}
