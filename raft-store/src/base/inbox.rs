//! Unread messages from other members. The oldest messages are dropped if the reader is slow, so the reader never falls behind.

use parking_lot::Mutex;
use policies::MemberId;
use std::collections::{BTreeMap, VecDeque};

/// Maximum number of queued messages per member. With a lower limit, a short stall of the reader loses a member's full report, which must
/// then be requested again. A higher limit uses more memory.
const WAITING_MAX: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Inbox(Mutex<BTreeMap<MemberId, VecDeque<Vec<u8>>>>);

impl Inbox {
    /// Queues a message. Returns true if it is the only one from this member, in which case the reader must be notified.
    pub(crate) fn put(&self, from: MemberId, message: Vec<u8>) -> bool {
        let mut all = self.0.lock();
        let waiting = all.entry(from).or_default();
        if waiting.len() == WAITING_MAX {
            waiting.pop_front();
        }
        waiting.push_back(message);
        waiting.len() == 1
    }

    pub(crate) fn take(&self, from: MemberId) -> VecDeque<Vec<u8>> {
        self.0.lock().remove(&from).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_reader_is_notified_once_and_gets_the_newest_of_each_member() {
        let (inbox, loud, quiet) = (Inbox::default(), MemberId(2), MemberId(3));
        assert!(inbox.put(quiet, vec![0]));
        assert_eq!((0..100).filter(|number| inbox.put(loud, vec![*number])).count(), 1);
        assert!(inbox.take(loud).into_iter().flatten().eq(84..100));
        assert_eq!(inbox.take(quiet), [[0]]);
        assert!(inbox.put(loud, vec![0]));
    }
}
