//! What the holder has its executor do, and how that ends.
//!
//! `Target` is the executor's description of where a volume is. The holder only records it and hands it back.

use crate::check::{CheckError, CheckPace};
use crate::record::{PlacedAddress, VolumeConnection};
use core::net::IpAddr;
use std::collections::BTreeSet;
use vocabulary::{
    Address, LogIndex, Mac, Millis, Mount, MountPath, Owners, Service, ServiceCheck, ServiceMount, UnitName,
    Wwid,
};

/// How long the executor waits for a stop. The holder then waits again or, if the unit serves nobody, kills it. Lower: a database that was
/// about to finish must recover. Higher: a deadlock lasts longer.
pub const STOP_MAX: Millis = Millis::secs(10);

/// Unless its comment names an outcome, an action ends with [`Outcome::Done`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action<Target> {
    /// Fails if the node does not allow the service, or cannot use its units and paths.
    Admit(Service),
    /// Ends with [`Outcome::AddressLocated`]. Fails if the address would change the way to a member or to one of the volumes.
    LocateAddress {
        address: Address,
        mounts: Vec<ServiceMount>,
    },
    /// Asks whether another machine has one of the addresses. Reports progress once the first probe has gone unanswered.
    ProbeAddresses {
        addresses: Vec<PlacedAddress>,
        /// An answer with one of these MAC addresses does not count.
        ignored: BTreeSet<Mac>,
    },
    AddAddress(PlacedAddress),
    RemoveAddress(PlacedAddress),
    /// Ends with [`Outcome::VolumeLocated`]. If the volume is no longer at the `recorded` target, disconnects that first. Without a
    /// leader, a target that `was_connected` is used again.
    LocateVolume {
        wanted: ServiceMount,
        recorded: Option<Target>,
        was_connected: bool,
    },
    /// Ends with [`Outcome::Connected`].
    Connect {
        path: MountPath,
        target: Target,
    },
    /// Ends with [`Outcome::Volume`]. Changes the reservation only under an order that a leader has confirmed after `confirmed_after`.
    Reserve {
        path: MountPath,
        target: Target,
        key: LogIndex,
        confirmed_after: Option<Millis>,
    },
    /// Ends with [`Outcome::Connected`]. Activates the mount's logical volume, which must lie on the volumes that are linked.
    Activate(ServiceMount),
    /// Gives systemd the service's mount units, and binds its units to them. A running unit would stop if it were bound to a mount that is
    /// not there yet, so those are listed in `unbound`.
    LoadUnitFiles {
        service: Service,
        unbound: Vec<MountPath>,
    },
    /// For a link, only drops what the node has cached of the volume, and reads its partition table again.
    CheckFileSystem {
        mount: Mount,
        connection: VolumeConnection,
    },
    /// Mounts, or creates the link. Ends with [`Outcome::Pending`] if the mount is still under way.
    Mount {
        mount: Mount,
        connection: VolumeConnection,
    },
    /// Also cancels a mount that is under way.
    Unmount(MountPath),
    /// Fails while anything uses the device. For a link, first deactivates the logical volumes on it.
    Disconnect {
        path: MountPath,
        target: Target,
    },
    /// Lets systemd start these units and mounts.
    Permit {
        units: Vec<UnitName>,
        mounts: Vec<(MountPath, VolumeConnection)>,
    },
    /// Makes systemd refuse to start these units, so that a start that is still on its way has no effect.
    Revoke(Vec<UnitName>),
    Start(UnitName),
    /// Fails if the unit has not stopped within [`STOP_MAX`]. Its stop goes on.
    Stop(UnitName),
    /// Like `Stop`, but first kills the unit's processes. Its stop commands are left to finish.
    Kill(UnitName),
    /// Kills the units' processes, removes the addresses, and then has the I/O fail that waits for a storage or a peer that is gone. In this
    /// order no client learns the result of that I/O. It runs beside a step that waits for any of these.
    Abort {
        units: Vec<UnitName>,
        addresses: Vec<PlacedAddress>,
        volumes: Vec<Target>,
    },
    /// Ends with [`Outcome::Users`]: the processes outside these units that would keep one of the file systems from being unmounted.
    FindUsers {
        volumes: Vec<VolumeConnection>,
        units: Vec<UnitName>,
    },
    /// Kills every process that uses one of the file systems, but none of another instance. Ends with [`Outcome::Users`].
    EndUsers(Vec<VolumeConnection>),
    /// Ends with [`Outcome::Checked`]. Fails if the check is a unit that has no permit.
    CheckService {
        /// `None` for the check of the whole service.
        unit: Option<UnitName>,
        check: ServiceCheck,
        /// The instance's addresses, in its order.
        addresses: Vec<IpAddr>,
        pace: CheckPace,
    },
    /// Ends with [`Outcome::Owners`].
    FindOwners(Service),
    /// Ends with [`Outcome::Warnings`]: settings of the node that would harm a failover.
    FindWarnings(Service),
    /// Ends with [`Outcome::VolumeDescribed`].
    DescribeVolume {
        mount: Mount,
        connection: VolumeConnection,
    },
    /// Ends with [`Outcome::Volume`]. Reads the blocklist, or renews the reservation as `Reserve` does. If the last reading `was_sound`,
    /// the executor may go on reading for some seconds while nothing changes, and then end with [`Outcome::Done`].
    WatchVolume {
        path: MountPath,
        target: Target,
        key: Option<LogIndex>,
        confirmed_after: Option<Millis>,
        was_sound: bool,
    },
    /// Fails if a blocklist entry for the node's `storage_addresses` would not stop its client of the volume.
    CompareStorageAddresses {
        wanted: ServiceMount,
        target: Target,
    },
    /// Removes the permits of all that no record names, once the instance's own names nothing. Its neighbours keep theirs.
    Clear,
}

pub type ActionResult<Target> = Result<Outcome<Target>, ActionError>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome<Target> {
    Done,
    Pending,
    /// The executor has not started the action, because the leader's order had changed.
    NotStarted,
    AddressLocated(PlacedAddress),
    VolumeLocated(Target),
    Connected(VolumeConnection),
    VolumeDescribed {
        wwid: Option<Wwid>,
        warnings: Vec<String>,
    },
    Volume(VolumeReading),
    Checked(Result<(), CheckError>),
    Owners(Owners),
    Warnings(Vec<String>),
    /// One sentence for each.
    Users(Vec<String>),
}

/// Whether the storage would let a spare cut this node off, and whether it has done so.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VolumeReading {
    /// This node has the reservation. `weakness` is why a failover could not use that as its proof.
    Reserved {
        weakness: Option<String>,
    },
    /// There is no reservation, and no leader has confirmed that this node may take one.
    Unreserved {
        weakness: String,
    },
    /// The volume cannot be reserved.
    Unreservable {
        weakness: String,
    },
    /// Somebody else has the reservation. A `newer_key` is a successor's.
    Refused {
        why: String,
        newer_key: Option<String>,
    },
    NotBlocklisted,
    Blocklisted,
    /// The storage fences by other means, of which the node sees nothing.
    NothingToRead,
}

/// Why an action has failed, by whose fault it is. Each sentence names the next step.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ActionError {
    /// Another node may succeed.
    #[error("{0}")]
    Node(String),
    /// A unit has not stopped, and its processes have done nothing during the whole attempt.
    #[error("{0}")]
    Stalled(String),
    /// The volume cannot be connected or read. Only the other nodes can show whether that is this node's fault or the storage's.
    #[error("{0}")]
    Unreachable(String),
    /// Every node would find the same.
    #[error("{0}")]
    Volume(String),
    /// Something else on the node uses the volume, so no other node may take it either.
    #[error("{0}")]
    InUse(String),
    /// Another machine answers on an address.
    #[error("{0}")]
    AddressTaken(String),
}

impl<Target> Action<Target> {
    /// An instance's steps run one at a time, and its release waits for a running one. All other actions run beside them.
    pub(crate) fn is_step(&self) -> bool {
        match self {
            Action::LocateAddress { .. }
            | Action::AddAddress(_)
            | Action::RemoveAddress(_)
            | Action::LocateVolume { .. }
            | Action::Connect { .. }
            | Action::Reserve { .. }
            | Action::Activate(_)
            | Action::LoadUnitFiles { .. }
            | Action::CheckFileSystem { .. }
            | Action::Mount { .. }
            | Action::Unmount(_)
            | Action::Disconnect { .. }
            | Action::Permit { .. }
            | Action::Revoke(_)
            | Action::Stop(_)
            | Action::Kill(_)
            | Action::EndUsers(_)
            | Action::Clear => true,
            Action::Admit(_)
            | Action::Abort { .. }
            | Action::ProbeAddresses { .. }
            | Action::Start(_)
            | Action::CheckService { .. }
            | Action::FindOwners(_)
            | Action::FindUsers { .. }
            | Action::FindWarnings(_)
            | Action::DescribeVolume { .. }
            | Action::WatchVolume { .. }
            | Action::CompareStorageAddresses { .. } => false,
        }
    }

    pub(crate) fn is_abort(&self) -> bool {
        matches!(self, Action::Abort { .. })
    }

    /// True for a step of a take-over, which may start only once the record is saved. A release must work on a full `/run` too.
    pub fn needs_saved_record(&self) -> bool {
        matches!(
            self,
            Action::LocateAddress { .. }
                | Action::AddAddress(_)
                | Action::LocateVolume { .. }
                | Action::Connect { .. }
                | Action::Reserve { .. }
                | Action::Activate(_)
                | Action::LoadUnitFiles { .. }
                | Action::Mount { .. }
                | Action::Permit { .. }
        )
    }
}
