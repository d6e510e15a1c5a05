//! Classifies the reply to one packet by its kind and sender.
//!
//! `errno` is not enough: Linux reports EHOSTUNREACH both for a dead neighbour and for the "administratively prohibited" that firewalld
//! sends from a live node (`src/firewall/core/nftables.py`). The socket's error queue has the ICMP message and its sender (ip(7),
//! `IP_RECVERR`; for a connecting TCP socket see `tcp_v4_err` in Linux).

use nix::errno::Errno;
use nix::libc;
use nix::sys::socket::{ControlMessageOwned, MsgFlags, recvmsg, setsockopt, sockopt};
use policies::ProbeFault;
use socket2::Socket;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::os::fd::AsRawFd;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PacketReply {
    /// A connection, a reset or an echo reply.
    Alive,
    /// The node's own firewall rejected the packet, so its kernel runs.
    Rejected,
    /// No reply, or the last hop found no host at the address.
    Nothing,
    /// A router or firewall on the path returned an error.
    Returned(ProbeFault, String),
    /// The packet did not leave this member.
    Unsent(ProbeFault, String),
}

impl PacketReply {
    pub(super) fn unsent(error: &io::Error) -> PacketReply {
        let fault = match error.kind() {
            ErrorKind::NetworkUnreachable | ErrorKind::HostUnreachable | ErrorKind::NetworkDown => {
                ProbeFault::NoRoute
            }
            ErrorKind::PermissionDenied => ProbeFault::Filtered,
            _ => ProbeFault::Local,
        };
        PacketReply::Unsent(fault, error.to_string())
    }

    /// Interprets an ICMP error from `from` about `to` (RFC 792, RFC 1812 §5.2.7.1, RFC 4443 §3). `None` if it is irrelevant, such as a
    /// redirect.
    fn of_icmp(kind: u8, code: u8, from: IpAddr, to: IpAddr) -> Option<PacketReply> {
        let returned =
            |fault| PacketReply::Returned(fault, format!("ICMP type {kind} code {code} from {from}"));
        Some(match (to, kind, code) {
            // Host unreachable. From the node's own address this error is inconclusive: it may come from the node's firewall, or from NAT in
            // front of a dead node.
            (IpAddr::V4(_), 3, 1) | (IpAddr::V6(_), 1, 3) if from == to => returned(ProbeFault::Filtered),
            (IpAddr::V4(_), 3, 1) | (IpAddr::V6(_), 1, 3) => PacketReply::Nothing,
            // Protocol or port unreachable, and the kinds of "prohibited".
            (IpAddr::V4(_), 3, 2 | 3 | 9 | 10 | 13) | (IpAddr::V6(_), 1, 1 | 4..=6) => {
                if from == to {
                    PacketReply::Rejected
                } else {
                    returned(ProbeFault::Filtered)
                }
            }
            // Network unreachable, or a routing loop.
            (IpAddr::V4(_), 3 | 11, _) | (IpAddr::V6(_), 1 | 3, _) => returned(ProbeFault::NoRoute),
            _ => return None,
        })
    }
}

/// Makes the socket non-blocking, and has it keep ICMP errors for [`queued`].
pub(super) fn prepare(socket: &Socket, to: IpAddr) -> io::Result<()> {
    match to {
        IpAddr::V4(_) => setsockopt(socket, sockopt::Ipv4RecvErr, &true)?,
        IpAddr::V6(_) => setsockopt(socket, sockopt::Ipv6RecvErr, &true)?,
    }
    socket.set_nonblocking(true)
}

/// Takes the first ICMP error in the socket's queue that is relevant to `to`.
pub(super) fn queued(socket: &impl AsRawFd, to: IpAddr) -> io::Result<Option<PacketReply>> {
    let mut space = nix::cmsg_space!(libc::sock_extended_err, libc::sockaddr_in6);
    loop {
        let message =
            match recvmsg::<()>(socket.as_raw_fd(), &mut [], Some(&mut space), MsgFlags::MSG_ERRQUEUE) {
                Ok(message) => message,
                Err(Errno::EAGAIN) => return Ok(None),
                Err(error) => return Err(error.into()),
            };
        for control in message.cmsgs()? {
            let (error, from) = match control {
                ControlMessageOwned::Ipv4RecvErr(error, Some(from)) => {
                    (error, IpAddr::from(from.sin_addr.s_addr.to_ne_bytes()))
                }
                ControlMessageOwned::Ipv6RecvErr(error, Some(from)) => {
                    (error, IpAddr::from(from.sin6_addr.s6_addr))
                }
                _ => continue,
            };
            if let Some(reply) = PacketReply::of_icmp(error.ee_type, error.ee_code, from, to) {
                return Ok(Some(reply));
            }
        }
    }
}
