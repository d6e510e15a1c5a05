//! What a holder process reports of its node and of its service.

use super::{HolderEscalation, Owners, PREPARED_MAX, WatchdogReport};
use crate::base::primitives::*;
use crate::inventory::service::UnitName;
use crate::inventory::shared_volume::Wwid;
use crate::inventory::{INSTANCES_ON_NODE_MAX, Volume};
use crate::message::comparison::{COMPARED_MAX, ComparisonResult};
use crate::message::dependency::{DEPENDENCY_TESTS_MAX, DependencyFault, DependencyReport, FAULTS_MAX};
use crate::message::holder_version::HolderVersion;
use crate::message::reachability::AddressReport;
use crate::message::replica::{REPLICAS_MAX, ReplicaReport};
use crate::message::reservation::ReservationReport;
use crate::message::service_part::PartStatus;
use crate::message::signed_assignment::SignedAssignment;
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use utoipa::ToSchema;

/// A report that rests on an older inspection is stale. Lower: a reload of a busy systemd makes a service `unknown`. Higher: a dead service
/// is listed as running for longer.
pub const INSPECTION_AGE_MAX: Millis = Millis::secs(10);
/// Maximum number of holdings in one report. A node may still be releasing some instances when it gets others.
pub const HOLDINGS_MAX: usize = 2 * INSTANCES_ON_NODE_MAX as usize;
/// Maximum number of missing prerequisites reported per instance.
pub const LACKS_MAX: usize = 8;
/// Longest sentence in a report, in characters.
pub const SENTENCE_MAX: usize = 300;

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
    /// The instance that the node has had for the longest. `None` only if the node has no unit, address, mount or connection of any instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holding: Option<Holding>,
    /// The node's other instances, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub more_holdings: Vec<Holding>,
    /// The fencing token of a current [`Handover`], once the handover is complete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub released: Option<LogIndex>,
    /// Those of the other handovers that are complete.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub more_released: Vec<LogIndex>,
    /// The result for each instance that this spare has been checked for.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub prepared: BTreeMap<InstanceId, SpareReadiness>,
    /// The results so far of the current order's [`ReservationTask`]s.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reservations: Vec<ReservationReport>,
    /// The newest results of the current order's [`DependencyTest`]s.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tested: Vec<DependencyReport>,
    /// One for each address of the holdings and of the current order's [`ClientTest`]s, once its network has been asked.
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
    /// The holder has seen its machine begin to shut down. Unlike [`Holding::is_shutting_down`], this outlasts the last release.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_shutting_down: bool,
    /// The next start of `ha-agent` would fail. The holder runs on with the settings that it has read last.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config_fault: Option<ConfigFault>,
    /// `None` unless the node has a watchdog that is set up as a fence, or has had one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub watchdog: Option<Box<WatchdogReport>>,
    /// The newest assignment of what `holding` names. It is not written to the log. `None` from a holder of release 0.3.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(ignore)]
    pub signed: Option<SignedAssignment>,
    /// The same for the node's other instances.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(ignore)]
    pub more_signed: Vec<SignedAssignment>,
}

/// Releases up to 0.4 know one instance on a node. So each list is encoded as its first item and the rest, and is read and written here.
impl HolderStatus {
    /// Oldest first.
    pub fn holdings(&self) -> impl Iterator<Item = &Holding> + Clone {
        self.holding.iter().chain(&self.more_holdings)
    }

    pub fn holdings_mut(&mut self) -> impl Iterator<Item = &mut Holding> {
        self.holding.iter_mut().chain(&mut self.more_holdings)
    }

    /// What the node has of this instance, in whichever epoch.
    pub fn holding_of(&self, instance: &InstanceId) -> Option<&Holding> {
        self.holdings().find(|it| it.instance == *instance)
    }

    pub fn set_holdings(&mut self, holdings: impl IntoIterator<Item = Holding>) {
        (self.holding, self.more_holdings) = first_and_rest(holdings);
    }

    pub fn retain_holdings(&mut self, is_kept: impl FnMut(&Holding) -> bool) {
        let all = self.holding.take().into_iter().chain(std::mem::take(&mut self.more_holdings));
        self.set_holdings(all.filter(is_kept));
    }

    /// The tokens of the handovers that are complete.
    pub fn releases(&self) -> impl Iterator<Item = LogIndex> {
        self.released.iter().chain(&self.more_released).copied()
    }

    pub fn set_releases(&mut self, tokens: impl IntoIterator<Item = LogIndex>) {
        (self.released, self.more_released) = first_and_rest(tokens);
    }

    pub fn signed_assignments(&self) -> impl Iterator<Item = &SignedAssignment> + Clone {
        self.signed.iter().chain(&self.more_signed)
    }

    pub fn set_signed_assignments(&mut self, assignments: impl IntoIterator<Item = SignedAssignment>) {
        (self.signed, self.more_signed) = first_and_rest(assignments);
    }
}

fn first_and_rest<T>(items: impl IntoIterator<Item = T>) -> (Option<T>, Vec<T>) {
    let mut items = items.into_iter();
    (items.next(), items.collect())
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
    /// The processes outside the service that use its file systems, one sentence each. Absent unless the order asks, and the holder has
    /// looked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_users: Option<Vec<String>>,
    /// The node reboots or powers off, and waits a moment for the order to release the instance.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_shutting_down: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub escalation: Option<HolderEscalation>,
    /// Like [`HolderStatus::stale`], if only this instance's parts cannot be read, and those of the node's other instances can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale: Option<String>,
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
        let instances = BTreeSet::from_iter(self.holdings().map(|it| &it.instance));
        if instances.len() != self.holdings().count() {
            return Err("the holder's report has an instance twice".to_owned());
        }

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
            (self.holdings().count(), HOLDINGS_MAX),
            (self.releases().count(), HOLDINGS_MAX),
            (self.signed_assignments().count(), HOLDINGS_MAX),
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
        for it in self.holdings() {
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
        let of_holding = self.holdings().flat_map(|it| it.other_users.iter().chain([&it.warnings]));
        lacks.chain(findings).chain(of_holding)
    }

    fn sentences(&self) -> impl Iterator<Item = &str> {
        let listed = self.sentence_lists().flatten().chain(&self.stale).map(String::as_str);
        let reservations = self.reservations.iter().map(|it| it.result.text());
        let tests = self.tested.iter().filter_map(|it| it.result.text());
        let replicas = self.replicas.iter().filter_map(|it| it.reading.trouble());
        let addresses = self.addresses.iter().filter_map(AddressReport::why);
        let holding = self.holdings().flat_map(Holding::sentences);
        let watchdog = self.watchdog.iter().flat_map(|it| it.sentences());
        listed
            .chain(reservations)
            .chain(tests)
            .chain(replicas)
            .chain(addresses)
            .chain(holding)
            .chain(watchdog)
    }
}

impl Holding {
    /// Without volumes, addresses or findings.
    pub fn new(instance: InstanceId, epoch: Epoch, state: ServiceState) -> Holding {
        Holding {
            instance,
            epoch,
            state,
            volumes: BTreeSet::new(),
            addresses: BTreeSet::new(),
            reached: None,
            owners: Owners::default(),
            warnings: vec![],
            is_address_taken: false,
            unreserved: BTreeSet::new(),
            obstacle: None,
            failed_stops: BTreeSet::new(),
            wwids: BTreeMap::new(),
            faults: vec![],
            parts: vec![],
            restarted: None,
            other_users: None,
            is_shutting_down: false,
            escalation: None,
            stale: None,
        }
    }

    /// True if a link or a volume has failed for longer than the policy allows.
    pub fn has_confirmed_fault(&self) -> bool {
        self.faults.iter().any(|fault| fault.is_confirmed)
    }

    fn sentences(&self) -> impl Iterator<Item = &str> {
        let names = self.owners.lists().into_iter().flat_map(BTreeMap::keys);
        let faults = self.faults.iter().map(|it| &it.why);
        let parts = self.parts.iter().filter_map(|it| it.why.as_ref());
        names.chain(faults).chain(parts).chain(&self.stale).map(String::as_str).chain(self.state.trouble())
    }
}
