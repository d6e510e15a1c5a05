//! **A volume that a person has mounted gets no second writer from the cluster.** Its node confirms no release of it, and no other node is
//! told to start its instance once the leader could know of the mount. (`docs/services.md`.)

use super::{CheckContext, Checker, Fact, StrayStage};
use policies::{InstanceId, NodeId, VolumeId};
use std::collections::BTreeMap;

/// From the report that a leader has taken to its entry in the log, in µs.
const COMMITTED_AFTER: u64 = 500_000;

#[derive(Debug, Default)]
pub(super) struct StraysChecker {
    /// Each mount by hand, and since when the leader could know of it, in µs.
    mounts: BTreeMap<(NodeId, VolumeId), Option<u64>>,
}

impl Checker for StraysChecker {
    fn name(&self) -> &'static str {
        "strays"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        match fact {
            Fact::Stray { node, volume, stage } => {
                let mount = (node.clone(), volume.clone());
                match stage {
                    StrayStage::Mounted => self.mounts.insert(mount, None),
                    StrayStage::Knowable => {
                        context.sometimes("the leader can know of a stray mount");
                        self.mounts.insert(mount, Some(context.now + COMMITTED_AFTER))
                    }
                    StrayStage::Unmounted => self.mounts.remove(&mount),
                };
            }
            Fact::Power { node, on: false } => self.mounts.retain(|(other, _), _| other != node),
            Fact::Released { node, .. } => return self.check_release(context, node),
            Fact::ToldToStart { node, instance } => return self.check_start(context, node, instance),
            _ => {}
        }
        Ok(())
    }
}

impl StraysChecker {
    fn check_release(&self, context: &CheckContext, node: &NodeId) -> Result<(), String> {
        let plan = context.state.plan_of_node(node).filter(|plan| plan.decision.from == *node);
        let Some(instance) = plan.and_then(|plan| plan.decision.instance.as_ref()) else { return Ok(()) };

        match self.mounts.keys().find(|(on, volume)| on == node && has_volume(context, instance, volume)) {
            Some((_, volume)) => {
                Err(format!("{node} confirms its release of {instance}, but has {volume} mounted"))
            }
            None => Ok(()),
        }
    }

    fn check_start(
        &self,
        context: &CheckContext,
        node: &NodeId,
        instance: &InstanceId,
    ) -> Result<(), String> {
        for ((other, volume), known_at) in &self.mounts {
            let is_known = known_at.is_some_and(|at| at <= context.now);
            if is_known && other != node && has_volume(context, instance, volume) {
                return Err(format!(
                    "{node} is told to start {instance}, although {other} has {volume} mounted"
                ));
            }
        }
        Ok(())
    }
}

fn has_volume(context: &CheckContext, instance: &InstanceId, volume: &VolumeId) -> bool {
    let record = context.state.instances.get(instance);
    record.is_some_and(|record| record.instance.volumes.iter().any(|it| it.volume == *volume))
}
