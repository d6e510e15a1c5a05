//! How far a holder's last report can be relied on, and what it says about a take-over or a stop.

use crate::model::{Cause, Phase, Plan};
use crate::state::{ClusterState, NodeRecord};
use std::collections::BTreeSet;
use vocabulary::{NodeId, Obstacle};

impl NodeRecord {
    /// Why the holder process cannot inspect its node, if it has said so.
    pub(crate) fn stale_reason(&self) -> Option<&str> {
        self.holder.as_ref()?.status.stale.as_deref()
    }

    /// Why the holder's last report may no longer be true.
    pub(crate) fn holder_fault(&self) -> Option<String> {
        if self.has_silent_holder() {
            return Some("its holder is silent".to_owned());
        }
        self.stale_reason().map(|why| format!("its holder cannot inspect the node: {why}"))
    }

    /// True if a holder process has reported, and is neither silent nor stale.
    pub(crate) fn has_current_report(&self) -> bool {
        self.holder.is_some() && self.holder_fault().is_none()
    }

    /// True while the holder process waits for a file system check. It knows of that even if it cannot inspect its node.
    pub(crate) fn is_checking_file_system(&self) -> bool {
        let obstacle = self.holding().and_then(|it| it.obstacle);
        obstacle == Some(Obstacle::FileSystemCheck) && !self.has_silent_holder()
    }

    /// What uses a part of the node's instance apart from the holder process, and the command that ends that.
    pub(crate) fn other_user(&self) -> Option<&str> {
        self.holding().filter(|it| it.obstacle == Some(Obstacle::InUse))?.state.trouble()
    }

    /// Names the units whose last stop failed, if there are any.
    pub(crate) fn failed_stop(&self) -> Option<String> {
        Some(format!("the last stop of {} failed", self.failed_units()?.join(", ")))
    }

    /// Like `failed_stop`, with the next step.
    pub(crate) fn failed_stop_with_remedy(&self) -> Option<String> {
        let (failure, units) = (self.failed_stop()?, self.failed_units()?.join(" "));
        let node = &self.node.name;
        Some(format!(
            "{failure}; on {node}, end what is left of it, then run `systemctl reset-failed {units}`"
        ))
    }

    fn failed_units(&self) -> Option<Vec<String>> {
        let units = &self.holding()?.failed_stops;
        (!units.is_empty()).then(|| units.iter().map(ToString::to_string).collect())
    }

    /// Whether this node, the plan's spare, is known to have run during the take-over, so that silence indicates a failure.
    pub(crate) fn has_come_up_for(&self, plan: &Plan) -> bool {
        let is_reported =
            |instance| self.holding().is_some_and(|it| (&it.instance, it.epoch) == (instance, plan.epoch));
        plan.has_live_spare() || plan.decision.instance.as_ref().is_some_and(is_reported)
    }
}

impl ClusterState {
    /// The spares that have handed the instance back in this plan, or in the plans that it replaces.
    pub(crate) fn given_back(&self, plan: &Plan) -> BTreeSet<NodeId> {
        let earlier = self.plans.values().rev().filter(|it| it.id < plan.id);
        let replaced = earlier
            .filter(|it| it.decision.instance == plan.decision.instance)
            .take_while(|it| it.phase == Phase::Replaced);

        let decisions = std::iter::once(plan).chain(replaced).map(|it| &it.decision);
        decisions
            .take_while(|it| it.cause == Cause::DidNotStart)
            .filter(|it| it.is_giveback())
            .map(|it| it.from.clone())
            .collect()
    }
}
