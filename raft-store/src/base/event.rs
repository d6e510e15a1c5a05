//! What the store reports to the member's main loop.

use policies::{ClusterState, LogIndex, MemberId, Proposal};
use std::sync::Arc;

#[derive(Debug, Clone, PartialEq)]
pub enum StoreEvent {
    /// A committed entry was applied. Entries arrive in order, and each arrives only once between two [`StoreEvent::Installed`] events of
    /// this process.
    Applied { index: LogIndex, proposal: Arc<Proposal> },
    /// The whole state was replaced, because the store was opened or the leader sent a snapshot.
    Installed(Arc<ClusterState>),
    /// Leadership changed, as far as we can see.
    Leader { term_leader: Option<MemberId>, me: bool },
    /// Another member sent a message; call [`crate::Store::take_messages`]. TLS authenticates the sender.
    Message { from: MemberId },
    /// The store has failed for this reason, and the process should exit.
    Fatal(String),
}
