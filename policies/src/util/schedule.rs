//! One deadline for each key, sorted by time, so that looking for due keys costs nothing while none is due.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use vocabulary::{Millis, Mono, NodeId};

/// A duration between 0.5 and 1.5 times `mean`, determined by `name`.
pub(crate) fn spread(name: &str, mean: Millis) -> Millis {
    // FNV-1a, plus a final mix that separates names that differ in one letter. Any hash that is the same on all members would do.
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let hash: u64 = name.bytes().fold(0xcbf2_9ce4_8422_2325, mix);
    let hash = (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    Millis(mean.0 / 2 + hash % mean.0)
}

/// How far `now` is into a repeating `period`. Where the period begins is determined by `name`.
pub(crate) fn phase(name: &str, period: Millis, now: Mono) -> Millis {
    Millis((now + spread(name, period)).0 % period.0)
}

#[derive(Clone)]
pub struct Schedule<Key = NodeId, Time = Mono> {
    by_key: BTreeMap<Key, Time>,
    by_time: BTreeSet<(Time, Key)>,
}

impl<Key, Time> Default for Schedule<Key, Time> {
    fn default() -> Self {
        Schedule { by_key: BTreeMap::new(), by_time: BTreeSet::new() }
    }
}

impl<Key: fmt::Debug, Time: fmt::Debug> fmt::Debug for Schedule<Key, Time> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.by_key.fmt(f)
    }
}

impl<Key: Ord + Clone, Time: Ord + Copy> Schedule<Key, Time> {
    /// Replaces the key's deadline; `None` removes it.
    pub fn set(&mut self, key: &Key, at: Option<Time>) {
        self.remove(key);

        if let Some(at) = at {
            self.by_key.insert(key.clone(), at);
            self.by_time.insert((at, key.clone()));
        }
    }

    /// Removes the key's deadline. Returns the key if it had one.
    pub(crate) fn remove<Borrowed: Ord>(&mut self, key: &Borrowed) -> Option<Key>
    where
        Key: Borrow<Borrowed>,
    {
        let (key, at) = self.by_key.remove_entry(key)?;
        self.by_time.take(&(at, key)).map(|(_, key)| key)
    }

    pub(crate) fn retain(&mut self, is_wanted: impl Fn(&Key) -> bool) {
        self.by_key.retain(|key, _| is_wanted(key));
        self.by_time.retain(|(_, key)| is_wanted(key));
    }

    pub fn contains(&self, key: &Key) -> bool {
        self.by_key.contains_key(key)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.by_key.keys()
    }

    pub(crate) fn earliest(&self) -> Option<Time> {
        self.by_time.first().map(|(at, _)| *at)
    }

    /// The deadlines that have passed, earliest first. Equal ones come in the order of their keys.
    pub(crate) fn due(&self, now: Time) -> impl Iterator<Item = &(Time, Key)> {
        self.by_time.iter().take_while(move |(at, _)| *at <= now)
    }

    /// Removes the keys that are due, and returns them in their own order.
    pub fn take_due(&mut self, now: Time) -> Vec<Key> {
        self.take_first_due(now, usize::MAX)
    }

    /// Like `take_due`, but only the `max` keys that have waited longest.
    pub fn take_first_due(&mut self, now: Time, max: usize) -> Vec<Key> {
        let mut due = vec![];
        while due.len() < max
            && self.by_time.first().is_some_and(|(at, _)| *at <= now)
            && let Some((_, key)) = self.by_time.pop_first()
        {
            self.by_key.remove(&key);
            due.push(key);
        }

        due.sort();
        due
    }
}
