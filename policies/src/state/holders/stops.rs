//! What a holder is asked before it stops a service, and what it may kill in the stop.
//!
//! A service that works is stopped only once nothing else uses its file systems, and its units keep their time while they make progress.
//! One that serves nobody has nothing to lose.

use crate::model::{Cause, Plan, Waiting};
use crate::policy::Policy;
use crate::state::{ClusterState, InstanceRecord, NodeRecord};
use vocabulary::{
    Dependency, DependencyFault, FaultLimits, Feature, HOLDER_POLL, LevelRule, Millis, StopForce,
};

/// How long a holder that may kill gets to release a service that serves nobody. Lower: a node that still writes its cache back loses its
/// power. Higher: a process that survives a kill, or a stop command that hangs, keeps the service down for longer.
pub(crate) const FORCED_STOP_MAX: Millis = Millis::secs(60);
/// How long a holder gets to release a volume that returns errors. Lower: a node that could stop cleanly loses its power. Higher: a longer
/// outage if it cannot.
const STOP_WITH_ERRORS_MAX: Millis = Millis::secs(5);

/// How long a stop is worth waiting for on a node with this fault. `None` if the fault does not keep the node from stopping.
pub(crate) fn time_to_release(fault: &DependencyFault, policy: &Policy) -> Option<Millis> {
    if !fault.is_confirmed || !matches!(fault.dependency, Dependency::Volume { .. }) {
        return None;
    }

    // A fault that comes and goes is reported for a while after its last failure. Only a failure during the stop outlasts that.
    if fault.is_intermittent {
        let limit = policy.fault_limits().of(&fault.dependency, fault.symptom);
        return Some(Millis(FaultLimits::settle_time(limit).0 + HOLDER_POLL.0));
    }

    Some(if fault.symptom.is_hang() { Millis(0) } else { STOP_WITH_ERRORS_MAX })
}

impl NodeRecord {
    /// True if the last report says that the node is shutting down with an instance.
    pub(crate) fn is_shutting_down(&self) -> bool {
        self.holdings().any(|it| it.is_shutting_down)
    }

    /// True if the last report is from a shutdown, with or without an instance. The node may be off by now.
    pub(crate) fn has_reported_shutdown(&self) -> bool {
        self.holder.as_ref().is_some_and(|it| it.status.is_shutting_down)
    }
}

impl ClusterState {
    /// True while an ordered move depends on what else uses the service's file systems.
    pub(super) fn needs_other_users(&self, record: &InstanceRecord, host: &NodeRecord) -> bool {
        let is_ordered =
            record.has_planned_move() && record.evacuate.as_ref().is_some_and(|it| !it.ends_users);
        let can_look =
            host.has_current_report() && host.holder.as_ref().is_some_and(|it| it.has(Feature::OtherUsers));
        let may_serve = host.holding_of(record).is_some()
            && !self.is_stopped(record)
            && !host.has_failed_service(record)
            && !host.is_shutting_down();

        is_ordered && can_look && may_serve && !record.instance.mounts.is_empty()
    }

    /// Fails until the holder has found no other user of the service's file systems.
    pub(crate) fn check_no_other_users(
        &self,
        record: &InstanceRecord,
        host: &NodeRecord,
    ) -> Result<(), Waiting> {
        if !self.needs_other_users(record, host) {
            return Ok(());
        }

        let node = host.node.name.clone();
        match host.holding_of(record).and_then(|it| it.other_users.as_deref()) {
            None => Err(Waiting::HolderReport { node }),
            Some([]) => Ok(()),
            Some(users) => Err(Waiting::VolumeInUse { node, users: users.to_vec() }),
        }
    }

    /// True if the node's holder would kill the units of a service that has failed.
    pub(crate) fn can_force_stop(&self, host: &NodeRecord) -> bool {
        self.level.has(LevelRule::ForcedStops)
            && host.holder.as_ref().is_some_and(|it| it.has(Feature::OtherUsers))
    }

    /// What the holder of the plan's old node may kill.
    pub(super) fn stop_force(&self, plan: &Plan) -> StopForce {
        let decision = &plan.decision;
        if !self.level.has(LevelRule::ForcedStops) {
            return StopForce::None;
        }

        if decision.cause == Cause::ServiceFailed || decision.fault.is_some() {
            StopForce::Units
        } else if decision.is_giveback() || decision.stays_stopped {
            // The service does not run, so whoever uses the volume may be repairing it.
            StopForce::None
        } else {
            StopForce::OtherUsers
        }
    }
}
