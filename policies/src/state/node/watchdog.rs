//! When a node's watchdog can complete a fence, and which lease the node holds its service under (`docs/development/architecture.md`).

use crate::state::{ClusterState, NodeRecord, NodeState, Order};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use utoipa::ToSchema;
use vocabulary::*;

/// After an outage, a node's report can reach the leader before the grants reach the node. Lower: the service then moves without need.
/// Higher: it stays down longer on a node that gets no grants.
pub(crate) const GRANTS_RETURN_MAX: Millis = Millis::secs(5);

/// The terms that the log has last given a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
pub struct NodeLease {
    /// The log entry that gave them.
    pub revision: LogIndex,
    pub since: Wall,
    /// Absent while the lease is suspended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub terms: Option<LeaseTerms>,
    /// The node's holder has reported that it follows no others.
    pub is_confirmed: bool,
    /// Until then, the only other terms that it may follow. Absent if it may follow any, or none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier: Option<LeaseTerms>,
    /// When the node's holder began to report that no majority grants the lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lacks_grants_since: Option<Wall>,
}

impl NodeLease {
    pub fn replacing(
        old: Option<&NodeLease>,
        terms: Option<LeaseTerms>,
        revision: LogIndex,
        since: Wall,
    ) -> NodeLease {
        let earlier = old.filter(|it| it.is_confirmed).and_then(|it| it.terms.clone());
        NodeLease { revision, since, terms, is_confirmed: false, earlier, lacks_grants_since: None }
    }

    /// The lease once the node's holder has reported that it follows this revision.
    #[must_use]
    pub fn after_report(&self, follows: LogIndex) -> NodeLease {
        if follows == self.revision {
            NodeLease { is_confirmed: true, earlier: None, ..self.clone() }
        } else {
            self.clone()
        }
    }

    /// Whatever the node holds, it holds under one of these. Empty if it may hold something without a lease.
    pub fn terms_in_force(&self) -> Vec<&LeaseTerms> {
        match (&self.terms, &self.earlier) {
            (Some(terms), _) if self.is_confirmed => vec![terms],
            (Some(terms), Some(earlier)) => vec![terms, earlier],
            (Some(_), None) | (None, _) => vec![],
        }
    }
}

/// The running or last drill of a node's watchdog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WatchdogDrill {
    /// The log index of the order.
    pub token: LogIndex,
    pub order: Order,
    /// The boot that is to be reset.
    pub boot: BootId,
    pub machine: MachineId,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<WatchdogDrillResult>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum WatchdogDrillResult {
    Passed { device: WatchdogDevice, reset_after: Millis },
    Failed(String),
}

impl fmt::Display for WatchdogDrillResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WatchdogDrillResult::Passed { device, reset_after } => {
                write!(f, "passed: {device} reset the machine after {}", reset_after.rounded())
            }
            WatchdogDrillResult::Failed(why) => write!(f, "failed: {why}"),
        }
    }
}

/// Why a watchdog that an operator has chosen completes no fence now.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum WatchdogObstacle {
    NotSetUp,
    NotArmed(String),
    Softdog,
    NotDrilled,
    DrillRuns,
    DrillFailed(String),
    /// The machine, the device, its driver or its timeout is not that of the drill.
    Changed,
    /// The node is in maintenance, or the cluster is disarmed.
    Suspended,
    NotConfirmed,
    /// The instance would start again after the reset, or its tenant could feed the watchdog.
    NotForInstance,
}

impl fmt::Display for WatchdogObstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WatchdogObstacle::NotSetUp => f.write_str("it is not set up"),
            WatchdogObstacle::NotArmed(why) => write!(f, "it is not armed: {why}"),
            WatchdogObstacle::Softdog => f.write_str("it is softdog, which does not reset a frozen kernel"),
            WatchdogObstacle::NotDrilled => f.write_str("it is not drilled"),
            WatchdogObstacle::DrillRuns => f.write_str("its drill has not ended"),
            WatchdogObstacle::DrillFailed(why) => write!(f, "its drill has failed: {why}"),
            WatchdogObstacle::Changed => {
                f.write_str("its machine, device, driver or timeout has changed since the drill")
            }
            WatchdogObstacle::Suspended => f.write_str("a maintenance or `disarm` suspends the lease"),
            WatchdogObstacle::NotConfirmed => f.write_str("the node has not confirmed its lease yet"),
            WatchdogObstacle::NotForInstance => f.write_str("it serves only services without a tenant"),
        }
    }
}

impl NodeRecord {
    pub fn watchdog_report(&self) -> Option<&WatchdogReport> {
        self.holder.as_ref()?.status.watchdog.as_deref()
    }

    pub(crate) fn lacks_grants_since(&self) -> Option<Wall> {
        self.lease.as_ref().filter(|it| it.terms.is_some())?.lacks_grants_since
    }

    /// The token of a drill that has yet to reset the boot that gets the node's orders.
    pub(crate) fn open_watchdog_drill(&self) -> Option<LogIndex> {
        let drill = self.watchdog_drill.as_ref().filter(|it| it.result.is_none())?;
        (self.binding()?.identity.boot == drill.boot).then_some(drill.token)
    }

    /// The watchdog that is armed now, if a drill has shown that it resets this machine in time.
    pub(crate) fn drilled_watchdog(&self) -> Result<&WatchdogDevice, WatchdogObstacle> {
        let drill = self.watchdog_drill.as_deref();
        if drill.is_some_and(|it| it.result.is_none()) {
            return Err(WatchdogObstacle::DrillRuns);
        }

        let report = self.watchdog_report().ok_or(WatchdogObstacle::NotSetUp)?;
        let not_armed = || WatchdogObstacle::NotArmed(report.fault.clone().unwrap_or_default());
        let armed = report.device.as_ref().ok_or_else(not_armed)?;
        if armed.is_softdog() && !self.node.watchdog.accept_softdog {
            return Err(WatchdogObstacle::Softdog);
        }

        let drill = drill.ok_or(WatchdogObstacle::NotDrilled)?;
        let is_same_machine = self.binding().is_some_and(|it| {
            it.identity.machine == drill.machine || it.identity.machine.is_same_as(&drill.machine)
        });
        match &drill.result {
            Some(WatchdogDrillResult::Passed { device, .. }) if device == armed && is_same_machine => {
                Ok(armed)
            }
            Some(WatchdogDrillResult::Failed(why)) => Err(WatchdogObstacle::DrillFailed(why.clone())),
            Some(WatchdogDrillResult::Passed { .. }) | None => Err(WatchdogObstacle::Changed),
        }
    }

    /// True if the node's watchdog could fence it once it ran this instance in an armed cluster.
    pub(crate) fn has_watchdog_for(&self, instance: &Instance) -> bool {
        self.node.watchdog.fence && is_for_watchdog(instance) && self.drilled_watchdog().is_ok()
    }

    pub(crate) fn has_only_watchdog(&self) -> bool {
        self.node.fencing.is_empty() && self.node.watchdog.fence
    }

    pub(crate) fn may_need_lease_terms(&self) -> bool {
        self.node.watchdog.fence || self.lease.is_some()
    }

    /// True if the log has suspended the node's lease, and the node may not know that yet.
    pub fn awaits_suspension(&self) -> bool {
        self.lease.as_ref().is_some_and(|it| it.terms.is_none() && !it.is_confirmed)
    }
}

fn is_for_watchdog(instance: &Instance) -> bool {
    instance.is_held() && instance.tenant.is_none()
}

impl ClusterState {
    /// The terms that the log should give the node. `None`: it needs no lease.
    pub(crate) fn wanted_lease_terms(
        &self,
        record: &NodeRecord,
        voters: &BTreeSet<MemberId>,
    ) -> Option<LeaseTerms> {
        let level = &record.node.watchdog;
        if !level.fence {
            return None;
        }

        let device = self.usable_watchdog(record).ok()?.clone();
        Some(LeaseTerms { voters: voters.clone(), device, lease: level.lease(), release: level.release() })
    }

    fn usable_watchdog<'a>(&self, record: &'a NodeRecord) -> Result<&'a WatchdogDevice, WatchdogObstacle> {
        if self.any_resident(&record.node.name).is_some_and(|it| !is_for_watchdog(&it.instance)) {
            return Err(WatchdogObstacle::NotForInstance);
        }

        let device = record.drilled_watchdog()?;
        let is_suspended = !self.armed.armed || record.maintenance.is_some();
        if is_suspended { Err(WatchdogObstacle::Suspended) } else { Ok(device) }
    }

    /// The terms whose end would complete a fence of the node now. Empty if its watchdog completes none.
    pub(crate) fn fencing_terms<'a>(&self, record: &'a NodeRecord) -> Vec<&'a LeaseTerms> {
        let Some(lease) = &record.lease else { return vec![] };
        let fits = self.any_resident(&record.node.name).is_none_or(|it| is_for_watchdog(&it.instance));
        if fits { lease.terms_in_force() } else { vec![] }
    }

    /// The longest times that a fence by the node's watchdog would wait for. `None` if the watchdog completes no fence.
    pub fn watchdog_times(&self, record: &NodeRecord) -> Option<LeaseTimes> {
        self.fencing_terms(record).into_iter().map(LeaseTerms::times).max_by_key(LeaseTimes::wait)
    }

    /// `None` if the node's watchdog completes a fence, or no operator has chosen it.
    pub fn watchdog_obstacle(&self, record: &NodeRecord) -> Option<WatchdogObstacle> {
        if !record.node.watchdog.fence || self.watchdog_times(record).is_some() {
            return None;
        }
        Some(self.usable_watchdog(record).err().unwrap_or(WatchdogObstacle::NotConfirmed))
    }

    /// True from the step of a fence that ends the node's lease until the fence is over. Its terms then stay as they are.
    pub(crate) fn is_ending_lease(&self, record: &NodeRecord) -> bool {
        // This is asked for each grant, so the state goes first.
        !record.is_in_service()
            && self.plans_leaving(&record.node.name).any(|plan| plan.lease_end().is_some())
    }

    /// Whether a member with this state grants the node's request for a lease.
    pub fn grants_lease(&self, node: &NodeId) -> bool {
        let is_fenced = |it: &NodeRecord| matches!(it.state, NodeState::Quarantined { .. });
        self.nodes.get(node).is_some_and(|it| !is_fenced(it) && !self.is_ending_lease(it))
    }

    /// For the node's bound holder, whatever its order is. `None` below the cluster level that knows leases.
    pub fn watchdog_order(&self, node: &NodeId) -> Option<WatchdogOrder> {
        if !self.level.has(LevelRule::NodeLeases) {
            return None;
        }

        let record = self.nodes.get(node)?;

        // A service that has come to the node since the order waits for the drill.
        let service_waits =
            self.any_resident(node).is_some_and(|it| it.instance.is_held()) && !record.holds_anything();
        let is_free = (record.state == NodeState::Spare || service_waits) && self.unverified().is_none();
        Some(WatchdogOrder {
            revision: record.lease.as_ref().map(|it| it.revision).unwrap_or_default(),
            terms: record.lease.as_ref().and_then(|it| it.terms.clone()),
            drill: record.open_watchdog_drill().filter(|_| is_free),
        })
    }
}
