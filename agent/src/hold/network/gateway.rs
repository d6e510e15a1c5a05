//! Routes an address through its own gateway: a separate routing table, and two rules for packets from the address.
//!
//! The gateway replaces only the node's default routes, so the node's other networks still reach the address. Its own routes stay as they are.

use super::NetworkError;
use super::interface::Interface;
use super::netlink::{self, Attributes, family};
use super::route::{self, Route};
use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::AddressFamily;
use netlink_packet_route::RouteNetlinkMessage::{DelRoute, DelRule, GetRule, NewRoute, NewRule};
use netlink_packet_route::route::{
    RouteAttribute, RouteFlags, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleHeader, RuleMessage};
use nix::libc::{ENOENT, EOPNOTSUPP, ESRCH, RT_TABLE_MAIN};
use std::collections::BTreeMap;
use std::net::IpAddr;
use vocabulary::{Address, Cidr};

/// The priority of an address's last rule: before the main table's rule (32766), and after most rules that an administrator adds.
const PRIORITY: u32 = 32000;
/// A route with a prefix up to this length counts as a default route. VPNs override that with routes such as 0.0.0.0/1 and 2000::/4.
const DEFAULT_PREFIX_MAX: u32 = 4;
// From the kernel's `fib_rules.h`.
const FRA_SRC: u16 = 2;
const FRA_PRIORITY: u16 = 6;
const FRA_SUPPRESS_PREFIXLEN: u16 = 14;
const FRA_TABLE: u16 = 15;

/// The holder's rules and their tables.
#[derive(Debug)]
pub(super) struct GatewayTables {
    rules: Vec<Rule>,
    /// The routes for each address that has the rule for its own table.
    routes: BTreeMap<IpAddr, Vec<Route>>,
    /// The families for which the kernel has policy routing.
    families: Vec<AddressFamily>,
}

/// A rule of the holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Rule {
    source: IpAddr,
    lookup: Lookup,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lookup {
    /// The main table without its default routes. An address that a holder before 0.5 has added lacks this rule until it is repaired.
    NodeNetworks,
    OwnTable,
}

impl Rule {
    /// In the order in which the kernel tries them.
    fn all_of(source: IpAddr) -> [Rule; 2] {
        [Lookup::NodeNetworks, Lookup::OwnTable].map(|lookup| Rule { source, lookup })
    }

    /// Returns the family of any rule, and the rule if it is the holder's.
    fn parse(bytes: &[u8]) -> Option<(AddressFamily, Option<Rule>)> {
        let header = RuleHeader::parse(bytes).ok()?;
        let attributes = Attributes::after(&header, bytes)?;
        let has = |kind, value| attributes.number(kind) == Some(value);

        let is_this = |rule: &Rule| match rule.lookup {
            Lookup::NodeNetworks => {
                has(FRA_TABLE, RT_TABLE_MAIN.into())
                    && has(FRA_PRIORITY, PRIORITY - 1)
                    && has(FRA_SUPPRESS_PREFIXLEN, DEFAULT_PREFIX_MAX)
            }
            Lookup::OwnTable => has(FRA_TABLE, table(rule.source)),
        };
        let rule = attributes.ip(FRA_SRC).into_iter().flat_map(Rule::all_of).find(is_this);
        Some((header.family, rule))
    }

    fn message(self) -> RuleMessage {
        let mut message = RuleMessage::default();
        message.header.family = family(self.source);
        message.header.src_len = route::host(self.source).prefix;
        message.header.action = RuleAction::ToTable;

        message.attributes = match self.lookup {
            Lookup::NodeNetworks => vec![
                RuleAttribute::Table(RT_TABLE_MAIN.into()),
                RuleAttribute::SuppressPrefixLen(DEFAULT_PREFIX_MAX),
                RuleAttribute::Priority(PRIORITY - 1),
            ],
            Lookup::OwnTable => {
                vec![RuleAttribute::Table(table(self.source)), RuleAttribute::Priority(PRIORITY)]
            }
        };
        message.attributes.push(RuleAttribute::Source(self.source));
        message
    }
}

impl GatewayTables {
    pub(super) fn read() -> Result<GatewayTables, NetworkError> {
        let found = match netlink::dump(&GetRule(RuleMessage::default()), Rule::parse) {
            Err(error) if error.raw_os_error() == Some(EOPNOTSUPP) => Vec::new(),
            found => found.map_err(NetworkError::reading("routing rules"))?,
        };
        let rules = Vec::from_iter(found.iter().filter_map(|(_, rule)| *rule));

        let mut routes = BTreeMap::new();
        for &Rule { source, .. } in rules.iter().filter(|it| it.lookup == Lookup::OwnTable) {
            routes.insert(source, route::of_table(family(source), table(source))?);
        }
        Ok(GatewayTables { rules, routes, families: found.iter().map(|(family, _)| *family).collect() })
    }

    /// False if the address has a gateway that this kernel cannot give it.
    pub(super) fn can_route(&self, address: &Address) -> bool {
        address.gateway.is_none() || self.families.contains(&family(address.address.ip))
    }

    pub(super) fn is_complete(&self, address: &Address, interface: &Interface) -> bool {
        let Some(gateway) = address.gateway else { return true };
        let Some(routes) = self.routes.get(&address.address.ip) else { return false };

        let on_interface = || routes.iter().filter(|it| it.interface == Some(interface.index));
        let has_routes =
            on_interface().any(Route::is_on_link) && on_interface().any(|it| it.gateways == [gateway]);
        has_routes && Rule::all_of(address.address.ip).iter().all(|it| self.rules.contains(it))
    }

    /// Adds the routes and the rules. Returns whether anything was missing.
    pub(super) fn ensure(&self, address: &Address, interface: &Interface) -> Result<bool, NetworkError> {
        let Some(gateway) = address.gateway else { return Ok(false) };
        if self.is_complete(address, interface) {
            return Ok(false);
        }
        let source = address.address.ip;
        let failed = || NetworkError::changing(format!("route {source} through {gateway}"));

        // Without the first route, packets to neighbours would go through the gateway.
        let mut neighbours = route_message(address.address, address.address.prefix);
        neighbours.header.scope = RouteScope::Link;
        let mut default = route_message(address.address, 0);
        default.attributes.push(RouteAttribute::Gateway(gateway.into()));
        let is_link_local = matches!(gateway, IpAddr::V6(ip) if ip.is_unicast_link_local());
        if !address.address.contains(gateway) && !is_link_local {
            // No route leads to the gateway, so the kernel must be told that it is a neighbour.
            default.header.flags = RouteFlags::OnLink;
        }

        for mut message in [neighbours, default] {
            message.header.protocol = RouteProtocol::Boot;
            message.attributes.push(RouteAttribute::Oif(interface.index));
            netlink::change(NewRoute(message), NLM_F_CREATE | NLM_F_REPLACE).map_err(failed())?;
        }

        for rule in Rule::all_of(source).into_iter().filter(|it| !self.rules.contains(it)) {
            netlink::change(NewRule(rule.message()), NLM_F_CREATE | NLM_F_EXCL).map_err(failed())?;
        }
        Ok(true)
    }

    pub(super) fn remove(&self, address: &Address) -> Result<(), NetworkError> {
        if address.gateway.is_none() || !self.can_route(address) {
            return Ok(());
        }
        let source = address.address.ip;
        let failed = || NetworkError::changing(format!("remove the routes of {source}"));

        for rule in self.rules.iter().filter(|it| it.source == source) {
            netlink::change(DelRule(rule.message()), 0).map_err(failed())?;
        }

        for prefix in [0, address.address.prefix] {
            let mut message = route_message(address.address, prefix);
            // In a deletion, this matches every scope.
            message.header.scope = RouteScope::Nowhere;
            match netlink::change(DelRoute(message), 0) {
                // The route is gone already. IPv6 reports ENOENT for the default route of an empty table.
                Err(error) if matches!(error.raw_os_error(), Some(ESRCH | ENOENT)) => {}
                deleted => deleted.map_err(failed())?,
            }
        }
        Ok(())
    }
}

/// The routing table number. It is derived from the address, so it need not be stored.
fn table(ip: IpAddr) -> u32 {
    let [a, b, c, d, ..] = *blake3::hash(ip.to_string().as_bytes()).as_bytes();
    u32::from_be_bytes([a, b, c, d]) >> 2 | route::HOLDER_TABLE_MIN
}

/// A route in the table of `source`, to the network around it that has this `prefix`.
fn route_message(source: Cidr, prefix: u8) -> RouteMessage {
    let destination = route::network(Cidr { prefix, ..source });
    let mut message = RouteMessage::default();
    message.header.address_family = family(source.ip);
    message.header.destination_prefix_length = prefix;
    message.header.kind = RouteType::Unicast;
    message.attributes =
        vec![RouteAttribute::Table(table(source.ip)), RouteAttribute::Destination(destination.ip.into())];
    message
}
