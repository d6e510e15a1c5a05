//! Finds the records of a datagram's sender quickly.
//!
//! In a large cluster they have left the processor's cache since the node's last heartbeat, and waiting for them costs more than the MAC.

use super::IngestTable;
use agent_protocol::heartbeat::{self, NodeTag};
use agent_protocol::hello;
use policies::detect::watch::WatchSlot;
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::hint::black_box;

pub(super) type SlotsByTag = HashMap<NodeTag, WatchSlot, BuildHasherDefault<TagHasher>>;

/// Takes a tag as it is, because it is a hash already. A sender cannot fill the table with collisions: only enrolled nodes are inserted.
#[derive(Default)]
pub(super) struct TagHasher(u64);

impl Hasher for TagHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.iter().fold(self.0, |hash, byte| hash.rotate_left(8) ^ u64::from(*byte));
    }

    fn write_u64(&mut self, tag: u64) {
        self.0 ^= tag;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

impl IngestTable {
    /// Brings the records of these datagrams' claimed senders into the processor's cache.
    ///
    /// Each step is a short loop of its own, so that the processor waits for the memory of many nodes at once.
    pub(super) fn prefetch<'a>(&self, datagrams: impl Iterator<Item = &'a [u8]>) {
        let tags = Vec::from_iter(datagrams.map(claimed_sender));
        let slots = Vec::from_iter(tags.iter().map(|tag| self.slots.get(tag.as_ref()?).copied()));

        for slot in slots.iter().flatten() {
            if let Some(Some(peer)) = self.peers.get(slot.0 as usize) {
                black_box((peer.newest, peer.watermark_sent, peer.beats, peer.paths_min));
            }
        }
        for slot in slots.iter().flatten() {
            black_box(self.watch.last(*slot));
        }
    }
}

fn claimed_sender(datagram: &[u8]) -> Option<NodeTag> {
    heartbeat::peek_tag(datagram).ok().or_else(|| hello::peek_tag(datagram, hello::Kind::Hello))
}
