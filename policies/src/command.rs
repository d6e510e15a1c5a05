//! Entries of the replicated log: the only thing that changes state. Applied in `apply.rs`.

mod rejected;

pub use rejected::Rejected;

use crate::access::AccessChange;
use crate::applies::Applies;
use crate::plan::{Decision, Evidence, Phase, Verdict};
use crate::policy::{
    Acting, Backups, BadPolicy, Brakes, Detection, Fencing, LocalDisks, Policy, Services, Spares, Takeover,
};
use crate::values::Values;
use crate::waiting::Waiting;
use crate::webhook::WebhookChange;
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use vocabulary::words::*;
use vocabulary::{
    Action, Capabilities, DiskReport, FenceDevice, HolderStatus, Instance, Level, Node, Outcome, Provider,
    Wiring,
};

/// One entry of the replicated log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// Stamped by whoever proposed it; `apply` never asks for the time.
    pub at: Wall,
    /// Who wants it: `admin`, `token/prometheus`, `member/m1`.
    pub by: String,
    pub command: Command,
}

/// A document of `hactl apply -f`: everything in it is taken, or nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Documents {
    /// `[[provider]]`
    #[serde(default, rename = "provider", skip_serializing_if = "Vec::is_empty")]
    pub providers: Vec<Provider>,
    /// `[[node]]`
    #[serde(default, rename = "node", skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<Node>,
    /// `[[instance]]`
    #[serde(default, rename = "instance", skip_serializing_if = "Vec::is_empty")]
    pub instances: Vec<Instance>,
    /// `[[policy]]`
    #[serde(default, rename = "policy", skip_serializing_if = "Vec::is_empty")]
    pub policies: Vec<PolicyDocument>,
}

/// A named policy in a document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "PolicyTable", into = "PolicyTable")]
pub struct PolicyDocument {
    pub name: PolicyId,
    pub policy: Policy,
}

/// A policy as it is written: its name beside its sections. (Serde cannot refuse unknown keys beside a flattened field.)
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct PolicyTable {
    name: PolicyId,
    #[serde(default, skip_serializing_if = "Applies::is_empty")]
    applies: Applies,
    detection: Detection,
    fencing: Fencing,
    takeover: Takeover,
    brakes: Brakes,
    #[serde(default)]
    spares: Spares,
    #[serde(default)]
    acting: Acting,
    #[serde(default, skip_serializing_if = "Backups::is_default")]
    backups: Backups,
    #[serde(default, skip_serializing_if = "LocalDisks::is_unset")]
    disks: LocalDisks,
    #[serde(default, skip_serializing_if = "Services::is_default")]
    services: Services,
}

impl From<PolicyTable> for PolicyDocument {
    fn from(table: PolicyTable) -> Self {
        let PolicyTable {
            name,
            applies,
            detection,
            fencing,
            takeover,
            brakes,
            spares,
            acting,
            backups,
            disks,
            services,
        } = table;
        let policy = Policy {
            applies,
            detection,
            fencing,
            takeover,
            brakes,
            spares,
            acting,
            backups,
            disks,
            services,
        };
        PolicyDocument { name, policy }
    }
}

impl From<PolicyDocument> for PolicyTable {
    fn from(PolicyDocument { name, policy }: PolicyDocument) -> Self {
        let Policy {
            applies,
            detection,
            fencing,
            takeover,
            brakes,
            spares,
            acting,
            backups,
            disks,
            services,
        } = policy;
        PolicyTable {
            name,
            applies,
            detection,
            fencing,
            takeover,
            brakes,
            spares,
            acting,
            backups,
            disks,
            services,
        }
    }
}

/// What can be wanted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// An operator's remark, kept in the history.
    Note {
        text: String,
    },
    /// `hactl apply`: describe providers, nodes, instances, policies. All or nothing.
    Describe(Box<Documents>),
    /// The same for documents that need several entries. Nothing is in force before the `last`.
    Piece {
        /// The entry of the piece before it. `None` drops what is staged and begins again.
        after: Option<LogIndex>,
        documents: Arc<Documents>,
        last: bool,
    },
    /// `hactl policy set`.
    SetPolicy {
        /// Which policy; created if new.
        name: PolicyId,
        policy: Box<Policy>,
        /// Compare-and-set: the index of the version that was changed.
        check: Option<LogIndex>,
        #[serde(default)]
        reason: String,
    },
    /// `hactl policy delete`.
    DeletePolicy {
        name: PolicyId,
        /// Compare-and-set: the index of the version that was read.
        check: Option<LogIndex>,
        reason: String,
    },
    /// `hactl node delete` and its like: take something out of the inventory.
    Delete {
        what: Object,
        reason: String,
    },
    /// An order that takes cover away, given all the same (`--force`).
    Forced {
        /// The order; not every command can be one.
        order: Box<Command>,
        /// What it leaves without cover, as whoever gave it was told.
        gaps: Vec<String>,
    },
    /// Change where notices go, or record which alerts are firing.
    Webhook(WebhookChange),
    /// Let the cluster act by itself.
    Arm {
        reason: String,
    },
    /// Let the cluster watch and judge, but begin nothing by itself.
    Disarm {
        reason: String,
        /// When it is armed again by itself.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        until: Option<Wall>,
    },
    /// No new instance for this node.
    Cordon {
        node: NodeId,
        /// True to cordon, false to lift it.
        on: bool,
    },
    /// Hands off this node, or hands on again.
    Maintain {
        node: NodeId,
        /// The reason; `None` ends the maintenance.
        reason: Option<String>,
        /// When it ends by itself.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        until: Option<Wall>,
    },
    /// Record that the node's instance is off on purpose, or is starting. Switches nothing.
    Pause {
        node: NodeId,
        pause: Pause,
        reason: String,
        until: Option<Wall>,
    },
    /// Stop an instance. It stays stopped, wherever it is moved, until it is started.
    Stop {
        instance: InstanceId,
        reason: String,
    },
    Start {
        instance: InstanceId,
        reason: String,
    },
    /// Give a node another name.
    Rename {
        node: NodeId,
        /// Its description under the new name.
        to: Box<Node>,
        reason: String,
    },
    /// An operator has done by hand what this failing step of the failover is for.
    ConfirmStep {
        plan: PlanId,
        token: LogIndex,
        reason: String,
    },
    /// End a failover that is past the point of no return (`abort.rs`).
    Abort {
        plan: PlanId,
        reason: String,
    },
    /// Move an instance after a fence of its node, whatever the node's health.
    Evacuate {
        instance: InstanceId,
        reason: String,
    },
    /// Cordon a node and move its instance politely: its system is asked to shut down, and the node is fenced once it is
    /// off or its time is over.
    Drain {
        node: NodeId,
        reason: String,
        /// How long its system has to shut down.
        shutdown: Millis,
    },
    /// Move an instance as a drain does, without the cordon. A held instance is stopped by its holder, and its node stays on.
    Move {
        instance: InstanceId,
        /// `None`: the best spare.
        to: Option<NodeId>,
        reason: String,
    },
    /// Fence a node, whatever its health. If it carries an instance, a failover follows.
    Fence {
        node: NodeId,
        reason: String,
    },
    /// An operator vouches that a node that is being fenced is off: replaces the power proof, not the isolation.
    ConfirmOff {
        node: NodeId,
        /// How they know.
        reason: String,
    },
    /// Call a failover off; only before anything was done (R6).
    Cancel {
        plan: PlanId,
        reason: String,
    },
    /// Let a decided failover begin that waits for a human ([`crate::Mode::Approval`]).
    Approve {
        /// The instance that is to move.
        instance: InstanceId,
        reason: String,
    },
    /// Let a quarantined node become a spare again, once every older command against it has drained.
    Release {
        node: NodeId,
        reason: String,
    },
    /// Do something to a node by hand, once. The order is its own intent (R1): its log index is the token.
    ByHand {
        node: NodeId,
        hand: Hand,
        reason: String,
    },
    /// Keep what is on an instance's volumes now, each as a snapshot, once. Each volume is an operation.
    Backup {
        instance: InstanceId,
        reason: String,
    },
    /// Move an instance to a spare as with `Evacuate`, and put its volumes back to a backup on the way.
    Restore {
        instance: InstanceId,
        backup: BackupId,
        /// Its own node takes the place of the spare.
        #[serde(default)]
        in_place: bool,
        reason: String,
    },
    /// Switch a quarantined node on, so that one host can read its old disk (`old_disk.rs`).
    OfferDisk {
        node: NodeId,
        to: IpAddr,
        reason: String,
    },
    /// Compare an instance's local disk with its copy (`disk_check.rs`).
    VerifyDisk {
        instance: InstanceId,
        repair: bool,
        reason: String,
    },
    /// What the guard of a node's local disk sees (`disk_copy.rs`).
    Disk {
        node: NodeId,
        report: DiskReport,
    },
    /// Switch a free spare on, wait until it answers, and switch it off.
    Drill {
        node: NodeId,
        reason: String,
    },
    /// Take an order back that has not begun.
    Withdraw {
        request: Request,
        reason: String,
    },
    /// The state may be out of date: disarm, and do nothing until an operator arms again (`verify.rs`).
    Distrust {
        reason: String,
    },
    /// Correct such a state: the instance runs on this node.
    Adopt {
        instance: InstanceId,
        node: NodeId,
        /// What the node's agent reports; 0 if it knows none.
        epoch: Epoch,
        reason: String,
    },
    /// Once this member has left the cluster, its certificate counts for nothing.
    Retire {
        member: MemberId,
    },
    /// Change who may use the API.
    Access(AccessChange),
    /// A new leader begins; its log index is the leadership epoch (R10).
    TookOver {
        member: MemberId,
        /// Which life of it.
        boot: BootId,
    },
    /// What a leader decides. Applied only if that leadership is still the newest.
    Lead {
        leader: LeaderEpoch,
        step: Step,
    },
}

/// Why an instance is not running although nothing has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Pause {
    ShutDown,
    /// The leader ends it when the node is up.
    Starting,
}

/// An order that may have to wait.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    Evacuate(InstanceId),
    Move(InstanceId),
    Drain(NodeId),
    Fence(NodeId),
    Release(NodeId),
}

impl Request {
    /// Its verb and its object, as operators type them.
    pub fn words(&self) -> (&'static str, &str) {
        match self {
            Request::Evacuate(name) => ("evacuate", name.as_str()),
            Request::Move(name) => ("move", name.as_str()),
            Request::Drain(name) => ("drain", name.as_str()),
            Request::Fence(name) => ("fence", name.as_str()),
            Request::Release(name) => ("release", name.as_str()),
        }
    }
}

impl std::fmt::Display for Request {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (verb, name) = self.words();
        write!(f, "{verb} {name}")
    }
}

/// What an operator can do to a node by hand, through its first fencing level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Hand {
    /// Switch it on.
    PowerOn,
    /// Switch it off, and see it off.
    PowerOff,
    /// Make its kernel dump and die.
    Interrupt,
    /// Ask its system to shut down, and see it off.
    ShutDown,
}

impl Hand {
    /// The same as what is carried out.
    pub fn action(self, node: &NodeId) -> Action {
        let node = node.clone();
        match self {
            Hand::PowerOn => Action::PowerOn { node },
            Hand::PowerOff => Action::PowerOff { node, level: 0 },
            Hand::ShutDown => Action::ShutDown { node },
            Hand::Interrupt => Action::Interrupt { node },
        }
    }
}

/// Something in the inventory, by its name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Object {
    Node(NodeId),
    Instance(InstanceId),
    Provider(ProviderId),
}

impl std::fmt::Display for Object {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Object::Node(name) => write!(f, "node/{name}"),
            Object::Instance(name) => write!(f, "instance/{name}"),
            Object::Provider(name) => write!(f, "provider/{name}"),
        }
    }
}

/// What only a leader may put into the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// Every member supports this level: later entries are applied by its rules.
    Raise {
        level: Level,
    },
    /// Steps that each have a [`Step::topic`], in one entry. All are applied, or none.
    Batch(Vec<Step>),
    /// The cluster's belief about a node has changed.
    Judge {
        node: NodeId,
        verdict: Verdict,
        evidence: Evidence,
    },
    /// A failed node is not acted on, and why: a committed refusal.
    Withhold {
        node: NodeId,
        why: Waiting,
    },
    /// Make a plan: reserves the spare (R7).
    Begin(Box<Decision>),
    /// Make a plan for an instance whose takeover failed: fence the spare that was given up, go on with another (R4).
    Replace {
        /// The plan that is given up.
        plan: PlanId,
        /// The new choice; its `from` is the old plan's spare.
        decision: Box<Decision>,
    },
    /// An operation is about to be carried out (R1). Its log index is the token of the effect.
    Operate {
        owner: Owner,
        action: Action,
    },
    /// How an operation ended.
    Resolve {
        token: LogIndex,
        outcome: Outcome,
    },
    /// The proof is complete: the instance now belongs to the spare, under a new epoch.
    Place {
        plan: PlanId,
        /// How long power has been tried, on the leader's clock.
        tried: Millis,
    },
    /// The service was seen on the spare.
    Finish {
        plan: PlanId,
        seen: String,
    },
    /// The spare has the volumes and addresses, but the service does not start. Another spare would do no better.
    Fail {
        plan: PlanId,
        why: String,
    },
    /// A holder's report differs from its last.
    Holder {
        node: NodeId,
        /// See [`vocabulary::HolderReport::seen`].
        seen: LogIndex,
        status: Box<HolderStatus>,
    },
    HolderSilent {
        node: NodeId,
    },
    /// The `probe.http` of a node with an agent has begun or ceased to fail.
    HttpProbed {
        node: NodeId,
        answers: bool,
    },
    /// The plan needs a human, or does no longer (`None`).
    Stick {
        plan: PlanId,
        /// The exact missing thing.
        why: Option<String>,
    },
    /// The time is over for which an operator disarmed the cluster (`None`) or put a node into maintenance, or that the
    /// node's instance has to start.
    Lapse {
        node: Option<NodeId>,
    },
    /// An order that would cut power has waited for too long.
    Expire {
        request: Request,
    },
    /// These operations can no longer take effect.
    Finalize {
        tokens: Vec<LogIndex>,
    },
    /// A node that was [`Pause::Starting`] is up.
    Started {
        node: NodeId,
    },
    /// A released node has drained, and was cleaned if it is a cloud's: it is a spare again.
    Cleaned {
        node: NodeId,
    },
    /// A drill goes on. Where that switches power, its log index is the token of the effect.
    Drill {
        node: NodeId,
        step: DrillStep,
    },
    /// The agent of a node found other hardware than is recorded.
    Discover {
        node: NodeId,
        found: Box<Capabilities>,
    },
    /// What the outlets of this fencing level, described as `device`, read while the node was heard.
    Wired {
        node: NodeId,
        level: usize,
        device: Box<FenceDevice>,
        wiring: Wiring,
    },
    // How level 1 writes `Operate` (`level.rs`).
    Intend {
        plan: PlanId,
        action: Action,
    },
    Keep {
        instance: InstanceId,
        action: Action,
    },
    CutAgain {
        node: NodeId,
    },
    Claim {
        node: NodeId,
    },
    Clean {
        node: NodeId,
    },
}

/// What an operation is done for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Owner {
    Failover(PlanId),
    Node(NodeId),
    /// A backup of this instance; the action names which.
    Backup(InstanceId),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DrillStep {
    /// This policy orders one.
    Schedule(PolicyId),
    SwitchOn,
    SwitchOff(DrillResult),
    End(DrillResult),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DrillResult {
    Passed(String),
    Failed(String),
    /// Says nothing about the spare.
    Aborted(String),
}

impl Command {
    /// The command itself, without the force behind it.
    pub fn unforced(&self) -> &Command {
        if let Command::Forced { order, .. } = self { order } else { self }
    }

    /// True for orders that may take cover away.
    pub(crate) fn can_be_forced(&self) -> bool {
        match self {
            Command::Describe(_)
            | Command::Piece { .. }
            | Command::SetPolicy { .. }
            | Command::DeletePolicy { .. }
            | Command::Delete { .. }
            | Command::Cordon { .. }
            | Command::Drain { .. }
            | Command::Maintain { .. } => true,
            Command::Note { .. }
            | Command::Forced { .. }
            | Command::Arm { .. }
            | Command::Disarm { .. }
            | Command::Pause { .. }
            | Command::Stop { .. }
            | Command::Start { .. }
            | Command::Rename { .. }
            | Command::ConfirmStep { .. }
            | Command::Abort { .. }
            | Command::Evacuate { .. }
            | Command::Move { .. }
            | Command::Fence { .. }
            | Command::ConfirmOff { .. }
            | Command::Cancel { .. }
            | Command::Approve { .. }
            | Command::Release { .. }
            | Command::ByHand { .. }
            | Command::Drill { .. }
            | Command::Withdraw { .. }
            | Command::Distrust { .. }
            | Command::Adopt { .. }
            | Command::Access(_)
            | Command::Retire { .. }
            | Command::Backup { .. }
            | Command::Restore { .. }
            | Command::OfferDisk { .. }
            | Command::VerifyDisk { .. }
            | Command::Disk { .. }
            | Command::Webhook(_)
            | Command::TookOver { .. }
            | Command::Lead { .. } => false,
        }
    }
}

/// What a step records about a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    Verdict,
    Refusal,
    Hardware,
    Holder,
    Http,
}

impl Step {
    /// `Some` for steps that only record something about a node. There can be one for every node at once, so they may share an entry.
    pub fn topic(&self) -> Option<(Topic, &NodeId)> {
        #[expect(clippy::wildcard_enum_match_arm, reason = "an entry of its own is right for any step")]
        match self {
            Step::Judge { node, .. } => Some((Topic::Verdict, node)),
            Step::Withhold { node, .. } => Some((Topic::Refusal, node)),
            Step::Discover { node, .. } => Some((Topic::Hardware, node)),
            Step::Holder { node, .. } | Step::HolderSilent { node } => Some((Topic::Holder, node)),
            Step::HttpProbed { node, .. } => Some((Topic::Http, node)),
            _ => None,
        }
    }

    /// The steps of a batch, or this step alone.
    pub fn each(&self) -> &[Step] {
        if let Step::Batch(steps) = self { steps } else { std::slice::from_ref(self) }
    }
}

/// What an applied command did.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// For the history and for people, oldest first.
    pub events: Vec<Event>,
}

/// One line of history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The entry that caused it.
    pub index: LogIndex,
    /// When, by the stamp of the entry.
    pub at: Wall,
    /// Nodes, instances and failovers that it is about, as `node/n1`, `instance/web`, `failover/f12`.
    pub about: Vec<String>,
    pub text: String,
    /// What happened, for programs (`docs/events.md`). Empty if release f055d52 recorded it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub code: String,
    /// What belongs to the code. It tells a tenant nothing that the text, its instances and its failovers do not.
    #[serde(default, skip_serializing_if = "Values::is_empty")]
    pub values: Values,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_section_of_a_policy_is_refused() {
        let good = format!("[[policy]]\nname = \"mine\"\n{}", include_str!("../presets/quick.toml"))
            .replace("\n[", "\n[policy.")
            .replace("[policy.[policy]]", "[[policy]]");
        let documents: Documents = toml::from_str(&good).unwrap();
        assert_eq!(toml::from_str::<Documents>(&toml::to_string(&documents).unwrap()), Ok(documents));
        assert!(toml::from_str::<Documents>(&good.replace("[policy.brakes]", "[policy.breaks]")).is_err());
        assert!(toml::from_str::<Documents>(&format!("{good}\n[policy.more]\nx = 1\n")).is_err());
    }
}
