//! Everything that one decision rests on.

use crate::inspection::{Inspection, ProbeReadings};
use node_lease::LeaseView;
use std::collections::BTreeMap;
use vocabulary::{
    Duty, Handover, HolderOrder, InstanceId, LogIndex, Millis, Service, ServiceAssignment, StopForce,
    UnitName, UsedElsewhere, WatchList, WatchdogOrder,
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
    /// The instances on the node whose service `[hold]` no longer allows, each with the reason.
    pub forbidden: &'a [(InstanceId, String)],
}

#[derive(Clone, Copy, Debug)]
pub struct Round<'a> {
    pub now: Millis,
    pub instructions: Instructions<'a>,
    /// Begun after the last call of [`Holder::finish`](crate::Holder::finish). Only the observations of devices may be older.
    pub inspection: &'a Inspection,
    /// What the node lacks for each instance that it has been checked for in advance, such as programs, links and paths to the storage.
    pub lacks: &'a BTreeMap<InstanceId, Vec<String>>,
}

/// A round as it concerns one instance.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InstanceRound<'a> {
    node: Round<'a>,
    pub(crate) now: Millis,
    pub(crate) inspection: &'a Inspection,
    pub(crate) probed: &'a ProbeReadings,
    /// `None` until a leader has answered.
    pub(crate) duty: Option<Duty<'a>>,
    /// Why `[hold]` no longer allows the service.
    pub(crate) forbidden: Option<&'a str>,
}

/// True if the results of earlier checks stay in [`Round::lacks`], because an order to wait need not repeat what to prepare.
pub fn keeps_readiness(order: &HolderOrder) -> bool {
    order.has_wait() && order.prepare().is_empty()
}

impl<'a> Instructions<'a> {
    pub(crate) fn assignments(&self) -> impl Iterator<Item = &'a ServiceAssignment> + use<'a> {
        self.order.into_iter().flat_map(HolderOrder::assignments)
    }

    pub(crate) fn handovers(&self) -> impl Iterator<Item = &'a Handover> + use<'a> {
        self.order.into_iter().flat_map(HolderOrder::handovers)
    }

    /// The services that the node may be assigned later.
    pub(crate) fn prepared(&self) -> &'a [Service] {
        self.order.map_or(&[], HolderOrder::prepare)
    }

    /// The services to look for. Members of release 0.3 send no watch list, but name the services that a spare may get.
    pub(crate) fn watched(&self) -> impl Iterator<Item = &'a Service> + use<'a> {
        let listed = self.watch.map(|it| it.services.as_slice()).filter(|it| !it.is_empty());
        listed.unwrap_or(self.prepared()).iter()
    }
}

impl<'a> Round<'a> {
    pub(crate) fn of(&self, instance: &InstanceId) -> InstanceRound<'a> {
        let forbidden = self.instructions.forbidden.iter().find(|(name, _)| name == instance);
        InstanceRound {
            node: *self,
            now: self.now,
            inspection: self.inspection,
            probed: self.inspection.probed_for(instance),
            duty: self.instructions.order.map(|it| it.duty(instance)),
            forbidden: forbidden.map(|(_, why)| why.as_str()),
        }
    }

    pub(crate) fn lease(&self) -> LeaseView<'a> {
        LeaseView {
            now: self.now,
            order: self.instructions.watchdog,
            feeder: self.inspection.feeder.as_ref(),
        }
    }

    /// Whether a leader has confirmed the order recently, by its response to a request that was sent after `since`.
    fn is_confirmed_since(&self, since: Millis) -> bool {
        let is_recent = |at: Millis| self.now.0.saturating_sub(at.0) <= CONFIRMED_FOR.0;
        self.instructions.confirmed_at.is_some_and(|at| at > since && is_recent(at))
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        self.is_confirmed_since(Millis(0))
    }
}

impl<'a> InstanceRound<'a> {
    pub(crate) fn assignment(&self) -> Option<&'a ServiceAssignment> {
        match self.duty? {
            Duty::Hold(assignment) => Some(assignment),
            Duty::Release(_) | Duty::Wait { .. } => None,
        }
    }

    pub(crate) fn handover(&self) -> Option<&'a Handover> {
        match self.duty? {
            Duty::Release(handover) => handover,
            Duty::Hold(_) | Duty::Wait { .. } => None,
        }
    }

    /// `None` if the order says nothing about that.
    pub(crate) fn used_elsewhere(&self) -> Option<&'a UsedElsewhere> {
        match self.duty? {
            Duty::Hold(assignment) => Some(&assignment.used_elsewhere),
            Duty::Wait { used_elsewhere, .. } => used_elsewhere,
            Duty::Release(_) => None,
        }
    }

    pub(crate) fn watch_revision(&self) -> Option<LogIndex> {
        self.node.instructions.watch.map(|it| it.revision)
    }

    pub(crate) fn lease(&self) -> LeaseView<'a> {
        self.node.lease()
    }

    /// What a release may kill. A node that does not let go at the end of its lease is reset, which kills everything.
    pub(crate) fn force(&self) -> StopForce {
        if self.lease().has_ended() {
            return StopForce::Units;
        }
        self.handover().map_or(StopForce::None, |it| it.force)
    }

    /// As [`Round::is_confirmed_since`].
    pub(crate) fn is_confirmed_since(&self, since: Millis) -> bool {
        self.node.is_confirmed_since(since)
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        self.node.is_confirmed()
    }
}
