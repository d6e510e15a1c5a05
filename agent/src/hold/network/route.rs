//! Reads routes. Nothing here reads a whole routing table of the node, which may have a million routes.

use super::NetworkError;
use super::netlink::{self, Attributes, family};
use netlink_packet_route::AddressFamily;
use netlink_packet_route::RouteNetlinkMessage::GetRoute;
use netlink_packet_route::route::{RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteType};
use nix::libc::{
    EACCES, EAFNOSUPPORT, EHOSTUNREACH, EINVAL, ENETUNREACH, ENOENT, EOPNOTSUPP, RT_TABLE_MAIN, RTA_GATEWAY,
    RTA_MULTIPATH, RTA_OIF, RTA_PRIORITY, RTA_TABLE,
};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use vocabulary::Cidr;

/// A gateway whose address family differs from the route's (the kernel's `rtnetlink.h`).
const RTA_VIA: u16 = 18;
/// The size of `struct rtnexthop`, which its attributes follow.
const NEXT_HOP_HEADER: usize = 8;
/// Routes of each family that are searched for gateways. Higher: more work on a node with a full routing table.
const SEARCHED_MAX: usize = 1024;
/// The holder numbers its routing tables from here on, far from manually chosen numbers.
pub(super) const HOLDER_TABLE_MIN: u32 = 1 << 30;

#[derive(Clone, Debug)]
pub(super) struct Route {
    pub(super) prefix: u8,
    pub(super) metric: u32,
    pub(super) interface: Option<u32>,
    pub(super) gateways: Vec<IpAddr>,
    /// False for a route to the node itself, a broadcast route and the like.
    pub(super) is_unicast: bool,
    family: AddressFamily,
    table: u32,
    has_foreign_gateway: bool,
}

impl Route {
    fn parse(bytes: &[u8]) -> Option<Route> {
        let header = RouteHeader::parse(bytes).ok()?;
        let attributes = Attributes::after(&header, bytes)?;
        let mut gateways = next_hop_gateways(attributes.bytes(RTA_MULTIPATH).unwrap_or_default());
        gateways.extend(attributes.ip(RTA_GATEWAY));

        Some(Route {
            prefix: header.destination_prefix_length,
            metric: attributes.number(RTA_PRIORITY).unwrap_or_default(),
            interface: attributes.number(RTA_OIF),
            gateways,
            is_unicast: header.kind == RouteType::Unicast,
            family: header.address_family,
            table: attributes.number(RTA_TABLE).unwrap_or(header.table.into()),
            has_foreign_gateway: attributes.bytes(RTA_VIA).is_some(),
        })
    }

    /// Whether it leads to a network that is attached to its interface.
    pub(super) fn is_on_link(&self) -> bool {
        let is_direct = self.gateways.is_empty() && !self.has_foreign_gateway;
        self.is_unicast && is_direct && self.prefix > 0
    }
}

fn next_hop_gateways(mut hops: &[u8]) -> Vec<IpAddr> {
    let mut gateways = Vec::new();
    while let Some(length) = hops.first_chunk().map(|it| usize::from(u16::from_ne_bytes(*it))) {
        let Some(attributes) = hops.get(NEXT_HOP_HEADER..length) else { break };
        gateways.extend(Attributes::of(attributes).and_then(|it| it.ip(RTA_GATEWAY)));
        hops = hops.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    gateways
}

fn request(family: AddressFamily) -> RouteMessage {
    let mut message = RouteMessage::default();
    message.header.address_family = family;
    message
}

/// The route that the node's own packets to `ip` take, as `ip route get fibmatch` shows it. Sends nothing to `ip`.
pub(super) fn to(ip: IpAddr) -> Result<Option<Route>, NetworkError> {
    let mut message = request(family(ip));
    message.header.destination_prefix_length = host(ip).prefix;
    message.header.flags = RouteFlags::FibMatch;
    message.attributes.push(RouteAttribute::Destination(ip.into()));

    // No route; one of the types unreachable, prohibit and blackhole; or a kernel without IPv6.
    let no_route = [ENETUNREACH, EHOSTUNREACH, EACCES, EINVAL, EAFNOSUPPORT, EOPNOTSUPP];
    match netlink::get(GetRoute(message), Route::parse) {
        Err(error) if error.raw_os_error().is_some_and(|it| no_route.contains(&it)) => Ok(None),
        found => found.map_err(NetworkError::reading("routes")),
    }
}

/// The routes of a table that the holder has made.
pub(super) fn of_table(family: AddressFamily, table: u32) -> Result<Vec<Route>, NetworkError> {
    let mut message = request(family);
    message.attributes.push(RouteAttribute::Table(table));
    let read = |bytes: &[u8]| Route::parse(bytes).filter(|it| it.table == table && it.family == family);

    match netlink::dump(&GetRoute(message), read) {
        // The kernel creates a table when its first route is added.
        Err(error) if error.raw_os_error() == Some(ENOENT) => Ok(Vec::new()),
        found => found.map_err(NetworkError::reading("routes")),
    }
}

/// The gateways of the node's first [`SEARCHED_MAX`] routes. Those of the services' addresses are left out.
pub(super) fn gateways() -> Result<Vec<IpAddr>, NetworkError> {
    let mut gateways = Vec::new();
    for family in [AddressFamily::Inet, AddressFamily::Inet6] {
        let routes = netlink::dump_first(&GetRoute(request(family)), SEARCHED_MAX, Route::parse)
            .map_err(NetworkError::reading("routes"))?;
        gateways
            .extend(routes.into_iter().filter(|it| it.table < HOLDER_TABLE_MIN).flat_map(|it| it.gateways));
    }
    gateways.sort();
    gateways.dedup();
    Ok(gateways)
}

/// The default routes of the main table in the family of `ip`, as far as they are among the node's first [`SEARCHED_MAX`] routes.
pub(super) fn defaults(ip: IpAddr) -> Result<Vec<Route>, NetworkError> {
    let mut routes = netlink::dump_first(&GetRoute(request(family(ip))), SEARCHED_MAX, Route::parse)
        .map_err(NetworkError::reading("routes"))?;
    routes.retain(|it| it.prefix == 0 && it.table == u32::from(RT_TABLE_MAIN) && it.family == family(ip));
    Ok(routes)
}

/// The network that has only this address.
pub(super) fn host(ip: IpAddr) -> Cidr {
    Cidr { ip, prefix: if ip.is_ipv4() { 32 } else { 128 } }
}

/// The first address of the network.
pub(super) fn network(Cidr { ip, prefix }: Cidr) -> Cidr {
    let ip = match ip {
        IpAddr::V4(ip) => Ipv4Addr::from(ip.to_bits() & !u32::MAX.unbounded_shr(prefix.into())).into(),
        IpAddr::V6(ip) => Ipv6Addr::from(ip.to_bits() & !u128::MAX.unbounded_shr(prefix.into())).into(),
    };
    Cidr { ip, prefix }
}

/// The broadcast address of the network. IPv6 has none, and neither has a network of one or two addresses (RFC 3021).
pub(super) fn broadcast(Cidr { ip, prefix }: Cidr) -> Option<IpAddr> {
    match ip {
        IpAddr::V4(ip) if prefix < 31 => Some(Ipv4Addr::from(ip.to_bits() | u32::MAX >> prefix).into()),
        IpAddr::V4(_) | IpAddr::V6(_) => None,
    }
}
