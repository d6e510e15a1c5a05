//! Sends this member's progress watermarks to agents in reply to their heartbeats, and collects the watermarks that agents echo.
//!
//! A new watermark goes to the next few nodes that send a heartbeat. Every node also gets the current watermark on the schedule of
//! `roster.rs`, so all nodes are queried after this member starts.

use super::{EnrolledNode, Ingest, IngestTable};
use crate::security::seal::Seal;
use crate::security::seal::keys::SealKey;
use agent_protocol::heartbeat::Beat;
use agent_protocol::key::Key;
use agent_protocol::watermark::{Datagram, MemberWatermark};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use tokio::sync::watch;

/// Number of nodes that get each new watermark. Lower: all those nodes may be down when the watermark is needed. Higher: more datagrams
/// while the log grows.
const WITNESSES_MAX: usize = 16;
/// How many of a node's first heartbeats get the watermark in reply. A datagram may be lost, so the number covers all heartbeats within
/// `witnesses::WITNESS_WAIT`.
const INITIAL_QUERIES: u64 = 4;
/// A node whose sequence (its uptime in ns) jumps this far is queried again: this process may have resumed from a memory snapshot.
const LEAP: u64 = 10_000_000_000;
/// Maximum number of watermark queries that one process sends to unknown nodes. Lower: all queries may go to agents that have seen no
/// watermark. Higher: a spoofed sender address attracts more datagrams.
const QUERIES_MAX: usize = 256;
/// Maximum number of incarnations (runs of this member) with echoed watermarks that the store has yet to check. The lowest sequence numbers
/// are evicted first. Agents store only a few incarnations.
const INCARNATIONS_MAX: usize = 256;

/// The highest sequence that agents have echoed, for each incarnation of this member.
pub type Echoes = watch::Receiver<BTreeMap<u64, u64>>;

pub(super) struct WatermarkExchange {
    seal: Seal,
    current: Option<MemberWatermark>,
    /// Number of nodes that were sent `current`.
    sent: usize,
    queries: usize,
    due: Vec<Datagram>,
    echoes: watch::Sender<BTreeMap<u64, u64>>,
}

impl WatermarkExchange {
    pub(super) fn set(&mut self, watermark: MemberWatermark) {
        (self.current, self.sent) = (Some(watermark), 0);
    }

    /// Asks the sender of an unauthenticated heartbeat for its watermarks: this member's data may predate that node or its key.
    pub(super) fn query_unauthenticated(&mut self) {
        if let Some(watermark) = self.current.filter(|_| self.queries < QUERIES_MAX) {
            self.queries = self.queries.saturating_add(1);
            let key = &self.seal.keys().current;
            self.due = vec![masked(watermark, key).query(&key.watermarks)];
        }
    }

    /// Handles an authentic heartbeat that is newer than `peer.newest` and already counted in `peer.beats`.
    pub(super) fn consider(&mut self, beat: &Beat, peer: &mut EnrolledNode) {
        let Some(watermark) = self.current else { return };
        let has_leapt = peer.newest.is_some_and(|(_, last)| beat.sequence.saturating_sub(last) >= LEAP);
        let is_new = peer.watermark_sent != Some(watermark.sequence);
        let is_query_due =
            peer.watermark_sent.is_none() || peer.beats <= INITIAL_QUERIES || peer.is_due() || has_leapt;
        if is_query_due || is_new && self.sent < WITNESSES_MAX {
            self.sent = self.sent.saturating_add(usize::from(is_new));
            peer.watermark_sent = Some(watermark.sequence);
            self.due = datagrams(watermark, &self.seal, &peer.key);
        }
    }
}

/// The watermark under the current key, and after a rotation under the previous one too.
fn datagrams(watermark: MemberWatermark, seal: &Seal, node: &Key) -> Vec<Datagram> {
    let keys = seal.keys();
    let keys = keys.previous.iter().chain([&keys.current]);
    keys.map(|key| masked(watermark, key).encode(&key.watermarks, node)).collect()
}

/// Converts between a watermark as the store knows it and as it is sent with this key, in either direction.
fn masked(watermark: MemberWatermark, key: &SealKey) -> MemberWatermark {
    MemberWatermark { incarnation: watermark.incarnation ^ key.incarnation_mask, ..watermark }
}

impl Ingest {
    /// See [`IngestTable::enable_watermarks`].
    pub(crate) fn enable_watermarks(&mut self, seal: Seal) -> Echoes {
        self.table.enable_watermarks(seal)
    }
}

impl IngestTable {
    /// Starts sending and collecting watermarks, authenticated with the current key of `seal`.
    pub fn enable_watermarks(&mut self, seal: Seal) -> Echoes {
        let (echoes, receiver) = watch::channel(BTreeMap::new());
        self.watermarks =
            Some(WatermarkExchange { seal, current: None, sent: 0, queries: 0, due: vec![], echoes });
        receiver
    }

    /// Takes the watermarks that are due for the sender of the last datagram.
    pub fn take_watermarks(&mut self) -> Vec<Datagram> {
        self.watermarks.as_mut().map(|it| std::mem::take(&mut it.due)).unwrap_or_default()
    }

    /// Handles a datagram in the watermark format.
    pub(super) fn echo(&self, datagram: &[u8]) {
        let Some(exchange) = &self.watermarks else {
            self.counters.bad_mac.fetch_add(1, Relaxed);
            return;
        };
        let keys = exchange.seal.keys();
        let verify = |key: &SealKey| {
            let watermark = MemberWatermark::verify(datagram, &key.watermarks)?;
            (Some(watermark.member) == self.replies.me).then(|| masked(watermark, key))
        };
        let Some(watermark) = verify(&keys.current) else {
            // Agents echo these too. They are no evidence, because a former member can forge them.
            let is_of_other_key = keys.others.iter().any(|key| verify(key).is_some());
            self.counters.bad_mac.fetch_add(u64::from(!is_of_other_key), Relaxed);
            return;
        };

        self.counters.watermarks.fetch_add(1, Relaxed);
        exchange.echoes.send_if_modified(|incarnations| {
            let is_higher =
                incarnations.get(&watermark.incarnation).is_none_or(|step| *step < watermark.sequence);
            if is_higher {
                incarnations.insert(watermark.incarnation, watermark.sequence);
            }
            if incarnations.len() > INCARNATIONS_MAX {
                let lowest = incarnations.values().min().copied();
                incarnations.retain(|_, step| Some(*step) != lowest);
            }
            is_higher
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::detect::ingest::Command;
    use agent_protocol::heartbeat::{NodeTag, encode};
    use agent_protocol::watermark::WatermarkStore;
    use policies::detect::watch::WatchLimits;
    use policies::{BootId, Epoch, Heartbeat, MemberId, Millis, Mono};

    fn seal() -> Seal {
        Seal::new(&[2; 32], "lab").unwrap()
    }

    fn mark(member: u64, sequence: u64) -> MemberWatermark {
        MemberWatermark { member: MemberId(member), incarnation: 7, sequence }
    }

    #[test]
    fn every_node_is_asked_after_a_start_and_few_get_a_new_mark() {
        let (mut table, key) = (IngestTable::new(Mono(0), Default::default()), Key::new([1; 32]));
        let _echoes = table.enable_watermarks(seal());
        let limits =
            WatchLimits { suspect_after: Millis(500), write_stale_after: Millis(u64::MAX), paths_min: 2 };
        let names = Vec::from_iter((0..100).map(|number| format!("n{number}")));
        for name in &names {
            table.apply_command(
                Command::Enroll { node: name.parse().unwrap(), agent_name: None, key: key.clone(), limits },
                Mono(0),
            );
        }
        let heartbeat = Heartbeat { boot: BootId(1), epoch: Epoch(0), write_age: None, down_report: None };
        let rounds =
            [(1, None), (2, Some(1)), (3, None), (4, None), (5, Some(2)), (6, None), (LEAP + 6, None)];
        let sent = rounds.map(|(sequence, step)| {
            if let Some(step) = step {
                table.apply_command(Command::Watermark(mark(1, step)), Mono(0));
            }
            let is_sent = |name: &&String| {
                let beat = Beat { node: NodeTag::of(name), path: 0, sequence, wants_reply: false, heartbeat };
                table.datagram(&encode(&beat, &key), Mono(0));
                !table.take_watermarks().is_empty()
            };
            names.iter().filter(is_sent).count()
        });
        assert_eq!(sent, [0, 100, 100, 100, WITNESSES_MAX, 0, 100]);
    }

    #[test]
    fn only_the_first_unknown_nodes_are_asked() {
        let mut table = IngestTable::new(Mono(0), Default::default());
        let _echoes = table.enable_watermarks(seal());
        table.apply_command(Command::Watermark(mark(1, 1)), Mono(0));
        let heartbeat = Heartbeat { boot: BootId(1), epoch: Epoch(0), write_age: None, down_report: None };
        let beat = Beat { node: NodeTag::of("new"), path: 0, sequence: 1, wants_reply: false, heartbeat };
        let queried = (0..2 * QUERIES_MAX).flat_map(|_| {
            table.datagram(&encode(&beat, &Key::new([1; 32])), Mono(0));
            table.take_watermarks()
        });
        assert_eq!(Vec::from_iter(queried), [mark(1, 1).query(&seal().watermark_key()); QUERIES_MAX]);
    }

    #[test]
    fn only_a_mark_that_this_member_made_is_passed_on() {
        let mut table = IngestTable::new(Mono(0), Default::default()).replying_as(MemberId(1));
        let (members, node) = (seal().watermark_key(), Key::new([1; 32]));
        let echoes = table.enable_watermarks(seal());
        for (watermark, key) in
            [(mark(1, 5), &members), (mark(1, 4), &members), (mark(2, 8), &members), (mark(1, 9), &node)]
        {
            table.datagram(&watermark.encode(key, &node), Mono(0));
        }
        assert_eq!(*echoes.borrow(), BTreeMap::from([(7, 5)]));
    }

    #[test]
    fn after_a_rotation_only_a_member_from_before_it_believes_the_earlier_key() {
        let (dir, node) = (tempfile::tempdir().unwrap(), Key::new([1; 32]));
        let path = dir.path().join("seal.key");
        std::fs::write(&path, format!("{}\n{}\n", "02".repeat(32), "03".repeat(32))).unwrap();
        let (before, after) = (seal(), Seal::load(&path, "lab").unwrap());

        // The agent has started after the rotation, and the member has restarted many times since.
        let mut agent = WatermarkStore::default();
        for incarnation in 1..=7 {
            for datagram in
                datagrams(MemberWatermark { incarnation, ..mark(1, incarnation + 10) }, &after, &node)
            {
                agent.receive(&datagram, &node).unwrap();
            }
        }
        let rolled_back = datagrams(MemberWatermark { incarnation: 8, ..mark(1, 2) }, &before, &node);
        let echoed = agent.receive(&rolled_back[0], &node).unwrap();

        for (seal, refused) in [(before, 2), (after, 0)] {
            let mut table = IngestTable::new(Mono(0), Default::default()).replying_as(MemberId(1));
            let echoes = table.enable_watermarks(seal);
            for datagram in &echoed {
                table.datagram(datagram, Mono(0));
            }
            assert_eq!(*echoes.borrow(), BTreeMap::from([(6, 16), (7, 17)]));
            assert_eq!(table.counters.watermarks.load(Relaxed), 2, "those of one key");
            assert_eq!(table.counters.bad_mac.load(Relaxed), refused);
        }
    }
}
