//! Tracks second senders: machines that send heartbeats under another node's name, usually because they were installed from its image.

use super::*;
use core::net::IpAddr;
use vocabulary::SecondSender;

/// A second sender is forgotten after this long without a new finding. The heartbeat receiver repeats its finding every 10 s.
const FORGET_AFTER: Millis = Millis(30_000);
/// Bounds the size of a report.
const NODES_MAX: usize = 32;

#[derive(Clone, Debug, Default)]
pub(super) struct SecondSenders(BTreeMap<NodeId, SenderEntry>);

#[derive(Clone, Debug)]
struct SenderEntry {
    sender: SecondSender,
    boot: BootId,
    /// The node's agent key when the second sender was found. A new key locks the second sender out.
    key: Option<Sealed>,
    at: Mono,
}

impl SecondSenders {
    /// Records the boot id in the node's heartbeats. If it is the second sender's boot id, the real node may be dead but look healthy, so
    /// the finding is kept until the boot id changes.
    pub(super) fn record_boot(&mut self, node: &NodeId, boot: BootId) {
        match self.0.get_mut(node) {
            Some(entry) if entry.boot == boot => entry.sender.has_replaced = true,
            Some(entry) if entry.sender.has_replaced => drop(self.0.remove(node)),
            Some(_) | None => {}
        }
    }

    pub(super) fn current(&mut self, state: &ClusterState, now: Mono) -> BTreeMap<NodeId, SecondSender> {
        self.0.retain(|node, entry| {
            let has_key = state.nodes.get(node).is_some_and(|it| it.node.agent_key == entry.key);
            has_key && (entry.sender.has_replaced || now.since(entry.at) < FORGET_AFTER)
        });
        self.0.iter().map(|(node, entry)| (node.clone(), entry.sender.clone())).collect()
    }
}

impl Engine {
    pub(super) fn second_sender(
        &mut self,
        node: NodeId,
        (boot, address): (BootId, Option<IpAddr>),
        now: Mono,
        outputs: &mut Vec<Output>,
    ) {
        let (Some(record), senders) = (self.state.nodes.get(&node), &mut self.second_senders.0) else {
            return;
        };
        let is_new = !senders.contains_key(&node);
        if is_new && senders.len() >= NODES_MAX {
            return;
        }
        let from = address.map(|it| format!(", at {it},")).unwrap_or_default();
        let text = format!("a second machine{from} sends heartbeats as {node}");
        let sender = SecondSender { address, has_replaced: false };
        senders.insert(node, SenderEntry { sender, boot, key: record.node.agent_key.clone(), at: now });
        if is_new && self.leads.is_some() {
            self.propose(Command::Note { text }, outputs);
        }
    }
}
