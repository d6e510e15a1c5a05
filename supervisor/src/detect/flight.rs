//! Writes this member's observations to the flight record (docs/policies.md).
//!
//! The loop passes every observation here on its way to the engine. This module selects what a replay needs and skips unchanged values.
//! It never changes an input, blocks or fails.

use policies::detect::flight::{Fact, FlightEntry, MARK_EVERY, NodeFact, NodeProfile};
use policies::detect::watch::WatchChange;
use policies::{BootId, ClusterState, DownReport, Epoch, Input, LogIndex, Millis, Mono, NodeId, Now, Power};
use raft_store::{FlightStats, FlightWriter};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

/// Records changes, and remembers the latest values so that it can write a full snapshot.
pub struct Recorder {
    writer: FlightWriter,
    boot: BootId,
    domain: String,
    nodes: BTreeMap<NodeId, RecordedNode>,
    abstains: bool,
    /// When the loop last wrote a record; determines when the next mark (a record that only shows that recording continues) is due.
    last_write: Option<Mono>,
    /// When the last full snapshot was written.
    last_snapshot: Option<Mono>,
    needs_snapshot: bool,
    /// Index of the newest state that was inspected.
    inspected: Option<LogIndex>,
    lost: u64,
}

/// The last recorded values of a node.
#[derive(Default)]
struct RecordedNode {
    standing: Option<NodeProfile>,
    last: Option<LastHeartbeat>,
    /// The time of the node's last acknowledged write, if its writes are stale.
    stale: Option<Mono>,
    probed: Option<Option<bool>>,
    power: Option<Option<Power>>,
}

enum LastHeartbeat {
    Received(Epoch),
    Silent(Mono),
    NeverSeen(Mono),
    ReportedDown(DownReport),
}

impl RecordedNode {
    /// Applies a change from the watch table and returns what to record. Changes of a node's paths are not recorded.
    fn change(&mut self, now: Mono, change: WatchChange) -> Option<NodeFact> {
        Some(match change {
            WatchChange::Alive { epoch, .. } => {
                (self.last, self.stale) = (Some(LastHeartbeat::Received(epoch)), None);
                NodeFact::Alive { epoch }
            }
            WatchChange::Silent { since } => {
                self.went_silent(LastHeartbeat::Silent(since));
                NodeFact::Silent { lasting: now.since(since) }
            }
            WatchChange::NeverSeen { since } => {
                self.went_silent(LastHeartbeat::NeverSeen(since));
                NodeFact::NeverSeen { lasting: now.since(since) }
            }
            WatchChange::DownReport(report) => {
                self.went_silent(LastHeartbeat::ReportedDown(report));
                NodeFact::ReportedDown(report)
            }
            WatchChange::WriteStale { age } => {
                self.stale = Some(Mono(now.0.saturating_sub(age.0)));
                NodeFact::WriteStale { age }
            }
            WatchChange::WriteFresh => {
                self.stale = None;
                NodeFact::WriteFresh
            }
            WatchChange::PathsFew(_) | WatchChange::PathsEnough => return None,
        })
    }

    /// Resets the probe and power results, so that the first results of each silence are recorded even if they equal those of the previous
    /// silence.
    fn went_silent(&mut self, last: LastHeartbeat) {
        (self.last, self.probed, self.power) = (Some(last), None, None);
    }

    /// Returns all values, in the sequence that a replay needs.
    fn all(&self, now: Mono) -> impl Iterator<Item = NodeFact> {
        let last = self.last.as_ref().map(|last| match last {
            LastHeartbeat::Received(epoch) => NodeFact::Alive { epoch: *epoch },
            LastHeartbeat::Silent(since) => NodeFact::Silent { lasting: now.since(*since) },
            LastHeartbeat::NeverSeen(since) => NodeFact::NeverSeen { lasting: now.since(*since) },
            LastHeartbeat::ReportedDown(report) => NodeFact::ReportedDown(*report),
        });
        let stale = self.stale.map(|since| NodeFact::WriteStale { age: now.since(since) });
        let (probed, power) = (self.probed.map(NodeFact::Probed), self.power.map(NodeFact::Power));
        self.standing
            .clone()
            .map(NodeFact::Profile)
            .into_iter()
            .chain(last)
            .chain(stale)
            .chain(probed)
            .chain(power)
    }
}

impl Recorder {
    pub fn new(writer: FlightWriter, boot: BootId, domain: &str) -> Self {
        Recorder {
            writer,
            boot,
            domain: domain.to_owned(),
            nodes: BTreeMap::new(),
            abstains: false,
            last_write: None,
            last_snapshot: None,
            needs_snapshot: false,
            inspected: None,
            lost: 0,
        }
    }

    /// Records an input on its way to the engine.
    pub fn input(&mut self, now: Now, input: &Input) {
        if !self.writer.is_enabled() {
            return;
        }
        match input {
            Input::Changed { node, change } => {
                if let Some(sign) = self.node_mut(node).change(now.mono, *change) {
                    self.write(now, Fact::Node(node.clone(), sign));
                }
            }
            Input::ProbeDone { node, answers } => {
                let responds = answers.ok();
                if self.node_mut(node).probed.replace(responds) != Some(responds) {
                    self.write(now, Fact::Node(node.clone(), NodeFact::Probed(responds)));
                }
            }
            Input::PowerRead { node, power, took: _ } => {
                if self.node_mut(node).power.replace(*power) != Some(*power) {
                    self.write(now, Fact::Node(node.clone(), NodeFact::Power(*power)));
                }
            }
            Input::Tick
            | Input::MayPing(_)
            | Input::Applied { .. }
            | Input::Installed(_)
            | Input::Leader { .. }
            | Input::Lease { .. }
            | Input::Voters(_)
            | Input::Unfit(_)
            | Input::Capable(_)
            | Input::CannotCommit
            | Input::Contact { .. }
            | Input::HolderPolled(_)
            | Input::HoldersHeard(_)
            | Input::SecondSender { .. }
            | Input::Supported(_)
            | Input::Report(_)
            | Input::HardwareReported { .. }
            | Input::Holder { .. }
            | Input::HttpProbed { .. }
            | Input::ProviderChecked { .. }
            | Input::BatchChecked { .. }
            | Input::OutletsRead { .. }
            | Input::FenceCheckOrdered { .. }
            | Input::FenceChecked { .. }
            | Input::HealthChanged { .. }
            | Input::Ended { .. }
            | Input::ProposalDone { .. } => {}
        }
    }

    /// Records whether this member has told the other members that it abstains.
    pub fn set_abstains(&mut self, now: Now, abstains: bool) {
        if self.writer.is_enabled() && std::mem::replace(&mut self.abstains, abstains) != abstains {
            self.write(now, Fact::Abstains(abstains));
        }
    }

    /// Records that a node is no longer watched.
    pub fn unwatched(&mut self, now: Now, node: &NodeId) {
        if self.writer.is_enabled() && self.nodes.remove(node).is_some() {
            self.write(now, Fact::Node(node.clone(), NodeFact::Unwatched));
        }
    }

    /// Records changes of the committed state, and a snapshot or mark if one is due. Scans all nodes if anything was committed.
    pub fn poll(&mut self, now: Now, state: &ClusterState) {
        if !self.writer.is_enabled() {
            return;
        }
        if self.inspected.replace(state.applied) != Some(state.applied) {
            for (node, record) in &state.nodes {
                let standing = NodeProfile::of(state, record);
                let recorded = self.node_mut(node);
                if recorded.standing.as_ref() != Some(&standing) {
                    recorded.standing = Some(standing.clone());
                    self.write(now, Fact::Node(node.clone(), NodeFact::Profile(standing)));
                }
            }
        }
        self.needs_snapshot |= self.writer.take_needs_full_state();
        // Rate-limited: otherwise a failing disk would be sent full snapshots continuously.
        let is_due = self.last_snapshot.is_none_or(|at| now.mono.since(at) >= MARK_EVERY);
        if self.needs_snapshot && is_due {
            self.write_snapshot(now);
        } else if self.last_write.is_none_or(|at| now.mono.since(at) >= MARK_EVERY) {
            self.write(now, Fact::Mark);
        }
    }

    /// The writer's counters; `None` if there is no writer.
    pub fn state(&self) -> Option<&FlightStats> {
        self.writer.state()
    }

    fn write_snapshot(&mut self, now: Now) {
        (self.needs_snapshot, self.last_snapshot, self.last_write) = (false, Some(now.mono), Some(now.mono));
        let lost = self.writer.state().map_or(0, |state| state.lost.load(Relaxed));
        let missing = lost - std::mem::replace(&mut self.lost, lost);
        let began = Fact::Began { boot: self.boot, lost: missing, domain: self.domain.clone() };
        let nodes = self
            .nodes
            .iter()
            .flat_map(|(node, recorded)| recorded.all(now.mono).map(|sign| Fact::Node(node.clone(), sign)));
        let abstains = self.abstains.then_some(Fact::Abstains(true));
        let facts = std::iter::once(began).chain(abstains).chain(nodes);
        self.writer.append(facts.map(|fact| FlightEntry { at: now.wall, fact }).collect());
    }

    fn write(&mut self, now: Now, fact: Fact) {
        // The first record of a boot must be `Began`, which the snapshot writes.
        if self.last_snapshot.is_none() {
            return self.write_snapshot(now);
        }
        self.last_write = Some(now.mono);
        self.writer.append(vec![FlightEntry { at: now.wall, fact }]);
    }

    fn node_mut(&mut self, node: &NodeId) -> &mut RecordedNode {
        self.nodes.entry(node.clone()).or_default()
    }
}

/// Builds the record of a heartbeat gap that was too short for the ingest to report as a change.
pub fn gap(now: Now, node: NodeId, lasting: Millis) -> FlightEntry {
    FlightEntry { at: now.wall, fact: Fact::Node(node, NodeFact::Gap { lasting }) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use policies::Wall;
    use raft_store::FlightReader;
    use std::time::{Duration, Instant};

    /// A time far enough from midnight that all the test's records fall on one day.
    fn at(ms: u64) -> Now {
        let day = clock_day();
        Now { mono: Mono(1_000_000 + ms), wall: Wall(day + ms) }
    }

    fn clock_day() -> u64 {
        crate::base::clock::wall().0 / 86_400_000 * 86_400_000
    }

    /// Waits until `count` records are stored, and returns them.
    fn stored(flight: &FlightReader, count: usize) -> Vec<String> {
        let began = Instant::now();
        loop {
            let mut found = vec![];
            let mut next = flight.begin(Wall(0)).unwrap();
            while let Some(cursor) = next {
                let read = flight.read(cursor).unwrap();
                for block in &read.blocks {
                    let mut rest = block.as_slice();
                    while let Some(record) = FlightEntry::decode(&mut rest).unwrap() {
                        found.push(format!("{} {:?}", record.at.0 - clock_day(), record.fact));
                    }
                }
                next = read.next;
            }
            if found.len() >= count {
                return found;
            }
            assert!(began.elapsed() < Duration::from_secs(20), "{found:?}");
            std::thread::yield_now();
        }
    }

    #[test]
    fn changes_are_written_once_and_all_is_told_at_the_beginning() {
        let dir = tempfile::tempdir().unwrap();
        let (flight, writer) = FlightReader::open(dir.path().to_owned(), Millis(30 * 86_400_000), 1 << 30);
        let mut recorder = Recorder::new(writer, BootId(7), "room");
        let node: NodeId = "n1".parse().unwrap();
        let state = ClusterState::default();
        let changed = |change| Input::Changed { node: "n1".parse().unwrap(), change };
        recorder.input(at(10), &changed(WatchChange::Alive { boot: BootId(1), epoch: Epoch(3) }));
        recorder.poll(at(20), &state);
        recorder.input(at(5000), &changed(WatchChange::Silent { since: Mono(1_003_000) }));
        for ms in [5200, 6200, 7200] {
            recorder.input(at(ms), &Input::ProbeDone { node: node.clone(), answers: Ok(ms > 7000) });
            recorder.input(
                at(ms),
                &Input::PowerRead { node: node.clone(), power: Some(Power::On), took: Millis(0) },
            );
        }
        recorder.set_abstains(at(7300), true);
        recorder.set_abstains(at(7400), true);
        recorder.poll(at(17_299), &state);
        recorder.poll(at(17_300), &state);
        recorder.unwatched(at(17_400), &node);
        assert_eq!(
            stored(&flight, 9),
            [
                "10 Began { boot: b7, lost: 0, domain: \"room\" }",
                "10 Node(n1, Alive { epoch: e3 })",
                "5000 Node(n1, Silent { lasting: 2s })",
                "5200 Node(n1, Probed(Some(false)))",
                "5200 Node(n1, Power(Some(On)))",
                "7200 Node(n1, Probed(Some(true)))",
                "7300 Abstains(true)",
                "17300 Mark",
                "17400 Node(n1, Unwatched)",
            ]
        );
        flight.close();
    }
}
