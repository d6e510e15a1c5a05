//! For how long the members have refused a node its lease, on the leader's clock. It is lost with the process, and then begins again.
//!
//! A member refuses from the moment at which it applies the entry that ends the lease. It could forget that in a restart or a rollback. So its
//! time counts only while one process keeps reporting that it has the entry.

use super::REPORT_AGE_MAX;
use std::collections::BTreeMap;
use vocabulary::{BootId, LeaseTerms, MemberId, Mono};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LeaseRefusals {
    /// Each refusing member's process, and since when it is known to refuse.
    members: BTreeMap<MemberId, (BootId, Mono)>,
    noted_at: Mono,
    /// When `members` last changed.
    changed_at: Mono,
}

impl LeaseRefusals {
    /// `refusing` are the members whose fresh report shows the entry applied.
    pub fn note(&mut self, refusing: impl IntoIterator<Item = (MemberId, BootId)>, now: Mono) {
        let has_gap = now.since(self.noted_at) > REPORT_AGE_MAX;
        let known = if has_gap { BTreeMap::new() } else { std::mem::take(&mut self.members) };

        let since = |member, boot| {
            known.get(&member).filter(|(known, _)| *known == boot).map_or(now, |(_, since)| *since)
        };
        self.members =
            refusing.into_iter().map(|(member, boot)| (member, (boot, since(member, boot)))).collect();
        self.noted_at = now;

        if has_gap || self.members != known {
            self.changed_at = now;
        }
    }

    /// True if no majority refuses, although the members have had the time to report.
    pub fn lack_majority(&self, terms: &LeaseTerms) -> bool {
        self.times(terms).count() < terms.majority() && self.noted_at.since(self.changed_at) > REPORT_AGE_MAX
    }

    /// True if a majority has refused until the node has let go or has been reset.
    pub fn have_outlasted(&self, terms: &LeaseTerms) -> bool {
        let long_enough =
            self.times(terms).filter(|since| self.noted_at.since(*since) >= terms.times().wait());
        long_enough.count() >= terms.majority()
    }

    fn times(&self, terms: &LeaseTerms) -> impl Iterator<Item = Mono> {
        terms.voters.iter().filter_map(|voter| self.members.get(voter)).map(|(_, since)| *since)
    }
}
