//! When repeated checks fall due, how many run at once, and how they back off.
//!
//! The checks of providers, fence devices, outlets and clouds share this. Each decides for itself what a result means, and when the next
//! check follows. Power polls use only a [`Schedule`]: the next is due a fixed time after one begins, whether or not that one has ended.

use super::schedule::Schedule;
use std::borrow::Borrow;
use std::collections::BTreeSet;
use vocabulary::{Millis, Mono};

/// The due times of some checks, and those that are in flight.
#[derive(Clone, Debug)]
pub struct PeriodicChecks<Key, const IN_FLIGHT_MAX: usize, Time = Mono> {
    schedule: Schedule<Key, Time>,
    in_flight: BTreeSet<Key>,
}

impl<Key, const IN_FLIGHT_MAX: usize, Time> Default for PeriodicChecks<Key, IN_FLIGHT_MAX, Time> {
    fn default() -> Self {
        PeriodicChecks { schedule: Schedule::default(), in_flight: BTreeSet::new() }
    }
}

impl<Key: Ord + Clone, const IN_FLIGHT_MAX: usize, Time: Ord + Copy>
    PeriodicChecks<Key, IN_FLIGHT_MAX, Time>
{
    /// Replaces the check's due time. A check that is in flight does not fall due before it has ended.
    pub fn schedule(&mut self, key: &Key, at: Time) {
        self.schedule.set(key, Some(at));
    }

    /// Replaces the check's due time, if it has one.
    pub(crate) fn reschedule<Borrowed: Ord>(&mut self, key: &Borrowed, at: Time)
    where
        Key: Borrow<Borrowed>,
    {
        if let Some(key) = self.schedule.remove(key) {
            self.schedule(&key, at);
        }
    }

    /// Replaces every due time.
    pub(crate) fn reschedule_all(&mut self, at: Time) {
        for key in Vec::from_iter(self.schedule.keys().cloned()) {
            self.schedule(&key, at);
        }
    }

    /// The checks that could begin, each with its due time. The one that has waited longest comes first.
    pub fn due(&self, now: Time) -> impl Iterator<Item = &(Time, Key)> {
        self.schedule.due(now).filter(|(_, key)| !self.in_flight.contains(key))
    }

    /// No check can begin before this time; `None` if none is scheduled, or if one has to end first.
    pub(crate) fn next_begin(&self) -> Option<Time> {
        if self.room() > 0 { self.schedule.earliest() } else { None }
    }

    /// How many more checks may begin.
    pub(crate) fn room(&self) -> usize {
        IN_FLIGHT_MAX.saturating_sub(self.in_flight.len())
    }

    pub(crate) fn in_flight(&self) -> &BTreeSet<Key> {
        &self.in_flight
    }

    /// Puts the check in flight. It has no due time until it is scheduled again.
    pub fn begin(&mut self, key: &Key) {
        self.schedule.set(key, None);
        self.in_flight.insert(key.clone());
    }

    /// Ends the check. Returns its key if it was in flight.
    pub fn end<Borrowed: Ord>(&mut self, key: &Borrowed) -> Option<Key>
    where
        Key: Borrow<Borrowed>,
    {
        self.in_flight.take(key)
    }

    /// Removes the check's due time. If it is in flight, it counts towards the limit until it ends.
    pub(crate) fn unschedule(&mut self, key: &Key) {
        self.schedule.set(key, None);
    }

    /// Forgets the check, also if it is in flight.
    pub(crate) fn remove<Borrowed: Ord>(&mut self, key: &Borrowed)
    where
        Key: Borrow<Borrowed>,
    {
        self.schedule.remove(key);
        self.in_flight.remove(key);
    }

    /// Forgets all other checks, also those in flight.
    pub fn retain(&mut self, is_wanted: impl Fn(&Key) -> bool) {
        self.schedule.retain(&is_wanted);
        self.in_flight.retain(is_wanted);
    }
}

/// A pause that doubles with each failure in a row.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    pub first: Millis,
    pub max: Millis,
}

impl Backoff {
    /// The pause after a failure. `last` is the pause after the check before it, if that failed too.
    pub fn after(self, last: Option<Millis>) -> Millis {
        last.map_or(self.first, |last| Millis(last.0 * 2).min(self.max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Letters = PeriodicChecks<char, 2>;

    fn due(checks: &Letters, now: u64) -> String {
        checks.due(Mono(now)).map(|(_, key)| key).collect()
    }

    #[test]
    fn checks_fall_due_by_time_and_then_by_key() {
        let mut checks = Letters::default();
        for (key, at) in [('c', 1), ('b', 2), ('a', 2), ('d', 3)] {
            checks.schedule(&key, Mono(at));
        }
        assert_eq!(due(&checks, 2), "cab");

        checks.reschedule(&'d', Mono(0));
        checks.reschedule(&'e', Mono(0));
        assert_eq!(due(&checks, 2), "dcab");
    }

    #[test]
    fn a_check_in_flight_takes_room_and_is_not_due() {
        let mut checks = Letters::default();
        checks.schedule(&'a', Mono(0));
        checks.begin(&'a');
        checks.schedule(&'a', Mono(1));
        assert_eq!((due(&checks, 1).as_str(), checks.room()), ("", 1));

        assert_eq!((checks.end(&'a'), checks.end(&'a')), (Some('a'), None));
        assert_eq!((due(&checks, 1).as_str(), checks.room()), ("a", 2));
    }

    #[test]
    fn a_backoff_doubles_up_to_its_limit() {
        let backoff = Backoff { first: Millis(10), max: Millis(30) };
        let pauses = [None, Some(Millis(10)), Some(Millis(20))].map(|last| backoff.after(last).0);
        assert_eq!(pauses, [10, 20, 30]);
    }
}
