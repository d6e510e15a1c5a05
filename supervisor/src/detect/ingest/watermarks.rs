//! Sends this member's progress watermarks to agents in reply to their heartbeats, and collects the watermarks that agents echo.
//!
//! A new watermark goes to the next few nodes that send a heartbeat. Every node also gets the current watermark on the schedule of
//! `roster.rs`, so all nodes are queried after this member starts.

use super::{EnrolledNode, Ingest, IngestTable};
use ha_agent::protocol::heartbeat::Beat;
use ha_agent::protocol::key::Key;
use ha_agent::protocol::watermark::{Datagram, MemberWatermark};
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
    key: Key,
    current: Option<MemberWatermark>,
    /// Number of nodes that were sent `current`.
    sent: usize,
    queries: usize,
    due: Option<Datagram>,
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
            self.due = Some(watermark.query(&self.key));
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
            self.due = Some(watermark.encode(&self.key, &peer.key));
        }
    }
}

impl Ingest {
    /// See [`IngestTable::enable_watermarks`].
    pub(crate) fn enable_watermarks(&mut self, key: Key) -> Echoes {
        self.table.enable_watermarks(key)
    }
}

impl IngestTable {
    /// Starts sending and collecting watermarks, authenticated with the members' shared `key`.
    pub fn enable_watermarks(&mut self, key: Key) -> Echoes {
        let (echoes, receiver) = watch::channel(BTreeMap::new());
        self.watermarks =
            Some(WatermarkExchange { key, current: None, sent: 0, queries: 0, due: None, echoes });
        receiver
    }

    /// Takes the watermark for the sender of the last datagram, if one is due.
    pub fn take_watermark(&mut self) -> Option<Datagram> {
        self.watermarks.as_mut()?.due.take()
    }

    /// Handles a datagram in the watermark format.
    pub(super) fn echo(&self, datagram: &[u8]) {
        let verified = self
            .watermarks
            .as_ref()
            .and_then(|exchange| Some((exchange, MemberWatermark::verify(datagram, &exchange.key)?)));
        let Some((exchange, watermark)) =
            verified.filter(|(_, watermark)| Some(watermark.member) == self.replies.me)
        else {
            self.counters.bad_mac.fetch_add(1, Relaxed);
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
    use ha_agent::protocol::heartbeat::{NodeTag, encode};
    use policies::detect::watch::WatchLimits;
    use policies::{BootId, Epoch, Heartbeat, MemberId, Millis, Mono};

    fn mark(member: u64, sequence: u64) -> MemberWatermark {
        MemberWatermark { member: MemberId(member), incarnation: 7, sequence }
    }

    #[test]
    fn every_node_is_asked_after_a_start_and_few_get_a_new_mark() {
        let (mut table, key) = (IngestTable::new(Mono(0), Default::default()), Key::new([1; 32]));
        let _echoes = table.enable_watermarks(Key::new([2; 32]));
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
                table.take_watermark().is_some()
            };
            names.iter().filter(is_sent).count()
        });
        assert_eq!(sent, [0, 100, 100, 100, WITNESSES_MAX, 0, 100]);
    }

    #[test]
    fn only_the_first_unknown_nodes_are_asked() {
        let mut table = IngestTable::new(Mono(0), Default::default());
        let _echoes = table.enable_watermarks(Key::new([2; 32]));
        table.apply_command(Command::Watermark(mark(1, 1)), Mono(0));
        let heartbeat = Heartbeat { boot: BootId(1), epoch: Epoch(0), write_age: None, down_report: None };
        let beat = Beat { node: NodeTag::of("new"), path: 0, sequence: 1, wants_reply: false, heartbeat };
        let queried = (0..2 * QUERIES_MAX).filter_map(|_| {
            table.datagram(&encode(&beat, &Key::new([1; 32])), Mono(0));
            table.take_watermark()
        });
        assert_eq!(Vec::from_iter(queried), [mark(1, 1).query(&Key::new([2; 32])); QUERIES_MAX]);
    }

    #[test]
    fn only_a_mark_that_this_member_made_is_passed_on() {
        let mut table = IngestTable::new(Mono(0), Default::default()).replying_as(MemberId(1));
        let (members, node) = (Key::new([2; 32]), Key::new([1; 32]));
        let echoes = table.enable_watermarks(members.clone());
        for (watermark, key) in
            [(mark(1, 5), &members), (mark(1, 4), &members), (mark(2, 8), &members), (mark(1, 9), &node)]
        {
            table.datagram(&watermark.encode(key, &node), Mono(0));
        }
        assert_eq!(*echoes.borrow(), BTreeMap::from([(7, 5)]));
    }
}
