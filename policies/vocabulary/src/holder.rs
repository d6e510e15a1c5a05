//! What a node's holder (`ha-agent hold`) and the leader tell each other.
//!
//! The holder asks, and the answer is a function of the committed state. So an order is never lost and may be repeated. Unknown
//! fields are ignored, because agents and members are upgraded in any order.

use crate::disk::VolumeLogin;
use crate::inventory::Volume;
use crate::service::{Address, Mount, ServiceCheck, UnitName};
use crate::shared_volume::SharedVolume;
use crate::words::*;
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The longest that a member keeps a poll open. Lower: more requests. Higher: a silent holder is noticed later.
pub const HOLDER_POLL: Millis = Millis(2_000);
/// Instances for which one spare is checked. Bounds the order, the report and the node's record.
pub const PREPARED_MAX: usize = 200;
/// Missing things that are reported for one instance.
pub const LACKS_MAX: usize = 8;
/// Longest sentence in a report, in characters.
pub const SENTENCE_MAX: usize = 300;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::large_enum_variant, reason = "a request lives for one exchange, and nearly all are polls")]
pub enum HolderRequest {
    /// Answered by a [`HolderAnswer`].
    Poll {
        report: HolderReport,
        /// The [`HolderAnswer::tag`] of the order that the holder has. The member waits up to [`HOLDER_POLL`] for another.
        known: Option<String>,
    },
    /// Answered by a [`LoginAnswer`]: where a [`VolumeSource::Provider`] is.
    Login(Volume),
}

pub type LoginAnswer = Result<VolumeLogin, String>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderAnswer {
    /// The state that the order was read from.
    pub index: LogIndex,
    /// Differs whenever the order does.
    pub tag: String,
    /// `None`: the one that the request named as `known`.
    pub order: Option<HolderOrder>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HolderOrder {
    /// Have this and nothing else.
    Hold(Box<Assignment>),
    /// Have nothing.
    Release {
        /// In a planned move.
        handover: Option<Box<Handover>>,
        /// What the node may be given later: report what it lacks for each.
        prepare: Vec<Service>,
    },
    /// Keep what is there, and start nothing.
    Wait { why: String },
}

impl HolderOrder {
    /// What [`HolderStatus::released`] says once this order has been carried out.
    pub fn token(&self) -> Option<LogIndex> {
        match self {
            HolderOrder::Release { handover, .. } => handover.as_ref().map(|it| it.token),
            HolderOrder::Hold(_) | HolderOrder::Wait { .. } => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    pub epoch: Epoch,
    pub service: Service,
    /// `None` in maintenance: the service is started once, and then neither repaired nor restarted.
    pub supervision: Option<Supervision>,
}

/// A release on whose report another node takes the service over. The holder reports it only when it sees nothing of the service on
/// its node, even if it does not remember having set it up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    /// The step that waits for the report. Comes back as [`HolderStatus::released`].
    pub token: LogIndex,
    pub epoch: Epoch,
    pub service: Service,
}

/// The policy's limits for a service that fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Supervision {
    pub restarts_max: u32,
    pub restarts_within: Millis,
    /// How long it may be [`ServiceState::Starting`].
    pub start_max: Millis,
}

/// An instance as one node would hold it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    pub instance: InstanceId,
    /// Outer mount points first.
    pub mounts: Vec<ServiceMount>,
    /// Each `link` is an interface of this node.
    pub addresses: Vec<Address>,
    /// Started in this order, and stopped in reverse.
    pub units: Vec<UnitName>,
    pub check: Option<ServiceCheck>,
    /// As the node that holds it has reported them; a spare's must be the same.
    pub owners: Owners,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceMount {
    pub mount: Mount,
    pub provider: ProviderId,
    pub source: VolumeSource,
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
    /// Ask with [`HolderRequest::Login`]. The storage admits only the node that has the instance.
    Provider,
}

/// The users and groups that run a service or own its files, with their ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Owners {
    pub users: BTreeMap<String, u32>,
    pub groups: BTreeMap<String, u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderReport {
    pub boot: BootId,
    /// Grows within one boot, also across restarts of the holder.
    pub sequence: u64,
    /// The [`HolderAnswer::index`] of the newest answer that the holder had accepted; 0 before the first. It will take nothing
    /// beyond `status` and that answer's order. A leader ignores reports from before its leadership, and so recorded ones.
    pub seen: LogIndex,
    pub status: HolderStatus,
}

/// Each change becomes an entry of the log, so it holds no times or counters that change by themselves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HolderStatus {
    /// `None` only if the node has no unit, address, mount or connection of any instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holding: Option<Holding>,
    /// The token of the [`Handover`] that is in force, once it has been carried out completely.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub released: Option<LogIndex>,
    /// Each prepared instance that has been checked.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub prepared: BTreeMap<InstanceId, Prepared>,
}

/// What a spare has found out about an instance beforehand.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Prepared {
    /// Why it could not take the instance over, a sentence each, with what to do.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lacks: Vec<String>,
}

/// What a node has of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holding {
    pub instance: InstanceId,
    pub epoch: Epoch,
    /// Those that it has, is taking, or could not give up.
    pub volumes: BTreeSet<Volume>,
    pub addresses: BTreeSet<IpAddr>,
    /// The last milestone since it began to take this epoch.
    pub reached: Option<Milestone>,
    pub state: ServiceState,
    #[serde(default)]
    pub owners: Owners,
    /// What works, but will hurt in a failover.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The steps of a take-over, in their order. One with nothing to do is reached at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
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

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "state")]
pub enum ServiceState {
    /// It has not answered yet. `trouble`: why the last try of the present step failed.
    Starting { trouble: Option<String> },
    /// All units are active, and the check passes.
    Running,
    /// It has failed, and is being restarted or repaired in place.
    Restarting { why: String },
    /// The holder has given up restarting it, or may not. It keeps mounts and addresses, and goes on watching.
    Failed { why: String },
    /// It is being released. `trouble`: why that has not worked so far.
    Stopping { trouble: Option<String> },
}

impl ServiceState {
    /// What is wrong, in the holder's words.
    pub fn trouble(&self) -> Option<&str> {
        match self {
            ServiceState::Starting { trouble } | ServiceState::Stopping { trouble } => trouble.as_deref(),
            ServiceState::Restarting { why } | ServiceState::Failed { why } => Some(why),
            ServiceState::Running => None,
        }
    }

    pub fn word(&self) -> &'static str {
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
        f.write_str(self.word())?;
        self.trouble().map_or(Ok(()), |trouble| write!(f, ": {trouble}"))
    }
}

impl HolderStatus {
    /// Why it is too large for the log. A holder shortens its sentences and lists to these limits.
    pub fn check(&self) -> Result<(), String> {
        let holding = self.holding.iter();
        let lists = self.prepared.values().map(|it| &it.lacks).chain(holding.clone().map(|it| &it.warnings));
        let names = holding.clone().flat_map(|it| it.owners.users.keys().chain(it.owners.groups.keys()));
        let sentences = lists.clone().flatten().chain(names).map(String::as_str);
        let mut sentences = sentences.chain(holding.clone().filter_map(|it| it.state.trouble()));
        // While a description changes, a node may have the parts of both.
        let mut counts = holding.flat_map(|it| {
            [it.volumes.len(), it.addresses.len(), it.owners.users.len(), it.owners.groups.len()]
        });
        let is_too_large = self.prepared.len() > PREPARED_MAX
            || lists.clone().any(|list| list.len() > LACKS_MAX)
            || counts.any(|count| count > 2 * LIST_MAX)
            || sentences.any(|text| text.chars().count() > SENTENCE_MAX);
        if is_too_large { Err("the holder's report is too large".to_owned()) } else { Ok(()) }
    }
}
