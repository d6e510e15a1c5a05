//! Providers, and the comparison of a cloud with the inventory.

use policies::{
    CheckResult, Documents, Drift, FieldDrift, InstanceId, LogIndex, NodeId, ObjectDrift, ProviderId,
    ReservationResult, VolumeId, Wall,
};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use utoipa::ToSchema;

/// A provider in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProviderLine {
    /// Its name.
    pub name: ProviderId,
    /// Its kind, as in its document.
    pub kind: String,
    /// Its address.
    pub address: String,
    /// Nodes with a port on this provider.
    pub nodes: u64,
    /// Instances with a volume or a boot source on this provider.
    pub instances: u64,
}

/// What is known about the objects that failovers need from one provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProviderChecks {
    /// The last log entry that `pending` and `checks` reflect.
    pub index: LogIndex,
    /// The number of checks that have not ended.
    pub pending: usize,
    pub checks: Vec<CheckResult>,
    pub drills: Vec<VolumeDrill>,
}

/// The drill of a volume's persistent reservation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeDrill {
    pub instance: InstanceId,
    pub volume: VolumeId,
    /// The spare on which a drill is running.
    pub running_on: Option<NodeId>,
    /// The last error of the running drill.
    pub trouble: Option<String>,
    /// The result of the last drill that has ended.
    pub result: Option<ReservationResult>,
    /// When that drill ended.
    pub at: Option<Wall>,
}

/// Time allowed for listing a cloud's objects or checking a BMC, on top of the normal request timeout. Both take many requests, and a busy
/// Ironic or a slow BMC takes seconds for each.
pub const SLOW_REQUEST_MAX: Duration = Duration::from_secs(60);

/// A comparison of a cloud with the inventory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProviderInventory {
    /// The cloud.
    pub provider: ProviderId,
    /// How many nodes it has.
    pub nodes: u64,
    /// Objects that differ.
    pub differences: Vec<DifferenceLine>,
    /// Cloud nodes that are neither in the inventory nor proposed for import, with the reason.
    pub left_out: Vec<RemarkLine>,
    /// What was not compared, or not understood.
    pub notes: Vec<RemarkLine>,
    /// Documents of the new objects, for `apply`.
    pub additions: Documents,
    /// Documents of existing objects with the cloud's current values. Secrets are hidden, and `apply` keeps them.
    pub changes: Documents,
    /// Why `apply` would refuse the additions as they are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
}

impl ProviderInventory {
    /// Counts the objects in the inventory that have changed or disappeared in the cloud.
    pub fn drifted(&self) -> usize {
        self.differences.iter().filter(|line| line.how != DifferenceKind::New).count()
    }
}

/// An object that differs between the cloud and the inventory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DifferenceLine {
    /// `node/n1`, `instance/web`, ...
    pub object: String,
    /// How it differs.
    pub how: DifferenceKind,
    /// The keys that differ, for a changed object.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<FieldLine>,
}

impl From<ObjectDrift> for DifferenceLine {
    fn from(ObjectDrift { object, drift }: ObjectDrift) -> DifferenceLine {
        let (how, fields) = match drift {
            Drift::New => (DifferenceKind::New, vec![]),
            Drift::Changed(fields) => (DifferenceKind::Changed, fields),
            Drift::Gone => (DifferenceKind::Gone, vec![]),
        };
        let line =
            |FieldDrift { key, ours, theirs }: FieldDrift| FieldLine { key: key.to_owned(), ours, theirs };
        DifferenceLine { object, how, fields: fields.into_iter().map(line).collect() }
    }
}

/// How an object differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = How)]
pub enum DifferenceKind {
    /// Only in the cloud.
    New,
    /// In both, with different values.
    Changed,
    /// Only in the inventory.
    Gone,
}

/// A key that differs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FieldLine {
    /// The key, as in a document.
    pub key: String,
    /// The value in the inventory; empty if unset.
    pub ours: String,
    /// The value in the cloud; empty if unset.
    pub theirs: String,
}

/// A note about one or more objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemarkLine {
    /// The objects.
    pub about: String,
    /// The note.
    pub text: String,
}
