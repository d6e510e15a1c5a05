//! Routes an address through its own gateway: a separate routing table, and a rule that selects that table for packets from the address.
//!
//! The node's own routes stay as they are.

use super::NetworkError;
use super::interface::Interface;
use super::netlink::{self, Attributes, family};
use super::route::{self, Route};
use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::AddressFamily;
use netlink_packet_route::RouteNetlinkMessage::{DelRoute, DelRule, GetRule, NewRoute, NewRule};
use netlink_packet_route::route::{RouteAttribute, RouteMessage, RouteProtocol, RouteScope, RouteType};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage, RuleMessageBuffer};
use nix::libc::{ENOENT, EOPNOTSUPP, ESRCH};
use std::collections::BTreeMap;
use std::net::IpAddr;
use vocabulary::{Address, Cidr};

/// The routing rule's priority: before the main table's rule (32766), and after most rules that an administrator adds.
const PRIORITY: u32 = 32000;
// From the kernel's `fib_rules.h`.
const FRA_SRC: u16 = 2;
const FRA_TABLE: u16 = 15;

/// The holder's rules and their tables.
#[derive(Debug)]
pub(super) struct GatewayTables {
    /// The routes for each address that has its rule.
    routes: BTreeMap<IpAddr, Vec<Route>>,
    /// The families for which the kernel has policy routing.
    families: Vec<AddressFamily>,
}

struct Rule {
    family: AddressFamily,
    /// The address whose table it selects, if it is a rule of the holder.
    source: Option<IpAddr>,
}

impl Rule {
    fn parse(bytes: &[u8]) -> Option<Rule> {
        let message = RuleMessageBuffer::new_checked(bytes).ok()?;
        let attributes = Attributes::of(message.payload());
        let source = attributes.ip(FRA_SRC).filter(|it| attributes.number(FRA_TABLE) == Some(table(*it)));
        Some(Rule { family: message.family().into(), source })
    }
}

impl GatewayTables {
    pub(super) fn read() -> Result<GatewayTables, NetworkError> {
        let rules = match netlink::dump(&GetRule(RuleMessage::default()), Rule::parse) {
            Err(error) if error.raw_os_error() == Some(EOPNOTSUPP) => Vec::new(),
            rules => rules.map_err(NetworkError::reading("routing rules"))?,
        };

        let mut routes = BTreeMap::new();
        for source in rules.iter().filter_map(|it| it.source) {
            routes.insert(source, route::of_table(family(source), table(source))?);
        }
        Ok(GatewayTables { routes, families: rules.iter().map(|it| it.family).collect() })
    }

    /// False if the address has a gateway that this kernel cannot give it.
    pub(super) fn can_route(&self, address: &Address) -> bool {
        address.gateway.is_none() || self.families.contains(&family(address.address.ip))
    }

    pub(super) fn is_complete(&self, address: &Address, interface: &Interface) -> bool {
        let Some(gateway) = address.gateway else { return true };
        let Some(routes) = self.routes.get(&address.address.ip) else { return false };

        let on_interface = || routes.iter().filter(|it| it.interface == Some(interface.index));
        on_interface().any(Route::is_on_link) && on_interface().any(|it| it.gateways == [gateway])
    }

    /// Adds the routes and the rule. Returns whether anything was missing.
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
        for mut message in [neighbours, default] {
            message.header.protocol = RouteProtocol::Boot;
            message.attributes.push(RouteAttribute::Oif(interface.index));
            netlink::change(NewRoute(message), NLM_F_CREATE | NLM_F_REPLACE).map_err(failed())?;
        }

        if !self.routes.contains_key(&source) {
            netlink::change(NewRule(rule_message(source)), NLM_F_CREATE | NLM_F_EXCL).map_err(failed())?;
        }
        Ok(true)
    }

    pub(super) fn remove(&self, address: &Address) -> Result<(), NetworkError> {
        if address.gateway.is_none() || !self.can_route(address) {
            return Ok(());
        }
        let source = address.address.ip;
        let failed = || NetworkError::changing(format!("remove the routes of {source}"));

        if self.routes.contains_key(&source) {
            netlink::change(DelRule(rule_message(source)), 0).map_err(failed())?;
        }

        for prefix in [0, address.address.prefix] {
            let mut message = route_message(address.address, prefix);
            // In a deletion, this matches every scope.
            message.header.scope = RouteScope::NoWhere;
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

fn rule_message(source: IpAddr) -> RuleMessage {
    let mut message = RuleMessage::default();
    message.header.family = family(source);
    message.header.src_len = route::host(source).prefix;
    message.header.action = RuleAction::ToTable;
    message.attributes = vec![
        RuleAttribute::Source(source),
        RuleAttribute::Table(table(source)),
        RuleAttribute::Priority(PRIORITY),
    ];
    message
}
