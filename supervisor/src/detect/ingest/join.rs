//! Takes join requests out of the stream of heartbeats. Another task replies to them, so they never delay the ingest.

use super::socket::address_of;
use super::{Ingest, IngestError, IngestTable};
use crate::security::seal::Seal;
use agent_protocol::heartbeat::NodeTag;
use agent_protocol::join::{Code, JoinMessageKind, JoinRequest, Ticket};
use nix::sys::socket::SockaddrStorage;
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::Ordering::Relaxed;
use tokio::sync::mpsc;

/// Maximum number of join requests that wait for a reply. Further ones are dropped; agents repeat their requests.
const QUEUED_MAX: usize = 64;

/// A request whose join code is authentic for this cluster and node. The code may already be used up or expired.
pub(crate) struct PendingJoin {
    pub(crate) ticket: Ticket,
    pub(crate) code: Code,
    pub(crate) request: JoinRequest,
    pub(crate) from: SocketAddr,
    /// Sequence number of the node's newest heartbeat, if the node is already watched with the agent key derived from this request.
    pub(crate) sequence: Option<u64>,
}

pub(crate) struct Joins {
    pub(crate) requests: mpsc::Receiver<PendingJoin>,
    /// The heartbeat socket, for replies. It does not block.
    pub(crate) socket: UdpSocket,
}

impl Ingest {
    /// Starts accepting join codes made with the current key of `seal`.
    pub(crate) fn joins(&mut self, seal: Seal) -> Result<Joins, IngestError> {
        let socket = self.socket.sender().map_err(|source| IngestError::Open { at: self.local, source })?;
        let (queue, requests) = mpsc::channel(QUEUED_MAX);
        self.table.joins = Some((seal, queue));
        Ok(Joins { requests, socket })
    }
}

impl IngestTable {
    /// Queues an authentic join request. Returns true for any datagram in that format.
    pub(super) fn divert_join(&self, datagram: &[u8], from: Option<&SockaddrStorage>) -> bool {
        let (Some(ticket), Some((seal, queue))) = (Ticket::of_request(datagram), &self.joins) else {
            return false;
        };
        let code = Code::new(&seal.join_key(), ticket);
        let request = code.decode::<JoinRequest>(JoinMessageKind::Request, datagram);
        let request = request.filter(|request| NodeTag::of(request.node.as_str()) == ticket.node);
        let Some((request, from)) = request.zip(from.and_then(address_of)) else {
            self.counters.bad_mac.fetch_add(1, Relaxed);
            return true;
        };
        let peer = self.enrolled(ticket.node);
        let peer = peer.filter(|peer| peer.key == code.agent_key(&request.nonce));
        let sequence = peer.and_then(|peer| peer.newest).map(|(_, sequence)| sequence);
        if queue.try_send(PendingJoin { ticket, code, request, from, sequence }).is_err() {
            tracing::debug!(%from, "dropped a join request: too many are waiting");
        }
        true
    }
}
