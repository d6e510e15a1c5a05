//! Which moves and fences an instance's faults allow. The planner asks before it decides, and `apply` asks again.

use super::{Comparison, OutageKind, RECOVERY_MAX, WorkingSpares};
use crate::model::{Cause, Verdict, Waiting};
use crate::policy::window::second;
use crate::state::{ClusterState, InstanceRecord, NodeRecord};
use vocabulary::*;

/// How long a move for a node's fault counts towards [`MOVES_MAX`]. Lower: loose cables move a service to and fro. Higher: after a bad hour,
/// a further fault waits longer.
const MOVES_WITHIN: Millis = Millis::secs(3_600);
/// Maximum number of such moves in that time. Higher: a fault that the service itself causes takes more nodes out of use.
const MOVES_MAX: usize = 2;

impl InstanceRecord {
    /// When each move for a fault stops counting, earliest first, with the node that was left.
    pub(crate) fn recent_departures(&self, now: Wall) -> impl DoubleEndedIterator<Item = (&NodeId, Wall)> {
        let ends =
            self.dependencies.left.iter().map(|it| (&it.node, Wall(it.at.0.saturating_add(MOVES_WITHIN.0))));
        ends.filter(move |(_, until)| now < *until)
    }

    /// Why nothing is held against the instance's node yet, if it is recovering from an outage of at least this kind.
    pub(crate) fn recovering_from(&self, kind: OutageKind) -> Option<Waiting> {
        let is_recovering = self.dependencies.recovery >= Some(kind);
        is_recovering.then(|| Waiting::Recovering { node: self.node.clone(), max: RECOVERY_MAX })
    }
}

impl ClusterState {
    /// Checks that the instance's faults let it leave its node for this cause. If a fault of the node is the reason, returns the only spares
    /// to which it may go.
    pub(crate) fn check_dependencies<'a>(
        &'a self,
        record: &'a InstanceRecord,
        cause: &Cause,
        now: Wall,
    ) -> Result<Option<WorkingSpares<'a>>, Waiting> {
        let is_planned = record.has_planned_move();
        let spares = match cause {
            Cause::ServiceFailed => self.check_failed_service(record, now)?,
            Cause::DidNotStart if self.can_release_untested(record) => return Ok(None),
            Cause::DidNotStart => self.check_take_over(record, now)?,
            Cause::DegradedTooLong
            | Cause::Hung
            | Cause::DiskFailed
            | Cause::HardwareCritical
            | Cause::NeighbourNeedsFence => None,
            Cause::Ordered if is_planned && self.can_release_untested(record) => return Ok(None),
            Cause::Ordered if is_planned => None,
            Cause::Ordered
            | Cause::Silent
            | Cause::PowerOff
            | Cause::ReportedDown
            | Cause::ShuttingDown
            | Cause::NoLease => {
                return Ok(None);
            }
        };

        self.storage_outage(record).map_or(Ok(spares), Err)
    }

    /// The storage outage that keeps a failed stop from ending in a fence. Each neighbour answers for itself, and keeps the power on by R11.
    pub(crate) fn outage_before_fence(&self, record: &InstanceRecord) -> Option<Waiting> {
        let is_ordered_off = self.nodes.get(&record.node).is_some_and(NodeRecord::is_ordered_off);
        if is_ordered_off { None } else { self.storage_outage(record) }
    }

    /// Why the instance's node must keep its power although it cannot stop, or its writes are stale: the storage may be failing for all.
    pub(crate) fn storage_outage(&self, record: &InstanceRecord) -> Option<Waiting> {
        let host = self.nodes.get(&record.node).filter(|host| !host.is_down())?;
        let is_degraded = host.verdict.is_failed_but_reachable();
        let recovery = record.recovering_from(OutageKind::Storage);

        // The workload's writes may stall before the holder reports a fault, and resume only some time after the volume works again.
        let Some(comparison) = self.compare_storage_faults(record) else {
            return if is_degraded { recovery.or_else(|| self.held_back_writes(record, host)) } else { None };
        };

        // A node that has failed in another way as well is spared only if something points to an outage. Stale writes are no other way if
        // DRBD may be holding them back.
        let has_other_fault =
            (is_degraded && !self.has_stalled_replica(record, host)) || !host.is_reporting();
        if has_other_fault && recovery.is_none() && matches!(comparison, Comparison::Unknown { .. }) {
            return None;
        }
        comparison.into_node_fault(&record.node).err()
    }

    /// A service that has failed during a fault says nothing about itself, so only the fault can move it.
    fn check_failed_service<'a>(
        &'a self,
        record: &'a InstanceRecord,
        now: Wall,
    ) -> Result<Option<WorkingSpares<'a>>, Waiting> {
        let Some(comparison) = self.compare_faults(record) else {
            return record.recovering_from(OutageKind::Network).map_or(Ok(None), Err);
        };
        let spares = comparison.into_node_fault(&record.node)?;

        if let Some(limit) = self.limit_on_fault_moves(record, now) {
            return Err(limit);
        }
        self.without_recently_left(spares, record, now).map(Some)
    }

    /// What would keep the instance on a node that has lost a link or a volume, whichever spares there are.
    pub(crate) fn limit_on_fault_moves(&self, record: &InstanceRecord, now: Wall) -> Option<Waiting> {
        if !self.policy_of(record).is_some_and(|it| it.policy.services.moves_on_node_fault()) {
            return Some(Waiting::FaultMovesOff { policy: record.policy.clone() });
        }

        let (_, until) = record.recent_departures(now).nth_back(MOVES_MAX - 1)?;
        Some(Waiting::MovedRecently { until })
    }

    /// A service is not moved twice in a row for its own failure: a corrupt database would fail on every node.
    pub(crate) fn may_move_failed_service(&self, record: &InstanceRecord) -> bool {
        let is_allowed = self.policy_of(record).is_some_and(|it| it.policy.services.moves);
        is_allowed && record.instance.is_held() && !record.was_moved
    }

    /// The faults for which a service would not move to this spare now, one sentence each. The death of its node is never among them.
    pub(crate) fn move_limits(&self, record: &InstanceRecord, spare: &NodeId, now: Wall) -> Vec<String> {
        let Some(policy) = self.policy_of(record).filter(|_| record.instance.is_held()) else {
            return vec![];
        };
        let mut limits = vec![];

        let is_barred =
            |(node, _): &(&NodeId, Wall)| *node == spare && !self.level.has(LevelRule::ReturnAfterTest);
        let barred = record.recent_departures(now).rfind(is_barred);
        let limit = self
            .limit_on_fault_moves(record, now)
            .or(barred.map(|(_, until)| Waiting::MovedRecently { until }));
        if let Some(Waiting::MovedRecently { until }) = limit {
            limits.push(format!(
                "a lost link or volume: it has moved for such faults too recently, until {}",
                second(until)
            ));
        } else if limit.is_some() {
            limits.push(format!(
                "a lost link or volume: policy {} has services.move_on_node_fault=false",
                record.policy
            ));
        }

        if !policy.policy.services.moves {
            limits
                .push(format!("a service that cannot run: policy {} has services.move=false", record.policy));
        } else if record.was_moved {
            let why = "it has moved for that once, and does again after a day of running or any other move";
            limits.push(format!("a service that cannot run: {why}"));
        }
        limits
    }

    /// A failover only rolls forward (R4), so no limit on moves keeps the instance on a spare that cannot start it.
    fn check_take_over<'a>(
        &'a self,
        record: &'a InstanceRecord,
        now: Wall,
    ) -> Result<Option<WorkingSpares<'a>>, Waiting> {
        if !self.nodes.get(&record.node).is_some_and(is_heard) {
            return Ok(None);
        }
        let Some(comparison) = self.compare_faults(record) else { return Ok(None) };

        self.without_recently_left(comparison.into_node_fault(&record.node)?, record, now).map(Some)
    }

    /// Below cluster level 5, an instance does not go back to a node that it has recently left, even if that node's test passes.
    fn without_recently_left<'a>(
        &self,
        mut spares: WorkingSpares<'a>,
        record: &InstanceRecord,
        now: Wall,
    ) -> Result<WorkingSpares<'a>, Waiting> {
        if self.level.has(LevelRule::ReturnAfterTest) {
            return Ok(spares);
        }

        // Newest first, so that the last one removed is the first to be allowed again.
        let mut first_allowed = now;
        for (node, until) in record.recent_departures(now).rev() {
            if spares.remove(node).is_some() {
                first_allowed = until;
            }
        }

        if spares.is_empty() { Err(Waiting::MovedRecently { until: first_allowed }) } else { Ok(spares) }
    }

    /// True if no spare can test the faults of the instance's node, and that node can still release the instance. Trying a spare then cuts
    /// no power, and is the only way to find out.
    fn can_release_untested(&self, record: &InstanceRecord) -> bool {
        let hangs = |host: &NodeRecord| host.faults_of(record).iter().any(DependencyFault::is_storage_hang);
        let can_release = |host: &NodeRecord| is_heard(host) && !hangs(host);

        self.nodes.get(&record.node).is_some_and(can_release)
            && matches!(self.compare_faults(record), Some(Comparison::Unknown { .. }))
    }
}

fn is_heard(host: &NodeRecord) -> bool {
    host.is_reporting() && !matches!(host.verdict, Verdict::Failed(_))
}
