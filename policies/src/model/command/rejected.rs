//! Why `apply` refuses a command.

use super::*;

/// Why a command changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Rejected {
    /// No object has this name.
    #[error("there is no {what}")]
    NotThere {
        /// Kind and name.
        what: String,
    },
    /// The policy contradicts itself.
    #[error("policy {name}: {why}")]
    BadPolicy { name: PolicyId, why: BadPolicy },
    /// Compare-and-set found another version.
    #[error(
        "policy {name} has changed since you read it (expected version {expected}, found {found}); read it again"
    )]
    PolicyChanged {
        name: PolicyId,
        expected: LogIndex,
        /// The current version.
        found: LogIndex,
    },
    /// Two policies apply to one instance, and neither is more specific.
    #[error(
        "policies {first} and {second} both match instance {instance}, and neither is more specific; set `policy` in the instance, or add a label or tenant to [applies] in one of them"
    )]
    Ambiguous { instance: InstanceId, first: PolicyId, second: PolicyId },
    /// Two objects claim the same thing.
    #[error("{what} is claimed by both {first} and {second}")]
    Conflict { what: String, first: String, second: String },
    /// A configured object cannot change while something depends on it.
    #[error("cannot change {what}: {why}")]
    InUse { what: String, why: String },
    /// A limit of the replicated state would be exceeded.
    #[error("too many {what}: {now}, limit {max}")]
    TooMany { what: String, now: u64, max: u64 },
    /// The step comes from a former leader: its leadership epoch is not the newest (R10).
    #[error("the leader has changed (from {given} to {newest})")]
    OldLeadership { given: LeaderEpoch, newest: LeaderEpoch },
    /// One plan per instance, per node and per spare (R7).
    #[error("{what} is already part of failover {plan}; see `hactl failover show {plan}`")]
    PlanExists {
        /// The node or instance.
        what: String,
        plan: PlanId,
    },
    /// The node is not in the state that the decision assumed.
    #[error("{node} is {found}, not {wanted}")]
    WrongState { node: NodeId, found: String, wanted: String },
    /// The plan is not in the phase that the step belongs to.
    #[error("not possible while failover {plan} is in phase {phase}; see `hactl failover show {plan}`")]
    WrongPhase { plan: PlanId, phase: Phase },
    /// The step does not belong to this plan.
    #[error("`{action}` is not a step of failover {plan} in this phase")]
    NotAStep { plan: PlanId, action: String },
    /// The cancellation came after the failover's point of no return (R6).
    #[error("failover {plan} is past the point of no return: it began to stop or fence the node at {fence}")]
    PointOfNoReturn { plan: PlanId, fence: LogIndex },
    /// The proof that the old node is fenced is missing, and later steps need it (R3).
    #[error("failover {plan}: {missing}")]
    NotProven { plan: PlanId, missing: Waiting },
    /// The cluster is disarmed, and no operator ordered this.
    #[error("the cluster is disarmed")]
    NotArmed,
    /// By the proposer's clock, no operator's order of this kind has expired.
    #[error("the disarm or maintenance period is not set or has not expired")]
    NothingLapsed,
    /// An identical step is already recorded and has not ended.
    #[error("`{action}` is already in progress ({token}); wait for it to finish")]
    AlreadyIntended { action: String, token: LogIndex },
    #[error("{what}: {why}")]
    BadValue {
        what: String,
        /// What is wrong, and what would be right.
        why: String,
    },
    #[error("step {token} has already finished")]
    EndedAlready { token: LogIndex },
}
