//! Filters vote requests before they reach openraft.
//!
//! Why it exists: a lease depends on two promises that this module enforces, whatever openraft does. First, a restarted process has
//! forgotten its last contact with the leader, so it refuses to vote for the duration of `election_max`, unless its store is fresh. Second,
//! a leader that issued a lease refuses to vote until that lease expires. To a refused candidate, this member appears unreachable.
//! What it never does: block anything but vote requests.

use crate::base::types::Vote;
use crate::safety::lease::LeaderLease;
use parking_lot::{Mutex, MutexGuard};
use policies::{Millis, Mono};
use std::collections::BTreeSet;

/// The filter for vote requests, and the leader's lease that it protects.
#[derive(Debug)]
pub(crate) struct VoteGate {
    lease: Mutex<LeaderLease>,
    opens_at: Mono,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum VoteBlocked {
    #[error("this member has just started and cannot vote for another {0}")]
    JustStarted(Millis),
    #[error("this member's leader lease is valid for another {0}")]
    LeaseActive(Millis),
}

impl VoteGate {
    /// A gate that opens `election_max` after `now`, or at once if the store is fresh.
    pub(crate) fn new(fresh: bool, now: Mono, election_max: Millis) -> VoteGate {
        let opens_at = if fresh { Mono(0) } else { now + election_max };
        VoteGate { lease: Mutex::default(), opens_at }
    }

    fn lease(&self) -> MutexGuard<'_, LeaderLease> {
        self.lease.lock()
    }

    pub(crate) fn admit(&self, now: Mono, candidate: Vote) -> Result<PendingVote<'_>, VoteBlocked> {
        if now < self.opens_at {
            return Err(VoteBlocked::JustStarted(self.opens_at.since(now)));
        }
        self.lease().vote_begins(now).map_err(|runs| VoteBlocked::LeaseActive(runs.left))?;
        Ok(PendingVote { gate: self, granted: Some(candidate) })
    }

    /// See [`LeaderLease::acknowledge`].
    pub(crate) fn acknowledge(&self, vote: Vote, voter: u64, sent: Mono) {
        self.lease().acknowledge(vote, voter, sent);
    }

    /// See [`LeaderLease::extend`].
    pub(crate) fn extend_lease(&self, vote: Vote, voter: u64, end: Mono) {
        self.lease().extend(vote, voter, end);
    }

    /// See [`LeaderLease::acknowledged`].
    pub(crate) fn acknowledged(&self, member: u64) -> Option<Mono> {
        self.lease().acknowledged(member)
    }

    /// See [`LeaderLease::issue`].
    pub(crate) fn issue_lease(
        &self,
        vote: Vote,
        me: u64,
        voters: &[BTreeSet<u64>],
        now: Mono,
        election_min: Millis,
    ) -> Option<Mono> {
        self.lease().issue(vote, me, voters, now, election_min)
    }

    /// See [`LeaderLease::promised`].
    pub(crate) fn promised(&self) -> Mono {
        self.lease().promised()
    }
}

/// A vote request that openraft is processing. If dropped without [`PendingVote::refused`], it counts as granted.
#[derive(Debug)]
pub(crate) struct PendingVote<'a> {
    gate: &'a VoteGate,
    granted: Option<Vote>,
}

impl PendingVote<'_> {
    /// Records that openraft definitely did not grant the vote.
    pub(crate) fn refused(mut self) {
        self.granted = None;
    }
}

impl Drop for PendingVote<'_> {
    fn drop(&mut self) {
        self.gate.lease().vote_done(self.granted);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: Millis = Millis(600);
    const CANDIDATE: Vote = Vote { term: 4, member: 2, committed: false };

    #[test]
    fn a_restarted_process_votes_only_after_the_longest_election_time() {
        let gate = VoteGate::new(false, Mono(1000), MAX);
        assert_eq!(gate.admit(Mono(1599), CANDIDATE).unwrap_err(), VoteBlocked::JustStarted(Millis(1)));
        assert!(gate.admit(Mono(1600), CANDIDATE).is_ok());
        assert!(
            VoteGate::new(true, Mono(1000), MAX).admit(Mono(1000), CANDIDATE).is_ok(),
            "nothing to remember"
        );
    }

    #[test]
    fn a_vote_whose_answer_is_lost_counts_as_given() {
        let gate = VoteGate::new(true, Mono(0), MAX);
        let (mine, voters) = (Vote { term: 3, member: 1, committed: true }, [BTreeSet::from([1])]);
        gate.admit(Mono(10), CANDIDATE).unwrap().refused();
        assert!(gate.issue_lease(mine, 1, &voters, Mono(11), Millis(300)).is_some());
        drop(gate.admit(Mono(1000), CANDIDATE).unwrap());
        assert_eq!(gate.issue_lease(mine, 1, &voters, Mono(1001), Millis(300)), None);
    }
}
