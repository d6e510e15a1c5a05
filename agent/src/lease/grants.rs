//! Asks every member for a lease over every path, and reads the grants. Nothing here blocks.

use crate::config::{Config, PathConfig};
use crate::heartbeat::learner::MemberLearner;
use agent_protocol::heartbeat::{BEAT_BYTES, NodeTag};
use agent_protocol::key::Key;
use agent_protocol::lease::{LeaseGrant, LeaseRequest};
use std::io;
use std::net::{SocketAddr, UdpSocket};
use vocabulary::{BootId, MemberId, Millis};

/// Maximum datagrams read from one path at once. Higher: a flood delays the next feed.
const GRANTS_AT_ONCE_MAX: usize = 1024;

/// Who asks, and whom.
#[derive(Clone, PartialEq)]
pub(super) struct Members {
    node: NodeTag,
    key: Key,
    /// Each path's source address, and the members that are asked over it.
    paths: Vec<(SocketAddr, Vec<SocketAddr>)>,
}

impl Members {
    /// Reads the members that the agent has learnt.
    pub(super) fn of(config: &Config) -> Members {
        let members = match MemberLearner::new(config) {
            Some(learner) => Vec::from_iter(learner.members()),
            None => config.paths.iter().map(|it| it.members.clone()).collect(),
        };

        // The agent has the port that a path may name.
        let source = |path: &PathConfig| SocketAddr::new(path.source().ip(), 0);
        let paths = config.paths.iter().map(source).zip(members).collect();
        Members { node: NodeTag::of(config.node.as_str()), key: config.key.clone(), paths }
    }
}

pub(super) struct GrantClient {
    members: Members,
    boot: BootId,
    /// For each path. `None` while its address cannot be bound.
    sockets: Vec<Option<UdpSocket>>,
}

impl GrantClient {
    pub(super) fn new(members: Members, boot: BootId) -> GrantClient {
        let sockets = members.paths.iter().map(|_| None).collect();
        GrantClient { members, boot, sockets }
    }

    /// # Errors
    /// The last error, if no request could be sent.
    pub(super) fn ask(&mut self, now: Millis) -> io::Result<()> {
        let request = LeaseRequest { node: self.members.node, boot: self.boot, sent: now };
        let datagram = request.encode(&self.members.key);

        let mut result = Err(io::Error::other("no member is configured"));
        for ((source, members), socket) in self.members.paths.iter().zip(&mut self.sockets) {
            match opened(socket, *source) {
                Ok(socket) => {
                    for member in members {
                        result = result.or(socket.send_to(&datagram, member).map(drop));
                    }
                }
                Err(error) => result = result.or(Err(error)),
            }
        }
        result
    }

    /// Each member that has granted a request of this boot, with the time at which that was sent.
    pub(super) fn receive(&self) -> Vec<(MemberId, Millis)> {
        let (mut grants, mut buffer) = (vec![], [0; BEAT_BYTES + 1]);

        for socket in self.sockets.iter().flatten() {
            for _ in 0..GRANTS_AT_ONCE_MAX {
                let Ok(length) = socket.recv(&mut buffer) else { break };
                grants
                    .extend(LeaseGrant::verify(buffer.get(..length).unwrap_or_default(), &self.members.key));
            }
        }

        grants.retain(|it| (it.request.node, it.request.boot) == (self.members.node, self.boot));
        grants.into_iter().map(|it| (it.member, it.request.sent)).collect()
    }
}

fn opened(socket: &mut Option<UdpSocket>, source: SocketAddr) -> io::Result<&UdpSocket> {
    let opened = match socket.take() {
        Some(open) => open,
        None => {
            let new = UdpSocket::bind(source)?;
            new.set_nonblocking(true)?;
            new
        }
    };
    Ok(socket.insert(opened))
}
