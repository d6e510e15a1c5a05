//! Which initiators the inventory expects at a volume, for the storage's check to compare.
//!
//! What it never does: expect anybody while a failover moves the volume.

use policies::{Check, ClusterState, Instance, NodeRecord, NodeState};
use provisioning::Initiators;

/// Empty unless the check is of a volume whose instance runs.
pub(crate) fn described(state: &ClusterState, check: &Check) -> Initiators {
    let Check::Volume(volume) = check else { return Initiators::default() };
    let record = state.instances.values().find(|record| record.instance.volumes.contains(volume));
    let active = record.and_then(|record| state.nodes.get(&record.node));
    let active = active.filter(|node| matches!(node.state, NodeState::Active { .. }));
    let (Some(record), Some(active)) = (record, active) else { return Initiators::default() };
    let provider = state.providers.get(&volume.provider);
    let named = |it: &NodeRecord| Some((it.node.name.clone(), it.node.known_to(provider?)?.to_owned()));
    let pool = state.policies.get(&record.policy).map(|it| &it.policy.spares.labels);
    let in_pool = |it: &&NodeRecord| pool.into_iter().flatten().all(|label| has(it, label));
    let spares = state.nodes.values().filter(|it| could_take(it, &record.instance)).filter(in_pool);
    Initiators { active: named(active), spares: spares.filter_map(named).collect() }
}

/// By its description alone: its health may change before a failover.
fn could_take(spare: &NodeRecord, instance: &Instance) -> bool {
    matches!(spare.state, NodeState::Spare)
        && !spare.cordoned
        && instance.needs.iter().all(|label| has(spare, label))
        && instance.requires.missing(&spare.capabilities()).is_none()
}

fn has(record: &NodeRecord, (key, value): (&String, &String)) -> bool {
    record.node.labels.get(key) == Some(value)
}
