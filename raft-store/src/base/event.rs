//! What the store reports to the member's main loop.

use policies::{ClusterState, LogIndex, MemberId, Proposal};
use std::sync::Arc;

/// An event from the member's store.
#[derive(Debug, Clone, PartialEq)]
pub enum StoreEvent {
    /// A committed entry was applied. Entries arrive in order, and each arrives only once between two [`StoreEvent::Installed`] events of
    /// this process.
    Applied { index: LogIndex, proposal: Arc<Proposal> },
    /// The whole state was replaced: at opening, and when a snapshot came from the leader.
    Installed(Arc<ClusterState>),
    /// Leadership changed, as far as we can see.
    Leader { term_leader: Option<MemberId>, me: bool },
    /// Another member sent a message; call [`crate::Store::take_messages`]. TLS authenticates the sender.
    Message { from: MemberId },
    /// The store has failed for this reason, and the process should exit.
    Fatal(String),
}
