//! The Ethernet frames that probe for an address, ask for a gateway and announce an address: ARP (RFC 5227) and neighbour discovery (RFC 4861).

use nix::errno::Errno;
use nix::libc::{ARPHRD_ETHER, PACKET_OTHERHOST};
use nix::sys::socket::{LinkAddr, MsgFlags, recvfrom, sendto};
use socket2::{Domain, SockFilter, Socket, Type};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::AsRawFd;
use std::{io, thread};

pub(super) type Mac = [u8; 6];

pub(super) const ARP: u16 = 0x0806;
const IPV6: u16 = 0x86dd;
const ICMPV6: u8 = 58;
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
/// Receivers drop neighbour discovery with any other hop limit (RFC 4861, 7.1).
const HOP_LIMIT: u8 = 255;
/// Without this flag, a neighbour keeps its cached MAC address (RFC 4861, 7.2.5).
const OVERRIDE: u8 = 0x20;
/// Ethernet, IPv4, and the lengths of their addresses.
const ARP_HEADER: [u8; 6] = [0, 1, 8, 0, 6, 4];
const ARP_REPLY: u8 = 2;
const BROADCAST: Mac = [0xff; 6];

/// The node's interfaces by name. `None` for a non-Ethernet interface, which needs no probes or announcements.
pub(super) fn links() -> io::Result<BTreeMap<String, Option<LinkAddr>>> {
    let mut links = BTreeMap::new();
    for entry in nix::ifaddrs::getifaddrs()? {
        let link = entry.address.and_then(|it| it.as_link_addr().copied());
        let known: &mut Option<LinkAddr> = links.entry(entry.interface_name).or_default();
        *known = known.or(link.filter(|it| it.hatype() == ARPHRD_ETHER));
    }
    Ok(links)
}

/// Opens a non-blocking packet socket that receives frames of `ether_type`. Pass 0 to receive none.
pub(super) fn socket(ether_type: u16) -> io::Result<Socket> {
    Socket::new(Domain::PACKET, Type::RAW.nonblocking(), Some(i32::from(ether_type.to_be()).into()))
}

/// A socket that receives only neighbour advertisements. Without the filter, the node's other IPv6 traffic would fill the socket's buffer.
pub(super) fn advertisements() -> io::Result<Socket> {
    filtered(IPV6, &[(20, ICMPV6), (54, ADVERTISEMENT)])
}

pub(super) fn arp_replies() -> io::Result<Socket> {
    filtered(ARP, &[(21, ARP_REPLY)])
}

/// A socket that receives the frames in which a machine [claims](claim) this address.
pub(super) fn claims_of(ip: IpAddr) -> io::Result<Socket> {
    match ip {
        IpAddr::V4(ip) => filtered(ARP, &Vec::from_iter((28..).zip(ip.octets()))),
        IpAddr::V6(ip) => {
            let target = (62..).zip(ip.octets());
            filtered(IPV6, &Vec::from_iter([(20, ICMPV6), (54, ADVERTISEMENT)].into_iter().chain(target)))
        }
    }
}

/// The next frame that the socket has received, with the index of its interface. `None` if there is none.
///
/// Frames of a VLAN that has no interface here arrive marked as for another host. They have no index.
pub(super) fn receive(socket: &Socket) -> io::Result<Option<([u8; 128], Option<usize>)>> {
    let mut frame = [0; 128];
    match recvfrom::<LinkAddr>(socket.as_raw_fd(), &mut frame) {
        Ok((_, from)) => {
            Ok(Some((frame, from.filter(|it| it.pkttype() != PACKET_OTHERHOST).map(|it| it.ifindex()))))
        }
        Err(Errno::EAGAIN) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Closes the sockets in another thread, because closing a packet socket waits up to 30 ms for the kernel.
pub(super) fn close_in_background(sockets: impl Send + 'static) -> io::Result<()> {
    thread::Builder::new().spawn(move || drop(sockets)).map(drop)
}

/// A socket that receives the start of each frame that has all these bytes, given by offset and value.
fn filtered(ether_type: u16, bytes: &[(u32, u8)]) -> io::Result<Socket> {
    // Classic BPF (the kernel's `networking/filter.rst`).
    let load_byte = |offset| SockFilter::new(0x30, 0, 0, offset);
    let skip_next_if = |value: u8| SockFilter::new(0x15, 1, 0, value.into());
    let keep = |length| SockFilter::new(0x06, 0, 0, length);
    let tests = bytes.iter().flat_map(|&(offset, value)| [load_byte(offset), skip_next_if(value), keep(0)]);

    let socket = socket(ether_type)?;
    socket.attach_filter(&Vec::from_iter(tests.chain([keep(128)])))?;
    Ok(socket)
}

pub(super) fn send(socket: &Socket, link: &LinkAddr, frame: impl FnOnce(Mac) -> Vec<u8>) -> io::Result<()> {
    sendto(socket.as_raw_fd(), &frame(link.addr().unwrap_or_default()), link, MsgFlags::empty())?;
    Ok(())
}

/// Builds a probe for `ip` that changes no neighbour's cache.
pub(super) fn probe(mac: Mac, ip: IpAddr) -> Vec<u8> {
    let solicitation = match ip {
        IpAddr::V4(target) => Solicitation::V4 { sender: Ipv4Addr::UNSPECIFIED, target },
        IpAddr::V6(target) => Solicitation::V6 { sender: Ipv6Addr::UNSPECIFIED, target },
    };
    solicitation.frame(mac, None)
}

/// A request for the MAC address of `target`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Solicitation {
    V4 { sender: Ipv4Addr, target: Ipv4Addr },
    V6 { sender: Ipv6Addr, target: Ipv6Addr },
}

impl Solicitation {
    pub(super) fn target(self) -> IpAddr {
        match self {
            Solicitation::V4 { target, .. } => target.into(),
            Solicitation::V6 { target, .. } => target.into(),
        }
    }

    pub(super) fn is_anonymous(self) -> bool {
        match self {
            Solicitation::V4 { sender, .. } => sender.is_unspecified(),
            Solicitation::V6 { sender, .. } => sender.is_unspecified(),
        }
    }

    /// Without a `receiver`, the frame goes to every machine that may have the address.
    pub(super) fn frame(self, mac: Mac, receiver: Option<Mac>) -> Vec<u8> {
        match self {
            Solicitation::V4 { sender, target } => {
                arp_request(mac, receiver.unwrap_or(BROADCAST), sender, target)
            }
            Solicitation::V6 { sender, target } => {
                let mut body = [&[0; 4][..], &target.octets()].concat();
                if !self.is_anonymous() {
                    // Option 1, of 8 bytes, is the sender's link-layer address.
                    body.extend([1, 1].into_iter().chain(mac));
                }

                let solicited_node = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0).to_bits();
                let all = group(Ipv6Addr::from(solicited_node | target.to_bits() & 0xff_ffff));
                icmpv6((mac, sender), receiver.map_or(all, |it| (it, target)), SOLICITATION, &body)
            }
        }
    }
}

/// Builds a frame that announces to all neighbours that `ip` is at `mac`.
pub(super) fn announcement(mac: Mac, ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => arp_request(mac, BROADCAST, ip, ip),
        IpAddr::V6(ip) => {
            // Option 2, of 8 bytes, is the target's link-layer address.
            let body = [&[OVERRIDE, 0, 0, 0][..], &ip.octets(), &[2, 1], &mac].concat();
            icmpv6((mac, ip), group(Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1)), ADVERTISEMENT, &body)
        }
    }
}

fn arp_request(mac: Mac, receiver: Mac, sender: Ipv4Addr, target: Ipv4Addr) -> Vec<u8> {
    let ethernet = [&receiver[..], &mac, &ARP.to_be_bytes()].concat();
    [&ethernet[..], &ARP_HEADER, &[0, 1], &mac, &sender.octets(), &[0; 6], &target.octets()].concat()
}

/// A multicast group with its MAC address (RFC 2464, 7).
fn group(ip: Ipv6Addr) -> (Mac, Ipv6Addr) {
    let [.., a, b, c, d] = ip.octets();
    ([0x33, 0x33, a, b, c, d], ip)
}

fn icmpv6(from: (Mac, Ipv6Addr), to: (Mac, Ipv6Addr), kind: u8, body: &[u8]) -> Vec<u8> {
    let [.., high, low] = (body.len() + 4).to_be_bytes();
    let addresses = [from.1.octets(), to.1.octets()].concat();
    // See RFC 8200, 8.1 for the pseudo-header.
    let sum = checksum(&[&addresses[..], &[high, low, 0, ICMPV6, kind, 0], body].concat());

    let ethernet = [&to.0[..], &from.0, &IPV6.to_be_bytes()].concat();
    let header = [0x60, 0, 0, 0, high, low, ICMPV6, HOP_LIMIT];
    [&ethernet[..], &header, &addresses, &[kind, 0], &sum.to_be_bytes(), body].concat()
}

/// RFC 1071, for an even number of bytes.
fn checksum(bytes: &[u8]) -> u16 {
    !bytes.as_chunks().0.iter().fold(0, |sum: u16, word| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*word));
        sum + u16::from(carry)
    })
}

/// The IP address that a frame's sender claims, and the sender's MAC address.
pub(super) fn claim(frame: &[u8]) -> Option<(IpAddr, Mac)> {
    match u16::from_be_bytes(at(frame, 12)?) {
        ARP if at(frame, 14)? == ARP_HEADER => Some((at::<4>(frame, 28)?.into(), at(frame, 22)?)),
        IPV6 if at(frame, 20)? == [ICMPV6, HOP_LIMIT] && at(frame, 54)? == [ADVERTISEMENT, 0] => {
            Some((at::<16>(frame, 62)?.into(), at(frame, 6)?))
        }
        _ => None,
    }
}

/// Like [`claim`], but only for a reply to `mac`. Any other frame would arrive also if the sender could not hear this node.
pub(super) fn reply_to(mac: Mac, frame: &[u8]) -> Option<(IpAddr, Mac)> {
    let (ip, sender) = claim(frame)?;
    let is_reply = match ip {
        // The frame itself may be a broadcast (RFC 5227, 2.6).
        IpAddr::V4(_) => at(frame, 20)? == [0, ARP_REPLY] && at(frame, 32)? == mac,
        IpAddr::V6(_) => at(frame, 0)? == mac,
    };
    is_reply.then_some((ip, sender))
}

fn at<const N: usize>(frame: &[u8], offset: usize) -> Option<[u8; N]> {
    frame.get(offset..)?.first_chunk().copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn an_announcement_claims_its_address_and_a_probe_or_a_fragment_does_not() {
        let mac = [2, 0, 0, 0, 0, 1];
        for ip in ["192.0.2.50", "2001:db8::50"].map(|it| it.parse().unwrap()) {
            let frame = announcement(mac, ip);
            assert_eq!(claim(&frame), Some((ip, mac)));
            assert_eq!(reply_to([2, 0, 0, 0, 0, 2], &frame), None);
            assert_ne!(claim(&probe(mac, ip)), Some((ip, mac)));
            assert!((0..32).all(|length| claim(&frame[..length]).is_none()));
        }
    }

    proptest! {
        #[test]
        fn a_changed_frame_claims_only_an_address_that_it_contains(
            ip in any::<IpAddr>(),
            changes in proptest::collection::vec(any::<(prop::sample::Index, u8)>(), 0..4),
            length in 0..128usize,
        ) {
            let mut frame = announcement([2, 0, 0, 0, 0, 1], ip);
            for (place, byte) in changes {
                *place.get_mut(&mut frame) = byte;
            }
            frame.truncate(length);

            // The offsets are those of the filter in `claims_of`.
            match claim(&frame) {
                Some((IpAddr::V4(claimed), _)) => prop_assert_eq!(&frame[28..32], claimed.octets()),
                Some((IpAddr::V6(claimed), _)) => prop_assert_eq!(&frame[62..78], claimed.octets()),
                None => prop_assert_eq!(reply_to(BROADCAST, &frame), None),
            }
        }
    }
}
