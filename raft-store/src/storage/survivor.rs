//! Makes a single-member cluster from a stopped member's store, or from the state in a backup.
//!
//! It cannot check that the other members are gone; the caller must.

use crate::base::peer_status::IncarnationLog;
use crate::base::record;
use crate::base::types::{EntryContent, LogEntry, LogId, Member, SnapshotHead, StoredMembers, Vote};
use crate::storage::disk::DiskError;
use crate::storage::identity::{self, OpenError, StoreDir};
use policies::{ClusterState, Command, Event, Level, LogIndex, MemberId, Proposal, Step, Wall, causes};
use std::path::{Path, PathBuf};

/// The new log skips at least this many indexes. Log indexes are fencing tokens, of which the highest wins (R8), and devices remember the
/// tokens of the lost entries. The first index is also at least the number of 100 ms intervals since 2026, which puts it above any earlier
/// restore of the same backup.
const SKIP_MIN: u64 = 1_000_000;
const YEAR_2026: Wall = Wall(1_767_225_600_000);

/// The store of a stopped member.
pub struct Survivor {
    store_dir: StoreDir,
    dir: PathBuf,
    last: Option<LogId>,
    /// The state with all log entries applied, since any of them may have been confirmed to an operator.
    pub state: ClusterState,
    pub members: Vec<Member>,
}

impl Survivor {
    /// Opens the store in `dir`, or makes an empty one if there never was one.
    pub fn open(dir: &Path, me: MemberId, cluster: &str) -> Result<Survivor, OpenError> {
        let store_dir = identity::open(dir, me, cluster)?;
        let mut survivor = Survivor {
            store_dir,
            dir: dir.to_owned(),
            last: None,
            state: ClusterState::default(),
            members: vec![],
        };
        survivor.read().map_err(|error| identity::damaged(dir, me, &error))?;
        Ok(survivor)
    }

    fn read(&mut self) -> Result<(), DiskError> {
        let mut members = StoredMembers::default();
        if let Some((head, data)) = self.store_dir.disk.snapshot()? {
            let what = "the snapshot's data".to_owned();
            self.state =
                record::decode(&data).map_err(|source| DiskError::Record { what, source: source.into() })?;
            (self.last, members) = (head.last, head.members);
        }
        let from = self.last.map_or(0, |last| last.index.saturating_add(1));
        for LogEntry { id, content } in self.store_dir.disk.entries(from, u64::MAX, usize::MAX)? {
            self.last = Some(id);
            match content {
                EntryContent::Blank => {}
                EntryContent::Members(newer) => members = newer,
                // An entry that is rejected now was also rejected originally.
                EntryContent::Proposal(proposal) => drop(self.state.apply(LogIndex(id.index), &proposal)),
            }
        }
        for (id, address) in members.addresses {
            let voter = members.voters.iter().any(|voters| voters.contains(&id));
            self.members.push(Member { id: MemberId(id), address: address.peer, api: address.api, voter });
        }
        Ok(())
    }

    /// Makes `me` the only member, retires the others and marks the state as unverified. Returns the resulting events. Writing the snapshot
    /// is the commit point: until then the store holds the old cluster intact, and afterwards it holds the new cluster.
    pub async fn force_new_cluster(
        mut self,
        me: &Member,
        by: &str,
        reason: &str,
        at: Wall,
    ) -> Result<Vec<Event>, OpenError> {
        let known = self.last.map_or(0, |last| last.index).max(self.state.applied.0);
        let index = known.saturating_add(SKIP_MIN).max(at.since(YEAR_2026).0 / 100);
        let proposal = |command| Proposal { at, by: by.into(), command };
        let mark_unverified = proposal(Command::MarkUnverified { reason: reason.to_owned() });
        let leader = self.state.leadership.map(|it| it.epoch).unwrap_or_default();
        let raise = proposal(Command::Lead { leader, step: Step::Raise { level: Level::NEWEST } });
        let others = self.members.iter().filter(|it| it.id != me.id);
        let retirements = others.map(|it| proposal(Command::Retire { member: it.id }));
        let mut events = vec![];
        for proposal in [raise, mark_unverified.clone()].into_iter().chain(retirements) {
            let applied = self.state.apply(LogIndex(index), &proposal);
            events.extend(applied.map_err(|rejected| OpenError::Core(rejected.to_string()))?.events);
        }
        let written = self.write(me, index, mark_unverified).await;
        let failed = |error: DiskError| std::io::Error::other(causes(&error));
        written.map_err(|error| OpenError::Files {
            doing: "write to",
            path: self.dir,
            source: failed(error),
        })?;
        Ok(events)
    }

    async fn write(&self, me: &Member, index: u64, mark_unverified: Proposal) -> Result<(), DiskError> {
        let (disk, member, now) = (&self.store_dir.disk, me.id.0, mark_unverified.at);
        let term = disk.vote()?.map_or(0, |vote| vote.term).saturating_add(1);
        let last = LogId { term, member, index };
        let members =
            StoredMembers { voters: vec![[member].into()], addresses: [(member, me.to_address())].into() };
        let head = SnapshotHead {
            last: Some(last),
            members_at: Some(last),
            members,
            id: format!("founded-{index}"),
        };
        let data = record::encode_state(&self.state);
        let data = data.map_err(|source| DiskError::Encode { what: "the state", source: source.into() })?;
        disk.save_vote(Vote { term, member, committed: false }).await?;
        disk.save_snapshot(&head, self.state.level, data.into()).await?;
        disk.purge(last).await?;
        // Also append `MarkUnverified` as a log entry, so that it appears in the event history.
        let id = LogId { index: index.saturating_add(1), ..last };
        disk.append(&[LogEntry { id, content: EntryContent::Proposal(mark_unverified) }]).await?;
        // Number new watermarks above all old ones, because nodes still remember old watermarks, including some that this disk lacks. The
        // skip is large enough, because sequence numbers grow more slowly than the new log index jumps ahead, and a verification moves
        // them no further than to its time.
        let sequence =
            disk.incarnations()?.watermark().sequence.saturating_add(SKIP_MIN).max(index).max(now.0);
        disk.save_incarnations(&IncarnationLog::after(sequence)).await
    }
}
