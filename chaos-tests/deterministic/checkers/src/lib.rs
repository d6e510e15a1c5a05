//! The invariant checkers: one property per file, each with its statement and its source.
//!
//! Why it exists: simulated and real runs are judged by the same code, fact by fact, as it happens.
//! What it never does: know how the facts were made, or ask the program whether it thinks that it is right.
//!
//! To add a property: a file with a type that implements [`Checker`], a line in [`all`], and a planted bug in
//! `chaos-tests/deterministic/planted/` that it finds; `tidy` demands that.

mod acknowledged;
mod attach;
mod blame;
mod brakes;
mod bystander;
mod dependencies;
mod deposed;
mod desired;
mod disk_tracker;
mod drained;
mod explained;
mod fact;
mod failed;
mod fenced;
mod forgotten;
mod ground_truth;
mod healthy;
mod holders;
mod identity;
mod insists;
mod intent;
mod judged;
mod linear;
mod log;
mod mirror;
mod outages;
mod plans;
mod power;
mod quarantine;
mod quorum;
mod reasons;
mod record;
mod released;
mod started;
mod strays;
mod tenants;
mod writer;

pub use desired::DesiredChecker;
pub use fact::{ClientRequest, ClientResponse, CopyWarning, DeviceCommand, Fact, HeldResource, StrayStage};
pub use forgotten::ForgottenChecker;
pub use ground_truth::{GroundTruth, Impairment};
pub use mirror::MirrorChecker;
pub use outages::{Outage, OutageHistory};
pub use quorum::QuorumChecker;

use forgotten::HistoryEffect;
use policies::{
    Actor, ClusterState, Command, LogIndex, MemberId, NodeId, NodeOperation, Phase, Plan, Proposal, Step,
};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// The state that a checker can read in addition to the fact.
#[derive(Debug, Default)]
pub struct CheckContext {
    /// When the fact happened, in µs.
    pub now: u64,
    /// What is really so, the fact included.
    pub truth: GroundTruth,
    /// The committed state, the fact included.
    pub state: ClusterState,
    /// The fact is an entry that is applied for the first time anywhere, and this is what came of it.
    pub applied: Option<Result<(), policies::Rejected>>,
    /// How long the entry was on its way into the log, in µs, as far as is known.
    pub on_its_way: u64,
    /// What the entry did, for the story.
    pub events: Vec<policies::Event>,
    sometimes: RefCell<BTreeMap<&'static str, u64>>,
}

impl CheckContext {
    fn powers_on_in_quarantine(&self, command: &DeviceCommand) -> bool {
        let DeviceCommand::PowerOn { node } = command else { return false };
        self.state
            .nodes
            .get(node)
            .is_some_and(|it| matches!(it.state, policies::NodeState::Quarantined { .. }))
    }

    /// The operations outside failovers that this command may belong to.
    fn node_operations(&self, command: &DeviceCommand) -> impl Iterator<Item = &NodeOperation> {
        let operations = self.state.nodes.values().flat_map(|it| &it.operations);
        operations.filter(move |it| !it.intent.is_final && command.is_of(&it.intent))
    }

    /// True if the cluster has recorded that it powers the node on: after a power cut, for its member, or for a drill.
    fn powers_on_by_itself(&self, command: &DeviceCommand) -> bool {
        matches!(command, DeviceCommand::PowerOn { .. })
            && self
                .node_operations(command)
                .any(|it| it.order.by == Actor::Cluster && it.intent.end.is_none())
    }

    /// True if somebody has ordered this very command, and it has not ended.
    fn is_ordered(&self, command: &DeviceCommand) -> bool {
        self.node_operations(command).any(|it| it.order.by != Actor::Cluster && it.intent.end.is_none())
    }

    /// True if the step was under way when its failover was aborted, which does not stop it.
    fn is_of_aborted(&self, command: &DeviceCommand) -> bool {
        let aborted = self.state.plans.values().filter(|plan| plan.phase == Phase::Aborted);
        aborted.flat_map(|plan| &plan.intents).any(|it| it.end.is_none() && !it.is_final && command.is_of(it))
    }

    /// The old and the new name, if the entry has renamed a node.
    pub fn renamed<'a>(&self, fact: &'a Fact) -> Option<(&'a NodeId, &'a NodeId)> {
        match self.entry(fact)?.1.command.unforced() {
            Command::Rename { node, to, .. } => Some((node, &to.name)),
            _ => None,
        }
    }

    /// The failover whose proof the entry has committed.
    fn placed(&self, fact: &Fact) -> Option<&Plan> {
        match &self.entry(fact)?.1.command {
            Command::Lead { step: Step::Place { plan, .. }, .. } => self.state.plans.get(plan),
            _ => None,
        }
    }

    /// Notes that something interesting was reached; a set of runs in which it never is tests too little.
    pub fn sometimes(&self, what: &'static str) {
        *self.sometimes.borrow_mut().entry(what).or_default() += 1;
    }

    /// The entry that was just applied for the first time and has changed something.
    pub fn entry<'a>(&self, fact: &'a Fact) -> Option<(LogIndex, &'a Proposal)> {
        match (fact, &self.applied) {
            (Fact::Applied { index, proposal, .. }, Some(Ok(()))) => Some((*index, proposal)),
            _ => None,
        }
    }
}

/// What a thousand seeds must have reached at least once.
pub const INTERESTING: [&str; 15] = [
    "a client reads the newest state",
    "a failover begins during a backup",
    "a failover is done",
    "a hot spare starts the instance",
    "a hot spare is started cold",
    "a node is fenced that a minority still hears",
    "a node is fenced without an instance to move",
    "a power-off takes effect after the node was fenced",
    "a refusal is committed with its reason",
    "a released node becomes a spare again",
    "a snapshot is installed",
    "a volume is backed up while it is in use",
    "a volume's state is kept before it is given on",
    "isolation saves us: a proven node still has power",
    "the cluster level rises in mid-failover",
];

/// The same where disks are rolled back and cloned.
pub const INTERESTING_WITH_COPIES: [&str; 13] = [
    "a clone is refused",
    "a failover is done",
    "a failover is forgotten",
    "a loss is reported",
    "a member is rolled back in mid-failover",
    "a node holds a mark that is lost",
    "a rollback loses nothing",
    "all members are rolled back",
    "all members come back from files",
    "an old copy is found",
    "leadership changes in mid-failover",
    "one member is rolled back",
    "several members are rolled back",
];

/// The same where members run inside instances.
pub const INTERESTING_INSIDE: [&str; 6] = [
    "a fence waits for the quorum",
    "a leader dies with its node",
    "a leader hands over before its node is stopped",
    "a member returns on a spare",
    "a running member is stopped",
    "everything is off, then on",
];

/// The same where instances run from local disks.
pub const INTERESTING_WITH_DISKS: [&str; 8] = [
    "a node fails in mid-round",
    "a node fails while its copy is behind",
    "a node gets leave to go on alone",
    "a spare starts from a whole copy",
    "a spare starts from an older state",
    "an instance is restored from a backup",
    "an instance is restored in place",
    "an old disk is offered",
];

/// The same where holders run services.
pub const INTERESTING_WITH_SERVICES: [&str; 22] = [
    "a cold spare takes a service over",
    "a deleted instance is described on another node",
    "a failed service is moved",
    "a failed stop leads to a fence",
    "a failover ends as failed",
    "a holder ignores an overtaken answer",
    "a node may have a part that its instance has lost",
    "a node whose volume hangs is fenced",
    "a planned move becomes a fence",
    "a running member is stopped",
    "a service leaves a node with a fault, which stays on",
    "a service moves without a power-off",
    "a service waits for the end of a shared outage",
    "a spare hands an instance back",
    "a volume fails its check",
    "a warm spare takes a service over",
    "an address moves between instances",
    "an instance leaves its node while another tenant's node lies",
    "isolation saves us: a proven node still has power",
    "leadership changes in mid-failover",
    "the cluster powers a node on by itself",
    "the leader can know of a stray mount",
];

/// The same where fences rest on blocklists, reservations and the state of ports.
pub const INTERESTING_WITH_PROOFS: [&str; 12] = [
    "a drill finds that the array ignores reservations",
    "a fence rests on a revoke that is not proven",
    "a node is preempted with writes in flight",
    "a node is taken off the blocklist",
    "a port does not follow its configuration",
    "a reservation is missing at the fence",
    "a running node is fenced by a preemption",
    "a running node is fenced by the blocklist",
    "a service moves without a power-off",
    "an instance is restored in place",
    "an instance survives a dead BMC, as coverage said",
    "two nodes have an address, as the policy accepts",
];

/// The same where an operator draws from every command.
pub const INTERESTING_WITH_ORDERS: [&str; 11] = [
    "a failover is aborted",
    "a failover is done",
    "a fence rests on a revoke that is not proven",
    "a node is renamed",
    "a node that must stay off boots and is powered off",
    "a step is confirmed",
    "a stopped instance is moved",
    "a stopped instance is started",
    "an operation becomes final",
    "an order expires",
    "the limit of fences is given as a reason",
];

pub trait Checker: fmt::Debug + Send {
    /// Its name, as in its file's.
    fn name(&self) -> &'static str;
    /// Looks at one fact.
    ///
    /// # Errors
    /// How the property is broken.
    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String>;
    /// Looks once more when all is over.
    ///
    /// # Errors
    /// How the property is broken.
    fn end(&mut self, _scene: &CheckContext) -> Result<(), String> {
        Ok(())
    }
    /// The log has forked, and the state is now that of another history.
    fn forget_history(&mut self) {}
}

pub fn all() -> Vec<Box<dyn Checker>> {
    vec![
        Box::<writer::WriterChecker>::default(),
        Box::<identity::IdentityChecker>::default(),
        Box::<attach::AttachChecker>::default(),
        Box::<intent::IntentChecker>::default(),
        Box::<deposed::DeposedChecker>::default(),
        Box::<plans::PlansChecker>::default(),
        Box::<brakes::BrakesChecker>::default(),
        Box::<healthy::HealthyChecker>::default(),
        Box::<bystander::BystanderChecker>::default(),
        Box::<quarantine::QuarantineChecker>::default(),
        Box::<drained::DrainedChecker>::default(),
        Box::<log::LogChecker>::default(),
        Box::<acknowledged::AcknowledgedChecker>::default(),
        Box::<linear::LinearChecker>::default(),
        Box::<explained::ExplainedChecker>::default(),
        Box::<judged::JudgedChecker>::default(),
        Box::<insists::InsistsChecker>::default(),
        Box::<record::RecordChecker>::default(),
    ]
}

/// Those that need to know what holders have, and apply if all instances are held.
pub fn of_services() -> Vec<Box<dyn Checker>> {
    vec![
        Box::<holders::HoldersChecker>::default(),
        Box::<released::ReleasedChecker>::default(),
        Box::<started::StartedChecker>::default(),
        Box::<failed::FailedServiceChecker>::default(),
        Box::<dependencies::DependenciesChecker>::default(),
        Box::<power::PowerChecker>::default(),
        Box::<strays::StraysChecker>::default(),
        Box::<tenants::TenantsChecker>::default(),
    ]
}

/// One more for storage that a fenced node can reach again.
pub fn of_proofs() -> Box<dyn Checker> {
    Box::<fenced::FencedChecker>::default()
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// When, in µs.
    pub at: u64,
    pub checker: &'static str,
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.3} s, {}: {}", self.at as f64 / 1e6, self.checker, self.what)
    }
}

/// Maintains the reference state and passes each fact to every checker.
#[derive(Debug, Default)]
pub struct CheckerSet {
    pub scene: CheckContext,
    checkers: Vec<Box<dyn Checker>>,
    /// Where disks may be rolled back. It says when the others' premise, one history, is gone.
    pub forgotten: Option<ForgottenChecker>,
    /// What was found; the first is the cause, the others may be its consequences.
    pub violations: Vec<Violation>,
}

impl CheckerSet {
    pub fn new(checkers: Vec<Box<dyn Checker>>) -> Self {
        CheckerSet { checkers, ..CheckerSet::default() }
    }

    pub fn hear(&mut self, now: u64, fact: &Fact) {
        self.scene.now = now;
        self.scene.truth.take(now, fact);
        self.scene.applied = None;
        let history = self.forgotten.as_mut().map(|it| it.follow(&self.scene.state, fact));
        let is_followed = history != Some(HistoryEffect::Ignored);
        if let Some(HistoryEffect::Other(state)) = history {
            self.scene.state = *state;
            self.checkers.iter_mut().for_each(|checker| checker.forget_history());
        }
        match fact {
            _ if !is_followed => {}
            Fact::Applied { index, proposal, .. } if *index > self.scene.state.applied => {
                let applied = self.scene.state.apply(*index, proposal);
                self.scene.events.clear();
                self.scene.applied = Some(applied.map(|applied| self.scene.events = applied.events));
            }
            Fact::Installed { state, .. } if state.applied > self.scene.state.applied => {
                self.scene.state = ClusterState::clone(state);
            }
            _ => {}
        }
        if let Some((old, new)) = self.scene.renamed(fact) {
            self.scene.sometimes("a node is renamed");
            self.scene.truth.rename(old, new);
        }
        self.ask(now, Some(fact), |checker, context| checker.see(context, fact));
    }

    fn ask(
        &mut self,
        at: u64,
        fact: Option<&Fact>,
        ask: impl Fn(&mut dyn Checker, &CheckContext) -> Result<(), String>,
    ) {
        if let Some(forgotten) = &mut self.forgotten
            && let Err(what) = ask(forgotten, &self.scene)
        {
            self.violations.push(Violation { at, checker: forgotten.name(), what });
        }
        for checker in &mut self.checkers {
            if let Err(what) = ask(checker.as_mut(), &self.scene)
                && !self.forgotten.as_mut().is_some_and(|it| it.excuses(checker.name(), fact))
            {
                self.violations.push(Violation { at, checker: checker.name(), what });
            }
        }
    }

    /// A heartbeat of a node has reached a member: too many to be facts.
    pub fn heard(&mut self, now: u64, node: &NodeId, member: MemberId) {
        self.scene.truth.heard(now, node, member);
    }

    /// A command is on its way to a device, or is no longer.
    pub fn under_way(&mut self, command: &DeviceCommand, change: i64) {
        self.scene.truth.under_way(command, change);
    }

    pub fn end(&mut self, now: u64) {
        self.scene.now = now;
        self.ask(now, None, |checker, context| checker.end(context));
    }

    /// Something that no checker looks for, such as a panic.
    pub fn accuse(&mut self, now: u64, checker: &'static str, what: String) {
        self.violations.push(Violation { at: now, checker, what });
    }

    /// How often each interesting thing was reached.
    pub fn sometimes(&self) -> BTreeMap<&'static str, u64> {
        self.scene.sometimes.borrow().clone()
    }
}

fn rename_key<T>(map: &mut BTreeMap<NodeId, T>, old: &NodeId, new: &NodeId) {
    let value = map.remove(old);
    map.remove(new);
    map.extend(value.map(|value| (new.clone(), value)));
}

fn rename_member(set: &mut BTreeSet<NodeId>, old: &NodeId, new: &NodeId) {
    let member = set.take(old);
    set.remove(new);
    set.extend(member.map(|_| new.clone()));
}

/// A proposal as it was at the same place in the log of another member.
type Entries = BTreeMap<LogIndex, Arc<Proposal>>;
