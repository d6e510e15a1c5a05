//! Replies to heartbeats that request one.
//!
//! A node with a watchdog stays up only while a majority of the members acknowledges its heartbeats (`docs/devices/self-reset.md`). A
//! heartbeat gets no reply if it is forged, from another boot, older than the newest, or already acknowledged, so replays get none. A reply
//! is never larger than the heartbeat. Sending never blocks, so no node can stall a member.

use agent_protocol::heartbeat::{BEAT_BYTES, Beat};
use agent_protocol::key::Key;
use agent_protocol::reply::{HeartbeatReply, encode};
use nix::sys::socket::{MsgFlags, SockaddrStorage, sendto};
use policies::{BootId, MemberId};
use std::os::fd::RawFd;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Reply counts by result, for the metrics.
#[derive(Debug, Default)]
pub struct ReplyCounters {
    pub sent: AtomicU64,
    /// Replies that were not sent: the socket's buffer was full, or there is no route to the sender.
    pub dropped: AtomicU64,
}

impl ReplyCounters {
    /// Returns each counter's name and value.
    pub fn totals(&self) -> [(&'static str, u64); 2] {
        [("sent", &self.sent), ("dropped", &self.dropped)]
            .map(|(name, counter)| (name, counter.load(Relaxed)))
    }
}

/// Decides which heartbeats this member replies to. No I/O.
#[derive(Default)]
pub(super) struct Replier {
    /// The sender of the replies. `None` disables them.
    pub(super) me: Option<MemberId>,
    pub(super) due: Option<[u8; BEAT_BYTES]>,
}

impl Replier {
    /// Handles an authentic heartbeat that is not older than the node's newest. `last` identifies the newest heartbeat that got a reply. All
    /// copies of a heartbeat share one sequence number, but only some may request a reply, so the first copy that requests one gets it.
    pub(super) fn consider(&mut self, beat: &Beat, key: &Key, last: &mut Option<(BootId, u64)>) {
        let this = Some((beat.heartbeat.boot, beat.sequence));
        if let Some(me) = self.me.filter(|_| beat.wants_reply && *last != this) {
            *last = this;
            self.due = Some(encode(&HeartbeatReply::to(beat, me), key));
        }
    }

    /// Takes the reply to the last datagram.
    pub(super) fn take(&mut self) -> Option<[u8; BEAT_BYTES]> {
        self.due.take()
    }
}

/// Replies and their destinations, queued until the end of a batch.
#[derive(Default)]
pub(super) struct ReplyQueue(Vec<(SockaddrStorage, [u8; BEAT_BYTES])>);

impl ReplyQueue {
    /// Queues a reply, if there is one and its destination is known.
    pub(super) fn put(&mut self, to: Option<SockaddrStorage>, reply: Option<[u8; BEAT_BYTES]>) {
        self.0.extend(to.zip(reply));
    }

    /// Sends all replies, dropping those that fail: a node soon requests another, and heartbeats matter more.
    pub(super) fn send(&mut self, socket: RawFd, counters: &ReplyCounters) {
        for (to, reply) in self.0.drain(..) {
            let sent = sendto(socket, &reply, &to, MsgFlags::MSG_DONTWAIT).is_ok();
            let counter = if sent { &counters.sent } else { &counters.dropped };
            counter.fetch_add(1, Relaxed);
        }
    }
}
