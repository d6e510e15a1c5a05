//! Watches nodes that have no agent: they are probed periodically, and a reply counts as a heartbeat.
//!
//! A node whose owner installs nothing must be protected too. This module makes no verdicts; it reports silence to the engine, which
//! then probes more thoroughly.

use policies::detect::watch::{Watch, WatchChange, WatchLimits, WatchSlot};
use policies::util::schedule::Schedule;
use policies::{BootId, Epoch, Heartbeat, Millis, Mono, NodeId, Probe};
use std::collections::BTreeMap;
use std::time::Duration;

/// The nodes without agents.
pub(crate) struct Poller {
    watch: Watch,
    nodes: BTreeMap<NodeId, PolledNode>,
    names: BTreeMap<u32, NodeId>,
    due: Schedule,
    next: u32,
}

struct PolledNode {
    slot: WatchSlot,
    probe: Probe,
    /// Interval between two probes.
    pause: Millis,
}

impl Poller {
    pub(crate) fn new(now: Mono) -> Self {
        Poller {
            watch: Watch::new(now),
            nodes: BTreeMap::new(),
            names: BTreeMap::new(),
            due: Schedule::default(),
            next: 0,
        }
    }

    /// Watches a node, or changes its limits.
    pub(crate) fn enroll(
        &mut self,
        node: NodeId,
        probe: Probe,
        limits: WatchLimits,
        pause: Millis,
        now: Mono,
    ) {
        let next = &mut self.next;
        let polled = self.nodes.entry(node).or_insert_with_key(|node| {
            self.names.insert(*next, node.clone());
            self.due.set(node, Some(now));
            *next += 1;
            PolledNode { slot: WatchSlot(*next - 1), probe: Probe::default(), pause }
        });
        (polled.probe, polled.pause) = (probe, pause);
        self.watch.enroll(polled.slot, limits, now);
    }

    pub(crate) fn forget(&mut self, node: &NodeId) {
        if let Some(polled) = self.nodes.remove(node) {
            self.watch.forget(polled.slot);
            self.names.remove(&polled.slot.0);
            self.due.set(node, None);
        }
    }

    /// Returns the nodes to probe now, each with its probe and timeout.
    pub(crate) fn due(&mut self, now: Mono) -> Vec<(NodeId, Probe, Duration)> {
        let mut due = vec![];
        for node in self.due.take_due(now) {
            let Some(PolledNode { probe, pause, .. }) = self.nodes.get(&node) else { continue };
            self.due.set(&node, Some(now + *pause));
            due.push((node, probe.clone(), Duration::from_millis(pause.0)));
        }
        due
    }

    /// Records a reply from the node.
    pub(crate) fn record_reply(&mut self, node: &NodeId, now: Mono) -> Option<WatchChange> {
        let slot = self.nodes.get(node)?.slot;
        let beat = Heartbeat { boot: BootId(0), epoch: Epoch(0), write_age: None, down_report: None };
        self.watch.beat(slot, now, &beat)
    }

    /// Returns the nodes that have been silent for too long.
    pub(crate) fn tick(&mut self, now: Mono) -> Vec<(NodeId, WatchChange)> {
        let mut changes = vec![];
        self.watch.tick(now, &mut changes);
        changes
            .into_iter()
            .filter_map(|(slot, change)| Some((self.names.get(&slot.0)?.clone(), change)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_keep_a_node_alive_and_silence_is_news_once() {
        let limits = WatchLimits { suspect_after: Millis(600), write_stale_after: Millis(600), paths_min: 1 };
        let node: NodeId = "n1".parse().unwrap();
        let mut poll = Poller::new(Mono(0));
        poll.enroll(node.clone(), Probe::default(), limits, Millis(200), Mono(0));
        assert_eq!(poll.due(Mono(0)).len(), 1);
        assert_eq!(poll.due(Mono(100)).len(), 0);
        assert!(matches!(poll.record_reply(&node, Mono(100)), Some(WatchChange::Alive { .. })));
        assert_eq!(poll.due(Mono(200)).len(), 1);
        let mut silences = vec![];
        for now in (0..2000).step_by(10) {
            silences.extend(poll.tick(Mono(now)));
        }
        assert!(
            matches!(silences.as_slice(), [(_, WatchChange::Silent { since: Mono(100) })]),
            "{silences:?}"
        );
        let probe = Probe { icmp: Some("n1".to_owned()), ..Probe::default() };
        poll.enroll(node.clone(), probe.clone(), limits, Millis(300), Mono(2000));
        assert_eq!(poll.due(Mono(2000)), vec![(node.clone(), probe, Duration::from_millis(300))]);
        assert_eq!(poll.due(Mono(2299)), vec![]);
        poll.forget(&node);
        assert_eq!(poll.due(Mono(5000)), vec![]);
    }
}
