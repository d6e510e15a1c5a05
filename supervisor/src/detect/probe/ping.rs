//! Sends one ICMP echo. Uses a datagram socket if `net.ipv4.ping_group_range` allows it (icmp(7); by default it allows nobody), else a raw
//! socket, which needs CAP_NET_RAW.

use super::reply::{self, PacketReply};
use policies::ProbeFault;
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use std::io::{self, ErrorKind, Read};
use std::net::SocketAddr;
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// Whether this process may ping. Sends nothing.
pub fn may_ping() -> bool {
    !open(Domain::IPV4, Protocol::ICMPV4).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
}

fn open(domain: Domain, protocol: Protocol) -> io::Result<Socket> {
    Socket::new(domain, Type::DGRAM, Some(protocol))
        .or_else(|_| Socket::new(domain, Type::RAW, Some(protocol)))
}

/// Sends an echo request and waits for a reply. An error means a local failure.
pub(super) async fn echo(to: SocketAddr) -> io::Result<PacketReply> {
    // The types of request and reply: RFC 792, RFC 4443 §4.
    let (protocol, request_type, reply_type) =
        if to.is_ipv4() { (Protocol::ICMPV4, 8, 0) } else { (Protocol::ICMPV6, 128, 129) };
    let socket = match open(Domain::for_address(to), protocol) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            return Ok(PacketReply::Unsent(ProbeFault::PingNotPermitted, error.to_string()));
        }
        opened => opened?,
    };
    reply::prepare(&socket, to.ip())?;
    socket.connect(&to.into())?;
    // The random token identifies our reply: a raw socket also receives replies to other pings.
    let token: [u8; 8] = rand::random();
    socket.send(&request(request_type, token))?;
    let socket = UdpSocket::from_std(socket.into())?;
    let mut packet = [0u8; 128];
    let mut receive = || match (&*SockRef::from(&socket)).read(&mut packet) {
        Ok(length) => {
            // Take the message from the end of the packet, because a raw IPv4 socket puts the IP header first.
            let message = packet.get(..length).and_then(<[u8]>::last_chunk::<16>);
            let is_ours = message
                .is_some_and(|message| message.starts_with(&[reply_type]) && message.ends_with(&token));
            Ok(is_ours.then_some(PacketReply::Alive))
        }
        // Any error except "would block" means that the error queue has a message.
        Err(error) => match reply::queued(&socket, to.ip())? {
            None if error.kind() == ErrorKind::WouldBlock => Err(error),
            reply => Ok(reply),
        },
    };
    loop {
        if let Some(reply) = socket.async_io(Interest::READABLE | Interest::ERROR, &mut receive).await? {
            return Ok(reply);
        }
    }
}

/// Builds an echo request. The checksum (RFC 1071) is for raw IPv4 sockets; on other sockets the kernel replaces it.
fn request(kind: u8, token: [u8; 8]) -> Vec<u8> {
    let [id_high, id_low, ..] = token;
    let with = |[high, low]: [u8; 2]| [[kind, 0, high, low, id_high, id_low, 0, 1], token].concat();
    let sum = with([0, 0]).as_chunks::<2>().0.iter().fold(0u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*word));
        sum + u16::from(carry)
    });
    with((!sum).to_be_bytes())
}
