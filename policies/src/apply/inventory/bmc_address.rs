//! Validates BMC addresses in `apply`. Rejects addresses that no driver can use, and two spellings of the same BMC.
//!
//! Names are never resolved here; `fence_readiness.rs` finds two names for one BMC.

use crate::model::Rejected;
use crate::state::ClusterState;
use core::net::{IpAddr, Ipv6Addr, SocketAddrV6};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use vocabulary::{FenceDevice, Node, NodeId};

/// IPMI 2.0 §13.1.2.
const IPMI_PORT: u16 = 623;
/// Longest host name, in bytes (RFC 1035 §2.3.4).
const NAME_MAX: usize = 253;

impl ClusterState {
    /// The nodes whose fence devices or identity these documents change. Only these nodes are checked, because a mistake that is already in
    /// the state must not block other changes.
    pub(in crate::apply) fn with_changed_bmcs<'a>(&self, nodes: &'a [Arc<Node>]) -> BTreeSet<&'a NodeId> {
        let is_changed = |node: &&Arc<Node>| {
            let old = self.nodes.get(&node.name);
            old.is_none_or(|old| old.node.fencing != node.fencing || old.node.identity != node.identity)
        };
        nodes.iter().filter(is_changed).map(|node| &node.name).collect()
    }

    pub(in crate::apply) fn check_bmcs(&self, changed: &BTreeSet<&NodeId>) -> Result<(), Rejected> {
        let mut claims: BTreeMap<String, Vec<(&NodeId, Option<&str>)>> = BTreeMap::new();
        let mut guids: BTreeMap<&str, &NodeId> = BTreeMap::new();
        for (name, record) in &self.nodes {
            let is_new_conflict =
                |other: &NodeId| other != name && (changed.contains(name) || changed.contains(other));
            let conflict = |what, first: &NodeId| {
                Err(Rejected::Conflict {
                    what,
                    first: format!("node/{first}"),
                    second: format!("node/{name}"),
                })
            };
            for (endpoint, system) in record.node.fencing.iter().filter_map(endpoint) {
                let endpoint = match endpoint {
                    Ok(endpoint) => endpoint,
                    Err(why) if changed.contains(name) => {
                        return Err(Rejected::BadValue { what: format!("node/{name}"), why });
                    }
                    Err(_) => continue,
                };
                let others = claims.entry(endpoint.clone()).or_default();
                // A device without `system` refers to the only machine behind its BMC, so it overlaps with every other device at that BMC.
                let overlaps = |other: Option<&str>| other.zip(system).is_none_or(|(a, b)| a == b);
                if let Some((first, _)) =
                    others.iter().find(|(node, other)| overlaps(*other) && is_new_conflict(node))
                {
                    return conflict(format!("BMC {endpoint}"), first);
                }
                others.push((name, system));
            }
            let Some(guid) = &record.node.identity.guid else { continue };
            let same = vocabulary::guid_orders(guid).map(|order| guids.get(order.as_str()).copied());
            if let Some(first) = same.into_iter().flatten().find(|other| is_new_conflict(other)) {
                return conflict(format!("GUID {guid}, in another byte order,"), first);
            }
            guids.insert(guid, name);
        }
        Ok(())
    }
}

/// Returns the canonical address of a device's BMC, and the system behind it. Default ports are left out, so that IPMI and Redfish on
/// one host count as one BMC.
fn endpoint(device: &FenceDevice) -> Option<(Result<String, String>, Option<&str>)> {
    let bmc = device.bmc()?;
    if let FenceDevice::Ipmi { address, .. } = bmc {
        let hint = "write HOST, HOST:PORT or [IPV6]:PORT";
        return Some((ipmi(address).map_err(|why| format!("IPMI address {why}; {hint}")), None));
    }
    let FenceDevice::Redfish { url, system, .. } = bmc else { return None };
    let hint = "write https://HOST or https://HOST:PORT, and name one of several systems with `system`";
    Some((redfish(url).map_err(|why| format!("Redfish url {why}; {hint}")), system.as_deref()))
}

/// Returns the canonical form of an IPMI address. Errors never quote the address, because people put passwords into URLs.
fn ipmi(address: &str) -> Result<String, &'static str> {
    if address.contains(['/', '@']) {
        return Err("has a scheme, a user or a path");
    }
    if address.starts_with(':') {
        return Err("begins with a colon");
    }
    if address.parse::<Ipv6Addr>().is_ok() {
        return host(&format!("[{address}]"));
    }
    let (name, port) = split(address)?;
    let name = match name.split_once('%') {
        Some((ip, zone)) if port.is_some() => zoned(address, ip, zone)?,
        None if name.starts_with('[') && port.is_none() => return Err("has brackets but no port"),
        Some(_) | None => host(name)?,
    };
    Ok(with_port(name, port, IPMI_PORT, "udp"))
}

/// Returns the canonical form of an IPv6 address with a zone. The resolver accepts an interface name as the zone only if the address has no
/// brackets.
fn zoned(address: &str, ip: &str, zone: &str) -> Result<String, &'static str> {
    match (address.parse::<SocketAddrV6>(), ip.parse::<Ipv6Addr>()) {
        (Ok(socket), _) => Ok(format!("[{}%{}]", socket.ip(), socket.scope_id())),
        (_, Ok(ip)) if zone.split('.').all(is_label) => Ok(format!("[{ip}%{zone}]")),
        (_, _) => Err("has a zone that cannot be used (link-local: fe80::1%eth0:623, without brackets)"),
    }
}

fn redfish(url: &str) -> Result<String, &'static str> {
    let (scheme, rest) = url.split_once("://").ok_or("has no scheme")?;
    let authority = rest.strip_suffix('/').unwrap_or(rest);
    if authority.contains(['/', '@', '?', '#']) {
        return Err("has a user, a path or a query");
    }
    let (name, port) = split(authority)?;
    Ok(with_port(host(name)?, port, if scheme == "https" { 443 } else { 80 }, "tcp"))
}

fn split(authority: &str) -> Result<(&str, Option<u16>), &'static str> {
    let Some((name, port)) = authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) else {
        return Ok((authority, None));
    };
    match port.parse() {
        Ok(number @ 1..) if !port.starts_with('+') => Ok((name, Some(number))),
        Ok(_) | Err(_) => Err("has a port that is not 1 to 65535"),
    }
}

fn host(name: &str) -> Result<String, &'static str> {
    let ip = match name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(inside) => inside.parse().map(IpAddr::V6),
        None => name.parse().map(IpAddr::V4),
    };
    match ip.map(|ip| ip.to_canonical()) {
        Ok(ip) if ip.is_unspecified() || ip.is_multicast() => Err("is not the address of one host"),
        Ok(IpAddr::V4(ip)) => Ok(ip.to_string()),
        Ok(IpAddr::V6(ip)) => Ok(format!("[{ip}]")),
        Err(_) => {
            let name = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
            let is_number =
                |label: &str| label.starts_with("0x") || label.bytes().all(|b| b.is_ascii_digit());
            if name.len() > NAME_MAX || !name.split('.').all(is_label) {
                Err("has no valid host name or IP address")
            } else if name.split('.').all(is_number) {
                // inet_aton(3) reads 010.0.0.1 as 8.0.0.1, and 10.1 as 10.0.0.1.
                Err("is not four numbers from 0 to 255 without leading zeros")
            } else {
                Ok(name)
            }
        }
    }
}

fn is_label(label: &str) -> bool {
    !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

fn with_port(host: String, port: Option<u16>, default: u16, transport: &str) -> String {
    match port.filter(|port| *port != default) {
        Some(port) => format!("{host}:{port}/{transport}"),
        None => host,
    }
}

#[cfg(test)]
mod tests {
    use crate::*;

    /// `bmc`: an IPMI address, or a Redfish URL with an optional ` SYSTEM`.
    fn describe(state: &mut ClusterState, name: &str, bmc: &str, more: &str) -> Result<(), String> {
        let pin = if bmc.starts_with("https") {
            format!(", fingerprint = '{}'", "ab".repeat(32))
        } else {
            String::new()
        };
        let device = match (bmc.starts_with("http"), bmc.split_once(' ')) {
            (true, Some((url, system))) => format!("'redfish', url = '{url}', system = '{system}'"),
            (true, None) => format!("'redfish', url = '{bmc}'"),
            (false, _) => format!("'ipmi', address = '{bmc}'"),
        };
        let text = format!(
            "[[node]]\nname = '{name}'\nfencing = [{{ driver = {device}{pin}, user = 'u', password = 'p' }}]\n{more}"
        );
        let command = Command::ApplyInventory(Box::new(toml::from_str(&text).unwrap()));
        let proposal = Proposal { at: Wall(1), by: "test".into(), command };
        state.apply(LogIndex(state.applied.0 + 1), &proposal).map(drop).map_err(|why| why.to_string())
    }

    fn at(level: Level) -> ClusterState {
        ClusterState { level, ..ClusterState::default() }
    }

    #[test]
    fn unusable_forms_are_refused_but_old_logs_still_apply() {
        let ipmi = "ipmi://b:6230|b:|b:0|b:65536|:623||b c|u:secret@b|10.0.0.1/24|010.0.0.1|10.1|0x7f000001|\
                    0.0.0.0|[fd00::9]|[fe80::1%lo]:623|fe80::1%lo";
        let redfish = "https://b/redfish/v1/Systems/1|https://b/redfish/v1|https://u:secret@b|https://|\
                       https://b:0|https://fd00::9|https://b?x";
        for form in ipmi.split('|').chain(redfish.split('|')) {
            let why = describe(&mut at(Level::PROOFS), "n1", form, "").expect_err(form);
            assert!(why.contains("; write ") && !why.contains("secret"), "{why}");
            describe(&mut at(Level::FIRST), "n1", form, "").unwrap();
        }
    }

    #[test]
    fn one_bmc_is_one_bmc_however_it_is_written() {
        for (first, second, same) in [
            ("10.0.0.1", "10.0.0.1:623", true),
            ("10.0.0.1", "[::ffff:10.0.0.1]:0623", true),
            ("BMC-1.lan.", "bmc-1.lan", true),
            ("fd00::9", "[FD00:0::09]:623", true),
            ("https://b", "https://B:443/", true),
            ("https://b", "http://b", true),
            ("https://b", "https://b 1", true),
            ("https://[fd00::9]", "fd00::9", true),
            ("[fe80::1%2]:623", "fe80::1%2:623", true),
            ("fe80::1%eth0:623", "fe80::1%eth1:623", false),
            ("b:6230", "b:6231", false),
            ("b:8000", "http://b:8000", false),
            ("https://b 1", "https://b 2", false),
        ] {
            let mut state = at(Level::PROOFS);
            describe(&mut state, "n1", first, "").unwrap();
            let refused = describe(&mut state, "n2", second, "").err();
            assert_eq!(refused.map(|why| why.contains("claimed by both")), same.then_some(true), "{second}");
        }
    }

    #[test]
    fn a_guid_in_another_byte_order_is_the_same_machine() {
        let mut state = at(Level::PROOFS);
        describe(&mut state, "n1", "a", "identity.guid = '00112233445566778899aabbccddeeff'").unwrap();
        let why = describe(&mut state, "n2", "b", "identity.guid = 'ffeeddccbbaa99887766554433221100'");
        assert!(why.unwrap_err().contains("byte order"));
    }

    #[test]
    fn old_mistakes_block_no_other_change() {
        let mut state = at(Level::FIRST);
        for (name, bmc) in [("n1", "b"), ("n2", "b:623"), ("n3", "ipmi://c")] {
            describe(&mut state, name, bmc, "").unwrap();
        }
        state.level = Level::PROOFS;
        describe(&mut state, "n4", "d", "").unwrap();
        describe(&mut state, "n2", "b:623", "labels.pool = 'gold'").unwrap();
        describe(&mut state, "n0", "B", "").unwrap_err();
    }
}
