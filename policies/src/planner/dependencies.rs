//! The move for a fault of an instance's node: when it may begin, and when its stop gives way to a fence.
//!
//! `state/dependencies.rs` says whose fault it is. This module adds what only the leader knows: whether the reports are fresh, and whether
//! the stop is worth waiting for.

use super::PlanContext;
use crate::model::{Plan, Waiting};
use crate::policy::Policy;
use crate::state::dependencies::Comparison;
use crate::state::holders::stops::time_to_release;
use crate::state::{InstanceRecord, NodeRecord};
use vocabulary::*;

impl PlanContext<'_> {
    /// Checks that the node and one of the spares have just repeated to this leader what the log says.
    pub(super) fn check_reports_fresh<'n>(
        &self,
        node: &NodeId,
        spares: impl IntoIterator<Item = &'n NodeId>,
    ) -> Result<(), Waiting> {
        let is_fresh = |node: &NodeId| self.leader_state.holders.is_fresh(node, self.now);
        let awaited = if is_fresh(node) { spares.into_iter().max_by_key(|it| is_fresh(it)) } else { None };

        match awaited {
            Some(spare) if is_fresh(spare) => Ok(()),
            Some(spare) => Err(Waiting::HolderReport { node: spare.clone() }),
            None => Err(Waiting::HolderReport { node: node.clone() }),
        }
    }

    /// True if the service runs on a DRBD primary that has lost its disk, and may move to a current copy without a person. Until it does,
    /// it depends on both nodes and on their link.
    pub(super) fn leaves_failed_disk(&self, record: &InstanceRecord, from: &NodeRecord) -> bool {
        if !from.has_failed_disk(record) || !self.leader_state.holders.is_fresh(&record.node, self.now) {
            return false;
        }

        let is_allowed = self.state.policy_of(record).is_some_and(|it| {
            it.policy.services.moves_on_node_fault() && it.policy.acting.is_automatic_at(self.wall)
        });
        let is_running = from.holding_of(record).is_some_and(|it| it.state == ServiceState::Running);

        is_allowed && is_running && self.state.replica_obstacle(record).is_none()
    }

    /// Checks the first step of a move for a fault, which an earlier leader may have decided.
    pub(super) fn check_first_step(&self, plan: &Plan) -> Result<(), Waiting> {
        if plan.decision.fault.is_none() {
            return Ok(());
        }

        match self.state.carried(plan).and_then(|record| self.state.compare_faults(record)) {
            Some(Comparison::NodeFault(_)) => {
                self.check_reports_fresh(&plan.decision.from, &plan.decision.spare)
            }
            Some(_) | None => Ok(()),
        }
    }

    /// The fault of the old node's volume that makes it useless to wait for its stop, which has lasted for `stopping_for`.
    pub(super) fn fault_that_blocks_stop<'a>(
        &self,
        plan: &Plan,
        policy: &Policy,
        from: &'a NodeRecord,
        stopping_for: Millis,
    ) -> Option<&'a DependencyFault> {
        if !policy.services.moves_on_node_fault() {
            return None;
        }

        let record = self.state.carried(plan)?;
        let blocks =
            |fault: &&DependencyFault| time_to_release(fault, policy).is_some_and(|it| stopping_for >= it);
        let fault = from.faults_of(record).iter().find(blocks)?;
        let is_nodes = matches!(self.state.compare_storage_faults(record), Some(Comparison::NodeFault(_)));

        // A move for another reason loses its time to stop only if the fault alone would have led to a fence.
        let is_automatic = policy.acting.is_automatic_at(self.wall);
        let would_fence = || is_automatic && self.may_fence_for_fault(plan, policy, from);
        (is_nodes && (plan.decision.fault.is_some() || would_fence())).then_some(fault)
    }
}
