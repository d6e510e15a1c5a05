//! Messages between a node's holder process (`ha-agent hold`) and the leader.
//!
//! The holder polls, and the response is a function of the committed state, so an order is never lost and may be repeated. Unknown
//! fields are ignored, because agents and members are upgraded in any order.

mod escalation;
mod order;
mod report;
mod watchdog;

pub use escalation::*;
pub use order::*;
pub use report::*;
pub use watchdog::*;

use crate::base::mac::Mac;
use crate::base::primitives::*;
use crate::inventory::Volume;
use crate::inventory::drbd_volume::DrbdVolume;
use crate::inventory::provider::ProviderKind;
use crate::inventory::service::{Address, Mount, UnitName};
use crate::inventory::service_check::ServiceChecks;
use crate::inventory::shared_volume::{SharedVolume, Wwid};
use crate::message::comparison::ComparisonTask;
use crate::message::dependency::{Dependency, FaultLimits};
use crate::message::disk::VolumeLogin;
use crate::message::hello::{HELLO_EVERY, RestOffer};
use crate::message::reachability::{ClientTest, Witnesses};
use crate::message::replica::{ReplicaWatch, WriteAloneRequest};
use crate::message::signed_assignment::SignedAssignment;
use crate::message::used_elsewhere::UsedElsewhere;
use core::net::{IpAddr, SocketAddr};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use utoipa::ToSchema;

/// Maximum time that a member keeps a poll open. The leader hears a holder equally often, whether it polls or rests.
pub const HOLDER_POLL: Millis = HELLO_EVERY;
/// Maximum number of instances for which one spare is checked. Bounds the size of the holder's order, of its report and of the node's
/// record.
pub const PREPARED_MAX: usize = 200;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::large_enum_variant, reason = "a request lives for one exchange, and nearly all are polls")]
pub enum HolderRequest {
    /// The response is a [`HolderResponse`].
    Poll(HolderPoll),
    /// Requests the location of a [`VolumeSource::Provider`]. The response is a [`LoginResponse`].
    Login(Volume),
    /// Like `Login`, when the holder is about to connect. Refused while another machine is seen to use the volume.
    Connect(Volume),
    /// From DRBD's `fence-peer` handler. The response is a [`WriteAloneResponse`](crate::WriteAloneResponse).
    WriteAlone(WriteAloneRequest),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderPoll {
    pub report: HolderReport,
    /// The [`HolderResponse::tag`] of the holder's current order. The member waits up to [`HOLDER_POLL`] for a different one.
    pub known: Option<String>,
    /// Like `known`, but the member answers at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cached: Option<String>,
    /// The holder has carried its order out, and would take a [`RestOffer`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wants_rest: bool,
}

impl HolderPoll {
    /// The poll of a holder that has no order yet.
    pub fn first(report: HolderReport) -> HolderPoll {
        HolderPoll { report, known: None, cached: None, wants_rest: false }
    }
}

pub type LoginResponse = Result<StorageLogin, String>;

/// How a node connects to a volume that a provider manages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum StorageLogin {
    Iscsi(VolumeLogin),
    Rbd(RbdLogin),
}

/// A Ceph RBD image, and the account that maps it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RbdLogin {
    /// Port 3300 speaks messenger v2, any other v1.
    pub monitors: Vec<SocketAddr>,
    pub pool: String,
    pub image: String,
    /// The cephx user, without `client.`.
    pub user: String,
    pub key: String,
    /// The node's `storage_addresses`. A fence would not stop a client that connects from another address.
    pub client_addresses: BTreeSet<IpAddr>,
}

impl fmt::Debug for RbdLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RbdLogin")
            .field("pool", &self.pool)
            .field("image", &self.image)
            .finish_non_exhaustive()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderResponse {
    /// The log index of the state that the order was read from.
    pub index: LogIndex,
    /// Changes whenever the order changes.
    pub tag: String,
    /// `None` if the order is still the one that the request named.
    pub order: Option<HolderOrder>,
    /// The member has no room to keep this holder's poll open. The holder polls again after this long, or when its status changes.
    #[serde(default, rename = "pause")]
    pub retry_after: Millis,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rest: Option<RestOffer>,
    /// Sent whenever `order` is, and covered by `tag`. `None` from members below [`Level::INSPECTIONS`](crate::Level::INSPECTIONS).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watch: Option<WatchList>,
    /// Likewise. The holder reports on each in [`HolderStatus::replicas`], whatever its order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<ReplicaWatch>,
    /// Likewise. The results are in [`HolderStatus::compared`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub comparisons: Vec<ComparisonTask>,
    /// Likewise. The holder follows it whatever its order. `None` leaves the node's lease as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watchdog: Option<WatchdogOrder>,
}

/// The services that a holder looks for on its node in every round, whatever its order. It reports what it finds of those that it does not
/// hold in [`HolderStatus::strays`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchList {
    /// Grows whenever the leader needs a new inspection. The holder returns it in [`HolderStatus::inspected`].
    pub revision: LogIndex,
    /// At most [`PREPARED_MAX`].
    pub services: Vec<Service>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceAssignment {
    pub epoch: Epoch,
    pub service: Service,
    /// The limits for restarting the service. `None` in maintenance: the service is then started once, and neither repaired nor restarted.
    pub supervision: Option<Supervision>,
    /// Holders before release 0.5 ignore this.
    #[serde(default, skip_serializing_if = "UsedElsewhere::is_empty")]
    pub used_elsewhere: UsedElsewhere,
    /// The WWIDs that the cluster has claimed for this instance. A holder that finds another WWID on a volume reports it in
    /// [`Holding::wwids`], and mounts the volume only once it is listed here. `None` from members that record no claims.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claims: Option<BTreeMap<VolumeId, Wwid>>,
    #[serde(default)]
    pub fault_limits: FaultLimits,
    /// By address. Holders before release 0.5 ignore this, and `former_macs`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub witnesses: BTreeMap<IpAddr, Witnesses>,
    /// Those of earlier nodes that are proven to have the addresses no longer. An answer with one comes from a switch's cache.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub former_macs: BTreeSet<Mac>,
    /// The newest restart that was ordered in this epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<Restart>,
    /// The holder returns it in [`HolderStatus::signed`]. `None` from members of release 0.3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed: Option<SignedAssignment>,
    /// The instance's tenant may be root on the node, so the holder must keep no login of another instance. Its checks reach
    /// only the servers that the node lists.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_tenant: bool,
    /// An ordered move waits for [`Holding::other_users`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lists_users: bool,
}

/// An order to stop a service's units and start them again, once. Mounts and addresses stay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Restart {
    /// The log index of the order. The holder returns it in [`Holding::restarted`].
    pub token: LogIndex,
    /// Absent: all units.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<UnitName>,
}

/// Has a spare test these dependencies again and again, for as long as its order says so. It never mounts or writes, and takes no address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DependencyTest {
    /// The log index of the report that named the first of the faults. A result counts only if its test began under this token.
    pub token: LogIndex,
    pub service: Service,
    pub dependencies: BTreeSet<Dependency>,
    /// A test that takes longer has failed, even if it succeeds in the end.
    pub time_limit: Millis,
}

/// An order to release a service so that another node can take it over. The holder confirms the release only when it finds no trace of the
/// service on its node. It looks for traces even if it has no record of setting the service up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    /// The fencing token of the failover step that waits for the holder's confirmation. The holder returns it in [`HolderStatus::released`].
    pub token: LogIndex,
    pub epoch: Epoch,
    pub service: Service,
    /// Holders before release 0.5 ignore this.
    #[serde(default, skip_serializing_if = "StopForce::is_none")]
    pub force: StopForce,
}

/// What a holder may kill in order to release a service. Each value allows what the earlier ones do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopForce {
    #[default]
    None,
    /// A unit whose stop makes no progress, and the processes that still use a file system once the units have stopped.
    OtherUsers,
    /// A unit that does not stop promptly. It serves nobody, so that costs no more than a fence would.
    Units,
}

impl StopForce {
    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    fn is_none(&self) -> bool {
        *self == StopForce::None
    }
}

/// The policy's limits for a service that fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Supervision {
    pub restarts_max: u32,
    pub restarts_within: Millis,
    /// How long a service may say that it is starting.
    pub start_max: Millis,
}

/// An instance's service, resolved for one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    pub instance: InstanceId,
    /// First the volumes that are only [linked](Mount::link_to), then the mounts, outer mount points first.
    pub mounts: Vec<ServiceMount>,
    /// Each `link` is an interface of this node.
    pub addresses: Vec<Address>,
    /// Started in this order, and stopped in reverse.
    pub units: Vec<UnitName>,
    /// The addresses come after this unit and before the next. `None`: before all units.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub addresses_after: Option<UnitName>,
    #[serde(flatten)]
    pub checks: ServiceChecks,
    /// The users and groups that the instance's current node reported. A spare's users and groups must match them.
    pub owners: Owners,
    /// Tells a spare in advance what [`ServiceAssignment::has_tenant`] will say. Set only in `prepare`, and not by members before 0.5.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_tenant: bool,
    /// Set only in `prepare`, and only while the service runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_test: Option<ClientTest>,
}

impl Service {
    /// The mounts without the links.
    pub fn file_systems(&self) -> impl Iterator<Item = &ServiceMount> + Clone {
        self.mounts.iter().filter(|it| !it.mount.path.is_link())
    }

    pub fn assignment_to_sign(&self, epoch: Epoch, verified: LogIndex) -> SignedAssignment {
        SignedAssignment {
            instance: self.instance.clone(),
            epoch,
            volumes: self.mounts.iter().map(ServiceMount::volume).collect(),
            addresses: self.addresses.iter().map(|it| it.address.ip).collect(),
            verified,
            signature: String::new(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceMount {
    pub mount: Mount,
    pub provider: ProviderId,
    pub source: VolumeSource,
    /// If set, the holder must have the volume's persistent reservation, with this key, before it mounts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reservation_key: Option<LogIndex>,
}

impl ServiceMount {
    pub fn volume(&self) -> Volume {
        Volume { provider: self.provider.clone(), volume: self.mount.volume.clone() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VolumeSource {
    Shared(SharedVolume),
    /// The holder promotes the resource in place of connecting, and demotes it in place of disconnecting.
    Drbd(DrbdVolume),
    /// The holder requests the volume's location with [`HolderRequest::Login`]. The storage admits only the node that has the instance.
    Provider,
}

impl VolumeSource {
    /// How a holder finds this volume of the provider.
    pub fn of(provider: &ProviderKind, name: &VolumeId) -> VolumeSource {
        let shared = provider.shared_volumes().and_then(|it| it.get(name)).cloned().map(VolumeSource::Shared);
        let drbd = || provider.drbd_volumes()?.get(name).cloned().map(VolumeSource::Drbd);
        shared.or_else(drbd).unwrap_or(VolumeSource::Provider)
    }
}

/// The users and groups that run a service or own its files, with their ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Owners {
    pub users: BTreeMap<String, u32>,
    pub groups: BTreeMap<String, u32>,
    /// Those that only own files below the mounts' roots. The service may not need them, so a difference is only a
    /// [warning](SpareReadiness::warnings).
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub file_users: BTreeMap<String, u32>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub file_groups: BTreeMap<String, u32>,
}

impl Owners {
    pub fn lists(&self) -> [&BTreeMap<String, u32>; 4] {
        [&self.users, &self.groups, &self.file_users, &self.file_groups]
    }

    pub fn lists_mut(&mut self) -> [&mut BTreeMap<String, u32>; 4] {
        [&mut self.users, &mut self.groups, &mut self.file_users, &mut self.file_groups]
    }
}
