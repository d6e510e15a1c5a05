//! Tells a holder's new requests from recorded ones.

use agent_protocol::sealed::RequestNumber;
use policies::{BootId, HolderReport};
use std::collections::{BTreeSet, VecDeque};

/// A poll is accepted if fewer than this many later ones have overtaken it.
const POLLS_MAX: usize = 8;
/// The same for logins, of which a spare sends many at once.
const LOGINS_MAX: usize = 64;
/// Boots remembered for each node.
const BOOTS_MAX: usize = 16;
/// Logins remembered of a holder of 0.3, which does not number them.
const UNNUMBERED_LOGINS_MAX: usize = 1024;

/// What one node has sent since this member started.
#[derive(Default)]
pub(super) struct SeenRequests {
    /// The boot that has polled last is at the back.
    boots: VecDeque<Boot>,
    /// Whether the last poll came from a holder that numbers its requests.
    are_numbered: bool,
    /// Hashes of the bodies.
    unnumbered_logins: VecDeque<u64>,
}

/// The highest sequence numbers of one boot.
struct Boot {
    id: BootId,
    polls: BTreeSet<u64>,
    logins: BTreeSet<u64>,
}

impl SeenRequests {
    /// True if the poll is new.
    pub(super) fn note_poll(&mut self, report: &HolderReport, number: RequestNumber) -> bool {
        let position = self.boots.iter().position(|it| it.id == report.boot);
        let new = || Boot { id: report.boot, polls: BTreeSet::new(), logins: BTreeSet::new() };
        let mut boot = position.and_then(|at| self.boots.remove(at)).unwrap_or_else(new);
        let is_new = note_sequence(&mut boot.polls, report.sequence, POLLS_MAX);

        if self.boots.len() == BOOTS_MAX {
            self.boots.pop_front();
        }
        self.boots.push_back(boot);

        if is_new {
            self.are_numbered = number.boot == report.boot;
        }
        is_new
    }

    /// True if the login is new.
    pub(super) fn note_login(&mut self, number: RequestNumber, hash: u64) -> bool {
        if let Some(boot) = self.boots.iter_mut().find(|it| it.id == number.boot) {
            return !self.unnumbered_logins.contains(&hash)
                && note_sequence(&mut boot.logins, number.sequence, LOGINS_MAX);
        }
        if self.are_numbered || self.unnumbered_logins.contains(&hash) {
            return false;
        }

        if self.unnumbered_logins.len() == UNNUMBERED_LOGINS_MAX {
            self.unnumbered_logins.pop_front();
        }
        self.unnumbered_logins.push_back(hash);
        true
    }
}

/// True if the sequence is unseen, and among the `kept_max` highest.
fn note_sequence(highest: &mut BTreeSet<u64>, sequence: u64, kept_max: usize) -> bool {
    let is_unseen = highest.insert(sequence);
    let is_too_old = highest.len() > kept_max && highest.pop_first() == Some(sequence);
    is_unseen && !is_too_old
}

#[cfg(test)]
mod tests {
    use super::*;
    use policies::{HolderStatus, LogIndex, MachineId};

    /// What a random nonce reads as.
    const UNNUMBERED: RequestNumber = RequestNumber { boot: BootId(77), sequence: 77 };

    fn number(boot: u64, sequence: u64) -> RequestNumber {
        RequestNumber { boot: BootId(boot), sequence }
    }

    fn report(boot: u64, sequence: u64) -> HolderReport {
        let (machine, status) = (MachineId::default(), HolderStatus::default());
        HolderReport { boot: BootId(boot), machine, sequence, seen: LogIndex(0), status }
    }

    #[test]
    fn a_poll_is_new_once_even_if_it_was_overtaken() {
        let mut seen = SeenRequests::default();
        let mut is_new = |boot, sequence| seen.note_poll(&report(boot, sequence), number(boot, sequence));

        assert!(is_new(1, 11) && is_new(1, 10) && !is_new(1, 10));
        assert!((20..30).all(|sequence| is_new(1, sequence)));
        assert!(is_new(2, 1), "a new boot begins anew");
        assert!(!is_new(1, 11) && !is_new(1, 29));
    }

    #[test]
    fn a_numbered_login_is_new_once_however_many_follow() {
        let mut seen = SeenRequests::default();
        assert!(seen.note_login(number(1, 1), 1), "a login may overtake the first poll");
        seen.note_poll(&report(1, 2), number(1, 2));
        assert!(!seen.note_login(number(1, 1), 1));

        assert!((10..5_000).all(|it| seen.note_login(number(1, it), it)));
        assert!((10..5_000).all(|it| !seen.note_login(number(1, it), it)));
        assert!(!seen.note_login(number(9, 1), 0), "its boot has never polled");
    }

    #[test]
    fn logins_without_a_number_count_only_while_the_holder_is_of_0_3() {
        let mut seen = SeenRequests::default();
        seen.note_poll(&report(1, 1), UNNUMBERED);
        assert!(seen.note_login(UNNUMBERED, 1) && !seen.note_login(UNNUMBERED, 1));

        seen.note_poll(&report(1, 2), number(1, 2));
        seen.note_poll(&report(1, 1), UNNUMBERED);
        assert!(!seen.note_login(UNNUMBERED, 2), "a replayed poll changes nothing");

        seen.note_poll(&report(1, 3), UNNUMBERED);
        assert!(seen.note_login(UNNUMBERED, 2));
    }
}
