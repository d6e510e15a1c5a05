//! What is said when an instance needs its node's power cut, and the node's other instances cannot leave first (R11).

use super::{Advice, ProblemContext, Remedy};
use crate::model::Waiting;
use crate::model::waiting::PlanProgress;
use crate::query::sharing::names_of;
use crate::state::InstanceRecord;
use std::fmt;
use vocabulary::{InstanceId, NodeId};

/// The neighbours that keep a node's power on until an operator acts.
pub(super) struct StrandedNeighbours<'a> {
    /// The wait that they cause.
    pub(super) reason: &'a Waiting,
    node: &'a NodeId,
    /// All that a fence would stop, also those that are about to leave.
    hit: &'a [InstanceId],
    /// Each with the reason why it stays.
    stranded: Vec<(&'a InstanceRecord, String)>,
}

impl ProblemContext<'_> {
    /// `None` unless one of the reasons is a wait for neighbours, and one of these cannot leave.
    pub(super) fn stranded_neighbours<'a>(
        &'a self,
        reasons: impl IntoIterator<Item = &'a Waiting>,
    ) -> Option<StrandedNeighbours<'a>> {
        reasons.into_iter().find_map(|reason| {
            let Waiting::Neighbours { node, instances } = reason else { return None };

            let records = instances.iter().filter_map(|name| self.state.instances.get(name));
            let stranded = Vec::from_iter(records.filter_map(|it| Some((it, self.why_it_stays(it)?))));
            (!stranded.is_empty()).then_some(StrandedNeighbours { reason, node, hit: instances, stranded })
        })
    }

    /// `None` if the neighbour is leaving, or will within moments.
    fn why_it_stays(&self, neighbour: &InstanceRecord) -> Option<String> {
        if let Some(plan) = self.state.plan_of_instance(&neighbour.instance.name) {
            return plan.stuck.as_ref().map(|_| format!("its failover {} is stuck", plan.id));
        }

        let lasting = self.blockers(neighbour).into_iter().find(|it| !passes_by_itself(it))?;
        Some(self.text([lasting], None))
    }
}

fn passes_by_itself(reason: &Waiting) -> bool {
    let properties = reason.properties();
    let is_brief = properties.gate.is_some() && !properties.is_committed;
    let awaits_its_turn = matches!(
        reason,
        Waiting::PlanRunning { .. }
            | Waiting::Draining { .. }
            | Waiting::FencesInFlight { .. }
            | Waiting::HoldSettles { .. }
    );

    is_brief || awaits_its_turn || properties.progress == PlanProgress::EndsByItself
}

impl StrandedNeighbours<'_> {
    /// The choices, mildest first. `waiting` is the instance that needs the power cut.
    pub(super) fn advice(&self, waiting: &InstanceId) -> Advice {
        let (node, stranded) = (self.node, names_of(self.stranded.iter().map(|(record, _)| *record)));
        let hit = Vec::from_iter(self.hit.iter().map(InstanceId::as_str)).join(", ");

        let condition = format!(
            "remove what keeps {stranded} from leaving, or use `hactl instance shutdown`; or repair {waiting} \
             on {node}; or, only if {hit} may be stopped too (this cuts the power of {node})"
        );
        Advice::when(condition, Remedy::Fence(node.clone()))
    }
}

impl fmt::Display for StrandedNeighbours<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let describe = |(record, why): &(&InstanceRecord, String)| {
            format!("{} cannot leave ({why})", record.instance.name)
        };
        f.write_str(&Vec::from_iter(self.stranded.iter().map(describe)).join("; "))
    }
}
