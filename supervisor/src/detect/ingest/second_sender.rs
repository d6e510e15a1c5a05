//! Detects a second machine that sends authentic heartbeats under a node's name while the first one is still sending.

use super::IngestTable;
use agent_protocol::heartbeat::Beat;
use policies::detect::watch::WatchSlot;
use policies::{BootId, Millis, Mono, NodeId};
use std::net::IpAddr;

/// How long both machines must send concurrently before they are reported. Lower: late packets from before a reboot are reported as a second
/// sender.
const OVERLAP_MIN: Millis = Millis(3000);
/// Interval between two reports of the same finding. A longer gap in the second sender's heartbeats restarts detection.
const REPEAT_EVERY: Millis = Millis(10_000);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecondSenderFinding {
    pub node: NodeId,
    pub boot: BootId,
    pub address: Option<IpAddr>,
}

/// Tracks heartbeats from boots other than the node's accepted one.
pub(super) struct OtherBoots {
    since: Mono,
    last: Mono,
    reported: Option<Mono>,
}

impl IngestTable {
    /// Handles an authentic heartbeat from another boot.
    pub(super) fn other_boot(&mut self, slot: WatchSlot, beat: &Beat, now: Mono) {
        let (Some(Some(peer)), Some(first)) = (self.peers.get_mut(slot.0 as usize), self.watch.last(slot))
        else {
            return;
        };
        peer.others.take_if(|it| now.since(it.last) > REPEAT_EVERY);
        let others =
            peer.others.get_or_insert_with(|| Box::new(OtherBoots { since: now, last: now, reported: None }));
        others.last = now;
        if first.at >= others.since + OVERLAP_MIN
            && others.reported.is_none_or(|at| now.since(at) >= REPEAT_EVERY)
        {
            others.reported = Some(now);
            self.noticed_at = now;
            self.second_senders.push(SecondSenderFinding {
                node: peer.node.clone(),
                boot: beat.heartbeat.boot,
                address: None,
            });
        }
    }

    /// Records the source address of the last datagram.
    pub(super) fn came_from(&mut self, address: impl FnOnce() -> Option<IpAddr>) {
        if let Some(finding) = self.second_senders.last_mut().filter(|it| it.address.is_none()) {
            finding.address = address();
        }
    }
}
