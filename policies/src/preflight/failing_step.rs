//! Forecasts whether a failover that begins would also complete.

use crate::model::Waiting;
use crate::policy::After;
use crate::preflight::fence_readiness::unfenceable;
use crate::preflight::power_need::{PowerNeed, expected_requirements, power_needs};
use crate::preflight::readiness::{TroubleLookup, lacks};
use crate::state::{ClusterState, InstanceRecord, NodeRecord};
use vocabulary::DeviceCheck;

/// Why it would not. `levels` is the result of the node's fence check, if the node would be fenced.
pub(crate) fn failing_step(
    state: &ClusterState,
    record: &InstanceRecord,
    from: &NodeRecord,
    levels: Option<&[DeviceCheck]>,
    trouble: TroubleLookup,
) -> Option<Waiting> {
    let in_fence = levels.and_then(|levels| failing_fence(state, record, from, levels, trouble));
    in_fence.or_else(|| lacks(&record.instance, &from.node, trouble)).or_else(|| from.failed_part(record))
}

fn failing_fence(
    state: &ClusterState,
    record: &InstanceRecord,
    from: &NodeRecord,
    levels: &[DeviceCheck],
    trouble: TroubleLookup,
) -> Option<Waiting> {
    let node = from.node.name.clone();
    let requirements = expected_requirements(state, record)?;

    if from.node.fencing.is_empty() {
        // What the providers cannot prove, and having nothing to isolate, get more precise reasons later.
        let needs = power_needs(state, record, &|_| None, || state.warm_spare_for(record).is_some());
        if needs.iter().any(|need| *need != PowerNeed::NothingToIsolate) {
            let watchdog =
                state.watchdog_obstacle(from).map(|it| format!(", and its watchdog is no fence: {it}"));
            let last = Some(format!("it has no fence device{}", watchdog.unwrap_or_default()));
            return Some(Waiting::PowerProofMissing { node, last, isolation_alone: After::Never });
        }
    }

    // A protected local disk will have a volume to revoke. Until then, its missing copy is the reason.
    if !requirements.is_power_enough && !state.protects_disk(record) {
        return Some(Waiting::NothingToIsolate { node });
    }

    unfenceable(state, record, levels, trouble)
}
