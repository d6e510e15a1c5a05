//! Which moves and fences an instance's faults allow. The planner asks before it decides, and `apply` asks again.

use super::{Comparison, OutageKind, RECOVERY_MAX, WorkingSpares};
use crate::model::{Cause, Verdict, Waiting};
use crate::state::{ClusterState, InstanceRecord, NodeRecord};
use vocabulary::*;

/// How long a move for a node's fault keeps the instance from going back, and counts towards [`MOVES_MAX`]. Lower: a loose cable moves a
/// service to and fro. Higher: a repaired node protects it later.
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
            Cause::DegradedTooLong => None,
            Cause::Ordered if is_planned && self.can_release_untested(record) => return Ok(None),
            Cause::Ordered if is_planned => None,
            Cause::Ordered | Cause::Silent | Cause::PowerOff | Cause::ReportedDown => return Ok(None),
        };

        self.storage_outage(record).map_or(Ok(spares), Err)
    }

    /// Why the instance's node must keep its power although it cannot stop, or its writes are stale: the storage may be failing for all.
    pub(crate) fn storage_outage(&self, record: &InstanceRecord) -> Option<Waiting> {
        let home = self.nodes.get(&record.node).filter(|home| !home.is_down())?;
        let is_degraded = home.verdict == Verdict::Failed(Cause::DegradedTooLong);
        let recovery = record.recovering_from(OutageKind::Storage);

        // The workload's writes resume only some time after the volume works again.
        let Some(comparison) = self.compare_storage_faults(record) else {
            return if is_degraded { recovery } else { None };
        };

        // A node that has failed in another way as well is spared only if something points to an outage.
        let has_other_fault = is_degraded || !home.is_reporting();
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

        if !self.policies.get(&record.policy).is_some_and(|it| it.policy.services.moves_on_node_fault()) {
            return Err(Waiting::FaultMovesOff { policy: record.policy.clone() });
        }
        if let Some((_, until)) = record.recent_departures(now).nth_back(MOVES_MAX - 1) {
            return Err(Waiting::MovedRecently { until });
        }
        without_recently_left(spares, record, now).map(Some)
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

        without_recently_left(comparison.into_node_fault(&record.node)?, record, now).map(Some)
    }

    /// True if no spare can test the faults of the instance's node, and that node can still release the instance. Trying a spare then cuts
    /// no power, and is the only way to find out.
    fn can_release_untested(&self, record: &InstanceRecord) -> bool {
        let hangs = |home: &NodeRecord| home.faults_of(record).iter().any(DependencyFault::is_storage_hang);
        let can_release = |home: &NodeRecord| is_heard(home) && !hangs(home);

        self.nodes.get(&record.node).is_some_and(can_release)
            && matches!(self.compare_faults(record), Some(Comparison::Unknown { .. }))
    }
}

fn is_heard(home: &NodeRecord) -> bool {
    home.is_reporting() && !matches!(home.verdict, Verdict::Failed(_))
}

fn without_recently_left<'a>(
    mut spares: WorkingSpares<'a>,
    record: &InstanceRecord,
    now: Wall,
) -> Result<WorkingSpares<'a>, Waiting> {
    // Newest first, so that the last one removed is the first to be allowed again.
    let mut first_allowed = now;
    for (node, until) in record.recent_departures(now).rev() {
        if spares.remove(node).is_some() {
            first_allowed = until;
        }
    }

    if spares.is_empty() { Err(Waiting::MovedRecently { until: first_allowed }) } else { Ok(spares) }
}
