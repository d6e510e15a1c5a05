//! Merges the records of all members into one timeline: nodes and members are numbered, events are sorted, and each silence is placed
//! at its start. Both policies run on the same timeline.

use super::{BadReplay, MEMBERS_MAX, RECORDS_MAX, RecordCoverage};
use crate::detect::flight::{Fact, FlightEntry, MARK_EVERY, NodeFact, NodeProfile, NodeRole};
use std::collections::BTreeMap;
use vocabulary::*;

/// A member's observation, or a committed change.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct TimelineEvent {
    pub(super) at: Mono,
    pub(super) node: u32,
    pub(super) member: u8,
    pub(super) kind: TimelineEventKind,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum TimelineEventKind {
    /// The member starts recording, with no observations yet.
    RecordingStarted,
    RecordingStopped,
    Silent {
        since: Mono,
        never: bool,
    },
    Alive,
    ReportedDown(DownReport),
    /// The node's disk writes stalled; `since` is the time of the last acknowledged write.
    WriteStopped {
        since: Mono,
    },
    WriteFresh,
    Probed(Option<bool>),
    /// A power reading from its BMC.
    Power(Option<Power>),
    /// The node's profile changed to this index of `profiles`.
    Profile(u32),
    /// The node is no longer watched.
    Unwatched,
}

pub(super) struct Timeline {
    pub(super) nodes: Vec<NodeId>,
    pub(super) members: Vec<MemberId>,
    /// The last recorded failure domain of each member.
    pub(super) domains: Vec<String>,
    pub(super) profiles: Vec<NodeProfile>,
    pub(super) events: Vec<TimelineEvent>,
    /// The time of the last record.
    pub(super) end: Mono,
    pub(super) coverage: Vec<RecordCoverage>,
}

/// The latest state of one node in one member's records.
#[derive(Clone, Default)]
struct ObserverCursor {
    last: Option<TimelineEventKind>,
    /// The time of the last event for this node and member. No event may be placed before that time.
    at: Mono,
    probe_result: Option<Option<bool>>,
    stale: bool,
    profile: Option<u32>,
}

/// A member's state while its records are read.
#[derive(Default)]
struct MemberCursor {
    boot: Option<BootId>,
    last: Mono,
    abstains_since: Option<Mono>,
    observers: Vec<ObserverCursor>,
}

struct Builder {
    timeline: Timeline,
    numbers: BTreeMap<NodeId, u32>,
    profile_numbers: BTreeMap<NodeProfile, u32>,
    cursors: Vec<MemberCursor>,
    /// The current profile of each node.
    node_profiles: Vec<Option<u32>>,
}

impl Timeline {
    pub(super) fn of(records: impl IntoIterator<Item = (MemberId, FlightEntry)>) -> Result<Self, BadReplay> {
        let (nodes, members, domains, profiles) = (vec![], vec![], vec![], vec![]);
        let timeline =
            Timeline { nodes, members, domains, profiles, events: vec![], end: Mono(0), coverage: vec![] };
        let (numbers, profile_numbers, cursors, node_profiles) =
            (BTreeMap::new(), BTreeMap::new(), vec![], vec![]);
        let mut builder = Builder { timeline, numbers, profile_numbers, cursors, node_profiles };
        for (count, (member, record)) in records.into_iter().enumerate() {
            if count >= RECORDS_MAX {
                return Err(BadReplay::TooManyRecords);
            }
            builder.take(member, record)?;
        }
        let mut timeline = builder.timeline;
        for (coverage, cursor) in timeline.coverage.iter_mut().zip(&builder.cursors) {
            coverage.until = Wall(cursor.last.0);
            if let Some(since) = cursor.abstains_since {
                coverage.abstained.0 += cursor.last.since(since).0;
            }
        }
        // A member whose records end early has stopped recording; that is no evidence that any node was silent.
        let end = builder.cursors.iter().map(|cursor| cursor.last).max().unwrap_or_default();
        timeline.end = end;
        for (member, cursor) in (0..).zip(&builder.cursors) {
            if end.since(cursor.last).0 > 2 * MARK_EVERY.0 {
                timeline.events.push(TimelineEvent {
                    at: cursor.last,
                    node: 0,
                    member,
                    kind: TimelineEventKind::RecordingStopped,
                });
            }
        }
        // A stable sort keeps the events of one record in order.
        timeline.events.sort_by_key(|event| event.at);
        Ok(timeline)
    }
}

impl Builder {
    fn take(&mut self, member: MemberId, record: FlightEntry) -> Result<(), BadReplay> {
        let (member, is_new) = self.member(member, record.at)?;
        let place = usize::from(member);
        let Some(cursor) = self.cursors.get_mut(place) else { return Ok(()) };
        let (before, at) = (cursor.last, Mono(record.at.0).max(cursor.last));
        cursor.last = at;
        if let Some(coverage) = self.timeline.coverage.get_mut(place) {
            coverage.records += 1;
        }
        let late = at.since(before).0 > 2 * MARK_EVERY.0;
        match record.fact {
            Fact::Began { boot, lost, domain } => {
                let same =
                    self.cursors.get_mut(place).map(|cursor| cursor.boot.replace(boot)) == Some(Some(boot));
                if let Some(known) = self.timeline.domains.get_mut(place) {
                    *known = domain;
                }
                if is_new || !same || lost > 0 || late {
                    self.record_outage(member, before, at, is_new);
                    self.cursors.iter_mut().skip(place).take(1).for_each(|cursor| cursor.observers.clear());
                }
            }
            Fact::Mark => self.resume_after_gap(member, before, at, is_new, late),
            Fact::Abstains(abstains) => {
                self.resume_after_gap(member, before, at, is_new, late);
                self.record_abstention(place, abstains, at);
            }
            Fact::Node(node, sign) => {
                self.resume_after_gap(member, before, at, is_new, late);
                let node = self.node(node);
                self.sign(member, node, sign, at);
            }
        }
        Ok(())
    }

    fn record_abstention(&mut self, place: usize, abstains: bool, at: Mono) {
        let Some(cursor) = self.cursors.get_mut(place) else { return };
        match (abstains, cursor.abstains_since) {
            (true, None) => cursor.abstains_since = Some(at),
            (false, Some(since)) => {
                cursor.abstains_since = None;
                if let Some(coverage) = self.timeline.coverage.get_mut(place) {
                    coverage.abstained.0 += at.since(since).0;
                }
            }
            (true, Some(_)) | (false, None) => {}
        }
    }

    /// The member's number, and whether this is its first record.
    fn member(&mut self, member: MemberId, at: Wall) -> Result<(u8, bool), BadReplay> {
        if let Some(place) = self.timeline.members.iter().position(|known| *known == member) {
            return Ok((u8::try_from(place).unwrap_or(0), false));
        }
        let place = self.timeline.members.len();
        if place >= MEMBERS_MAX {
            return Err(BadReplay::TooManyMembers);
        }
        self.timeline.members.push(member);
        self.timeline.domains.push(String::new());
        let (blind, abstained) = (Millis(0), Millis(0));
        self.timeline.coverage.push(RecordCoverage {
            member,
            records: 0,
            from: at,
            until: at,
            blind,
            abstained,
        });
        self.cursors.push(MemberCursor { last: Mono(at.0), ..MemberCursor::default() });
        Ok((u8::try_from(place).unwrap_or(0), true))
    }

    fn node(&mut self, node: NodeId) -> u32 {
        if let Some(number) = self.numbers.get(&node) {
            return *number;
        }
        let number = u32::try_from(self.timeline.nodes.len()).unwrap_or(u32::MAX);
        self.timeline.nodes.push(node.clone());
        self.node_profiles.push(None);
        self.numbers.insert(node, number);
        number
    }

    /// Marks a period in which the member did not record.
    fn record_outage(&mut self, member: u8, before: Mono, at: Mono, is_new: bool) {
        if !is_new {
            self.push(before, 0, member, TimelineEventKind::RecordingStopped);
            if let Some(coverage) = self.timeline.coverage.get_mut(usize::from(member)) {
                coverage.blind.0 += at.since(before).0;
            }
        }
        self.push(at, 0, member, TimelineEventKind::RecordingStarted);
    }

    /// Handles a gap without a restart: the process was paused, and kept its observations.
    fn resume_after_gap(&mut self, member: u8, before: Mono, at: Mono, is_new: bool, late: bool) {
        if !late && !is_new {
            return;
        }
        self.record_outage(member, before, at, is_new);
        let place = usize::from(member);
        let known = self.cursors.get(place).map(|cursor| cursor.observers.as_slice()).unwrap_or_default();
        let restated: Vec<(u32, TimelineEventKind)> =
            (0..).zip(known).filter_map(|(node, observer)| Some((node, observer.last?))).collect();
        for (node, kind) in restated {
            self.push(at, node, member, kind);
        }
    }

    fn push(&mut self, at: Mono, node: u32, member: u8, kind: TimelineEventKind) {
        self.timeline.events.push(TimelineEvent { at, node, member, kind });
    }

    fn observer(&mut self, member: u8, node: u32) -> Option<&mut ObserverCursor> {
        let observers = &mut self.cursors.get_mut(usize::from(member))?.observers;
        if observers.len() <= node as usize {
            observers.resize(node as usize + 1, ObserverCursor::default());
        }
        observers.get_mut(node as usize)
    }

    fn sign(&mut self, member: u8, node: u32, sign: NodeFact, at: Mono) {
        let back = |length: Millis| Mono(at.0.saturating_sub(length.0));
        match sign {
            NodeFact::Alive { .. } => self.record_alive(member, node, at),
            NodeFact::Gap { lasting } => {
                self.record_silence(member, node, at, back(lasting), false);
                self.record_alive(member, node, at);
            }
            NodeFact::Silent { lasting } => self.record_silence(member, node, at, back(lasting), false),
            NodeFact::NeverSeen { lasting } => self.record_silence(member, node, at, back(lasting), true),
            NodeFact::ReportedDown(report) => {
                self.put(member, node, at, TimelineEventKind::ReportedDown(report));
            }
            NodeFact::WriteStale { age } => {
                let Some(observer) = self.observer(member, node).filter(|observer| !observer.stale) else {
                    return;
                };
                observer.stale = true;
                let (since, from) = (back(age), back(age).max(observer.at));
                self.push(from, node, member, TimelineEventKind::WriteStopped { since });
            }
            NodeFact::WriteFresh => {
                if let Some(observer) = self.observer(member, node) {
                    (observer.stale, observer.at) = (false, at);
                    self.push(at, node, member, TimelineEventKind::WriteFresh);
                }
            }
            NodeFact::Probed(replies) => {
                let Some(observer) = self.observer(member, node) else { return };
                let first = observer.probe_result.is_none();
                if observer.probe_result.replace(replies) != Some(replies) {
                    // The first probe result is backdated to the start of the silence, because no probe ran earlier.
                    let from = if first { observer.at } else { at };
                    self.push(from, node, member, TimelineEventKind::Probed(replies));
                }
            }
            NodeFact::Power(power) => self.push(at, node, member, TimelineEventKind::Power(power)),
            NodeFact::Profile(profile) => self.record_profile(member, node, profile, at),
            NodeFact::Unwatched => {
                if let Some(observer) = self.observer(member, node) {
                    *observer = ObserverCursor { at, profile: observer.profile, ..ObserverCursor::default() };
                    self.push(at, node, member, TimelineEventKind::Unwatched);
                }
            }
        }
    }

    fn record_alive(&mut self, member: u8, node: u32, at: Mono) {
        let alive =
            |observer: &ObserverCursor| observer.last == Some(TimelineEventKind::Alive) && !observer.stale;
        if self.observer(member, node).is_some_and(|observer| !alive(observer)) {
            self.put(member, node, at, TimelineEventKind::Alive);
        }
    }

    fn record_silence(&mut self, member: u8, node: u32, at: Mono, since: Mono, never: bool) {
        let quiet =
            |observer: &ObserverCursor| matches!(observer.last, Some(TimelineEventKind::Silent { .. }));
        let Some(observer) = self.observer(member, node).filter(|observer| !quiet(observer)) else { return };
        let from = since.max(observer.at).min(at);
        self.put(member, node, from, TimelineEventKind::Silent { since, never });
    }

    fn put(&mut self, member: u8, node: u32, at: Mono, kind: TimelineEventKind) {
        let Some(observer) = self.observer(member, node) else { return };
        if observer.last == Some(kind) && !observer.stale {
            return;
        }
        *observer = ObserverCursor {
            last: Some(kind),
            at,
            probe_result: None,
            stale: false,
            profile: observer.profile,
        };
        self.push(at, node, member, kind);
    }

    /// Records a change of a node's profile when the first member reports it. A member that repeats its old profile has not seen the change
    /// yet, and is ignored.
    fn record_profile(&mut self, member: u8, node: u32, profile: NodeProfile, at: Mono) {
        let number = match self.profile_numbers.get(&profile) {
            Some(number) => *number,
            None => {
                let number = u32::try_from(self.timeline.profiles.len()).unwrap_or(u32::MAX);
                self.timeline.profiles.push(profile.clone());
                self.profile_numbers.insert(profile, number);
                number
            }
        };
        let before = self.observer(member, node).and_then(|observer| observer.profile.replace(number));
        let Some(current) = self.node_profiles.get_mut(node as usize) else { return };
        if before == Some(number) || *current == Some(number) {
            return;
        }
        let was_cut = current.replace(number).is_some_and(|before| self.timeline.is_cut(before));
        self.push(at, node, member, TimelineEventKind::Profile(number));
        if was_cut && !self.timeline.is_cut(number) {
            // Forget the observations made while the node was fenced: they say nothing about the node after it leaves quarantine.
            for cursor in &mut self.cursors {
                for observer in cursor.observers.iter_mut().skip(node as usize).take(1) {
                    (observer.last, observer.probe_result, observer.stale) = (None, None, false);
                }
            }
        }
    }
}

impl Timeline {
    pub(super) fn is_cut(&self, profile: u32) -> bool {
        self.profiles.get(profile as usize).is_some_and(|profile| profile.role == NodeRole::Fenced)
    }
}
