//! Tracks which disks are old copies, and which other disks and nodes can prove it. Derived from the recorded facts, not from the
//! status that members report.

use super::{ClientRequest, Fact};
use policies::{MemberId, NodeId, Wall};
use std::collections::{BTreeMap, BTreeSet};

/// From a member's progress until one that is in touch with it has that on its disk, in µs: a second until it is recorded, one
/// for a greeting that is lost, and one until the other has written it.
const SEEN_AFTER: u64 = 3_000_000;
/// From the writing of a mark until its member hands it out, at most, in µs. So an earlier snapshot lacks it.
const MARKED_WITHIN: u64 = 30_000;

#[derive(Clone, Debug, Default)]
struct TrackedDisk {
    member: MemberId,
    /// For each member the time up to which its progress is surely on this disk.
    saw: BTreeMap<MemberId, u64>,
    old: Option<OldDiskCopy>,
}

#[derive(Clone, Copy, Debug)]
struct OldDiskCopy {
    /// When the snapshot was taken, and when it was put back.
    taken: u64,
    back: u64,
    /// When its member first had an entry that the copy surely lacks.
    outdated: Option<u64>,
    as_file: bool,
}

#[derive(Debug)]
struct DiskSnapshot {
    disk: TrackedDisk,
    taken: u64,
    outdated: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct DiskTracker {
    /// By process.
    disks: BTreeMap<MemberId, TrackedDisk>,
    snapshots: BTreeMap<MemberId, DiskSnapshot>,
    /// When each client's proposal was made, by its stamp and author.
    asked: BTreeMap<(Wall, String), u64>,
    /// When the newest mark was made that each running agent holds of each process, from before any rollback of it.
    held: BTreeMap<(NodeId, MemberId), u64>,
}

impl TrackedDisk {
    fn exposes(&self, other: &TrackedDisk) -> bool {
        let outdated = other.old.and_then(|old| old.outdated);
        outdated.is_some_and(|outdated| self.saw.get(&other.member).is_some_and(|saw| *saw >= outdated))
    }
}

impl DiskTracker {
    pub(super) fn take(&mut self, now: u64, fact: &Fact) {
        match fact {
            Fact::Started { member, .. } => {
                self.disks
                    .entry(*member)
                    .or_insert_with(|| TrackedDisk { member: *member, ..TrackedDisk::default() });
            }
            Fact::Asked { what: ClientRequest::Propose(proposal), .. } => {
                self.asked.insert((proposal.at, proposal.by.to_string()), now);
            }
            Fact::Applied { member, proposal, .. } => {
                if let (Some(snapshot), Some(asked)) =
                    (self.snapshots.get_mut(member), self.asked.get(&(proposal.at, proposal.by.to_string())))
                    && *asked > snapshot.taken
                {
                    snapshot.outdated.get_or_insert(now);
                }
            }
            Fact::InTouch { hosts: [one, other], since } if now - since >= SEEN_AFTER => {
                for (host, seen) in [(one, other), (other, one)] {
                    // What an old copy does after its return proves nothing about what it has lost.
                    let is_old = self.disks.get(seen).is_some_and(|disk| disk.old.is_some());
                    if let Some(disk) = self.disks.get_mut(host).filter(|_| !is_old) {
                        disk.saw.insert(*seen, now - SEEN_AFTER);
                    }
                }
            }
            Fact::Copied { member } => {
                let disk = self.disks.get(member).cloned().unwrap_or_default();
                self.snapshots.insert(*member, DiskSnapshot { disk, taken: now, outdated: None });
            }
            Fact::PutBack { member, host, as_file } => {
                if let Some(DiskSnapshot { disk, outdated, taken }) = self.snapshots.get(member) {
                    let old = Some(OldDiskCopy {
                        taken: *taken,
                        back: now,
                        outdated: *outdated,
                        as_file: *as_file,
                    });
                    self.disks.insert(*host, TrackedDisk { old, ..disk.clone() });
                }
            }
            Fact::Holds { node, host, made }
                if self.disks.get(host).and_then(|disk| disk.old).is_none_or(|old| *made <= old.back) =>
            {
                let newest = self.held.entry((node.clone(), *host)).or_default();
                *newest = (*made).max(*newest);
            }
            Fact::AgentGone { node } => self.held.retain(|(holder, _), _| holder != node),
            _ => {}
        }
    }

    fn old(&self) -> impl Iterator<Item = &TrackedDisk> {
        self.disks.values().filter(|disk| disk.old.is_some())
    }

    /// Members of which an old copy is in use, by themselves or by a clone.
    pub(super) fn rolled_back(&self) -> BTreeSet<MemberId> {
        self.old().map(|disk| disk.member).collect()
    }

    /// How many rolled-back members a running agent can expose, by a mark that was made after `since`.
    pub(super) fn witnessed(&self, since: u64) -> usize {
        let is_lost = |host: &MemberId, made: u64| {
            let old = self.disks.get(host).and_then(|disk| disk.old);
            old.is_some_and(|old| made > since.max(old.taken + MARKED_WITHIN))
        };
        let lost = self.held.iter().filter(|((_, host), made)| is_lost(host, **made));
        BTreeSet::from_iter(lost.map(|((_, host), _)| host)).len()
    }

    pub(super) fn is_cloned(&self, member: MemberId) -> bool {
        self.disks.iter().any(|(host, disk)| disk.member == member && *host != member)
    }

    pub(super) fn members(&self) -> usize {
        self.disks.iter().filter(|(host, disk)| **host == disk.member).count()
    }

    pub(super) fn are_all_files(&self) -> bool {
        self.disks.values().all(|disk| disk.old.is_some_and(|old| old.as_file))
    }

    /// True if a majority of three has forgotten, or if two can form one without either finding the other out.
    pub(super) fn can_lose(&self) -> bool {
        let is_fooled = |old: &TrackedDisk, other: &TrackedDisk| {
            other.member != old.member && !other.exposes(old) && !old.exposes(other)
        };
        self.rolled_back().len() * 2 > self.members()
            || self.old().any(|old| self.disks.values().any(|other| is_fooled(old, other)))
    }

    /// True if some member is left as it was, and every old copy is found out once all have met.
    pub(super) fn are_all_exposed(&self) -> bool {
        self.rolled_back().len() < self.members()
            && self.old().all(|old| self.disks.values().any(|it| it.member != old.member && it.exposes(old)))
    }
}
