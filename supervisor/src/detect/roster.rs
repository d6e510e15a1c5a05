//! Keeps the ingest's list of members current, for the agents.

use crate::detect::ingest::Command;
use agent_protocol::roster::Roster;
use raft_store::Store;
use tokio::sync::mpsc;

/// Runs until the store or the ingest is gone. Omits a member whose `heartbeat_addr` is a host name: agents use no name server, and a
/// machine's own name often resolves to its loopback.
pub(crate) async fn run(store: Store, heartbeat_addr: String, ingest_tx: mpsc::Sender<Command>) {
    store.announce(heartbeat_addr.parse().ok().filter(|it: &std::net::SocketAddr| !it.ip().is_unspecified()));
    let (mut news, mut sent) = (store.status_changes(), Roster::default());
    while news.changed().await.is_ok() {
        let (version, members) = store.heartbeat_addresses();
        let roster = Roster { version: version.0, members };
        if roster != sent {
            sent = roster.clone();
            if ingest_tx.send(Command::Roster(roster)).await.is_err() {
                return;
            }
        }
    }
}
