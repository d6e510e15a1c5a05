//! R11: a node that is not down loses its power for one instance only once its other instances, the *neighbours*, are out of the way.
//!
//! The gates ask this before each step of a fence, and `apply` asks again. Meanwhile the planner moves the neighbours away cleanly.

use crate::model::{Phase, Plan, Waiting};
use crate::state::{ClusterState, InstanceRecord, NodeRecord};
use vocabulary::{Holding, InstanceId, NodeId, ServiceState};

/// How far a neighbour must have come for it to be out of the way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Clearance {
    /// Enough to begin a failover that fences: it is leaving by a fence too, or is ordered to.
    Begin,
    /// Enough to give up a spare by a fence: it has not started there either.
    GiveUpSpare,
    /// Enough to give up a stop: its own stop has begun. Two stops that hang would otherwise wait for each other.
    GiveUpStop,
    /// Enough to cut the power: its own stop is over.
    Fence,
}

impl NodeRecord {
    /// True if an operator has ordered the fence of a shared node. That also ends the waits of its running failovers.
    pub(crate) fn is_ordered_off(&self) -> bool {
        self.is_shared() && self.fence_order.is_some()
    }
}

impl ClusterState {
    /// The instances that a power-off of the node would stop, other than `except`.
    pub fn neighbours_in_the_way(&self, node: &NodeId, except: Option<&InstanceId>) -> Vec<InstanceId> {
        self.nodes.get(node).map_or(vec![], |node| self.neighbours(node, except, Clearance::Fence))
    }

    /// Fails while the node must keep its power for its other instances.
    pub(crate) fn check_neighbours(
        &self,
        node: &NodeRecord,
        instance: Option<&InstanceId>,
        clearance: Clearance,
    ) -> Result<(), Waiting> {
        // Only an operator orders the fence of a whole node, or says that it is off.
        let is_operators_choice =
            instance.is_none() || node.fence_order.is_some() || node.confirmed_off.is_some();
        if is_operators_choice {
            return Ok(());
        }

        let instances = self.neighbours(node, instance, clearance);
        if instances.is_empty() {
            Ok(())
        } else {
            Err(Waiting::Neighbours { node: node.node.name.clone(), instances })
        }
    }

    /// True if the plan cannot cut its old node's power until neighbours have left. That may take as long as an operator does.
    pub(crate) fn awaits_neighbours(&self, plan: &Plan) -> bool {
        let (from, instance) = (&plan.decision.from, plan.decision.instance.as_ref());
        let is_held_back = |node| self.check_neighbours(node, instance, Clearance::Fence).is_err();
        self.nodes.get(from).is_some_and(|node| node.is_shared() && is_held_back(node))
    }

    /// True if the instance was assigned to its node by a failover that has not come as far as its start. Volumes may be missing, and the
    /// old node may still write.
    pub(crate) fn is_half_placed(&self, record: &InstanceRecord) -> bool {
        let has_placed = |plan: &&Plan| {
            plan.decision.instance.as_ref() == Some(&record.instance.name) && plan.proof.is_some()
        };
        let is_unfinished =
            |plan: &Plan| matches!(plan.phase, Phase::Moving | Phase::Starting | Phase::Replaced);

        let placement = self.plans.values().rfind(has_placed);
        placement.is_some_and(|plan| is_unfinished(plan) && plan.service_start().is_none())
    }

    /// True if an evacuation, or a failover that has not released its instance or is stuck on its spare, would have to wait for neighbours before it fences the node.
    pub(crate) fn has_fence_behind_neighbours(&self, node: &NodeId) -> bool {
        let failovers = self
            .plans_leaving(node)
            .chain(self.plans_of_node(node).filter(|plan| plan.stuck.is_some()))
            .filter(|plan| plan.may_stop(node) || plan.decision.other_node() == Some(node))
            .map(|plan| plan.decision.instance.as_ref());
        let evacuations =
            self.residents(node).filter(|it| it.has_move_by_fence()).map(|it| Some(&it.instance.name));

        failovers.chain(evacuations).any(|instance| !self.neighbours_in_the_way(node, instance).is_empty())
    }

    fn neighbours(
        &self,
        node: &NodeRecord,
        except: Option<&InstanceId>,
        clearance: Clearance,
    ) -> Vec<InstanceId> {
        if node.is_down() {
            return vec![];
        }
        let name = &node.node.name;

        let residents = self.residents(name).filter(|it| !self.is_leaving_enough(it, clearance));
        // Until then an arrival still runs on its old node. If it counted, two moves that cross would wait for each other.
        let arrivals = self.arrivals(name).filter(|plan| plan.phase == Phase::Fencing);

        let all = residents.chain(arrivals.filter_map(|plan| self.moved_by(plan)));
        let is_still_stopping = |it: &InstanceRecord| {
            let goes_well = |holding: &Holding| {
                let is_stuck = matches!(holding.state, ServiceState::Stopping { .. })
                    && holding.state.trouble().is_some();
                !is_stuck && !holding.has_confirmed_fault()
            };
            node.has_current_report()
                && node.holding_for(it).is_some_and(goes_well)
                && node.failed_stop(it).is_none()
        };
        let others = all.filter(|it| Some(&it.instance.name) != except);
        let should_run = others.filter(|it| !self.is_stopped(it) || is_still_stopping(it));
        should_run.map(|it| it.instance.name.clone()).collect()
    }

    fn is_leaving_enough(&self, record: &InstanceRecord, clearance: Clearance) -> bool {
        let is_from_here = |plan: &&Plan| plan.decision.from == record.node && plan.phase.is_before_proof();
        let Some(plan) = self.plan_of_instance(&record.instance.name).filter(is_from_here) else {
            return match clearance {
                Clearance::Begin => record.has_move_by_fence() && !record.is_to_be_restored_in_place(),
                Clearance::GiveUpSpare => self.plan_of_instance(&record.instance.name).is_some(),
                Clearance::GiveUpStop | Clearance::Fence => false,
            };
        };

        let is_to_be_fenced = plan.decision.shutdown.is_none() || plan.phase == Phase::Fencing;
        let stop = plan.service_stop();
        let has_stopped_enough = match clearance {
            Clearance::GiveUpStop => stop.is_some(),
            Clearance::Begin | Clearance::GiveUpSpare | Clearance::Fence => {
                stop.is_some_and(|it| it.end.is_some())
            }
        };
        is_to_be_fenced || has_stopped_enough
    }
}
