//! What the engine asks the runtime to do.

use crate::detect::watch::WatchLimits;
use crate::engine::capability::IncapableReason;
use crate::model::Command;
use crate::policy::Detection;
use crate::state::execution_target::{ExecutionTarget, FenceLevel};
use vocabulary::*;

/// A request from the engine to the runtime. Each is self-contained: executing it needs no access to the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    Propose {
        /// Returned in [`Input::ProposalDone`].
        ticket: u64,
        command: Command,
    },
    /// Check the lease and execute this effect within `limit`.
    Execute {
        effect: Effect,
        limit: Millis,
        /// What to execute the effect against. A refusal becomes the effect's outcome.
        target: Result<ExecutionTarget, Refusal>,
    },
    HandOver(MemberId),
    /// Stop sending heartbeats, so that the other members elect a leader.
    Resign,
    /// `Some`: do not stand for election, for the given reason. `None`: stand for election again.
    Incapable(Option<IncapableReason>),
    Probe(ProbeRequest),
    /// Probe the service of a node that has an agent.
    ProbeHttp {
        node: NodeId,
        url: HttpUrl,
    },
    ReadPower(FenceLevel),
    /// Read each outlet of this fencing level, whose driver is `agent`. The runtime must always reply.
    ReadOutlets {
        at: FenceLevel,
        ticket: u64,
    },
    /// Check in advance that a provider has what a failover will need. Changes nothing, and nothing waits for it.
    Check {
        check: Check,
        provider: Box<Provider>,
        expected: Initiators,
        /// For a spare's port: what a failover may open it in.
        networks: Vec<Vlans>,
    },
    /// Like [`Output::Check`], for many ports or volumes of one provider. The runtime must always reply.
    CheckBatch {
        provider: Box<Provider>,
        checks: Vec<(Check, Initiators)>,
    },
    /// Try the node's fence devices without switching anything.
    CheckFence {
        node: NodeId,
        levels: Vec<FenceLevel>,
        by_operator: bool,
    },
    Broadcast(Report),
    /// Watch this node with these limits, which replace any earlier limits.
    Watch {
        node: NodeId,
        limits: WatchLimits,
        by: WatchedBy,
    },
    Unwatch {
        node: NodeId,
    },
}

/// A round of probes to a silent node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeRequest {
    pub node: NodeId,
    pub probe: Box<Probe>,
    /// The BMC whose watchdog is read along with the probes.
    pub watchdog: Option<FenceLevel>,
    /// Time since this member last saw the node.
    pub silent: Millis,
    pub count: u32,
    pub interval: Millis,
    /// False if nothing waits for the result: either the node is fenced, or it has never been seen alive and is not being started.
    pub urgent: bool,
}

impl ProbeRequest {
    /// A round of probes whose result a failover waits for.
    pub(super) fn urgent(node: &Node, rules: &Detection) -> ProbeRequest {
        ProbeRequest {
            node: node.name.clone(),
            probe: Box::new(node.probe.clone()),
            watchdog: None,
            silent: Millis(0),
            count: rules.reprobe_count,
            interval: rules.reprobe_interval,
            urgent: true,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchedBy {
    /// The node sends heartbeats signed with this key. `agent_name` is set if the agent still uses the node's earlier name.
    Heartbeats { key: Sealed, agent_name: Option<NodeId> },
    /// The node has no agent.
    Probes { probe: Box<Probe>, pause: Millis },
}
