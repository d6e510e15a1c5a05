//! The state machine for openraft: applies proposals, builds and installs snapshots, and notifies the supervisor.
//!
//! Why it exists: `policies::ClusterState` is pure, so this module owns it, feeds it committed entries in order, and stores its
//! snapshots.
//! What it never does: decide. Only `ClusterState::apply` interprets entries.

use crate::base::event::StoreEvent;
use crate::base::record;
use crate::base::types::{
    ApplyReply, Entry, Proposed, RaftLogId, Snapshot, SnapshotData, SnapshotHead, SnapshotMeta,
    StoredMembership, Types,
};
use crate::storage::disk::{DiskError, RaftDisk};
use crate::storage::history::HistoryWriter;
use crate::storage::io_error;
use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::{Mutex, RwLock};
use policies::{ClusterState, Command, CommittedState, LeaderEpoch, LogIndex, Proposal, StateChange};
use std::io;
use std::sync::Arc;
use tokio::sync::broadcast;
use tokio::sync::mpsc::UnboundedSender;
use tokio::task::JoinError;

/// Maximum number of changes by which a subscriber may lag before it gets a lag error.
const CHANGES_LAG_MAX: usize = 1024;

/// openraft's handle. Its type names the state machine.
pub(crate) type Raft = openraft::Raft<Types, StateMachine>;

pub(crate) type SharedState = Arc<RwLock<CommittedState>>;

/// The epoch of the newest `TookOver` entry applied here, with the term and the id of the leader that appended that entry.
pub(crate) type LatestLeadership = Arc<Mutex<Option<(LeaderEpoch, u64, u64)>>>;

/// Holds the state and what openraft must know about it.
#[derive(Debug)]
pub(crate) struct StateMachine {
    disk: Arc<RaftDisk>,
    state: SharedState,
    took_over: LatestLeadership,
    applied: Option<RaftLogId>,
    membership: StoredMembership,
    events: UnboundedSender<StoreEvent>,
    changes: broadcast::Sender<Arc<StateChange>>,
    history: HistoryWriter,
}

impl StateMachine {
    /// Starts from the snapshot on disk, or from the beginning, and announces that state.
    pub(crate) fn open(
        disk: Arc<RaftDisk>,
        events: UnboundedSender<StoreEvent>,
        history: HistoryWriter,
    ) -> Result<StateMachine, DiskError> {
        let damaged =
            |source| DiskError::Record { what: "the snapshot's data".to_owned(), source: Arc::new(source) };
        let (state, meta) = match disk.snapshot()? {
            None => (ClusterState::default(), SnapshotMeta::default()),
            Some((head, data)) => (record::decode(&data).map_err(damaged)?, SnapshotMeta::from(head)),
        };
        let machine = StateMachine {
            disk,
            state: Arc::default(),
            took_over: LatestLeadership::default(),
            applied: meta.last_log_id,
            membership: meta.last_membership,
            events,
            changes: broadcast::Sender::new(CHANGES_LAG_MAX),
            history,
        };
        machine.replace(state);
        Ok(machine)
    }

    pub(crate) fn shared(&self) -> SharedState {
        Arc::clone(&self.state)
    }

    pub(crate) fn changes(&self) -> broadcast::Sender<Arc<StateChange>> {
        self.changes.clone()
    }

    /// The newest leadership, for the lease.
    pub(crate) fn took_over(&self) -> LatestLeadership {
        Arc::clone(&self.took_over)
    }

    fn remember_leadership(&self, leadership: Option<(LeaderEpoch, u64, u64)>) {
        *self.took_over.lock() = leadership;
    }

    /// Sends an event. This fails only at shutdown, when the supervisor has dropped its receiver.
    fn announce(&self, event: StoreEvent) {
        drop(self.events.send(event));
    }

    fn publish(&self, change: StateChange) {
        // There may be no subscribers.
        drop(self.changes.send(Arc::new(change)));
    }

    fn replace(&self, state: ClusterState) {
        let mut current = self.state.write();
        *current = CommittedState::new(state.clone());
        // Forget the leadership: a snapshot does not record the term of its `TookOver` entry, so a member that installed a snapshot must
        // take over again before it gets a lease.
        self.remember_leadership(None);
        self.announce(StoreEvent::Installed(Arc::new(state)));
        drop(current);

        self.publish(StateChange::everything());
    }

    async fn apply_one(&mut self, entry: Entry) -> Result<ApplyReply, JoinError> {
        self.applied = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => Ok(ApplyReply(None)),
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                Ok(ApplyReply(None))
            }
            EntryPayload::Normal(Proposed(proposal)) => {
                let (index, by) = (entry.log_id.index, entry.log_id.leader_id);
                if let Command::TookOver { .. } = proposal.command {
                    self.remember_leadership(Some((LeaderEpoch(index), by.term, by.node_id)));
                }
                self.apply_proposal(LogIndex(index), Arc::new(proposal)).await
            }
        }
    }

    async fn apply_proposal(
        &self,
        index: LogIndex,
        proposal: Arc<Proposal>,
    ) -> Result<ApplyReply, JoinError> {
        // Apply inventory changes to a copy, on a worker. Documents are validated against the whole inventory, and doing that on the async
        // runtime or under the lock could cost this member its leadership.
        let mut precomputed = None;
        if matches!(
            proposal.command.unforced(),
            Command::ApplyInventory(_) | Command::Chunk { last: true, .. }
        ) {
            let mut next = self.state.read().clone();
            let proposal = Arc::clone(&proposal);
            precomputed =
                Some(self.disk.workers.run(move || (next.apply_with_change(index, &proposal), next)).await?);
        }
        // Send the event under the state lock, so that whoever reads the new state finds the event already queued. Neither recording nor
        // sending blocks.
        let mut state = self.state.write();
        let (result, change) = match precomputed {
            Some((applied, next)) => {
                *state = next;
                applied
            }
            None => state.apply_with_change(index, &proposal),
        };
        if let Ok(applied) = &result {
            self.history.record(&applied.events);
        }
        self.announce(StoreEvent::Applied { index, proposal });
        drop(state);

        self.publish(change);
        Ok(ApplyReply(Some(result)))
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotWriter;

    async fn applied_state(&mut self) -> io::Result<(Option<RaftLogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let reply = self.apply_one(entry).await.map_err(io_error)?;
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotWriter {
        SnapshotWriter {
            disk: Arc::clone(&self.disk),
            state: Arc::new(ClusterState::clone(&self.state.read())),
            applied: self.applied,
            membership: self.membership.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: SnapshotData) -> io::Result<()> {
        let state: ClusterState = record::decode(&data).map_err(io_error)?;
        let head = SnapshotHead::from(meta);
        self.disk.save_snapshot(&head, state.level, data).await.map_err(io_error)?;
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.replace(state);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let snapshot = self.disk.snapshot().map_err(io_error)?;
        Ok(snapshot.map(|(head, data)| Snapshot { meta: head.into(), snapshot: data.into() }))
    }
}

/// A copy of the state to be written to disk, so that applying can continue meanwhile.
#[derive(Debug)]
pub(crate) struct SnapshotWriter {
    disk: Arc<RaftDisk>,
    state: Arc<ClusterState>,
    applied: Option<RaftLogId>,
    membership: StoredMembership,
}

impl RaftSnapshotBuilder<Types> for SnapshotWriter {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let meta = SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() };
        // Encode on a worker, not on the async runtime: tens of megabytes take long enough to delay a heartbeat.
        let state = Arc::clone(&self.state);
        let encoded = self.disk.workers.run(move || record::encode_state(&state)).await;
        let data = Arc::new(encoded.map_err(io_error)?.map_err(io_error)?);

        let head = SnapshotHead::from(&meta);
        let saved = self.disk.save_snapshot(&head, self.state.level, Arc::clone(&data)).await;
        saved.map_err(io_error)?;
        Ok(Snapshot { meta, snapshot: data })
    }
}
