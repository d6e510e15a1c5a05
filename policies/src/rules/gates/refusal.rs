//! The status of the gates in the record of a refusal.
//!
//! The planner commits only the reason of the first closed gate. So the gates before it are open, and one behind it has a status only if
//! the replicated state alone determines it.

use super::{GATES, GateRule, Trigger};
use crate::model::{GateName, GateStatus, Waiting};
use crate::policy::{Mode, Policy};
use crate::state::InstanceRecord;
use crate::state::{ClusterState, NodeRecord, NodeState};
use std::cmp::Ordering;
use vocabulary::Wall;

/// Empty if the reason is of no gate.
pub(crate) fn gate_statuses(
    state: &ClusterState,
    record: &NodeRecord,
    instance: Option<&InstanceRecord>,
    reason: &Waiting,
    at: Wall,
) -> Vec<GateStatus> {
    let named = || GATES.iter().filter_map(|rule| Some((rule.name?, rule)));
    let closed = reason.properties().gate.and_then(|closed| named().position(|(name, _)| name == closed));
    let (Some(closed), Some((_, policy))) = (closed, state.policy_for(&record.node.name)) else {
        return vec![];
    };
    let refusal = Refusal { state, record, instance, policy: &policy.policy, at };

    let mut statuses = vec![];
    for (position, (name, rule)) in named().enumerate() {
        let open = match position.cmp(&closed) {
            Ordering::Equal => Some(false),
            Ordering::Less | Ordering::Greater if !refusal.lists(name, rule) => continue,
            Ordering::Less => Some(true),
            Ordering::Greater => refusal.is_open_by_state(name),
        };
        statuses.push(GateStatus { name, open, limit: refusal.limit(name) });
    }
    statuses
}

struct Refusal<'a> {
    state: &'a ClusterState,
    record: &'a NodeRecord,
    instance: Option<&'a InstanceRecord>,
    policy: &'a Policy,
    at: Wall,
}

impl Refusal<'_> {
    /// Whether the gate is listed although it is not the closed one. Those that rarely matter would bury the others.
    fn lists(&self, name: GateName, rule: &GateRule) -> bool {
        let (node, instance) = (&self.record.node.name, self.instance);

        let is_quarantined = matches!(self.record.state, NodeState::Quarantined { .. });
        let is_ordered = is_quarantined || instance.is_some_and(|it| it.evacuate.is_some());
        if is_ordered && !rule.applies_to.contains(&Trigger::Operator) {
            return false;
        }

        match name {
            GateName::Armed
            | GateName::Maintenance
            | GateName::Hold
            | GateName::FencesInFlight
            | GateName::FencesPer10Min
            | GateName::Starting
            | GateName::Spare
            | GateName::Mode => true,
            GateName::Disk => instance.is_some_and(|it| self.state.protects_disk(it)),
            GateName::Quorum => self.state.member_on(node).is_some(),
            GateName::NotCancelled
            | GateName::Dependencies
            | GateName::Order
            | GateName::SeenRunning
            | GateName::PartsFree
            | GateName::Finish
            | GateName::Instance
            | GateName::Partner
            | GateName::Neighbours
            | GateName::Fault => false,
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "only the leader could evaluate the others")]
    fn is_open_by_state(&self, gate: GateName) -> Option<bool> {
        let Policy { brakes, acting, .. } = self.policy;
        match gate {
            GateName::Armed => Some(self.state.armed.armed),
            GateName::Maintenance => Some(self.record.maintenance.is_none()),
            GateName::FencesInFlight => {
                Some(brakes.allows_fence_beside(self.state.fences_in_flight_beside(&self.record.node.name)))
            }
            GateName::Mode => Some(match acting.mode_in(&acting.hour(self.at)) {
                Mode::Automatic => true,
                Mode::Shadow => false,
                Mode::Approval => self.instance.is_some_and(|it| self.state.approval(it).is_some()),
            }),
            _ => None,
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the others have no limit")]
    fn limit(&self, gate: GateName) -> Option<u32> {
        let brakes = &self.policy.brakes;
        match gate {
            GateName::Hold => Some(brakes.hold_above_failed),
            GateName::FencesInFlight => Some(brakes.fences_in_flight_max),
            GateName::FencesPer10Min => Some(brakes.fences_per_10min_max),
            _ => None,
        }
    }
}
