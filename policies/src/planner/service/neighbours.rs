//! Moves instances cleanly off a node that must lose its power for another (R11, `state/node/neighbours.rs`).
//!
//! Nothing records that a node is being emptied. Its instances leave for as long as a failover or an order waits for nothing else, so a
//! stop that ends after all leaves the rest where they are.

use crate::model::{Cause, Subject, Verdict, Waiting};
use crate::planner::{PlanContext, PlanOutput};
use crate::state::{InstanceRecord, NodeRecord};
use std::collections::BTreeSet;

impl PlanContext<'_> {
    /// Call this once all failovers and instances have been planned.
    pub(in crate::planner) fn move_neighbours(&self, output: &mut PlanOutput) {
        let names = output.waiting.values().flatten().filter_map(|reason| {
            if let Waiting::Neighbours { instances, .. } = reason { Some(instances) } else { None }
        });
        let names = BTreeSet::from_iter(names.flatten());
        let mut in_the_way =
            Vec::from_iter(names.into_iter().filter_map(|name| self.state.instances.get(name)));
        in_the_way.sort_by_key(|record| record.placement_order());

        for record in in_the_way {
            let Some(from) = self.node_to_leave(record) else { continue };
            let has_own_reason =
                self.state.plan_in_the_way(record).is_some() || self.reason_to_move(record, from).is_some();
            if has_own_reason || output.begins() >= self.begins_max {
                continue;
            }

            match self.decide(record, from, Cause::NeighbourNeedsFence) {
                Ok(decision) => self.begin(record, decision, output),
                Err(reason) => output.wait(Subject::Instance(record.instance.name.clone()), reason),
            }
        }
    }

    /// The neighbour's node, if a clean move can take it from there. A node that nobody has heard would never confirm the stop.
    fn node_to_leave(&self, record: &InstanceRecord) -> Option<&NodeRecord> {
        self.state.host_of(record).filter(|it| it.verdict != Verdict::Unknown && record.pause.is_none())
    }

    /// The resumptions of a released node begin all or none. One that waited for another would count as a fence in flight meanwhile, and
    /// could no longer be cancelled.
    pub(in crate::planner) fn neighbour_that_cannot_resume(
        &self,
        record: &InstanceRecord,
        from: &NodeRecord,
    ) -> Option<&InstanceRecord> {
        if !record.is_to_resume() {
            return None;
        }

        let can_begin = |it: &InstanceRecord| {
            it.is_to_resume()
                && self.state.plan_in_the_way(it).is_none()
                && self.decide(it, from, Cause::Ordered).is_ok()
        };
        self.state
            .not_yet_resuming(&from.node.name)
            .find(|it| it.instance.name != record.instance.name && !can_begin(it))
    }

    /// True if `reason` is a wait for neighbours that needs no operator: each of them is on its way, or can begin now.
    pub(in crate::planner) fn are_neighbours_leaving(&self, reason: &Waiting) -> bool {
        let Waiting::Neighbours { instances, .. } = reason else { return false };

        let can_begin = |record: &InstanceRecord| {
            let from = self.node_to_leave(record);
            from.is_some_and(|from| self.decide(record, from, Cause::NeighbourNeedsFence).is_ok())
        };
        instances.iter().all(|name| match self.state.plan_of_instance(name) {
            Some(plan) => plan.stuck.is_none(),
            None => self.state.instances.get(name).is_some_and(can_begin),
        })
    }
}
