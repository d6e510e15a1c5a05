//! Our own types for everything that is stored or sent.
//!
//! Why it exists: openraft's structs may change with any release, which must not affect the disk or wire format. So this file converts
//! every openraft value field by field, in both directions.
//! What it never does: I/O.

use openraft::EntryPayload;
use openraft::impls::OneshotResponder;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::type_config::alias::{
    EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf, WatchReceiverOf,
};
use policies::{Applied, MemberId, Proposal, Rejected};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

openraft::declare_raft_types!(
    /// The types that openraft works with.
    pub(crate) Types:
        D = Proposed,
        R = ApplyReply,
        NodeId = u64,
        Node = MemberAddress,
        Responder<T> = OneshotResponder<Self, T>,
);

pub(crate) type Entry = EntryOf<Types>;
pub(crate) type RaftLogId = LogIdOf<Types>;
pub(crate) type RaftVote = VoteOf<Types>;
pub(crate) type Membership = openraft::Membership<u64, MemberAddress>;
pub(crate) type StoredMembership = StoredMembershipOf<Types>;
pub(crate) type Metrics = openraft::RaftMetrics<Types>;
/// An encoded state. openraft and the disk's writer share it, because it can have tens of megabytes.
pub(crate) type SnapshotData = Arc<Vec<u8>>;
pub(crate) type SnapshotMeta = SnapshotMetaOf<Types>;
pub(crate) type Snapshot = SnapshotOf<Types, SnapshotData>;

/// Gives openraft's receiver of metrics a `Debug`.
pub(crate) struct MetricsWatch(pub(crate) WatchReceiverOf<Types, Metrics>);

impl fmt::Debug for MetricsWatch {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("MetricsWatch")
    }
}

/// A proposal with the `Display` that openraft wants for its log lines.
#[derive(Clone, Debug)]
pub(crate) struct Proposed(pub(crate) Proposal);

impl fmt::Display for Proposed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a proposal")
    }
}

/// The result of applying an entry; `None` for openraft's own entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ApplyReply(pub(crate) Option<Result<Applied, Rejected>>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberAddress {
    /// `host:port` of the traffic between members.
    pub(crate) peer: String,
    /// `host:port` of its HTTPS API.
    pub(crate) api: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The member's id. It is never reused for another store.
    pub id: MemberId,
    /// `host:port` of the traffic between members.
    pub address: String,
    /// `host:port` of its HTTPS API.
    pub api: String,
    /// Whether it votes. A learner only receives the log.
    pub voter: bool,
}

impl Member {
    pub(crate) fn to_address(&self) -> MemberAddress {
        MemberAddress { peer: self.address.clone(), api: self.api.clone() }
    }
}

/// A position in the log together with the leadership that wrote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LogId {
    pub(crate) term: u64,
    pub(crate) member: u64,
    pub(crate) index: u64,
}

/// A vote. Ordered by term, then member, then committed, as openraft orders it with `leader_id_adv`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Vote {
    pub(crate) term: u64,
    pub(crate) member: u64,
    /// Whether a quorum granted this vote. If so, `member` is or was the leader.
    pub(crate) committed: bool,
}

/// The voters (two sets during a membership change) and every member's address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredMembers {
    pub(crate) voters: Vec<BTreeSet<u64>>,
    pub(crate) addresses: BTreeMap<u64, MemberAddress>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogEntry {
    pub(crate) id: LogId,
    pub(crate) content: EntryContent,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum EntryContent {
    /// A new leader's empty first entry.
    Blank,
    Proposal(Proposal),
    Members(StoredMembers),
}

/// What a snapshot covers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotHead {
    pub(crate) last: Option<LogId>,
    pub(crate) members_at: Option<LogId>,
    pub(crate) members: StoredMembers,
    /// Only openraft 0.9 has a use for it.
    pub(crate) id: String,
}

impl From<RaftLogId> for LogId {
    fn from(id: RaftLogId) -> Self {
        LogId { term: id.leader_id.term, member: id.leader_id.node_id, index: id.index }
    }
}

impl From<LogId> for RaftLogId {
    fn from(id: LogId) -> Self {
        RaftLogId::new(LeaderId { term: id.term, node_id: id.member }, id.index)
    }
}

impl From<RaftVote> for Vote {
    fn from(vote: RaftVote) -> Self {
        Vote { term: vote.leader_id.term, member: vote.leader_id.node_id, committed: vote.committed }
    }
}

impl From<Vote> for RaftVote {
    fn from(vote: Vote) -> Self {
        match vote.committed {
            true => RaftVote::new_committed(vote.term, vote.member),
            false => RaftVote::new(vote.term, vote.member),
        }
    }
}

impl From<&Membership> for StoredMembers {
    fn from(membership: &Membership) -> Self {
        let addresses = membership.nodes().map(|(&id, address)| (id, address.clone())).collect();
        StoredMembers { voters: membership.get_joint_config().clone(), addresses }
    }
}

impl From<StoredMembers> for Membership {
    fn from(StoredMembers { voters, mut addresses }: StoredMembers) -> Self {
        // A voter without an address is all that `new` refuses.
        for &voter in voters.iter().flatten() {
            addresses.entry(voter).or_default();
        }
        Membership::new(voters, addresses).unwrap_or_default()
    }
}

impl From<&Entry> for LogEntry {
    fn from(entry: &Entry) -> Self {
        let content = match &entry.payload {
            EntryPayload::Blank => EntryContent::Blank,
            EntryPayload::Normal(Proposed(proposal)) => EntryContent::Proposal(proposal.clone()),
            EntryPayload::Membership(membership) => EntryContent::Members(membership.into()),
        };
        LogEntry { id: entry.log_id.into(), content }
    }
}

impl From<LogEntry> for Entry {
    fn from(entry: LogEntry) -> Self {
        let payload = match entry.content {
            EntryContent::Blank => EntryPayload::Blank,
            EntryContent::Proposal(proposal) => EntryPayload::Normal(Proposed(proposal)),
            EntryContent::Members(members) => EntryPayload::Membership(members.into()),
        };
        Entry { log_id: entry.id.into(), payload }
    }
}

impl From<&SnapshotMeta> for SnapshotHead {
    fn from(meta: &SnapshotMeta) -> Self {
        let last = meta.last_log_id.map(LogId::from);
        let name = |last: LogId| format!("T{}-N{}-{}", last.term, last.member, last.index);
        SnapshotHead {
            last,
            members_at: meta.last_membership.log_id().map(LogId::from),
            members: meta.last_membership.membership().into(),
            id: last.map_or_else(|| "empty".to_owned(), name),
        }
    }
}

impl From<SnapshotHead> for SnapshotMeta {
    fn from(head: SnapshotHead) -> Self {
        let members_at = head.members_at.map(RaftLogId::from);
        SnapshotMeta {
            last_log_id: head.last.map(RaftLogId::from),
            last_membership: StoredMembership::new(members_at, head.members.into()),
        }
    }
}
