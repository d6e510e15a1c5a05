//! A node's record: what was configured, what the cluster thinks of it, and what it has decided.

mod agent_key;
pub(super) mod blocklist;
mod cloud;
pub(crate) mod document;
pub(super) mod drill;
pub(super) mod hardware;
mod members;
pub(crate) mod neighbours;
pub(super) mod old_disk;
mod release;
mod sharing;
pub(super) mod watchdog;
mod wiring;

use crate::model::{Evidence, FenceProof, Phase, Plan, StartMethod, Verdict, Waiting};
use crate::policy::Spares;
use crate::state::{ClusterState, Order, *};
use crate::util::records::{Indexed, Tag};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use utoipa::ToSchema;
use vocabulary::*;

/// A node and what we decided about it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeRecord {
    /// The configured node. Shared, because the state is cloned more often than nodes change.
    pub node: Arc<Node>,
    /// Its lifecycle state.
    pub state: NodeState,
    /// The cluster's judgement of its health.
    pub verdict: Verdict,
    /// What the verdict rests on.
    pub evidence: Evidence,
    /// When the verdict was committed.
    pub judged: Wall,
    /// The committed reason why an instance does not leave it. From cluster level 5 on, this is a copy of the first instance's.
    pub withheld: Option<Waiting>,
    /// No new instance may be placed on it.
    pub cordoned: bool,
    /// An operator's order to leave the node alone. Below cluster level 3, this field also stores the pause of the node's instance
    /// (`desired.rs`).
    pub maintenance: Option<Order>,
    /// An operator's approval to move an instance. From cluster level 5 on, this is a copy of the first instance's.
    #[serde(default)]
    pub approved: Option<Order>,
    /// The times at which the node was fenced because it had failed or did not start, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub strikes: Vec<Wall>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub takeover: Option<LastTakeover>,
    /// An operator's order to fence it.
    pub fence_order: Option<Order>,
    /// An operator's confirmation that it is off. Consumed by the running fence.
    pub confirmed_off: Option<Order>,
    /// The node's latest operations outside failovers, oldest first.
    #[serde(rename = "by_hand", default, skip_serializing_if = "Vec::is_empty")]
    pub operations: Vec<NodeOperation>,
    /// The hardware that its agent last reported; `None`: no report yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found: Option<Box<Capabilities>>,
    /// Absent while its BMC reports the hardware as ok, or says nothing of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hardware_fault: Option<Box<HardwareFault>>,
    /// The result of the outlet wiring check for each fencing level; matters only for the driver `agent`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub wirings: Vec<Wiring>,
    /// Its running or last drill.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill: Option<Box<Drill>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watchdog_drill: Option<Box<WatchdogDrill>>,
    /// Absent if the node has never needed a lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<Box<NodeLease>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_disk: Option<Box<OldDisk>>,
    /// The last report of the node's holder process; `None` if no holder has ever reported from the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<Box<HolderRecord>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leftovers: Option<Box<Leftovers>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocklisted: Option<Box<Blocklisting>>,
    /// Since when its `probe.http` has been failing while its heartbeats arrive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http_failing: Option<Wall>,
    /// The node was released from quarantine, and has not been seen alive since. Set only if it runs a member, or a policy has released it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_power_on: bool,
    /// Its name before it was renamed, which its agent uses until it joins again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent_name: Option<NodeId>,
    /// Projects that have used the node while it had its present agent key (`agent_key.rs`).
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub key_known_to: BTreeSet<TenantId>,
}

/// How a spare took over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LastTakeover {
    /// The start method that was finally used.
    pub start: StartMethod,
    /// The time from the proof that the old node was fenced until the instance was seen on the spare.
    pub took: Millis,
}

impl LastTakeover {
    /// Returns `None` unless the plan is done.
    pub fn of(plan: &Plan) -> Option<Self> {
        let entered = |wanted| plan.entered.iter().find(|(phase, _)| *phase == wanted).map(|(_, at)| *at);
        let took = entered(Phase::Done)?.since(entered(Phase::Moving)?);
        let start = match plan.restart() {
            Some(_) => StartMethod::PowerCycle,
            None => plan.decision.start,
        };
        Some(LastTakeover { start, took })
    }
}

impl Indexed for NodeRecord {
    fn is_spare(&self) -> bool {
        self.state == NodeState::Spare
    }

    fn tokens(&self) -> impl Iterator<Item = LogIndex> {
        self.operation_intents().map(|intent| intent.token)
    }

    fn tags(&self) -> impl Iterator<Item = Tag> {
        let strays = self.strays().map(|(instance, _)| Tag::StraysOf(instance.clone()));
        let leftovers = self.leftovers.is_some().then_some(Tag::Leftovers);
        let silent = self.has_silent_holder().then_some(Tag::SilentHolder);
        let has_place = self.may_take_instances().then_some(Tag::MayTakeInstances);
        let inspected = match self.state {
            NodeState::Active { .. } if has_place.is_none() => None,
            NodeState::Spare | NodeState::Active { .. } => self.inspected().map(Tag::SpareInspected),
            NodeState::Reserved { .. }
            | NodeState::Fencing { .. }
            | NodeState::Quarantined { .. }
            | NodeState::Cleaning { .. } => self.inspected().map(Tag::OutOfServiceInspected),
        };
        strays.chain(leftovers).chain(silent).chain(has_place).chain(inspected)
    }

    fn needs_reconcile(&self) -> bool {
        !matches!(self.state, NodeState::Spare | NodeState::Active { .. })
            || !matches!(self.verdict, Verdict::Unknown | Verdict::Healthy)
            || self.withheld.is_some()
            || self.fence_order.is_some()
            || self.maintenance.as_ref().is_some_and(|order| order.until.is_some())
            || self.maintenance.as_ref().is_some_and(Order::is_start)
            || self.has_open_operation()
            || self.drilling().is_some()
            || self.leftovers.is_some()
            || self.unblock_action().is_some()
            || self.strays().next().is_some()
            || self.has_any_failed_service()
            || self.is_shutting_down()
            || self.has_any_failed_disk()
            || self.serves_on_critical_hardware()
            || self.lacks_grants_since().is_some()
    }
}

impl NodeRecord {
    /// The verdict for people. A quarantined node is not judged, so one that was fenced by an order would stay healthy.
    pub fn health(&self) -> Verdict {
        match (&self.state, &self.verdict) {
            (NodeState::Quarantined { .. }, Verdict::Healthy) => Verdict::Unknown,
            (_, verdict) => verdict.clone(),
        }
    }

    /// How often the node was recently fenced for a failure, if that is more than the policy allows for a spare.
    pub(crate) fn excess_strikes(&self, spares: &Spares, now: Wall) -> Option<usize> {
        let count = self.recent_strikes(spares, now);
        (count > spares.strikes_max? as usize).then_some(count)
    }

    fn recent_strikes(&self, spares: &Spares, now: Wall) -> usize {
        self.strikes.iter().filter(|at| now.since(**at) < spares.strikes_within).count()
    }

    /// The first of the required labels that the node lacks, with its value.
    pub(crate) fn missing_label<'a>(
        &self,
        required: &'a BTreeMap<String, String>,
    ) -> Option<(&'a String, &'a String)> {
        required.iter().find(|(key, value)| self.node.labels.get(*key) != Some(*value))
    }

    /// The proof that the node is fenced. Covers all fences since the node last left quarantine.
    pub fn proof(&self) -> Option<&FenceProof> {
        match &self.state {
            NodeState::Quarantined { proof, .. } => Some(proof),
            NodeState::Fencing { earlier, .. } => earlier.as_ref(),
            NodeState::Spare
            | NodeState::Reserved { .. }
            | NodeState::Active { .. }
            | NodeState::Cleaning { .. } => None,
        }
    }

    /// True for a cold spare, which was not seen alive since it became one. Its silence means nothing, so its verdict can only change to healthy.
    pub(crate) fn may_be_off(&self) -> bool {
        self.state == NodeState::Spare && self.verdict == Verdict::Unknown
    }

    /// True if the node is fenced but not isolated: only the power-off keeps it from another node's volumes or networks (R3).
    pub fn must_stay_off(&self) -> bool {
        self.proof().is_some_and(FenceProof::holds_only_while_off)
    }

    /// The node's hardware: the declared values, and those found by its agent where nothing is declared.
    pub fn capabilities(&self) -> Cow<'_, Capabilities> {
        let declared = &self.node.capabilities;
        self.found.as_ref().map_or(Cow::Borrowed(declared), |found| Cow::Owned(declared.or(found)))
    }

    /// Describes where the node's agent found less hardware than was declared.
    pub fn mismatch(&self) -> Option<String> {
        vocabulary::capability_mismatch(&self.node.capabilities, self.found.as_deref()?)
    }

    pub(crate) fn new(node: Arc<Node>) -> Self {
        NodeRecord {
            node,
            state: NodeState::Spare,
            verdict: Verdict::Unknown,
            evidence: Evidence::default(),
            judged: Wall(0),
            withheld: None,
            cordoned: false,
            maintenance: None,
            fence_order: None,
            approved: None,
            strikes: vec![],
            takeover: None,
            confirmed_off: None,
            operations: vec![],
            found: None,
            hardware_fault: None,
            wirings: vec![],
            drill: None,
            watchdog_drill: None,
            lease: None,
            old_disk: None,
            holder: None,
            leftovers: None,
            blocklisted: None,
            http_failing: None,
            awaits_power_on: false,
            agent_name: None,
            key_known_to: BTreeSet::new(),
        }
    }
}

/// A node's lifecycle state. `Spare`, `Reserved` and `Active` follow from its instances ([`ClusterState::state_in_service`]).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    /// No instance, ready to take one.
    Spare,
    /// No instance yet, but this plan has reserved a place.
    Reserved { plan: PlanId },
    /// Runs this instance, and may run others.
    Active { instance: InstanceId },
    /// Is being fenced.
    Fencing {
        plan: PlanId,
        /// The earlier fence proof, if the node was already quarantined.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        earlier: Option<FenceProof>,
    },
    /// Fenced and not yet cleaned; must not run.
    Quarantined {
        plan: PlanId,
        /// The proof of the fence.
        proof: FenceProof,
        /// Why the node could not be cleaned after an operator released it from quarantine.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        unclean: Option<String>,
    },
    /// Released from use by an operator. The node becomes a spare once older commands have drained and its cloud has cleaned it.
    Cleaning {
        /// The plan that fenced the node; absent if the node was not fenced and its instance was deleted.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        plan: Option<PlanId>,
        /// The operator's order that released the node or deleted its instance.
        order: Order,
        /// The fence proof, needed to quarantine the node again if cleaning fails.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        proof: Option<FenceProof>,
    },
}

impl NodeState {
    /// Returns the name of the state, as used in `--output json` and in metrics.
    pub fn name(&self) -> &'static str {
        match self {
            NodeState::Spare => "spare",
            NodeState::Reserved { .. } => "reserved",
            NodeState::Active { .. } => "active",
            NodeState::Fencing { .. } => "fencing",
            NodeState::Quarantined { .. } => "quarantined",
            NodeState::Cleaning { .. } => "cleaning",
        }
    }
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NodeState::Spare => write!(f, "spare"),
            NodeState::Reserved { plan } => write!(f, "reserved for {plan}"),
            NodeState::Active { instance } => write!(f, "active with {instance}"),
            NodeState::Fencing { plan, .. } => write!(f, "being fenced by {plan}"),
            NodeState::Quarantined { plan, .. } => write!(f, "quarantined by {plan}"),
            NodeState::Cleaning { .. } => write!(f, "being released"),
        }
    }
}

impl ClusterState {
    /// The node whose agent uses this name. A renamed node's agent uses the old name until it joins again.
    pub fn node_of_agent(&self, name: &NodeId) -> Option<&NodeRecord> {
        self.nodes.get(name).or_else(|| self.nodes.values().find(|it| it.agent_name.as_ref() == Some(name)))
    }
}
