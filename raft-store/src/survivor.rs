//! Makes a cluster of one from a stopped member's store, or from the state in a backup.
//!
//! It cannot know whether the other members are gone. Its caller must.

use crate::card::Past;
use crate::disk::DiskError;
use crate::identity::{self, Home, OpenError};
use crate::seal;
use crate::types::{Content, LogEntry, LogId, Member, Members, SnapshotHead, Vote};
use policies::{ClusterState, Command, Event, Level, LogIndex, MemberId, Proposal, Step, Wall, causes};
use std::path::{Path, PathBuf};

/// Log indexes are fencing tokens (R8), and devices remember those of the lost entries. So the new log begins at least this much
/// later, and no earlier than one entry every 100 ms since 2026 would have brought it: also above an earlier restore of one backup.
const SKIP_MIN: u64 = 1_000_000;
const YEAR_2026: Wall = Wall(1_767_225_600_000);

/// A store that no member is running on.
pub struct Survivor {
    home: Home,
    dir: PathBuf,
    last: Option<LogId>,
    /// With every entry of the log applied: any of them may have been confirmed to an operator.
    pub state: ClusterState,
    pub members: Vec<Member>,
}

impl Survivor {
    /// Opens the store in `dir`, or makes an empty one if there never was one.
    pub fn open(dir: &Path, me: MemberId, cluster: &str) -> Result<Survivor, OpenError> {
        let home = identity::open(dir, me, cluster)?;
        let mut survivor = Survivor {
            home,
            dir: dir.to_owned(),
            last: None,
            state: ClusterState::default(),
            members: vec![],
        };
        survivor.read().map_err(|error| identity::damaged(dir, me, &error))?;
        Ok(survivor)
    }

    fn read(&mut self) -> Result<(), DiskError> {
        let mut members = Members::default();
        if let Some((head, data)) = self.home.disk.snapshot()? {
            let what = "the snapshot's data".to_owned();
            self.state =
                seal::open(&data).map_err(|source| DiskError::Record { what, source: source.into() })?;
            (self.last, members) = (head.last, head.members);
        }
        let from = self.last.map_or(0, |last| last.index.saturating_add(1));
        for LogEntry { id, content } in self.home.disk.entries(from, u64::MAX, usize::MAX)? {
            self.last = Some(id);
            match content {
                Content::Blank => {}
                Content::Members(newer) => members = newer,
                // An entry that is rejected was rejected then, too.
                Content::Proposal(proposal) => drop(self.state.apply(LogIndex(id.index), &proposal)),
            }
        }
        for (id, address) in members.addresses {
            let voter = members.voters.iter().any(|voters| voters.contains(&id));
            self.members.push(Member { id: MemberId(id), address: address.peer, api: address.api, voter });
        }
        Ok(())
    }

    /// Makes `me` the only member, retires the others and marks the state as unverified. Returns what that did. Until the snapshot is
    /// written the old cluster is intact, and from then on the new one is.
    pub async fn found(
        mut self,
        me: &Member,
        by: &str,
        reason: &str,
        at: Wall,
    ) -> Result<Vec<Event>, OpenError> {
        let known = self.last.map_or(0, |last| last.index).max(self.state.applied.0);
        let index = known.saturating_add(SKIP_MIN).max(at.since(YEAR_2026).0 / 100);
        let proposal = |command| Proposal { at, by: by.to_owned(), command };
        let distrust = proposal(Command::Distrust { reason: reason.to_owned() });
        let leader = self.state.leadership.map(|it| it.epoch).unwrap_or_default();
        let raise = proposal(Command::Lead { leader, step: Step::Raise { level: Level::NEWEST } });
        let others = self.members.iter().filter(|it| it.id != me.id);
        let retirements = others.map(|it| proposal(Command::Retire { member: it.id }));
        let mut events = vec![];
        for proposal in [raise, distrust.clone()].into_iter().chain(retirements) {
            let applied = self.state.apply(LogIndex(index), &proposal);
            events.extend(applied.map_err(|rejected| OpenError::Core(rejected.to_string()))?.events);
        }
        let written = self.write(me, index, distrust).await;
        let failed = |error: DiskError| std::io::Error::other(causes(&error));
        written.map_err(|error| OpenError::Files {
            doing: "write to",
            path: self.dir,
            source: failed(error),
        })?;
        Ok(events)
    }

    async fn write(&self, me: &Member, index: u64, distrust: Proposal) -> Result<(), DiskError> {
        let (disk, member) = (&self.home.disk, me.id.0);
        let term = disk.vote()?.map_or(0, |vote| vote.term).saturating_add(1);
        let last = LogId { term, member, index };
        let members =
            Members { voters: vec![[member].into()], addresses: [(member, me.to_address())].into() };
        let head = SnapshotHead {
            last: Some(last),
            members_at: Some(last),
            members,
            id: format!("founded-{index}"),
        };
        let data = seal::seal_state(&self.state);
        let data = data.map_err(|source| DiskError::Encode { what: "the state", source: source.into() })?;
        disk.save_vote(Vote { term, member, committed: false }).await?;
        disk.save_snapshot(&head, data).await?;
        disk.purge(last).await?;
        // Once more as an entry, for the event history.
        let id = LogId { index: index.saturating_add(1), ..last };
        disk.append(&[LogEntry { id, content: Content::Proposal(distrust) }]).await?;
        // Nodes still hold marks from before, also ones that this disk lacks. Steps grow more slowly than the index skips ahead.
        let step = disk.past()?.mark().step.saturating_add(SKIP_MIN).max(index);
        disk.save_past(&Past::after(step)).await
    }
}
