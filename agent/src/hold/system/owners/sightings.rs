//! Remembers ids for a while. Workers and the files of a queue come and go, and each change of a report is an entry in the cluster's log.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, Instant};

/// Lower: a job that runs now and then changes the report each time. Higher: a spare lacks an account for longer that nothing uses any more.
const KEPT_FOR: Duration = Duration::from_secs(3600);
/// Users, and groups. A report has room for twice as many. The lowest are kept: they are the system's accounts, which each node numbers
/// by itself, in the order of installation.
const IDS_MAX: usize = vocabulary::LIST_MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ids {
    pub(super) user: u32,
    pub(super) group: u32,
}

/// When each id other than root's was last seen.
#[derive(Default)]
pub(super) struct Sightings {
    users: BTreeMap<u32, Instant>,
    groups: BTreeMap<u32, Instant>,
}

impl Ids {
    pub(super) fn of(file: &Metadata) -> Ids {
        Ids { user: file.uid(), group: file.gid() }
    }
}

impl Sightings {
    pub(super) fn note(&mut self, Ids { user, group }: Ids, now: Instant) {
        for (seen, id) in [(&mut self.users, user), (&mut self.groups, group)] {
            if id != 0 {
                seen.insert(id, now);
            }
            if seen.len() > IDS_MAX {
                seen.pop_last();
            }
        }
    }

    pub(super) fn forget_old(&mut self, now: Instant) {
        for seen in [&mut self.users, &mut self.groups] {
            seen.retain(|_, at| now.duration_since(*at) < KEPT_FOR);
        }
    }

    pub(super) fn users(&self) -> Vec<u32> {
        self.users.keys().copied().collect()
    }

    pub(super) fn groups(&self) -> Vec<u32> {
        self.groups.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_forgotten_an_hour_after_it_was_last_seen() {
        let (mut sightings, start) = (Sightings::default(), Instant::now());
        let minute = |number: u64| start + Duration::from_secs(60 * number);
        sightings.note(Ids { user: 7, group: 8 }, minute(0));
        sightings.note(Ids { user: 7, group: 0 }, minute(30));

        sightings.forget_old(minute(59));
        assert_eq!((sightings.users(), sightings.groups()), (vec![7], vec![8]));
        sightings.forget_old(minute(61));
        assert_eq!((sightings.users(), sightings.groups()), (vec![7], vec![]));
    }

    #[test]
    fn of_too_many_ids_the_lowest_are_kept_in_whatever_order_they_come() {
        let mut sightings = Sightings::default();
        for user in (1..500).rev().chain(1..500) {
            sightings.note(Ids { user, group: 0 }, Instant::now());
        }
        assert_eq!(sightings.users(), Vec::from_iter(1..=64));
    }
}
