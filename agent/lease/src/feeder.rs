//! Counts the members' grants, and decides whether the watchdog is fed.

use crate::messages::{FeederTask, Lease};
use std::collections::BTreeMap;
use vocabulary::{LeaseTerms, MemberId, Millis, WatchdogDevice};

/// The interval between requests for a lease. Lower: more work for the members. Higher: a shorter outage ends the lease.
pub const ASK_EVERY: Millis = Millis::secs(1);
/// After a longer pause, as in a maintenance, missing grants say nothing yet.
const ASKING_PAUSE_MAX: Millis = Millis(3 * ASK_EVERY.0);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Feeder {
    lease: Option<Lease>,
    /// When the newest request was sent that each member has granted.
    grants: BTreeMap<MemberId, Millis>,
    /// The first and the last of the requests that have been sent without a pause.
    asking: Option<(Millis, Millis)>,
}

impl Feeder {
    /// `lease` is what an earlier process of this boot has saved.
    pub fn new(lease: Option<Lease>) -> Feeder {
        Feeder { lease, grants: BTreeMap::new(), asking: None }
    }

    pub fn lease(&self) -> Option<&Lease> {
        self.lease.as_ref()
    }

    pub fn note_request(&mut self, now: Millis) {
        let continued = self.asking.filter(|(_, last)| now.0.saturating_sub(last.0) <= ASKING_PAUSE_MAX.0);
        self.asking = Some((continued.map_or(now, |(first, _)| first), now));
    }

    /// Takes a member's grant of the request that was sent at `sent`.
    pub fn note_grant(&mut self, member: MemberId, sent: Millis, now: Millis) {
        if sent <= now {
            let newest = self.grants.entry(member).or_insert(sent);
            *newest = sent.max(*newest);
        }
    }

    /// Begins, renews or gives up the lease. `task` is `None` if it cannot be read, and `armed` is the watchdog that runs.
    pub fn follow(&mut self, task: Option<&FeederTask>, armed: Option<&WatchdogDevice>, now: Millis) {
        let needs_none = task.is_some_and(|it| it.needed_since.is_none() || it.order.terms.is_none());
        if needs_none {
            self.lease = None;
            return;
        }
        if !self.may_feed(now) {
            return;
        }

        let asked_for = task.and_then(|task| self.granted_lease(task, armed?, now));
        if let Some(lease) = asked_for.or_else(|| self.renewed_lease()) {
            self.lease = Some(lease);
        }
    }

    /// Ask this right before each feed, and before the watchdog is opened, which feeds it too.
    pub fn may_feed(&self, now: Millis) -> bool {
        !self.lease.as_ref().is_some_and(|it| it.is_overdue(now))
    }

    /// True if no majority has granted a request for as long as a lease lasts, whether the node needs one or not.
    pub fn lacks_grants(&self, terms: &LeaseTerms, now: Millis) -> bool {
        let has_asked_long =
            self.asking.is_some_and(|(first, last)| last.0.saturating_sub(first.0) >= terms.lease.0);
        has_asked_long && self.granted_until(terms).is_none_or(|until| now >= until)
    }

    fn granted_lease(&self, task: &FeederTask, armed: &WatchdogDevice, now: Millis) -> Option<Lease> {
        let terms = task.order.terms.as_ref().filter(|it| it.device == *armed)?;
        let until = self.granted_until(terms).filter(|until| now < *until)?;

        Some(Lease {
            needed_since: task.needed_since?,
            revision: task.order.revision,
            terms: terms.clone(),
            until,
        })
    }

    fn renewed_lease(&self) -> Option<Lease> {
        let lease = self.lease.as_ref()?;
        let until = self.granted_until(&lease.terms)?.max(lease.until);
        Some(Lease { until, ..lease.clone() })
    }

    /// A lease counts from the sending of the newest request that a majority has granted, because a grant may arrive late.
    fn granted_until(&self, terms: &LeaseTerms) -> Option<Millis> {
        let mut sent = Vec::from_iter(terms.voters.iter().filter_map(|it| self.grants.get(it)));
        sent.sort_unstable_by(|a, b| b.cmp(a));

        let of_majority = sent.get(terms.majority() - 1)?;
        Some(Millis(of_majority.0.saturating_add(terms.lease.0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vocabulary::{LogIndex, WatchdogOrder};

    fn device(timeout: u64) -> WatchdogDevice {
        WatchdogDevice {
            path: "/dev/watchdog0".into(),
            driver: "iTCO_wdt".into(),
            timeout: Millis::secs(timeout),
        }
    }

    fn task(revision: u64, voters: &[u64]) -> FeederTask {
        let voters = voters.iter().copied().map(MemberId).collect();
        let terms =
            LeaseTerms { voters, device: device(5), lease: Millis::secs(10), release: Millis::secs(7) };
        let order = WatchdogOrder { revision: LogIndex(revision), terms: Some(terms), drill: None };
        FeederTask { order, needed_since: Some(Millis(1)) }
    }

    /// The members grant what was sent at that second. Returns the revision and the last second of the lease.
    fn grant(feeder: &mut Feeder, task: &FeederTask, members: &[u64], sent: u64) -> Option<(u64, u64)> {
        let now = Millis::secs(sent);
        members.iter().for_each(|it| feeder.note_grant(MemberId(*it), now, now));
        feeder.follow(Some(task), Some(&device(5)), now);
        feeder.lease().map(|it| (it.revision.0, it.until.0 / 1000))
    }

    #[test]
    fn a_lease_counts_from_the_oldest_request_of_a_majority_of_the_voters() {
        let (mut feeder, task) = (Feeder::new(None), task(1, &[1, 2, 3]));

        assert_eq!(grant(&mut feeder, &task, &[1, 9], 2), None);
        assert_eq!(grant(&mut feeder, &task, &[2], 4), Some((1, 12)));
        assert_eq!(grant(&mut feeder, &task, &[2], 6), Some((1, 12)));
        assert_eq!(grant(&mut feeder, &task, &[3], 7), Some((1, 16)));
    }

    #[test]
    fn a_lease_is_renewed_during_the_release_and_never_after_it() {
        let (mut feeder, task) = (Feeder::new(None), task(1, &[1]));
        grant(&mut feeder, &task, &[1], 0);

        assert_eq!(grant(&mut feeder, &task, &[1], 17), Some((1, 27)));
        assert_eq!(grant(&mut feeder, &task, &[1], 35), Some((1, 27)));
        assert!(!feeder.may_feed(Millis::secs(35)));

        let has_let_go = FeederTask { needed_since: None, ..task };
        assert_eq!(grant(&mut feeder, &has_let_go, &[], 36), None);
        assert!(feeder.may_feed(Millis::secs(36)));
    }

    #[test]
    fn old_terms_stay_until_a_majority_grants_the_new_ones() {
        let mut feeder = Feeder::new(None);
        grant(&mut feeder, &task(1, &[1]), &[1], 0);

        assert_eq!(grant(&mut feeder, &task(2, &[1, 2]), &[1], 5), Some((1, 15)));
        assert_eq!(grant(&mut feeder, &task(2, &[1, 2]), &[2], 6), Some((2, 15)));
    }

    #[test]
    fn no_lease_begins_without_the_watchdog_of_the_terms() {
        let mut feeder = Feeder::new(None);
        feeder.note_grant(MemberId(1), Millis(0), Millis(0));

        for armed in [None, Some(&device(6))] {
            feeder.follow(Some(&task(1, &[1])), armed, Millis(0));
            assert_eq!(feeder.lease(), None);
        }
    }

    #[test]
    fn a_lease_outlasts_a_restart_and_a_task_that_cannot_be_read() {
        let mut first = Feeder::new(None);
        grant(&mut first, &task(1, &[1]), &[1], 0);

        let mut second = Feeder::new(first.lease().cloned());
        second.follow(None, Some(&device(5)), Millis::secs(3));
        assert!(second.may_feed(Millis::secs(17)) && !second.may_feed(Millis::secs(18)));
    }
}
