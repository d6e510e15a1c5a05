//! Messages between a node's holder process (`ha-agent hold`) and the leader.
//!
//! The holder polls, and the response is a function of the committed state, so an order is never lost and may be repeated. Unknown
//! fields are ignored, because agents and members are upgraded in any order.

use crate::base::mac::Mac;
use crate::base::primitives::*;
use crate::inventory::Volume;
use crate::inventory::drbd_volume::DrbdVolume;
use crate::inventory::provider::ProviderKind;
use crate::inventory::service::{Address, Mount, UnitName};
use crate::inventory::service_check::ServiceChecks;
use crate::inventory::shared_volume::{SharedVolume, Wwid};
use crate::message::comparison::{COMPARED_MAX, ComparisonResult, ComparisonTask};
use crate::message::dependency::{
    DEPENDENCY_TESTS_MAX, Dependency, DependencyFault, DependencyReport, FAULTS_MAX, FaultLimits,
};
use crate::message::disk::VolumeLogin;
use crate::message::hello::{HELLO_EVERY, RestOffer};
use crate::message::holder_version::HolderVersion;
use crate::message::reachability::{AddressReport, ClientTest, Witnesses};
use crate::message::replica::{REPLICAS_MAX, ReplicaReport, ReplicaWatch, WriteAloneRequest};
use crate::message::reservation::{ReservationReport, ReservationTask};
use crate::message::service_part::PartStatus;
use crate::message::signed_assignment::SignedAssignment;
use crate::message::used_elsewhere::UsedElsewhere;
use core::net::{IpAddr, SocketAddr};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use utoipa::ToSchema;

/// Maximum time that a member keeps a poll open. The leader hears a holder equally often, whether it polls or rests.
pub const HOLDER_POLL: Millis = HELLO_EVERY;
/// A report that rests on an older inspection is stale. Lower: a reload of a busy systemd makes a service `unknown`. Higher: a dead service
/// is listed as running for longer.
pub const INSPECTION_AGE_MAX: Millis = Millis::secs(10);
/// Maximum number of instances for which one spare is checked. Bounds the size of the holder's order, of its report and of the node's
/// record.
pub const PREPARED_MAX: usize = 200;
/// Maximum number of missing prerequisites reported per instance.
pub const LACKS_MAX: usize = 8;
/// Longest sentence in a report, in characters.
pub const SENTENCE_MAX: usize = 300;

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
#[serde(rename_all = "snake_case")]
pub enum HolderOrder {
    /// Run this assignment and nothing else.
    Hold(Box<ServiceAssignment>),
    /// Release everything: units, addresses and volumes.
    Release {
        /// Set in a planned move.
        handover: Option<Box<Handover>>,
        /// Services that the node may be assigned later. The holder reports what is missing for each.
        prepare: Vec<Service>,
        /// The holder reports the result of each in [`HolderStatus::reservations`].
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        reservations: Vec<ReservationTask>,
        /// The holder reports the results in [`HolderStatus::tested`].
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        tests: Vec<DependencyTest>,
    },
    /// Keep whatever is set up on the node, and start nothing.
    Wait {
        why: String,
        /// For the repairs of the instance that the node holds. `None`: what an earlier order has said still holds.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        used_elsewhere: Option<UsedElsewhere>,
    },
}

impl HolderOrder {
    /// An order to wait that says nothing about other nodes.
    pub fn wait(why: impl Into<String>) -> HolderOrder {
        HolderOrder::Wait { why: why.into(), used_elsewhere: None }
    }

    /// The value of [`HolderStatus::released`] once this order has been carried out.
    pub fn token(&self) -> Option<LogIndex> {
        match self {
            HolderOrder::Release { handover, .. } => handover.as_ref().map(|it| it.token),
            HolderOrder::Hold(_) | HolderOrder::Wait { .. } => None,
        }
    }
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

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderReport {
    pub boot: BootId,
    #[serde(default, skip_serializing_if = "MachineId::is_unknown")]
    pub machine: MachineId,
    /// Grows within one boot, also across restarts of the holder.
    pub sequence: u64,
    /// The [`HolderResponse::index`] of the newest response that the holder has accepted; 0 before the first. The holder acquires only what
    /// `status` lists or what that response orders. A leader ignores a report whose `seen` predates its leadership, and so also ignores
    /// replays.
    pub seen: LogIndex,
    pub status: HolderStatus,
}

/// Identifies the hardware that a holder runs on, which a copy of its disk does not share: one hash for each network card, of the card's
/// permanent address and the mainboard's UUID. Empty from a holder of release 0.3.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MachineId(pub BTreeSet<u32>);

impl MachineId {
    /// Maximum number of hashes.
    pub const PARTS_MAX: usize = 16;

    pub fn is_unknown(&self) -> bool {
        self.0.is_empty()
    }

    /// True if both are known to be one machine. One common card is enough, so that a card can be added or replaced.
    pub fn is_same_as(&self, other: &MachineId) -> bool {
        !self.0.is_disjoint(&other.0)
    }
}

/// A holder's status. Every change is written to the log, so it contains no times or counters that change on their own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct HolderStatus {
    /// `None` from a holder before release 0.5, and below cluster level 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<HolderVersion>,
    /// `None` only if the node has no unit, address, mount or connection of any instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holding: Option<Holding>,
    /// The fencing token of the current [`Handover`], once the handover is complete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub released: Option<LogIndex>,
    /// The result for each instance that this spare has been checked for.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub prepared: BTreeMap<InstanceId, SpareReadiness>,
    /// The results so far of the current order's [`ReservationTask`]s.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reservations: Vec<ReservationReport>,
    /// The newest results of the current order's [`DependencyTest`]s.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tested: Vec<DependencyReport>,
    /// One for each address of `holding`, or else of the current order's [`ClientTest`]s, once its network has been asked.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<AddressReport>,
    /// The newest readings of the response's [`ReplicaWatch`]es.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<ReplicaReport>,
    /// The newest results of the response's [`ComparisonTask`]s.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub compared: BTreeMap<InstanceId, ComparisonResult>,
    /// What is in use on the node of instances that it does not hold. A part stays listed until an inspection shows it absent.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub strays: BTreeMap<InstanceId, Strays>,
    /// The newest [`WatchList::revision`] that an inspection has covered, 0 before the first. `None` from a holder of release 0.3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inspected: Option<LogIndex>,
    /// Why the holder has had no complete inspection for [`INSPECTION_AGE_MAX`]. The rest of the status is then what it last knew.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stale: Option<String>,
    /// The next start of `ha-agent` would fail. The holder runs on with the settings that it has read last.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config_fault: Option<ConfigFault>,
    /// The newest assignment of what `holding` names. It is not written to the log. `None` from a holder of release 0.3.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(ignore)]
    pub signed: Option<SignedAssignment>,
}

/// An error in a node's `agent.toml` or in its key file. It has no text, because a parser's message may quote a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConfigFault {
    /// The line of `agent.toml`, from 1. Absent if no single line is at fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub line: Option<u32>,
}

/// The parts of one instance that are in use on a node that does not hold it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Strays {
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub volumes: BTreeSet<Volume>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[schema(value_type = BTreeSet<String>)]
    pub addresses: BTreeSet<IpAddr>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub units: BTreeSet<UnitName>,
    /// One sentence for each part: where it was found, and the command that ends its use.
    pub findings: Vec<String>,
}

/// The result of a spare's advance check for one instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct SpareReadiness {
    /// The reasons why the spare could not take over the instance, one sentence each, with the remedy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lacks: Vec<String>,
    /// The same for what the service may not need. Such a spare protects nothing, but is better than a node that is down.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// What a node has of an instance. `volumes` and `addresses` say what it may have, and `parts` says which of that is not in place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Holding {
    pub instance: InstanceId,
    pub epoch: Epoch,
    /// The volumes that the node has, is acquiring, or failed to release.
    pub volumes: BTreeSet<Volume>,
    #[schema(value_type = BTreeSet<String>)]
    pub addresses: BTreeSet<IpAddr>,
    /// The last milestone reached in this epoch.
    pub reached: Option<Milestone>,
    pub state: ServiceState,
    #[serde(default)]
    pub owners: Owners,
    /// Conditions that are harmless now but will cause problems in a failover.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The take-over waits because another machine answers on one of the addresses.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_address_taken: bool,
    /// The volumes that should be reserved, but whose reservation would prove no fence. `warnings` has the reasons.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unreserved: BTreeSet<VolumeId>,
    /// Why the take-over or the release does not get on. `state` has the sentence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<Obstacle>,
    /// The units whose last stop failed. What they had set up may still be in use, so the holder confirms no release.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub failed_stops: BTreeSet<UnitName>,
    /// The WWIDs that the connected volumes show on this node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub wwids: BTreeMap<VolumeId, Wwid>,
    /// The dependencies that fail on this node. `state` speaks only of what the holder sets up, and may be `Running` all the same.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<DependencyFault>,
    /// The parts that are not up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<PartStatus>,
    /// The token of the newest [`Restart`] that has begun. From then on, `state` is `Running` only once the units have started again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarted: Option<LogIndex>,
}

/// What keeps a take-over from its mounts and addresses, or a release from its end. The holder names a fault only once it has outlasted a
/// few attempts, and goes on trying.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    /// A fault of this node, such as a missing unit, a full `/run` or no path to the storage. Another node may succeed.
    Node,
    /// A fault of a volume, such as a damaged file system. Every node would find the same.
    Volume,
    /// A file system check is running. That is no fault, however long it takes.
    FileSystemCheck,
    /// Something that the holder has not set up uses a part here. Until a person ends that, the node can neither take nor release it.
    InUse,
}

/// The steps of a take-over, in sequence. A step with nothing to do is reached at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Milestone {
    Mounted,
    AddressesAdded,
    UnitsStarted,
    CheckPassed,
}

impl Milestone {
    pub const ALL: [Milestone; 4] =
        [Milestone::Mounted, Milestone::AddressesAdded, Milestone::UnitsStarted, Milestone::CheckPassed];
}

impl fmt::Display for Milestone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Milestone::Mounted => "volumes mounted",
            Milestone::AddressesAdded => "addresses added",
            Milestone::UnitsStarted => "units started",
            Milestone::CheckPassed => "check passed",
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case", tag = "state")]
pub enum ServiceState {
    /// The service has not responded yet. `trouble` is why the last attempt at the current step failed.
    Starting { trouble: Option<String> },
    /// All units are active, and the check passes.
    Running,
    /// The service has failed, and is being restarted or repaired in place.
    Restarting { why: String },
    /// The service has used up its restarts, or the holder is not allowed to restart it. The holder keeps the mounts and addresses, and
    /// tries again at growing intervals if it may.
    Failed { why: String },
    /// The holder is stopping and releasing the service. `trouble` is why that has not worked so far.
    Stopping { trouble: Option<String> },
}

impl ServiceState {
    /// The holder's description of the problem, if any.
    pub fn trouble(&self) -> Option<&str> {
        match self {
            ServiceState::Starting { trouble } | ServiceState::Stopping { trouble } => trouble.as_deref(),
            ServiceState::Restarting { why } | ServiceState::Failed { why } => Some(why),
            ServiceState::Running => None,
        }
    }

    pub fn name(&self) -> &'static str {
        match self {
            ServiceState::Starting { .. } => "starting",
            ServiceState::Running => "running",
            ServiceState::Restarting { .. } => "restarting",
            ServiceState::Failed { .. } => "failed",
            ServiceState::Stopping { .. } => "stopping",
        }
    }
}

impl fmt::Display for ServiceState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())?;
        self.trouble().map_or(Ok(()), |trouble| write!(f, ": {trouble}"))
    }
}

impl HolderStatus {
    /// Checks that the status is small enough for the log. A holder truncates its sentences and lists to these limits.
    pub fn check(&self) -> Result<(), String> {
        let has_long_list = self.list_lengths().into_iter().any(|(length, max)| length > max);
        let has_long_sentence = self.sentences().any(|text| text.chars().count() > SENTENCE_MAX);
        if has_long_list || has_long_sentence || !self.compared.values().all(ComparisonResult::fits) {
            Err("the holder's report is too large".to_owned())
        } else {
            Ok(())
        }
    }

    /// The length of each list, with its limit.
    fn list_lengths(&self) -> Vec<(usize, usize)> {
        let mut lengths = vec![
            (self.prepared.len(), PREPARED_MAX),
            (self.strays.len(), PREPARED_MAX),
            (self.reservations.len(), LIST_MAX),
            (self.replicas.len(), REPLICAS_MAX),
            (self.addresses.len(), LIST_MAX),
            (self.compared.len(), COMPARED_MAX),
            (self.tested.len(), DEPENDENCY_TESTS_MAX * FAULTS_MAX),
        ];
        lengths.extend(self.sentence_lists().map(|it| (it.len(), LACKS_MAX)));

        // During a configuration change, a node may have both the old and the new parts.
        let old_and_new = |length| (length, 2 * LIST_MAX);
        for it in self.strays.values() {
            lengths.extend([it.volumes.len(), it.addresses.len(), it.units.len()].map(old_and_new));
        }
        if let Some(it) = &self.holding {
            let volumes = [it.volumes.len(), it.unreserved.len(), it.wwids.len()];
            let owners = it.owners.lists().map(BTreeMap::len);
            let others = [it.addresses.len(), it.failed_stops.len(), it.parts.len()];
            lengths.extend(volumes.into_iter().chain(owners).chain(others).map(old_and_new));
            lengths.push((it.faults.len(), FAULTS_MAX));
        }
        lengths
    }

    fn sentence_lists(&self) -> impl Iterator<Item = &Vec<String>> {
        let lacks = self.prepared.values().flat_map(|it| [&it.lacks, &it.warnings]);
        let findings = self.strays.values().map(|it| &it.findings);
        lacks.chain(findings).chain(self.holding.iter().map(|it| &it.warnings))
    }

    fn sentences(&self) -> impl Iterator<Item = &str> {
        let listed = self.sentence_lists().flatten().chain(&self.stale).map(String::as_str);
        let reservations = self.reservations.iter().map(|it| it.result.text());
        let tests = self.tested.iter().filter_map(|it| it.result.text());
        let replicas = self.replicas.iter().filter_map(|it| it.reading.trouble());
        let addresses = self.addresses.iter().filter_map(AddressReport::why);
        let holding = self.holding.iter().flat_map(Holding::sentences);
        listed.chain(reservations).chain(tests).chain(replicas).chain(addresses).chain(holding)
    }
}

impl Holding {
    fn sentences(&self) -> impl Iterator<Item = &str> {
        let names = self.owners.lists().into_iter().flat_map(BTreeMap::keys);
        let faults = self.faults.iter().map(|it| &it.why);
        let parts = self.parts.iter().filter_map(|it| it.why.as_ref());
        names.chain(faults).chain(parts).map(String::as_str).chain(self.state.trouble())
    }
}
