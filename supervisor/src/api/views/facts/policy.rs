//! Builds a policy's history, and the policy that protects an instance.

use crate::api::views::facts::Facts;
use ha_api::types::{EffectivePolicy, OtherPolicy, PolicyVersion, VersionStatus};
use policies::{InstanceId, PolicyId, PolicyRecord, Selection};

impl Facts<'_> {
    /// Builds the response to `policy effective`.
    pub fn effective_policy(&self, instance: &InstanceId) -> Option<EffectivePolicy> {
        let Selection { policy, reason: because, others } = self.state.selection(instance)?;
        let detail = self.policy(&policy)?;
        let others = others.into_iter().map(|(name, applies)| OtherPolicy { name, applies }).collect();
        Some(EffectivePolicy { detail, instance: instance.clone(), because, others })
    }

    /// Builds the response to `policy history`, newest version first.
    pub fn policy_versions(&self, name: &PolicyId) -> Vec<PolicyVersion> {
        let past = self.state.policies_past.get(name).into_iter().flatten();
        let now = self.state.policies.get(name);
        let mut versions: Vec<PolicyVersion> = vec![];
        let mut before: Option<&PolicyRecord> = None;
        let records: Vec<&PolicyRecord> = past.chain(now).collect();
        for (position, record) in records.iter().enumerate() {
            let changes =
                before.map(|before| record.policy.changes_since(&before.policy)).unwrap_or_default();
            let is_last = position + 1 == records.len();
            let became = match (is_last, now.is_some()) {
                (true, true) => VersionStatus::InForce,
                (true, false) => VersionStatus::Deleted,
                (false, _) => VersionStatus::Replaced,
            };
            let PolicyRecord { policy, version, order } = (*record).clone();
            versions.push(PolicyVersion { version, order, became, changes, policy });
            before = Some(record);
        }
        versions.reverse();
        versions
    }
}
