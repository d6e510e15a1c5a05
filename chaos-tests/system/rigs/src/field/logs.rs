//! The committed log of each member, read from its store once the member has ended.
//!
//! Why it exists: it is the audit trail. A process may say what it likes; what it left on its disk is what it will know.
//! What it never does: touch a store. A copy in memory is opened, by a member that hears nobody and that nobody hears.

use super::facts::CommittedLog;
use demo::harness::cluster::CLUSTER_NAME;
use demo::harness::error::{HarnessError, system};
use policies::{MemberId, causes};
use raft_store::base::environment::{
    BoxFuture, Dialer, Environment, Incoming, Listener, MemoryBlockStore, PeerStream,
};
use raft_store::{SnapshotConfig, Store, StoreEvent, StoreSettings, Timing};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// A member's store, in its directory.
const STORE: &str = "raft.redb";

/// Reads the log of a member out of its directory.
pub(super) async fn read(member: MemberId, dir: &Path) -> Result<CommittedLog, HarnessError> {
    let path = dir.join(STORE);
    let bytes = std::fs::read(&path).map_err(system(format!("read {}", path.display())))?;
    let medium = MemoryBlockStore::of(&bytes).map_err(system(format!("copy {}", path.display())))?;
    let ground =
        Environment { block_store: Arc::new(medium), dialer: Arc::new(NoPeers), listener: Box::new(NoPeers) };
    let (timing, snapshots) = (Timing::default(), SnapshotConfig::default());
    let settings = StoreSettings {
        provider_kinds: provisioning::kind_names().map(str::to_owned).collect(),
        me: member,
        cluster: CLUSTER_NAME.to_owned(),
        timing,
        snapshots,
        supports: policies::Level::NEWEST,
    };
    let opened = Store::open_on(ground, settings).await;
    let (store, mut events) = opened
        .map_err(|error| HarnessError::Unexpected(format!("open {}: {}", path.display(), causes(&error))))?;
    let mut log = CommittedLog::default();
    // What was committed is there when the store is open; alone, it commits nothing more.
    while let Ok(event) = events.try_recv() {
        match event {
            StoreEvent::Installed(state) => log.begins = state,
            StoreEvent::Applied { index, proposal } => drop(log.entries.insert(index, proposal)),
            StoreEvent::Leader { .. } | StoreEvent::Message { .. } => {}
            StoreEvent::Fatal(why) => {
                return Err(HarnessError::Unexpected(format!("read {}: {why}", path.display())));
            }
        }
    }
    store.shutdown().await;
    Ok(log)
}

/// A transport that reaches no other member.
struct NoPeers;

impl Dialer for NoPeers {
    fn dial(&self, _member: u64, _address: &str) -> BoxFuture<io::Result<Box<dyn PeerStream>>> {
        Box::pin(std::future::ready(Err(io::ErrorKind::NotConnected.into())))
    }
}

impl Listener for NoPeers {
    fn accept(&self) -> BoxFuture<io::Result<Incoming>> {
        Box::pin(std::future::pending())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use policies::{Command, LogIndex, Proposal, Wall};
    use raft_store::Member;

    #[tokio::test]
    async fn what_was_acknowledged_is_read_from_the_file_of_a_member_that_is_gone() {
        let dir = tempfile::tempdir().unwrap();
        let (me, address) = (MemberId(1), String::new());
        let medium = Arc::new(MemoryBlockStore::default());
        let ground = Environment {
            block_store: medium.clone(),
            dialer: Arc::new(NoPeers),
            listener: Box::new(NoPeers),
        };
        let (timing, snapshots) = (Timing::default(), SnapshotConfig::default());
        let settings = StoreSettings {
            provider_kinds: provisioning::kind_names().map(str::to_owned).collect(),
            me,
            cluster: CLUSTER_NAME.to_owned(),
            timing,
            snapshots,
            supports: policies::Level::NEWEST,
        };
        let (store, _events) = Store::open_on(ground, settings).await.unwrap();
        let member = Member { id: me, address: address.clone(), api: address, voter: true };
        store.bootstrap(&member).await.unwrap();
        let note = Proposal {
            at: Wall(7),
            by: "admin".into(),
            command: Command::Note { text: "remember this".to_owned() },
        };
        let mut committed = None;
        while committed.is_none() {
            // Nobody leads at first.
            committed = store.propose(note.clone()).await.ok().map(|(index, _)| index);
            tokio::task::yield_now().await;
        }
        store.shutdown().await;
        std::fs::write(dir.path().join(STORE), medium.bytes().unwrap()).unwrap();

        let log = read(me, dir.path()).await.unwrap();
        assert_eq!(log.begins.applied, LogIndex(0));
        assert_eq!(log.entries.get(&committed.unwrap()).map(Arc::as_ref), Some(&note));
        let before = std::fs::read(dir.path().join(STORE)).unwrap();
        assert_eq!(before, medium.bytes().unwrap(), "it is only read");

        std::fs::write(dir.path().join(STORE), &before[..before.len() / 2]).unwrap();
        let error = read(me, dir.path()).await.unwrap_err().to_string();
        assert!(error.contains("raft.redb"), "{error}");
    }
}
