//! What a service needs of the world outside its node, and how the nodes compare what they see of it (`docs/services.md`).
//!
//! The active node reports each dependency that fails there. The leader then has the spares test the same ones. If a spare reaches what the
//! active node does not, the fault is that node's; if it does not either, the fault is the storage's or the network's.

use crate::base::primitives::{InstanceId, LogIndex, Millis, VolumeId};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;

/// Maximum number of faults in one report, and so of the dependencies in one test.
pub const FAULTS_MAX: usize = 8;
/// Maximum number of instances whose dependencies one spare tests at a time.
pub const DEPENDENCY_TESTS_MAX: usize = 32;
/// The shortest limit on silence in the network. Lower: a bond that changes its port, or a router that hands over to its standby, moves a
/// service.
const NETWORK_SILENCE_MIN: Millis = Millis::secs(5);
/// The shortest time for which a fault that comes and goes must stay away. Lower: a link that is up for some seconds between its faults
/// passes for a sound one. Higher: a repaired one counts as failed for longer.
const SETTLE_TIME_MIN: Millis = Millis::secs(10);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum Dependency {
    /// The interface for this address of the instance exists, and has a carrier.
    Link {
        #[schema(value_type = String)]
        address: IpAddr,
    },
    /// The router answers on that interface.
    Gateway {
        #[schema(value_type = String)]
        address: IpAddr,
        #[schema(value_type = String)]
        gateway: IpAddr,
    },
    /// Another machine answers on that interface. It stands in for a router while a spare does not reach the service.
    Neighbour {
        #[schema(value_type = String)]
        address: IpAddr,
        #[schema(value_type = String)]
        neighbour: IpAddr,
    },
    /// The volume's storage accepts a TCP connection. A spare can test this even if it may not read the volume.
    Portal { volume: VolumeId },
    /// The volume carries out reads and writes.
    Volume { volume: VolumeId },
}

impl Dependency {
    pub fn is_storage(&self) -> bool {
        matches!(self, Dependency::Portal { .. } | Dependency::Volume { .. })
    }
}

impl fmt::Display for Dependency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Dependency::Link { address } => write!(f, "the link of {address}"),
            Dependency::Gateway { gateway, .. } => write!(f, "gateway {gateway}"),
            Dependency::Neighbour { address, .. } => write!(f, "the network of {address}"),
            Dependency::Portal { volume } => write!(f, "the storage of volume {volume}"),
            Dependency::Volume { volume } => write!(f, "volume {volume}"),
        }
    }
}

/// How a dependency fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Symptom {
    /// The kernel says so: no carrier, or an I/O error.
    Error,
    /// No answer comes. A path that fails over looks the same for some seconds.
    Silence,
    /// A volume can be read, but its writes hang, as when a thin pool is full. Spares never write, so they cannot compare.
    WritesHang,
}

impl Symptom {
    /// True if whatever uses the dependency waits for it, and so cannot stop.
    pub fn is_hang(self) -> bool {
        match self {
            Symptom::Error => false,
            Symptom::Silence | Symptom::WritesHang => true,
        }
    }
}

/// For how long a dependency must fail before its fault is confirmed. Its failures of the last minute add up. It is reported after half
/// that time, so that the spares test it while it lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultLimits {
    pub error: Millis,
    pub silence: Millis,
}

impl FaultLimits {
    /// Storage is silent for long while its path fails over. A network has no such excuse.
    pub fn of(&self, dependency: &Dependency, symptom: Symptom) -> Millis {
        match symptom {
            Symptom::Error => self.error,
            Symptom::Silence | Symptom::WritesHang if dependency.is_storage() => self.silence,
            Symptom::Silence | Symptom::WritesHang => self.error.max(NETWORK_SILENCE_MIN).min(self.silence),
        }
    }

    /// For how long something with this `limit` must work before a fault that comes and goes is over.
    pub fn settle_time(limit: Millis) -> Millis {
        limit.max(SETTLE_TIME_MIN)
    }
}

/// For orders of release 0.3, which name none.
impl Default for FaultLimits {
    fn default() -> Self {
        FaultLimits { error: Millis::secs(6), silence: Millis::secs(30) }
    }
}

/// A dependency that fails on the instance's node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DependencyFault {
    pub dependency: Dependency,
    pub symptom: Symptom,
    /// It has lasted as long as the policy allows.
    pub is_confirmed: bool,
    /// It comes and goes, so the dependency may work at this moment.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_intermittent: bool,
    /// What the node sees, without a next step: that depends on whose fault it is.
    pub why: String,
}

impl DependencyFault {
    pub fn is_storage_hang(&self) -> bool {
        self.dependency.is_storage() && self.symptom.is_hang()
    }
}

/// The newest result of testing one dependency. There is none before the first test has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DependencyReport {
    pub token: LogIndex,
    pub instance: InstanceId,
    pub dependency: Dependency,
    pub result: DependencyResult,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DependencyResult {
    Works,
    Fails(String),
    /// The spare has no way to test it, for this reason.
    Unknown(String),
}

impl DependencyResult {
    pub fn text(&self) -> Option<&str> {
        match self {
            DependencyResult::Works => None,
            DependencyResult::Fails(text) | DependencyResult::Unknown(text) => Some(text),
        }
    }
}
