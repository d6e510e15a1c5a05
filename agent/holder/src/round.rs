//! Everything that one decision rests on.

use crate::inspection::Inspection;
use node_lease::LeaseView;
use std::collections::BTreeMap;
use vocabulary::{
    Handover, HolderOrder, InstanceId, Millis, Service, ServiceAssignment, StopForce, UnitName,
    UsedElsewhere, WatchList, WatchdogOrder,
};

/// The leader's order counts as confirmed for this long after the request that fetched it. This time must cover two polls and an election.
pub const CONFIRMED_FOR: Millis = Millis::secs(10);

/// What the leader and the node's administrator tell the holder.
#[derive(Clone, Copy, Debug, Default)]
pub struct Instructions<'a> {
    /// `None` until a leader has answered.
    pub order: Option<&'a HolderOrder>,
    pub watch: Option<&'a WatchList>,
    pub watchdog: Option<&'a WatchdogOrder>,
    /// When the newest request was sent that a leader has answered.
    pub confirmed_at: Option<Millis>,
    /// The units that `[hold]` allows. Any other unit is the node's own, whatever its name.
    pub allowed_units: &'a [UnitName],
    /// Why `[hold]` no longer allows the service that the node holds.
    pub forbidden: Option<&'a str>,
}

#[derive(Clone, Copy, Debug)]
pub struct Round<'a> {
    pub now: Millis,
    pub instructions: Instructions<'a>,
    /// Begun after the last call of [`Holder::finish`](crate::Holder::finish). Only the observations of devices may be older.
    pub inspection: &'a Inspection,
    /// What a spare lacks for each instance that it has been checked for in advance, such as programs, links and paths to the storage.
    pub lacks: &'a BTreeMap<InstanceId, Vec<String>>,
}

impl<'a> Instructions<'a> {
    pub(crate) fn assignment(&self) -> Option<&'a ServiceAssignment> {
        match self.order? {
            HolderOrder::Hold(assignment) => Some(assignment),
            HolderOrder::Release { .. } | HolderOrder::Wait { .. } => None,
        }
    }

    /// `None` if the order says nothing about that.
    pub(crate) fn used_elsewhere(&self) -> Option<&'a UsedElsewhere> {
        match self.order? {
            HolderOrder::Hold(assignment) => Some(&assignment.used_elsewhere),
            HolderOrder::Wait { used_elsewhere, .. } => used_elsewhere.as_ref(),
            HolderOrder::Release { .. } => None,
        }
    }

    pub(crate) fn handover(&self) -> Option<&'a Handover> {
        match self.order? {
            HolderOrder::Release { handover, .. } => handover.as_deref(),
            HolderOrder::Hold(_) | HolderOrder::Wait { .. } => None,
        }
    }

    /// The services to look for. Members of release 0.3 send no watch list, but name the services that a spare may get.
    pub(crate) fn watched(&self) -> impl Iterator<Item = &'a Service> + use<'a> {
        let prepared = match self.order {
            Some(HolderOrder::Release { prepare, .. }) => prepare.as_slice(),
            Some(HolderOrder::Hold(_) | HolderOrder::Wait { .. }) | None => &[],
        };
        let listed = self.watch.map(|it| it.services.as_slice()).filter(|it| !it.is_empty());
        listed.unwrap_or(prepared).iter()
    }
}

impl<'a> Round<'a> {
    pub(crate) fn lease(&self) -> LeaseView<'a> {
        LeaseView {
            now: self.now,
            order: self.instructions.watchdog,
            feeder: self.inspection.feeder.as_ref(),
        }
    }

    /// What a release may kill. A node that does not let go at the end of its lease is reset, which kills everything.
    pub(crate) fn force(&self) -> StopForce {
        if self.lease().has_ended() {
            return StopForce::Units;
        }
        self.instructions.handover().map_or(StopForce::None, |it| it.force)
    }

    /// Whether a leader has confirmed the order recently, by its response to a request that was sent after `since`.
    pub(crate) fn is_confirmed_since(&self, since: Millis) -> bool {
        let is_recent = |at: Millis| self.now.0.saturating_sub(at.0) <= CONFIRMED_FOR.0;
        self.instructions.confirmed_at.is_some_and(|at| at > since && is_recent(at))
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        self.is_confirmed_since(Millis(0))
    }
}
