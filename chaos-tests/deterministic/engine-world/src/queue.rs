//! What is still to happen, on a virtual clock in milliseconds.

use std::collections::BTreeMap;

/// Events happen by time, and those of one time in the order in which they were added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EventKey {
    pub time: u64,
    number: u64,
}

#[derive(Clone, Debug)]
pub struct EventQueue<Event> {
    /// From a proposal to its commit.
    pub commit_delay: u64,
    events: BTreeMap<EventKey, Event>,
    last_number: u64,
    last_commit: u64,
}

impl<Event> EventQueue<Event> {
    pub fn new(commit_delay: u64) -> Self {
        EventQueue { commit_delay, events: BTreeMap::new(), last_number: 0, last_commit: 0 }
    }

    pub fn add(&mut self, time: u64, event: Event) -> EventKey {
        let key = EventKey { time, number: self.next_number() };
        self.events.insert(key, event);
        key
    }

    /// Adds the commit of what is proposed now. The log keeps the order of the proposals.
    pub fn add_commit(&mut self, now: u64, commit: Event) {
        self.last_commit = (now + self.commit_delay).max(self.last_commit);
        self.add(self.last_commit, commit);
    }

    /// Later proposals no longer wait for earlier ones, as under a new leader.
    pub fn restart_commits(&mut self, now: u64) {
        self.last_commit = now;
    }

    /// Greater than every number so far.
    pub fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Takes out the next event with its time, unless that is after `limit`.
    pub fn pop_until(&mut self, limit: u64) -> Option<(u64, Event)> {
        let next = self.events.first_entry()?;
        let time = next.key().time;
        (time <= limit).then(|| (time, next.remove()))
    }

    pub fn cancel(&mut self, key: EventKey) {
        self.events.remove(&key);
    }

    pub fn retain(&mut self, mut stays: impl FnMut(&Event) -> bool) {
        self.events.retain(|_, event| stays(event));
    }

    /// Takes out the events that are chosen, in their order.
    pub fn take(&mut self, mut is_chosen: impl FnMut(&Event) -> bool) -> Vec<Event> {
        self.events.extract_if(.., |_, event| is_chosen(event)).map(|(_, event)| event).collect()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Event> {
        self.events.values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_come_by_time_and_then_in_the_order_of_adding() {
        let mut queue = EventQueue::new(0);
        for (time, event) in [(5, "second"), (1, "first"), (5, "third"), (6, "too late")] {
            queue.add(time, event);
        }

        let due = Vec::from_iter(std::iter::from_fn(|| queue.pop_until(5)));
        assert_eq!(due, [(1, "first"), (5, "second"), (5, "third")]);
    }

    #[test]
    fn a_commit_overtakes_no_earlier_one() {
        let mut queue = EventQueue::new(300);
        queue.add_commit(0, "slow");
        queue.commit_delay = 2;
        queue.add_commit(10, "quick");

        assert_eq!([queue.pop_until(300), queue.pop_until(300)], [Some((300, "slow")), Some((300, "quick"))]);
    }
}
