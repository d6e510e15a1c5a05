//! Gives each instance the key with which its holders make their digests.

use crate::security::seal::Seal;
use agent_protocol::key::Key;
use policies::{ClusterState, ComparisonTask};

/// It comes from the first sealing key, which no rotation changes: holders with different keys would find every file different.
pub(super) struct ComparisonSecret(Key);

impl ComparisonSecret {
    pub(super) fn of(seal: &Seal) -> ComparisonSecret {
        ComparisonSecret(seal.keys().first().comparisons.clone())
    }

    /// An instance's name may later go to another tenant, who gets another key.
    pub(super) fn add_key(&self, state: &ClusterState, task: &mut ComparisonTask) {
        let tenant = state.instances.get(&task.instance).and_then(|it| it.instance.tenant.as_ref());
        let owner = format!("\n{}\n{}", task.instance, tenant.map_or("", |it| it.as_str()));

        let mut hasher = blake3::Hasher::new_derive_key("ha-supervisor keys of comparisons version 1");
        hasher.update(self.0.to_hex().as_bytes()).update(owner.as_bytes());
        task.key = hasher.finalize().to_hex().to_string();
    }
}
