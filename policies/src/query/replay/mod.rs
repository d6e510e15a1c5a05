//! Shows what another policy would have done. The flight records of all members are replayed twice: under the policies in force, and with a
//! candidate policy (docs/policies.md).
//!
//! Policy values are best chosen from real history. The replay has no detection logic of its own: observations, abstention, verdicts and
//! fencing limits use the production functions. It reports its assumptions in [`ReplayFence::assumed`] and [`Replay::notes`].
//!
//! Where the record is silent, the replay assumes:
//!
//! * A probe during a short silence got no reply, or the result of a later probe in that silence.
//! * After a real fence, the node stayed as last seen. After a fence that only the replay made, it has
//!   recovered once most members receive its heartbeats.
//! * While a member did not record, it saw nothing and the nodes were not silent.
//! * A node without an agent was not silent between two probes.

mod compare;
mod run_state;
mod simulation;
#[cfg(test)]
mod tests;
mod timeline;

use crate::detect::flight::FlightEntry;
use crate::model::Cause;
use crate::policy::Policy;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use vocabulary::*;

/// Maximum number of records per replay, at about 40 bytes each. 10,000 nodes with ten records per day and member give 9 M in 30 days.
pub const RECORDS_MAX: usize = 16_000_000;
/// Maximum number of members per replay.
pub const MEMBERS_MAX: usize = 15;

#[derive(Clone, Debug)]
pub struct ReplayParams {
    pub in_force: BTreeMap<PolicyId, Policy>,
    /// The name of the policy that the candidate would replace.
    pub name: PolicyId,
    pub candidate: Policy,
    /// Number of voters in the cluster. The majority is computed from this number, even if some voters have no records.
    pub voters: u32,
    /// Start of the reported period. Earlier records only build up state.
    pub since: Wall,
    /// Time from the fence until the service runs again, which is the cost of a false fence.
    pub failover_takes: Millis,
}

/// Why nothing can be replayed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadReplay {
    /// The policy to replace does not exist.
    #[error("there is no policy {0} for the candidate to replace; name one of: {1}")]
    NoSuchPolicy(PolicyId, String),
    #[error("more than {RECORDS_MAX} records; choose a shorter period")]
    TooManyRecords,
    #[error("cannot replay records from more than {MEMBERS_MAX} members")]
    TooManyMembers,
    /// Too few members have records to reach a verdict.
    #[error("too few members have records for a verdict: {recorded}, {needed} required")]
    TooFewMembers {
        /// Members that must see a node dead.
        needed: u32,
        /// Members that have records.
        recorded: u32,
    },
}

/// A fence that a policy would have begun.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayFence {
    pub node: NodeId,
    pub at: Wall,
    /// When the incident began.
    pub trouble_since: Wall,
    pub cause: Cause,
    /// The node was not probed at the time, and is assumed not to have replied.
    pub assumed: bool,
    /// The node was actually fenced in this incident.
    pub really: bool,
    /// Time from the fence until most members saw the node again. If set, the fence would have been false.
    pub back_after: Option<Millis>,
}

/// A fence that a fencing limit would have delayed or prevented.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockedFence {
    pub node: NodeId,
    pub at: Wall,
    /// The reason, as `hactl explain` prints it.
    pub why: String,
    /// True if the node was fenced later in the same incident.
    pub fenced_later: bool,
}

/// What one policy would have done.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Actions {
    /// The fences, in time order.
    pub fences: Vec<ReplayFence>,
    /// The fences that a fencing limit blocked, in time order.
    pub braked: Vec<BlockedFence>,
}

/// What would be different with the candidate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplayDifferenceKind {
    /// Only the candidate fences.
    Added,
    /// Only the policy in force fences.
    Avoided,
    /// Both policies fence, but the candidate fences later.
    Later,
    /// Both policies fence, but the candidate fences sooner.
    Sooner,
}

/// One incident of one node in which the candidate would have acted differently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayDifference {
    pub node: NodeId,
    /// When the incident began.
    pub trouble_since: Wall,
    pub difference: ReplayDifferenceKind,
    /// The fence of the policy in force.
    pub in_force: Option<ReplayFence>,
    pub candidate: Option<ReplayFence>,
    /// Milliseconds of downtime that the candidate adds; negative if it saves time. `None`: unknown.
    pub downtime_ms: Option<i64>,
}

/// How much of the time a member's record covers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordCoverage {
    pub member: MemberId,
    pub records: u64,
    /// Time of the member's first record.
    pub from: Wall,
    /// Time of the member's last record.
    pub until: Wall,
    /// Time between `from` and `until` for which the member has no records, because it was down or records were lost.
    pub blind: Millis,
    /// Time during which the member abstained.
    #[serde(rename = "doubted")]
    pub abstained: Millis,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replay {
    /// Which policy the candidate would replace.
    pub policy: PolicyId,
    pub since: Wall,
    pub until: Wall,
    /// What the members' records cover.
    pub members: Vec<RecordCoverage>,
    /// What the policies in force would have done.
    pub in_force: Actions,
    /// What would have been done with the candidate.
    pub candidate: Actions,
    /// The differences, in order.
    pub differences: Vec<ReplayDifference>,
    /// Total added downtime, over the differences for which it is known.
    pub downtime_ms: i64,
    /// The added downtime of each node.
    pub downtime_by_node_ms: BTreeMap<NodeId, i64>,
    /// The number of actual fences, and how many of them the replay of the current policy reproduces.
    pub really_fenced: (u32, u32),
    /// The limits of this replay.
    pub notes: Vec<String>,
}

impl Replay {
    pub fn differs(&self) -> bool {
        !self.differences.is_empty()
    }
}

/// Merges the records of several members by time, preserving the sequence of each member's records.
pub fn in_order<R: Iterator<Item = FlightEntry>>(
    members: impl IntoIterator<Item = (MemberId, R)>,
) -> impl Iterator<Item = (MemberId, FlightEntry)> {
    let mut members: Vec<_> =
        members.into_iter().map(|(member, records)| (member, records.peekable())).collect();
    std::iter::from_fn(move || {
        let mut first: Option<(Wall, usize)> = None;
        for (place, (_, records)) in members.iter_mut().enumerate() {
            let next = records.peek().map(|record| (record.at, place));
            first = [first, next].into_iter().flatten().min();
        }
        let (member, records) = members.get_mut(first?.1)?;
        Some((*member, records.next()?))
    })
}

/// Replays the records under the current policies and with the candidate. The records must be sorted by time ([`in_order`]).
///
/// # Errors
/// [`BadReplay`].
pub fn replay(
    params: &ReplayParams,
    records: impl IntoIterator<Item = (MemberId, FlightEntry)>,
) -> Result<Replay, BadReplay> {
    let Some(current) = params.in_force.get(&params.name) else {
        let names: Vec<&str> = params.in_force.keys().map(PolicyId::as_str).collect();
        return Err(BadReplay::NoSuchPolicy(params.name.clone(), names.join(", ")));
    };
    let timeline = timeline::Timeline::of(records)?;
    let recorded = u32::try_from(timeline.members.len()).unwrap_or(u32::MAX);
    let needed = params.candidate.detection.members_min.unwrap_or(params.voters / 2 + 1);
    if recorded < needed {
        return Err(BadReplay::TooFewMembers { needed, recorded });
    }
    let mut policies = params.in_force.clone();
    let in_force = simulation::play(&timeline, &policies, params);
    policies.insert(params.name.clone(), params.candidate.clone());
    let candidate = simulation::play(&timeline, &policies, params);
    Ok(compare::compare(params, current, &timeline, in_force, candidate))
}
