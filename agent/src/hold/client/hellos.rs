//! The sockets on which a resting holder sends its hellos and is woken.

use crate::hold::exchange::HolderExchange;
use crate::hold::{log_line, spawn};
use agent_protocol::heartbeat::{BEAT_BYTES, NodeTag};
use agent_protocol::hello;
use agent_protocol::key::Key;
use nix::sys::socket::{MsgFlags, SockaddrStorage, sendto};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use vocabulary::Hello;

pub(super) struct HelloSockets {
    node: NodeTag,
    key: Key,
    exchange: Arc<HolderExchange>,
    /// One for each address family, by its wildcard address. None is connected, because the node's own addresses come and go.
    sockets: BTreeMap<IpAddr, UdpSocket>,
    /// The members to which the last hello could not be sent.
    failing: BTreeSet<SocketAddr>,
}

impl HelloSockets {
    pub(super) fn new(node: NodeTag, key: Key, exchange: Arc<HolderExchange>) -> HelloSockets {
        HelloSockets { node, key, exchange, sockets: BTreeMap::new(), failing: BTreeSet::new() }
    }

    /// A failure is only logged: without an acknowledgement, the holder polls.
    pub(super) fn send(&mut self, hello: &Hello, member: SocketAddr) {
        match self.try_send(hello, member) {
            Ok(()) => {
                self.failing.remove(&member);
            }
            Err(error) => {
                if self.failing.insert(member) {
                    log_line(format_args!("cannot send UDP to the member at {member}: {error}"));
                }
            }
        }
    }

    fn try_send(&mut self, hello: &Hello, member: SocketAddr) -> io::Result<()> {
        let wildcard = match member {
            SocketAddr::V4(_) => IpAddr::from(Ipv4Addr::UNSPECIFIED),
            SocketAddr::V6(_) => IpAddr::from(Ipv6Addr::UNSPECIFIED),
        };
        let socket = match self.sockets.get(&wildcard) {
            Some(socket) => socket,
            None => {
                let opened = self.open(wildcard)?;
                &*self.sockets.entry(wildcard).or_insert(opened)
            }
        };

        // A full buffer must not block the thread, which also starts the polls.
        let datagram = hello::encode(self.node, hello, &self.key);
        sendto(socket.as_raw_fd(), &datagram, &SockaddrStorage::from(member), MsgFlags::MSG_DONTWAIT)?;
        Ok(())
    }

    fn open(&self, wildcard: IpAddr) -> io::Result<UdpSocket> {
        let socket = UdpSocket::bind((wildcard, 0))?;
        let (receiver, key, exchange) = (socket.try_clone()?, self.key.clone(), self.exchange.clone());

        spawn("hellos", move || {
            let error = receive_replies(&receiver, &key, &exchange);
            log_line(format_args!("cannot receive UDP from the members: {error}; polling them instead"));
        });
        Ok(socket)
    }
}

fn receive_replies(socket: &UdpSocket, key: &Key, exchange: &HolderExchange) -> io::Error {
    // One byte more, so that a longer datagram is refused.
    let mut buffer = [0; BEAT_BYTES + 1];
    loop {
        match socket.recv(&mut buffer) {
            Ok(length) => {
                if let Some(reply) = buffer.get(..length).and_then(|it| hello::verify_reply(it, key)) {
                    exchange.hear(reply);
                }
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return error,
        }
    }
}
