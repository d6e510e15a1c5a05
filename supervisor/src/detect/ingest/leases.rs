//! Grants nodes their leases. Each member does so by its own state, so that an election ends none (`docs/development/architecture.md`).

use super::{Ingest, IngestTable};
use agent_protocol::heartbeat::NodeTag;
use agent_protocol::lease::{LeaseGrant, LeaseRequest};
use raft_store::Store;
use std::sync::atomic::Ordering::Relaxed;

impl Ingest {
    pub(crate) fn grant_leases_by(&mut self, store: Store) {
        self.table.grant_leases_by(store);
    }
}

impl IngestTable {
    /// The store's state is never behind the engine's, so a member that reports the end of a lease grants it no longer.
    pub fn grant_leases_by(&mut self, store: Store) {
        self.leases = Some(store);
    }

    /// A replayed request gets a grant too. That is no larger, and of no use, because a lease counts from the time in the request.
    pub(super) fn lease_request(&mut self, tag: NodeTag, datagram: &[u8]) {
        let counters = &self.counters;
        let Some(peer) = self.enrolled(tag) else {
            counters.unknown_node.fetch_add(1, Relaxed);
            return;
        };
        let Some(request) = LeaseRequest::verify(datagram, &peer.key) else {
            counters.bad_mac.fetch_add(1, Relaxed);
            return;
        };
        counters.lease_requests.fetch_add(1, Relaxed);

        let is_granted =
            self.leases.as_ref().is_some_and(|it| it.read(|state| state.grants_lease(&peer.node)));
        if let Some(member) = self.replies.me.filter(|_| is_granted) {
            self.replies.due = Some(LeaseGrant { request, member }.encode(&peer.key));
        }
    }
}
