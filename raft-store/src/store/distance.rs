//! Whether the other voters are too far away for the timers. Only the leader measures that.

use crate::base::clock::boottime;
use crate::safety::renewals::{Distance, Renewal};
use crate::store::Store;
use policies::{MemberId, Millis};

impl Store {
    /// The round trip to the nearest majority, if it is so long that this leader cannot keep the `needed` lease between two heartbeats.
    /// `None` also if no majority answers.
    pub fn round_trip_beyond_lease(&self, needed: Millis) -> Option<Millis> {
        let needed = Millis(needed.0.saturating_add(self.inner.timing.heartbeat.0 / 2));
        let others = self.distances(|renewal| renewal.lease_left() < needed);

        let mut distances = Vec::from_iter(others.into_iter().map(|(_, distance)| distance));
        distances.push(Distance::Near);
        distances.sort_unstable();
        distances.get(self.voters().len() / 2).copied()?.if_far()
    }

    /// The voters whose votes would not reach this leader in time, with their round trips. A vote is awaited for `election_min`.
    pub fn voters_beyond_election(&self) -> Vec<(MemberId, Millis)> {
        let others = self.distances(|renewal| renewal.round_trip() >= self.inner.timing.election_min);
        others.into_iter().filter_map(|(id, distance)| Some((id, distance.if_far()?))).collect()
    }

    /// The other voters that answer. Empty unless this member leads.
    fn distances(&self, is_late: impl Fn(&Renewal) -> bool) -> Vec<(MemberId, Distance)> {
        if !self.is_leader() {
            return vec![];
        }

        let (voters, now) = (self.voters(), boottime());
        let renewals = self.inner.network.sender.renewals.lock();
        voters.into_iter().filter_map(|id| Some((id, renewals.distance(id.0, now, &is_late)?))).collect()
    }
}
