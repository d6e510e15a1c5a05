//! Which spares a failover may choose from, depending on why it runs. `placement.rs` ranks them.

use crate::model::{Cause, Plan};
use crate::planner::PlanContext;
use crate::rules::placement::{Choice, PlacementRequest, choose, choose_named, choose_unless};
use crate::state::dependencies::WorkingSpares;
use crate::state::{Destination, InstanceRecord, NodeRecord};
use vocabulary::InstanceId;
use vocabulary::{Millis, NodeId};

/// A server that overheats under load is healthy again as a spare. Lower: a service moves to and fro between two such servers.
const RETURN_AFTER: Millis = Millis::secs(24 * 3_600);

impl PlanContext<'_> {
    /// `working` is set if the instance moves for a fault of its node.
    pub(super) fn choose_spare(
        &self,
        record: &InstanceRecord,
        request: &PlacementRequest,
        cause: &Cause,
        is_clean: bool,
        working: Option<&WorkingSpares>,
    ) -> Result<Choice, Vec<(NodeId, String)>> {
        if self.state.stays_in_place(record) {
            return Ok(Choice::in_place(request.from));
        }
        if let Some(working) = working {
            return self.choose_working_spare(request, working);
        }
        if *cause == Cause::HardwareCritical {
            return self.choose_ready_spare(request);
        }
        if *cause == Cause::DidNotStart {
            return self.choose_next_spare(request, is_clean);
        }

        // The requested destination binds only the ordered move. Once the node or the service fails, any spare is better than none.
        match record.evacuate.as_ref().and_then(|order| order.destination.as_ref()) {
            Some(Destination::Spare(to)) if is_clean && *cause == Cause::Ordered => {
                choose_named(self.state, self.candidates(), request, to)
            }
            Some(Destination::Spare(_) | Destination::AnySpare) | None => {
                choose(self.state, self.candidates(), request)
            }
        }
    }

    /// Chooses the successor of a spare that is given up. One that has already handed the instance back is tried again only if the
    /// instance would otherwise stay on a spare that is dead.
    fn choose_next_spare(
        &self,
        request: &PlacementRequest,
        gives_back: bool,
    ) -> Result<Choice, Vec<(NodeId, String)>> {
        let objection = self.given_back_objection(&request.instance.name);
        match choose_unless(self.state, self.candidates(), request, &objection) {
            Err(_) if !gives_back => choose(self.state, self.candidates(), request),
            choice => choice,
        }
    }

    /// A service that works is stopped only for a spare that runs, and has no known risk.
    fn choose_ready_spare(&self, request: &PlacementRequest) -> Result<Choice, Vec<(NodeId, String)>> {
        let is_recent_move = |plan: &&Plan| {
            let is_recent = self.wall.since(plan.at) < RETURN_AFTER;
            plan.decision.cause == Cause::HardwareCritical && is_recent
        };
        let left =
            Vec::from_iter(self.state.plans.values().filter(is_recent_move).map(|it| &it.decision.from));

        let objection = |spare: &NodeId| {
            let is_running =
                |it: &NodeRecord| it.is_reporting() && self.leader_state.is_seen(spare, self.now);
            if !self.state.nodes.get(spare).is_some_and(is_running) {
                return Some("it does not run".to_owned());
            }
            left.contains(&spare).then(|| "its hardware was critical less than a day ago".to_owned())
        };

        let choice = choose_unless(self.state, self.candidates(), request, &objection)?;
        match choice.risk {
            Some(risk) => Err(vec![(choice.spare, risk.to_string())]),
            None => Ok(choice),
        }
    }

    /// Chooses among the spares that have shown that they do not have the fault.
    fn choose_working_spare(
        &self,
        request: &PlacementRequest,
        working: &WorkingSpares,
    ) -> Result<Choice, Vec<(NodeId, String)>> {
        let has_given_back = self.given_back_objection(&request.instance.name);
        let objection = |spare: &NodeId| {
            let why = "it has not shown that it is free of the fault, or the instance has just left it";
            has_given_back(spare).or_else(|| (!working.contains_key(spare)).then(|| why.to_owned()))
        };
        choose_unless(self.state, self.candidates(), request, &objection)
    }

    /// Objects to the spares that have handed the instance back in its running failover.
    fn given_back_objection(&self, instance: &InstanceId) -> impl Fn(&NodeId) -> Option<String> {
        let plan = self.state.plan_of_instance(instance);
        let given_back = plan.map(|plan| self.state.given_back(plan)).unwrap_or_default();
        let why = "it could not start the instance earlier in this failover";
        move |spare| given_back.contains(spare).then(|| why.to_owned())
    }
}
