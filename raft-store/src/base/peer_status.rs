//! The status that members exchange in every handshake, and the record against which a member checks that status. No I/O.
//!
//! A store cannot detect its own rollback. So each member publishes *watermarks* of its progress, each persisted first, and the other
//! members and the nodes echo them back. An echoed watermark that is not on the member's disk proves that the disk is an old copy. A
//! crash, a torn write or a delay cannot cause that, because every published watermark was durable.

use crate::base::types::LogId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of incarnations (process starts) retained. Watermarks of older incarnations are accepted unchecked.
const INCARNATIONS_MAX: usize = 100;

/// A point in one member's progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watermark {
    /// Chosen at random on each process start.
    #[serde(rename = "run")]
    pub incarnation: u64,
    /// Increases on each start, and whenever the log or the vote has changed.
    #[serde(rename = "step")]
    pub sequence: u64,
}

/// The persistent record of this member's incarnations and of its peers' watermarks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct IncarnationLog {
    /// The last watermark of each incarnation, oldest first.
    #[serde(rename = "runs")]
    incarnations: Vec<Watermark>,
    forgotten_upto: u64,
    /// The newest watermark of each other member.
    pub(crate) seen: BTreeMap<u64, Watermark>,
    pub(crate) old_copy: bool,
    /// True if this store's rollback was detected only after the member had followed a new leadership, or is unexplained (see
    /// [`IncarnationLog::is_unexplained`]).
    pub(crate) found_late: bool,
    /// Creation time of the store file, in nanoseconds since 1970. A copied file has a different one.
    pub(crate) born: Option<u64>,
    /// The store file is a copy, and no member that runs on its original file has confirmed that the copy is current.
    pub(crate) copied: bool,
    /// The newest echoed watermark that was ever missing from this store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lost: Option<Watermark>,
    /// Whether the watermark in `lost` was echoed by a node rather than a member.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) lost_by_node: bool,
    /// Confirmed changes may be lost, and the Raft log does not record that yet.
    #[serde(rename = "doubts", skip_serializing_if = "std::ops::Not::not")]
    pub(crate) suspects_loss: bool,
    /// The time of the last verification, in milliseconds since 1970. Sequences skip ahead to it. They grow more slowly than that time, so
    /// every watermark of a history that was lost before the verification is below it, and every later one is above.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) verified_upto: Option<u64>,
}

impl IncarnationLog {
    /// Returns an incarnation log that accepts every watermark up to `sequence`, and numbers new watermarks above it.
    pub(crate) fn after(sequence: u64) -> IncarnationLog {
        IncarnationLog { forgotten_upto: sequence, ..IncarnationLog::default() }
    }

    pub(crate) fn watermark(&self) -> Watermark {
        self.incarnations.last().copied().unwrap_or_default()
    }

    pub(crate) fn covers(&self, watermark: Watermark) -> bool {
        watermark.sequence <= self.forgotten_upto
            || self
                .incarnations
                .iter()
                .any(|it| it.incarnation == watermark.incarnation && it.sequence >= watermark.sequence)
    }

    pub(crate) fn advance(&mut self, incarnation: u64) {
        let sequence = self
            .incarnations
            .iter()
            .map(|it| it.sequence)
            .chain(self.verified_upto)
            .fold(self.forgotten_upto, u64::max)
            .saturating_add(1);
        self.insert(Watermark { incarnation, sequence });
    }

    /// Marks this store as an old copy (rolled back). Records the lost watermark, so that the same rollback is detected only once.
    pub(crate) fn record_rollback(&mut self, lost: Watermark, by_node: bool, incarnation: u64) {
        self.old_copy = true;
        if self.lost.is_none_or(|known| known.sequence < lost.sequence) {
            (self.lost, self.lost_by_node) = (Some(lost), by_node);
        }
        if !self.covers(lost) {
            self.insert(lost);
        }
        self.advance(incarnation);
    }

    /// Whether a node saw more of the lost history than any member did, and some member has restarted since. The restarted member may have
    /// been rolled back too, with no watermark left to prove it. `echoed` holds the first watermark that each member echoed.
    pub(crate) fn is_unexplained(
        &self,
        echoed: &[Watermark],
        positions: &BTreeMap<u64, PeerPosition>,
    ) -> bool {
        let Some(lost) = self.lost.filter(|_| self.lost_by_node) else { return false };
        let is_later = |incarnation: u64| {
            self.incarnations.iter().any(|it| it.incarnation == incarnation && it.sequence > lost.sequence)
        };
        !echoed.iter().any(|it| it.incarnation == lost.incarnation && it.sequence >= lost.sequence)
            && positions.values().any(|it| it.first_met.is_none_or(is_later))
    }

    fn insert(&mut self, watermark: Watermark) {
        self.incarnations.retain(|it| it.incarnation != watermark.incarnation);
        self.incarnations.push(watermark);
        if self.incarnations.len() > INCARNATIONS_MAX {
            self.forgotten_upto = self.forgotten_upto.max(self.incarnations.remove(0).sequence);
        }
    }
}

/// A member's status, sent in every hello and welcome. Members that run the first software release ignore it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PeerStatus {
    /// The sender's incarnation.
    #[serde(rename = "run")]
    pub(crate) incarnation: u64,
    #[serde(rename = "mark")]
    pub(crate) watermark: Watermark,
    /// The receiver's newest watermark, as far as the sender knows.
    pub(crate) yours: Option<Watermark>,
    pub(crate) old_copy: bool,
    pub(crate) found_late: bool,
    pub(crate) copied: bool,
    pub(crate) diverged: bool,
    /// The receiver was removed from the cluster, as of this log index.
    pub(crate) removed_at: Option<u64>,
    /// The sender's term and log position. Set only in a welcome to a member whose store was rolled back.
    pub(crate) witness: Option<PeerPosition>,
    /// Where the sender receives heartbeats.
    pub(crate) heartbeats: Option<std::net::SocketAddr>,
    /// The sender would be unable to do a leader's job (`candidacy.rs`).
    pub(crate) incapable: bool,
    /// Time since the sender's last contact with a leader. Earlier releases omit it.
    pub(crate) leader_silence_ms: Option<u64>,
    pub(crate) disk_hangs: bool,
    /// The members that can connect to the sender but that the sender cannot connect to, each with the connection error.
    pub(crate) one_way: BTreeMap<u64, String>,
    /// The sender's clocks (`time.rs`), in milliseconds since 1970.
    pub(crate) steady: i64,
    pub(crate) system: i64,
}

/// Another member's term and log position, as reported to an old copy (a member whose store was rolled back).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PeerPosition {
    pub(crate) term: u64,
    pub(crate) last: Option<LogId>,
    pub(crate) voters: BTreeSet<u64>,
    /// The first incarnation of the rolled-back member that the reporting process saw.
    pub(crate) first_met: Option<u64>,
}

/// Returns an upper bound on everything that a rolled-back member can have voted for or acknowledged; `None` until every other voter has
/// responded. At least one of those voters knows each decision that relied on this member (the recovery protocol of Viewstamped
/// Replication).
pub(crate) fn bound(me: u64, positions: &BTreeMap<u64, PeerPosition>) -> Option<(u64, Option<LogId>)> {
    let newest = positions.values().max_by_key(|it| it.last)?;
    let is_complete = newest.voters.iter().all(|id| *id == me || positions.contains_key(id));
    is_complete.then_some((positions.values().map(|it| it.term).max()?, newest.last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_misses_every_later_mark_however_often_it_starts() {
        let mut log = IncarnationLog::default();
        log.advance(1);
        let (mut copy, mut marks) = (log.clone(), vec![]);
        for incarnation in [1, 2, 2, 3] {
            log.advance(incarnation);
            marks.push(log.watermark());
        }
        (10..20).for_each(|incarnation| copy.advance(incarnation));
        assert!(marks.iter().all(|watermark| log.covers(*watermark) && !copy.covers(*watermark)));
        copy.record_rollback(log.watermark(), false, 19);
        assert!(copy.old_copy && copy.covers(log.watermark()) && copy.watermark().incarnation == 19);
    }

    #[test]
    fn a_member_that_restarts_for_ever_still_knows_its_first_mark() {
        let mut log = IncarnationLog::default();
        log.advance(1);
        let first = log.watermark();
        (2..500).for_each(|incarnation| log.advance(incarnation));
        assert!(
            log.covers(first)
                && log.covers(Watermark::default())
                && log.incarnations.len() == INCARNATIONS_MAX
        );
    }

    #[test]
    fn a_recovered_member_believes_all_earlier_marks_and_no_later_one() {
        let copy = IncarnationLog::after(1000);
        let mut log = copy.clone();
        log.advance(2);
        assert!(log.covers(Watermark { incarnation: 1, sequence: 999 }) && !copy.covers(log.watermark()));
    }

    #[test]
    fn what_only_a_node_saw_is_unexplained_unless_the_other_members_have_run_all_along() {
        let (mut log, lost) = (IncarnationLog::default(), Watermark { incarnation: 1, sequence: 9 });
        log.record_rollback(lost, true, 2);
        let met = |first_met| {
            BTreeMap::from([(2, PeerPosition { term: 1, last: None, voters: [].into(), first_met })])
        };
        assert!(
            log.is_unexplained(&[Watermark { sequence: 8, ..lost }], &met(None))
                && log.is_unexplained(&[], &met(Some(2)))
        );
        assert!(!log.is_unexplained(&[lost], &met(None)) && !log.is_unexplained(&[], &met(Some(1))));
    }

    #[test]
    fn the_voters_of_the_newest_log_must_all_answer() {
        let witness = |term, index, voters: &[u64]| PeerPosition {
            term,
            last: Some(LogId { term: 1, member: 1, index }),
            voters: voters.iter().copied().collect(),
            first_met: None,
        };
        let mut received =
            BTreeMap::from([(1, witness(2, 9, &[1, 2, 3, 4])), (2, witness(5, 7, &[1, 2, 3]))]);
        assert_eq!(bound(3, &received), None);
        received.insert(4, witness(1, 8, &[1, 2, 3, 4]));
        assert_eq!(bound(3, &received), Some((5, received[&1].last)));
    }
}
