//! Routes an address through its own gateway: a separate routing table, and a rule that selects that table for packets from the address.
//!
//! The node's own routes stay as they are.

use super::{PlacedAddress, ip};
use serde::Deserialize;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use vocabulary::{Address, Cidr};

/// The routing rule's priority: before the main table's rule (32766), and after most rules that an administrator adds.
const PRIORITY: &str = "32000";

/// The routing table number. It is derived from the address, so it need not be stored, and is at least 2^30, far from manually chosen
/// numbers.
fn table(ip: IpAddr) -> String {
    let [a, b, c, d, ..] = *blake3::hash(ip.to_string().as_bytes()).as_bytes();
    (u32::from_be_bytes([a, b, c, d]) >> 2 | 1 << 30).to_string()
}

fn network(Cidr { ip, prefix }: Cidr) -> Cidr {
    let ip = match ip {
        IpAddr::V4(ip) => Ipv4Addr::from(ip.to_bits() & !u32::MAX.unbounded_shr(prefix.into())).into(),
        IpAddr::V6(ip) => Ipv6Addr::from(ip.to_bits() & !u128::MAX.unbounded_shr(prefix.into())).into(),
    };
    Cidr { ip, prefix }
}

fn has_rule(source: IpAddr) -> Result<bool, String> {
    #[derive(Deserialize)]
    struct RoutingRule {
        table: Option<String>,
    }
    let rules = ip::show::<RoutingRule>(&[ip::family(source), "rule", "show"])?;
    let table = Some(table(source));
    Ok(rules.iter().any(|it| it.table == table))
}

fn change_rule(verb: &str, source: IpAddr) -> Result<(), String> {
    let (from, table) = (source.to_string(), table(source));
    ip::change(&[ip::family(source), "rule", verb, "from", &from, "table", &table, "priority", PRIORITY])
}

/// Adds the routes and the rule. Returns whether anything was missing.
pub(super) fn ensure(PlacedAddress { address, interface }: &PlacedAddress) -> Result<bool, String> {
    let Some(gateway) = address.gateway else { return Ok(false) };
    let (source, table) = (address.address.ip, table(address.address.ip));
    let mut routes = ip::routes(source, &["table", &table])?;
    routes.retain(|it| it.dev.as_ref() == Some(interface));
    let has_routes =
        routes.iter().any(ip::Route::is_on_link) && routes.iter().any(|it| it.gateway == Some(gateway));
    if !has_routes {
        let replace = [ip::family(source), "route", "replace", "table", &table, "dev", interface];
        // Without the first route, packets to neighbours would go through the gateway.
        ip::change(&[&replace[..], &["to", &network(address.address).to_string()]].concat())?;
        ip::change(&[&replace[..], &["to", "default", "via", &gateway.to_string()]].concat())?;
    }
    let has_rule = has_rule(source)?;
    if !has_rule {
        change_rule("add", source)?;
    }
    Ok(!has_routes || !has_rule)
}

pub(super) fn remove(PlacedAddress { address, .. }: &PlacedAddress) -> Result<(), String> {
    if address.gateway.is_none() {
        return Ok(());
    }
    let (source, table) = (address.address.ip, table(address.address.ip));
    if has_rule(source)? {
        change_rule("delete", source)?;
    }
    if !ip::routes(source, &["table", &table])?.is_empty() {
        ip::change(&[ip::family(source), "route", "flush", "table", &table])?;
    }
    Ok(())
}

pub(super) fn lacks(address: &Address) -> Option<String> {
    let reason = address.gateway.and_then(|_| has_rule(address.address.ip).err())?;
    Some(format!("`gateway` needs a kernel with policy routing ({reason})"))
}
