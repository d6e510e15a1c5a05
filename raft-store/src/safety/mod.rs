//! Rules that Raft alone does not give: the leader's lease, and the detection of rolled-back and cloned members.

pub(crate) mod connectivity;
pub(crate) mod lease;
pub(crate) mod renewals;
pub(crate) mod rollback;
pub(crate) mod succession;
pub(crate) mod vote_gate;
