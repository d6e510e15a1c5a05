//! Computes what applying documents would change.
//!
//! The response to `apply` and the proposed command both come from this comparison, so they always agree. The comparison reads only the
//! documents and the committed state.

use ha_api::types::{ChangeKind, ObjectChange};
use policies::{ClusterState, Instance, InstanceRecord, Node};

/// Returns what `apply` would do with each object in `documents`, whose secrets are already sealed. Also removes unchanged objects from
/// `documents`, so that they are not written again.
pub fn compare(state: &ClusterState, documents: &mut policies::Documents) -> Vec<ObjectChange> {
    let mut objects = vec![];
    let mut note = |object: String, old: Option<bool>| {
        let change = match old {
            None => ChangeKind::Created,
            Some(false) => ChangeKind::Configured,
            Some(true) => ChangeKind::Unchanged,
        };
        objects.push(ObjectChange { object, change, keys: vec![] });
        change != ChangeKind::Unchanged
    };
    documents.providers.retain(|new| {
        let old = state.providers.get(&new.name);
        note(format!("provider/{}", new.name), old.map(|old| old == new))
    });
    documents.nodes.retain(|new| {
        let old = state.nodes.get(&new.name);
        note(format!("node/{}", new.name), old.map(|old| *old.node == *new))
    });
    documents.instances.retain(|new| {
        let old = state.instances.get(&new.name);
        note(format!("instance/{}", new.name), old.map(|old| same_instance(old, new)))
    });
    documents.policies.retain(|new| {
        let old = state.policies.get(&new.name);
        note(format!("policy/{}", new.name), old.map(|old| old.policy == new.policy))
    });
    objects
}

/// Whether the document matches the stored instance. Ignores `node`, which only sets the initial placement: after a failover the document
/// still names the old node, and applying it again must change nothing.
fn same_instance(old: &InstanceRecord, new: &Instance) -> bool {
    Instance { node: old.instance.node.clone(), disk: old.instance.disk.clone(), ..new.clone() }
        == *old.instance
}

/// Returns an object that is defined twice. Without this check, the last definition would silently win.
pub fn duplicate(documents: &policies::Documents) -> Option<String> {
    let mut seen = std::collections::BTreeSet::new();
    names(documents).find(|name| !seen.insert(name.clone()))
}

/// Each object as `kind/name`.
pub(crate) fn names(documents: &policies::Documents) -> impl Iterator<Item = String> {
    documents
        .nodes
        .iter()
        .map(|Node { name, .. }| format!("node/{name}"))
        .chain(documents.instances.iter().map(|instance| format!("instance/{}", instance.name)))
        .chain(documents.providers.iter().map(|provider| format!("provider/{}", provider.name)))
        .chain(documents.policies.iter().map(|policy| format!("policy/{}", policy.name)))
}
