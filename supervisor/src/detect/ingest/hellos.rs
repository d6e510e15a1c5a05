//! Authenticates the hellos of resting holders, and signs the replies. Another task judges them (`execute/holders/resting.rs`).

use super::{Ingest, IngestTable};
use agent_protocol::heartbeat::BEAT_BYTES;
use agent_protocol::hello;
use policies::{Hello, HelloReply, NodeId};
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use tokio::sync::mpsc;

/// Maximum number of hellos that wait to be judged: one of each node of the largest cluster. Further ones are dropped.
const QUEUED_MAX: usize = policies::OBJECTS_MAX;

/// An authentic hello. It may be a replay.
#[derive(Clone, Debug)]
pub struct ReceivedHello {
    pub node: NodeId,
    pub from: SocketAddr,
    pub hello: Hello,
}

#[derive(Clone, Debug)]
pub struct AddressedReply {
    pub node: NodeId,
    pub to: SocketAddr,
    pub reply: HelloReply,
}

#[derive(Default)]
pub(super) struct HelloQueues {
    received: Vec<ReceivedHello>,
    consumer: Option<mpsc::Sender<ReceivedHello>>,
    signed_replies: Vec<(SocketAddr, [u8; BEAT_BYTES])>,
}

impl Ingest {
    pub(crate) fn enable_hellos(&mut self) -> mpsc::Receiver<ReceivedHello> {
        self.table.enable_hellos()
    }
}

impl IngestTable {
    pub fn enable_hellos(&mut self) -> mpsc::Receiver<ReceivedHello> {
        let (sender, receiver) = mpsc::channel(QUEUED_MAX);
        self.hellos.consumer = Some(sender);
        receiver
    }

    /// Keeps an authentic hello for [`IngestTable::pass_hellos_on`]. Returns true for any datagram in that format.
    pub fn divert_hello(&mut self, datagram: &[u8], from: impl FnOnce() -> Option<SocketAddr>) -> bool {
        let Some(tag) = hello::peek_tag(datagram, hello::Kind::Hello) else { return false };
        let Some(peer) = self.enrolled(tag) else {
            self.counters.unknown_node.fetch_add(1, Relaxed);
            return true;
        };
        let Some((hello, from)) = hello::verify(datagram, &peer.key).zip(from()) else {
            self.counters.bad_mac.fetch_add(1, Relaxed);
            return true;
        };

        let node = peer.node.clone();
        self.hellos.received.push(ReceivedHello { node, from, hello });
        self.counters.hellos.fetch_add(1, Relaxed);
        true
    }

    /// Passes the hellos of one reading on together, so that their consumer is woken once.
    pub fn pass_hellos_on(&mut self) {
        for received in self.hellos.received.drain(..) {
            if self.hellos.consumer.as_ref().is_some_and(|it| it.try_send(received).is_err()) {
                tracing::debug!("dropped a hello: too many are waiting");
            }
        }
    }

    pub(super) fn sign_hello_replies(&mut self, replies: Vec<AddressedReply>) {
        for AddressedReply { node, to, reply } in replies {
            let tag = self.tag_of(&node);
            let signed = self.enrolled(tag).map(|peer| (to, hello::encode_reply(tag, &reply, &peer.key)));
            self.hellos.signed_replies.extend(signed);
        }
    }

    pub fn take_hello_replies(&mut self) -> Vec<(SocketAddr, [u8; BEAT_BYTES])> {
        std::mem::take(&mut self.hellos.signed_replies)
    }
}
