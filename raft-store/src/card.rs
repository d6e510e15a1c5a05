//! What members tell each other about themselves in every handshake, and what a member keeps to check it. No I/O.
//!
//! A store cannot know by itself that it was rolled back. So each member hands out *marks* of its own progress, each on its
//! disk first, and the others hand the newest one back. A mark that its disk does not know proves that the disk is an old
//! copy. A crash, a torn write or a delay cannot cause that: a mark always comes from the member's own durable past.

use crate::types::LogId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Starts that a member remembers. A mark of an older one is believed.
const RUNS_KEPT_MAX: usize = 100;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    /// Drawn at each start of the process.
    pub(crate) run: u64,
    /// Grows at each start, and when the log or the vote has changed.
    pub(crate) step: u64,
}

/// The record on disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Past {
    /// The last mark of each run, oldest first.
    runs: Vec<Mark>,
    forgotten_upto: u64,
    /// The newest mark of each other member.
    pub(crate) seen: BTreeMap<u64, Mark>,
    pub(crate) old_copy: bool,
    /// It was found to be an old copy only after it had joined a new leadership.
    pub(crate) found_late: bool,
    /// When the store's file was created, in nanoseconds since 1970; a copy has another time.
    pub(crate) born: Option<u64>,
    /// The file is a copy, and no member with an original has confirmed that it is current.
    pub(crate) copied: bool,
}

impl Past {
    pub(crate) fn mark(&self) -> Mark {
        self.runs.last().copied().unwrap_or_default()
    }

    pub(crate) fn covers(&self, mark: Mark) -> bool {
        mark.step <= self.forgotten_upto
            || self.runs.iter().any(|it| it.run == mark.run && it.step >= mark.step)
    }

    pub(crate) fn advance(&mut self, run: u64) {
        let step = self.runs.iter().map(|it| it.step).max().unwrap_or(0).saturating_add(1);
        self.keep(Mark { run, step });
    }

    /// Takes over a mark of the lost past, so that it is found only once.
    pub(crate) fn own_up(&mut self, lost: Mark, run: u64) {
        self.old_copy = true;
        if !self.covers(lost) {
            self.keep(lost);
        }
        self.advance(run);
    }

    fn keep(&mut self, mark: Mark) {
        self.runs.retain(|it| it.run != mark.run);
        self.runs.push(mark);
        if self.runs.len() > RUNS_KEPT_MAX {
            self.forgotten_upto = self.forgotten_upto.max(self.runs.remove(0).step);
        }
    }
}

/// Part of a hello and of a welcome. The first release ignores it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Card {
    /// The sending process.
    pub(crate) run: u64,
    pub(crate) mark: Mark,
    /// The receiver's newest mark, as the sender knows it.
    pub(crate) yours: Option<Mark>,
    pub(crate) old_copy: bool,
    pub(crate) found_late: bool,
    pub(crate) copied: bool,
    pub(crate) diverged: bool,
    /// The receiver is no member any more, as of this log index.
    pub(crate) removed_at: Option<u64>,
    /// Only in the welcome of an old copy.
    pub(crate) witness: Option<Witness>,
    /// Where the sender receives heartbeats.
    pub(crate) heartbeats: Option<std::net::SocketAddr>,
    /// The sender's clocks (`time.rs`), in milliseconds since 1970.
    pub(crate) steady: i64,
    pub(crate) system: i64,
}

/// How far another member is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Witness {
    pub(crate) term: u64,
    pub(crate) last: Option<LogId>,
    pub(crate) voters: BTreeSet<u64>,
}

/// An upper bound of all that an old copy can have voted for or acknowledged; `None` until every other voter has answered.
/// Whatever counted on it is known to one of them (the recovery protocol of Viewstamped Replication).
pub(crate) fn bound(me: u64, witnesses: &BTreeMap<u64, Witness>) -> Option<(u64, Option<LogId>)> {
    let newest = witnesses.values().max_by_key(|it| it.last)?;
    let is_complete = newest.voters.iter().all(|id| *id == me || witnesses.contains_key(id));
    Some((witnesses.values().map(|it| it.term).max()?, newest.last)).filter(|_| is_complete)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_misses_every_later_mark_however_often_it_starts() {
        let mut past = Past::default();
        past.advance(1);
        let (mut copy, mut marks) = (past.clone(), vec![]);
        for run in [1, 2, 2, 3] {
            past.advance(run);
            marks.push(past.mark());
        }
        (10..20).for_each(|run| copy.advance(run));
        assert!(marks.iter().all(|mark| past.covers(*mark) && !copy.covers(*mark)));
        copy.own_up(past.mark(), 19);
        assert!(copy.old_copy && copy.covers(past.mark()) && copy.mark().run == 19);
    }

    #[test]
    fn a_member_that_restarts_for_ever_still_knows_its_first_mark() {
        let mut past = Past::default();
        past.advance(1);
        let first = past.mark();
        (2..500).for_each(|run| past.advance(run));
        assert!(past.covers(first) && past.covers(Mark::default()) && past.runs.len() == RUNS_KEPT_MAX);
    }

    #[test]
    fn the_voters_of_the_newest_log_must_all_answer() {
        let witness = |term, index, voters: &[u64]| Witness {
            term,
            last: Some(LogId { term: 1, member: 1, index }),
            voters: voters.iter().copied().collect(),
        };
        let mut heard = BTreeMap::from([(1, witness(2, 9, &[1, 2, 3, 4])), (2, witness(5, 7, &[1, 2, 3]))]);
        assert_eq!(bound(3, &heard), None);
        heard.insert(4, witness(1, 8, &[1, 2, 3, 4]));
        assert_eq!(bound(3, &heard), Some((5, heard[&1].last)));
    }
}
