//! The node's interfaces and their addresses, as the kernel reports them.

use super::NetworkError;
use super::frames::Mac;
use super::netlink::{self, Attributes};
use netlink_packet_route::RouteNetlinkMessage::{GetAddress, GetLink};
use netlink_packet_route::address::{AddressFlags, AddressHeader, AddressMessage, AddressScope};
use netlink_packet_route::link::{
    LinkAttribute, LinkExtMask, LinkFlags, LinkHeader, LinkLayerType, LinkMessage,
};
use nix::libc::{
    IFA_ADDRESS, IFA_LOCAL, IFLA_ADDRESS, IFLA_GROUP, IFLA_IFNAME, IFLA_INFO_DATA, IFLA_INFO_KIND,
    IFLA_INFO_SLAVE_KIND, IFLA_LINK, IFLA_LINK_NETNSID, IFLA_LINKINFO, IFLA_MASTER,
};
use std::net::IpAddr;
use vocabulary::Cidr;

// From the kernel's `if_addr.h` and `if_link.h`.
pub(super) const IFA_RT_PRIORITY: u16 = 9;
const IFLA_VLAN_ID: u16 = 1;
const IFLA_VLAN_PROTOCOL: u16 = 5;
/// The EtherType of 802.1Q, in network order.
const DOT1Q: [u8; 2] = [0x81, 0x00];

#[derive(Debug)]
pub(super) struct Interface {
    pub(super) index: u32,
    pub(super) name: String,
    /// The interface below a VLAN or macvlan.
    pub(super) parent: Option<u32>,
    pub(super) has_master: bool,
    /// "bridge" or "bond", if its master is one. Another master, such as a VRF, leaves it its traffic.
    pub(super) port_of: Option<&'static str>,
    /// `None` unless it is an Ethernet interface that uses ARP and neighbour discovery.
    pub(super) mac: Option<Mac>,
    pub(super) group: u32,
    pub(super) addresses: Vec<InterfaceAddress>,
    flags: LinkFlags,
    /// The ID of an 802.1Q VLAN.
    vlan: Option<u16>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct InterfaceAddress {
    pub(super) cidr: Cidr,
    pub(super) scope: AddressScope,
    /// The metric of the route to its network.
    pub(super) metric: u32,
    pub(super) flags: AddressFlags,
}

/// Reads all interfaces with their addresses.
pub(super) fn read_all() -> Result<Vec<Interface>, NetworkError> {
    let mut links = LinkMessage::default();
    links.attributes.push(LinkAttribute::ExtMask(LinkExtMask::SkipStats));
    let mut interfaces =
        netlink::dump(&GetLink(links), Interface::parse).map_err(NetworkError::reading("interfaces"))?;
    interfaces.sort_by_key(|it| it.index);

    let addresses = netlink::dump(&GetAddress(AddressMessage::default()), InterfaceAddress::parse)
        .map_err(NetworkError::reading("addresses"))?;
    for (index, address) in addresses {
        let position = interfaces.binary_search_by_key(&index, |it| it.index).ok();
        if let Some(interface) = position.and_then(|at| interfaces.get_mut(at)) {
            interface.addresses.push(address);
        }
    }
    Ok(interfaces)
}

impl Interface {
    fn parse(bytes: &[u8]) -> Option<Interface> {
        let header = LinkHeader::parse(bytes).ok()?;
        let attributes = Attributes::after(&header, bytes)?;
        let is_parent_elsewhere = attributes.bytes(IFLA_LINK_NETNSID).is_some();
        let master_kind = attributes.nested(IFLA_LINKINFO).and_then(|it| it.text(IFLA_INFO_SLAVE_KIND));

        let flags = header.flags;
        let uses_arp = header.link_layer_type == LinkLayerType::Ether && !flags.contains(LinkFlags::NoArp);

        Some(Interface {
            index: header.index,
            name: attributes.text(IFLA_IFNAME)?,
            parent: if is_parent_elsewhere { None } else { attributes.number(IFLA_LINK) },
            has_master: attributes.bytes(IFLA_MASTER).is_some(),
            port_of: ["bridge", "bond"].into_iter().find(|it| master_kind.as_deref() == Some(*it)),
            mac: if uses_arp {
                attributes.bytes(IFLA_ADDRESS).and_then(|it| it.try_into().ok())
            } else {
                None
            },
            group: attributes.number(IFLA_GROUP).unwrap_or_default(),
            addresses: Vec::new(),
            flags,
            vlan: vlan_id(&attributes),
        })
    }

    pub(super) fn is_up(&self) -> bool {
        self.flags.contains(LinkFlags::Up)
    }

    pub(super) fn has_carrier(&self) -> bool {
        self.flags.contains(LinkFlags::LowerUp)
    }

    pub(super) fn is_loopback(&self) -> bool {
        self.flags.contains(LinkFlags::Loopback)
    }

    pub(super) fn is_vlan_of(&self, link: &Interface, id: u16) -> bool {
        self.parent == Some(link.index) && self.vlan == Some(id)
    }

    /// Whether it has this address, with any prefix.
    pub(super) fn has(&self, ip: IpAddr) -> bool {
        self.addresses.iter().any(|it| it.cidr.ip == ip)
    }
}

fn vlan_id(link: &Attributes) -> Option<u16> {
    let info = link.nested(IFLA_LINKINFO).filter(|it| it.text(IFLA_INFO_KIND).as_deref() == Some("vlan"))?;
    let data = info.nested(IFLA_INFO_DATA).filter(|it| it.bytes(IFLA_VLAN_PROTOCOL) == Some(&DOT1Q))?;
    data.bytes(IFLA_VLAN_ID)?.first_chunk().copied().map(u16::from_ne_bytes)
}

impl InterfaceAddress {
    /// Returns the address with the index of its interface. `None` in families other than IPv4 and IPv6.
    fn parse(bytes: &[u8]) -> Option<(u32, InterfaceAddress)> {
        let header = AddressHeader::parse(bytes).ok()?;
        let attributes = Attributes::after(&header, bytes)?;
        let ip = attributes.ip(IFA_LOCAL).or(attributes.ip(IFA_ADDRESS))?;

        let address = InterfaceAddress {
            cidr: Cidr { ip, prefix: header.prefix_len },
            scope: header.scope,
            metric: attributes.number(IFA_RT_PRIORITY).unwrap_or_default(),
            flags: AddressFlags::from_bits_retain(header.flags.bits().into()),
        };
        Some((header.index, address))
    }

    /// Whether its network has `other`'s address, or the reverse.
    pub(super) fn overlaps(&self, other: Cidr) -> bool {
        self.cidr.contains(other.ip) || other.contains(self.cidr.ip)
    }

    /// Whether it is one that the kernel gives every IPv6 interface.
    pub(super) fn is_automatic(&self) -> bool {
        matches!(self.cidr.ip, IpAddr::V6(ip) if ip.is_unicast_link_local())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
        let length = u16::try_from(4 + value.len()).unwrap();
        let mut bytes = [&length.to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
        bytes.resize(bytes.len().next_multiple_of(4), 0);
        bytes
    }

    #[test]
    fn attributes_of_a_newer_kernel_do_not_hide_an_interface() {
        let data = [attribute(IFLA_VLAN_PROTOCOL, &DOT1Q), attribute(IFLA_VLAN_ID, &100_u16.to_ne_bytes())];
        let info = [attribute(IFLA_INFO_KIND, b"vlan\0"), attribute(IFLA_INFO_DATA, &data.concat())];
        let message = [
            vec![0; 16],
            attribute(nix::libc::IFLA_STATS64, &[1, 2, 3]),
            attribute(999, &[0xff; 7]),
            attribute(IFLA_IFNAME, b"tagged\0"),
            attribute(IFLA_LINKINFO, &info.concat()),
        ];

        let interface = Interface::parse(&message.concat()).unwrap();
        assert_eq!((interface.name.as_str(), interface.vlan), ("tagged", Some(100)));
    }
}
