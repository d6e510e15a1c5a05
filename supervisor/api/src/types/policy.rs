//! Policies and their versions.

use policies::{Applies, InstanceId, LogIndex, Order, Policy, PolicyChange, PolicyId, SelectionReason};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PolicyDetail {
    /// Its name.
    pub name: PolicyId,
    /// The log index of this version; 0 for an unmodified preset.
    pub version: LogIndex,
    /// Who set it, why and when.
    pub order: Order,
    /// How many instances it protects.
    pub instances: u64,
    /// Its content.
    pub policy: Policy,
}

/// A policy change: individual keys, or the whole content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Policing)]
pub struct SetPolicyRequest {
    /// Pairs of `section.key` and new value, in order. A new policy starts from the default preset.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<(String, String)>,
    /// The whole content, instead of changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<Policy>,
    /// The expected version; the request is refused if the current version differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<LogIndex>,
    /// Reason, recorded in the policy's history.
    pub reason: String,
}

/// A request to delete a policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Deleting)]
pub struct DeletePolicyRequest {
    /// The expected version; the request is refused if the current version differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<LogIndex>,
    /// Reason, recorded in the policy's history.
    pub reason: String,
}

/// One version of a policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PolicyVersion {
    /// The log index of this version; 0 for an unmodified preset.
    pub version: LogIndex,
    /// Who made it, why and when.
    pub order: Order,
    /// The status of this version.
    pub became: VersionStatus,
    /// Changes from the previous version; empty for the oldest one kept.
    pub changes: Vec<PolicyChange>,
    /// The whole content.
    pub policy: Policy,
}

/// The status of a policy version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = Became)]
pub enum VersionStatus {
    /// The current version.
    InForce,
    /// Replaced by a later version.
    Replaced,
    /// The policy was deleted.
    Deleted,
}

/// The policy that protects an instance, and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EffectivePolicy {
    /// The policy.
    #[serde(flatten)]
    pub detail: PolicyDetail,
    /// The instance.
    pub instance: InstanceId,
    /// Why this policy was selected: the instance names the policy (`named`), the policy's selector matches (`applies`), or it is the
    /// `default`.
    pub because: SelectionReason,
    /// The other policies that apply to the instance, the most specific first.
    pub others: Vec<OtherPolicy>,
}

/// A policy that matches an instance but was not selected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OtherPolicy {
    /// Its name.
    pub name: PolicyId,
    /// Its selector.
    pub applies: Applies,
}
