//! The leader's lease: the time until which no other member can be leader. A leader may act only under its lease (R5).
//!
//! Why it exists: a command may be sent to a device only while no other member can have become leader. openraft's own lease allows for
//! neither clock drift nor our early elections, so ours is computed from what our own network layer saw: the *send* time of the newest
//! heartbeat that each voter acknowledged.
//! What it never does: trust a clock of another machine, or openraft's own notion of being leader.
//!
//! Why it holds. A voter that accepted a heartbeat of this leadership refuses every vote request for `election_max` after it received
//! it (openraft 0.10.2 `Engine::handle_vote_req`, and `net/listen.rs` for the leader's own requests), does not campaign before
//! `election_max + election_min` (`Engine::election_deadline`), and after a restart of its process refuses votes for `election_max` again
//! ([`crate::safety::vote_gate`]). The leader also refuses to vote while a
//! lease that it issued lasts. Every electing quorum shares a voter with the quorum that acknowledged, so nobody is elected before the
//! send time plus `election_max`; the lease is the shorter `election_min`, minus an allowance for clock drift.
//! A voter may campaign sooner, but never within the `election_min` that we announced to it ([`crate::safety::succession`]).
//! A distant voter's answer leaves too little of that. So it is asked for a *long lease* of at most its own `Timing::long_lease`, which
//! never exceeds its `election_max`. If its answer grants that, it does not campaign within it either (`net/listen.rs`).
//! Voters measure with CLOCK_MONOTONIC, which stops during suspend and so only lengthens their promise; the leader measures with
//! CLOCK_BOOTTIME, which keeps running.

use crate::base::types::Vote;
use policies::{Millis, Mono};
use std::collections::{BTreeMap, BTreeSet};

/// The lease is shortened by 1/50, to allow 2 % of clock drift. Quartz clocks differ by less than 0.02 %, and NTP slews by at most 0.05
/// %; 2 % leaves room for virtual machines.
const CLOCK_RATE_PART: u64 = 50;

/// The latest time T such that, in every voter set, a quorum acknowledged a request sent at or after T. `None` if a set has no quorum or
/// there is no set.
pub(crate) fn quorum_time(
    voter_sets: &[BTreeSet<u64>],
    acknowledged: impl Fn(u64) -> Option<Mono>,
) -> Option<Mono> {
    let newest_of_set = |voters: &BTreeSet<u64>| {
        let mut times: Vec<Mono> = voters.iter().filter_map(|&id| acknowledged(id)).collect();
        times.sort_unstable_by(|a, b| b.cmp(a));
        times.get(voters.len() / 2).copied()
    };
    let times: Option<Vec<Mono>> = voter_sets.iter().map(newest_of_set).collect();
    times?.into_iter().min()
}

/// The end of a lease that began at `from`.
pub(crate) fn lease_end(from: Mono, election_min: Millis) -> Mono {
    from + Millis(election_min.0 - election_min.0.div_ceil(CLOCK_RATE_PART).min(election_min.0))
}

/// The state of this member's own lease and vote promises.
#[derive(Debug, Default)]
pub(crate) struct LeaderLease {
    /// The leadership that the acknowledgements belong to.
    vote: Option<Vote>,
    /// Per voter: send time of the newest request of this leadership that it acknowledged.
    acknowledged: BTreeMap<u64, Mono>,
    /// Per voter: the end of the latest long lease that it granted to this leadership.
    long_ends: BTreeMap<u64, Mono>,
    /// The end of the longest lease issued. Until then we refuse all vote requests.
    promised: Mono,
    /// Number of vote requests that openraft is processing. While there are any, we may already have voted.
    votes_pending: u32,
    /// The newest vote that we may have granted. A leadership older than this vote never gets a lease again.
    granted: Option<Vote>,
}

/// A vote request cannot be processed, because a lease is still active.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaseActive {
    /// The remaining time of the lease.
    pub left: Millis,
}

impl LeaderLease {
    /// `voter` acknowledged a request of leadership `vote` that was sent at `sent`.
    pub(crate) fn acknowledge(&mut self, vote: Vote, voter: u64, sent: Mono) {
        if self.vote != Some(vote) {
            if self.vote.is_some_and(|ours| ours > vote) {
                return;
            }
            self.vote = Some(vote);
            self.acknowledged.clear();
            self.long_ends.clear();
        }
        let newest = self.acknowledged.entry(voter).or_default();
        *newest = (*newest).max(sent);
    }

    /// `voter` granted a long lease until `end`, in an answer that was passed to [`LeaderLease::acknowledge`].
    pub(crate) fn extend(&mut self, vote: Vote, voter: u64, end: Mono) {
        if self.vote == Some(vote) {
            let latest = self.long_ends.entry(voter).or_default();
            *latest = (*latest).max(end);
        }
    }

    /// Issues the lease of leadership `vote` as of `now`, and promises not to vote until it ends. The returned end may be in the past.
    pub(crate) fn issue(
        &mut self,
        vote: Vote,
        me: u64,
        voter_sets: &[BTreeSet<u64>],
        now: Mono,
        election_min: Millis,
    ) -> Option<Mono> {
        if self.votes_pending > 0 || self.granted > Some(vote) {
            return None;
        }
        let is_same_leadership = self.vote == Some(vote);
        // No lease reaches further ahead than this, because a restarted leader waits only `election_min` before it campaigns.
        let own_end = lease_end(now, election_min);
        let end_of = |id: u64| {
            if id == me {
                return Some(own_end);
            }
            if !is_same_leadership {
                return None;
            }

            let usual = self.acknowledged.get(&id).map(|sent| lease_end(*sent, election_min));
            usual.max(self.long_ends.get(&id).copied())
        };

        let end = quorum_time(voter_sets, end_of)?.min(own_end);
        self.promised = self.promised.max(end);
        Some(end)
    }

    /// When the newest request that `member` acknowledged was sent.
    pub(crate) fn acknowledged(&self, member: u64) -> Option<Mono> {
        self.acknowledged.get(&member).copied()
    }

    /// The end of the longest lease issued.
    pub(crate) fn promised(&self) -> Mono {
        self.promised
    }

    /// Registers an incoming vote request. On `Ok`, [`LeaderLease::vote_done`] must follow.
    pub(crate) fn vote_begins(&mut self, now: Mono) -> Result<(), LeaseActive> {
        if now < self.promised {
            return Err(LeaseActive { left: self.promised.since(now) });
        }
        self.votes_pending += 1;
        Ok(())
    }

    /// Records openraft's decision on a vote request. `granted` is the vote that we cast or, if unknown, may have cast.
    pub(crate) fn vote_done(&mut self, granted: Option<Vote>) {
        self.votes_pending = self.votes_pending.saturating_sub(1);
        self.granted = self.granted.max(granted);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const VOTE: Vote = Vote { term: 3, member: 1, committed: true };
    const MIN: Millis = Millis(300);

    fn set(ids: &[u64]) -> BTreeSet<u64> {
        ids.iter().copied().collect()
    }

    #[test]
    fn a_quorum_counts_from_its_slowest_part() {
        let times = BTreeMap::from([(1, Mono(90)), (2, Mono(70)), (3, Mono(50)), (4, Mono(30))]);
        let at = |id: u64| times.get(&id).copied();
        assert_eq!(quorum_time(&[set(&[1])], at), Some(Mono(90)));
        assert_eq!(quorum_time(&[set(&[1, 2])], at), Some(Mono(70)));
        assert_eq!(quorum_time(&[set(&[1, 2, 3])], at), Some(Mono(70)));
        assert_eq!(quorum_time(&[set(&[1, 2, 3, 4])], at), Some(Mono(50)));
        assert_eq!(quorum_time(&[set(&[1, 2, 9])], at), Some(Mono(70)));
        assert_eq!(quorum_time(&[set(&[1, 8, 9])], at), None);
        assert_eq!(quorum_time(&[], at), None);
        assert_eq!(quorum_time(&[set(&[])], at), None);
    }

    #[test]
    fn a_joint_membership_needs_both_quorums() {
        let times = BTreeMap::from([(1, Mono(90)), (2, Mono(80)), (4, Mono(20)), (5, Mono(10))]);
        let at = |id: u64| times.get(&id).copied();
        assert_eq!(quorum_time(&[set(&[1, 2, 3]), set(&[1, 4, 5])], at), Some(Mono(20)));
        assert_eq!(quorum_time(&[set(&[1, 2, 3]), set(&[6, 7, 5])], at), None);
    }

    #[test]
    fn the_lease_counts_from_the_send_time_and_is_shortened_by_the_clock_rate() {
        let mut lease = LeaderLease::default();
        let voters = [set(&[1, 2, 3])];
        assert_eq!(lease.issue(VOTE, 1, &voters, Mono(1000), MIN), None);
        lease.acknowledge(VOTE, 2, Mono(900));
        assert_eq!(lease.issue(VOTE, 1, &voters, Mono(1000), MIN), Some(Mono(900 + 294)));
        lease.acknowledge(VOTE, 2, Mono(800));
        assert_eq!(lease.issue(VOTE, 1, &voters, Mono(1000), MIN), Some(Mono(1194)));
        lease.acknowledge(VOTE, 3, Mono(990));
        assert_eq!(lease.issue(VOTE, 1, &voters, Mono(1000), MIN), Some(Mono(1284)));
        assert_eq!(
            lease.issue(VOTE, 1, &voters, Mono(5000), MIN),
            Some(Mono(1284)),
            "long past, and says so"
        );
    }

    #[test]
    fn a_long_lease_needs_a_quorum_and_ends_with_the_leadership() {
        let mut lease = LeaderLease::default();
        let voters = [set(&[1, 2, 3, 4, 5])];
        lease.acknowledge(VOTE, 2, Mono(900));
        lease.acknowledge(VOTE, 3, Mono(900));
        lease.extend(VOTE, 2, Mono(1488));
        assert_eq!(lease.issue(VOTE, 1, &voters, Mono(1100), MIN), Some(Mono(1194)));
        lease.extend(VOTE, 3, Mono(1488));
        assert_eq!(lease.issue(VOTE, 1, &voters, Mono(1100), MIN), Some(Mono(1100 + 294)));
        assert_eq!(lease.issue(VOTE, 1, &voters, Mono(1300), MIN), Some(Mono(1488)));
        assert_eq!(lease.vote_begins(Mono(1487)), Err(LeaseActive { left: Millis(1) }));

        let next = Vote { term: 4, ..VOTE };
        lease.acknowledge(next, 2, Mono(1000));
        lease.extend(VOTE, 3, Mono(1488));
        assert_eq!(lease.issue(next, 1, &voters, Mono(1300), MIN), None);
    }

    #[test]
    fn acknowledgements_of_another_leadership_do_not_count() {
        let mut lease = LeaderLease::default();
        let next = Vote { term: 4, ..VOTE };
        lease.acknowledge(VOTE, 2, Mono(900));
        assert_eq!(lease.issue(next, 1, &[set(&[1, 2])], Mono(950), MIN), None);
        lease.acknowledge(next, 2, Mono(940));
        lease.acknowledge(VOTE, 2, Mono(949));
        assert_eq!(lease.issue(next, 1, &[set(&[1, 2])], Mono(950), MIN), Some(Mono(940 + 294)));
    }

    #[test]
    fn we_vote_for_nobody_while_a_lease_lasts_and_have_none_while_we_may_be_voting() {
        let mut lease = LeaderLease::default();
        let voters = [set(&[1, 2, 3])];
        lease.acknowledge(VOTE, 2, Mono(900));
        assert_eq!(lease.issue(VOTE, 1, &voters, Mono(1000), MIN), Some(Mono(1194)));
        assert_eq!(lease.vote_begins(Mono(1193)), Err(LeaseActive { left: Millis(1) }));
        assert_eq!(lease.vote_begins(Mono(1194)), Ok(()));
        lease.acknowledge(VOTE, 2, Mono(1190));
        assert_eq!(lease.issue(VOTE, 1, &voters, Mono(1195), MIN), None, "a vote is in hand");
        lease.vote_done(None);
        assert!(lease.issue(VOTE, 1, &voters, Mono(1195), MIN).is_some(), "it was refused");
        assert_eq!(lease.vote_begins(Mono(2000)), Ok(()));
        lease.vote_done(Some(Vote { term: 4, member: 2, committed: false }));
        lease.acknowledge(VOTE, 2, Mono(2000));
        assert_eq!(lease.issue(VOTE, 1, &voters, Mono(2001), MIN), None, "this leadership is over");
        let next = Vote { term: 5, ..VOTE };
        lease.acknowledge(next, 2, Mono(3000));
        assert!(lease.issue(next, 1, &voters, Mono(3001), MIN).is_some(), "elected again, later");
    }

    proptest! {
        /// Leases never overlap (R5): every quorum that could elect the next leader contains a voter that has promised not to vote before
        /// our lease ends.
        #[test]
        fn every_quorum_contains_a_voter_that_promised(
            voters in prop::collection::btree_set(1_u64..8, 1..6),
            times in prop::collection::btree_map(1_u64..8, 0_u64..1000, 0..8),
            electors in prop::collection::btree_set(1_u64..8, 0..8),
        ) {
            let at = |id: u64| times.get(&id).map(|&t| Mono(t));
            let elect = voters.intersection(&electors).count() > voters.len() / 2;
            if let (Some(quorum), true) = (quorum_time(std::slice::from_ref(&voters), at), elect) {
                let promised = voters.intersection(&electors).any(|&id| at(id).is_some_and(|t| t >= quorum));
                prop_assert!(promised);
            }
        }
    }
}
