//! Requests to the kernel by rtnetlink(7).
//!
//! Replies are handed on as bytes, and their readers pick the attributes that they need. Parsing whole messages would fail on any
//! attribute that a newer kernel has changed.

use netlink_packet_core::{
    Emitable, NLM_F_ACK, NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_REQUEST, NetlinkBuffer, NetlinkMessage,
    NlasIterator,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use netlink_sys::{Socket, SocketAddr};
use nix::libc::{ENOPROTOOPT, MSG_TRUNC, NETLINK_ROUTE, NLMSG_DONE, NLMSG_ERROR};
use std::io;
use std::net::IpAddr;

/// The kernel fills datagrams of a dump up to 32 KiB, unless a single message is larger.
const DATAGRAM_MAX: usize = 64 << 10;
/// Attempts at a dump that the kernel marks as inconsistent, because its objects changed meanwhile.
const DUMPS_MAX: usize = 8;

/// Has the kernel change something, and waits for its acknowledgement.
pub(super) fn change(request: RouteNetlinkMessage, flags: u16) -> io::Result<()> {
    exchange(request, flags | NLM_F_ACK, usize::MAX, |_| None::<()>).map(drop)
}

/// Asks for one object.
pub(super) fn get<T>(
    request: RouteNetlinkMessage,
    read: impl Fn(&[u8]) -> Option<T>,
) -> io::Result<Option<T>> {
    Ok(exchange(request, NLM_F_ACK, usize::MAX, read)?.objects.pop())
}

/// Asks for all objects of a kind, and returns those that `read` accepts.
pub(super) fn dump<T>(
    request: &RouteNetlinkMessage,
    read: impl Fn(&[u8]) -> Option<T>,
) -> io::Result<Vec<T>> {
    dump_first(request, usize::MAX, read)
}

/// Like [`dump`], but stops after `count_max` objects.
pub(super) fn dump_first<T>(
    request: &RouteNetlinkMessage,
    count_max: usize,
    read: impl Fn(&[u8]) -> Option<T>,
) -> io::Result<Vec<T>> {
    for _ in 0..DUMPS_MAX {
        let reply = exchange(request.clone(), NLM_F_DUMP, count_max, &read)?;
        if reply.is_consistent {
            return Ok(reply.objects);
        }
    }
    Err(io::Error::other("it keeps changing"))
}

struct Reply<T> {
    objects: Vec<T>,
    is_consistent: bool,
}

fn exchange<T>(
    request: RouteNetlinkMessage,
    flags: u16,
    count_max: usize,
    read: impl Fn(&[u8]) -> Option<T>,
) -> io::Result<Reply<T>> {
    let socket = send(request, flags)?;
    let mut reply = Reply { objects: Vec::new(), is_consistent: true };
    let mut buffer = vec![0; DATAGRAM_MAX];

    while reply.objects.len() < count_max {
        let mut rest = receive(&socket, &mut buffer)?;
        while !rest.is_empty() {
            let message = NetlinkBuffer::new(rest).map_err(io::Error::other)?;
            reply.is_consistent &= message.flags() & NLM_F_DUMP_INTR == 0;

            // Both kinds of last message begin with 0 or a negative error number.
            if [NLMSG_DONE, NLMSG_ERROR].contains(&message.message_type().into()) {
                return match message.payload().first_chunk().copied().map_or(0, i32::from_ne_bytes) {
                    code @ ..0 => Err(io::Error::from_raw_os_error(code.saturating_neg())),
                    0.. => Ok(reply),
                };
            }

            reply.objects.extend(read(message.payload()));
            rest = rest.get((message.length() as usize).next_multiple_of(4)..).unwrap_or_default();
        }
    }
    Ok(reply)
}

/// Each request has a socket of its own, so that no thread reads another's reply, or the rest of an abandoned dump.
fn send(request: RouteNetlinkMessage, flags: u16) -> io::Result<Socket> {
    let socket = Socket::new(NETLINK_ROUTE)?;
    // With strict checking, the kernel filters a dump by the request. Before Linux 4.20 it sends everything.
    match socket.set_netlink_strict_chk(true) {
        Err(error) if error.raw_os_error() != Some(ENOPROTOOPT) => return Err(error),
        Ok(()) | Err(_) => {}
    }

    let mut message = NetlinkMessage::from(request);
    message.header.flags = NLM_F_REQUEST | flags;
    let mut bytes = Vec::new();
    message.emit(&mut bytes).map_err(io::Error::other)?;

    socket.send_to(&bytes, &SocketAddr::new(0, 0), 0)?;
    Ok(socket)
}

fn receive<'a>(socket: &Socket, buffer: &'a mut [u8]) -> io::Result<&'a [u8]> {
    // With this flag, the length is that of the whole datagram, also if it did not fit.
    let length = socket.recv(buffer, MSG_TRUNC)?;
    buffer.get(..length).ok_or_else(|| io::Error::other("a reply is too long"))
}

/// The attributes of a message, or those nested in an attribute.
pub(super) struct Attributes<'a>(Vec<(u16, &'a [u8])>);

impl<'a> Attributes<'a> {
    /// The attributes that follow a message's header. `None` if they are malformed.
    pub(super) fn after(header: &impl Emitable, message: &'a [u8]) -> Option<Attributes<'a>> {
        let mut header_bytes = Vec::new();
        header.emit(&mut header_bytes).ok()?;
        Attributes::of(message.get(header_bytes.len()..)?)
    }

    pub(super) fn of(bytes: &'a [u8]) -> Option<Attributes<'a>> {
        let attributes = NlasIterator::new(bytes).ok()?;
        Some(Attributes(attributes.map(|it| (it.kind_bare(), it.value())).collect()))
    }

    pub(super) fn bytes(&self, kind: u16) -> Option<&'a [u8]> {
        self.0.iter().find(|(found, _)| *found == kind).map(|(_, value)| *value)
    }

    pub(super) fn nested(&self, kind: u16) -> Option<Attributes<'a>> {
        self.bytes(kind).and_then(Attributes::of)
    }

    pub(super) fn number(&self, kind: u16) -> Option<u32> {
        self.bytes(kind)?.first_chunk().copied().map(u32::from_ne_bytes)
    }

    pub(super) fn text(&self, kind: u16) -> Option<String> {
        let text = self.bytes(kind)?.split(|byte| *byte == 0).next()?;
        Some(String::from_utf8_lossy(text).into_owned())
    }

    pub(super) fn ip(&self, kind: u16) -> Option<IpAddr> {
        let bytes = self.bytes(kind)?;
        <[u8; 4]>::try_from(bytes).map(IpAddr::from).or(<[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
    }
}

pub(super) fn family(ip: IpAddr) -> AddressFamily {
    if ip.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 }
}
