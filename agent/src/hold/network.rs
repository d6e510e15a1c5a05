//! Puts an instance's addresses on this node, and takes them off again.
//!
//! This module is stateless: each call reads the kernel's state, so a restarted holder can resume. It never moves MAC addresses, and
//! never brings up or deletes an interface that the holder did not create.

mod announcer;
mod frames;
mod gateway;
mod ip;
mod probe;
mod vlan;

pub use announcer::Announcer;
pub use probe::{ProbeError, probe};

use super::system::program;
use crate::disk::text;
use ip::Interface;
use serde::{Deserialize, Serialize};
use vocabulary::{Address, Cidr};

/// An address with the interface of this node that carries it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacedAddress {
    pub address: Address,
    /// The interface's name. If the address has a `vlan`, this is the VLAN interface, which may not exist yet.
    pub interface: String,
}

/// Finds the interface for an address. Changes nothing.
pub fn locate(address: &Address) -> Result<PlacedAddress, String> {
    address.check()?;
    let interfaces = ip::interfaces()?;
    let interface = match &address.link {
        None => in_network(address.address, &interfaces)?,
        Some(name) => {
            let link = interfaces.iter().find(|it| it.ifname == name.as_str());
            let link = link.ok_or_else(|| no_interface(name.as_str()))?;
            address.vlan.map_or_else(|| link.ifname.clone(), |id| vlan::name(link, id, &interfaces))
        }
    };
    Ok(PlacedAddress { address: address.clone(), interface })
}

fn no_interface(name: &str) -> String {
    format!("there is no interface {name}; correct the address's `link` or the node's `links`")
}

fn is_down(name: &str) -> String {
    format!("interface {name} is down; bring it up in the node's network configuration")
}

fn in_network(cidr: Cidr, interfaces: &[Interface]) -> Result<String, String> {
    let is_near = |own: Cidr| cidr.contains(own.ip) || own.contains(cidr.ip);
    let near = interfaces.iter().filter(|it| it.addresses().any(|own| is_near(own.cidr())));
    let best = near.min_by_key(|it| (it.address(cidr).is_none(), it.has("LOOPBACK"), !it.has("LOWER_UP")));
    if let Some(interface) = best {
        return Ok(interface.ifname.clone());
    }
    let routes = ip::routes(cidr.ip, &["match", &cidr.ip.to_string()])?;
    let on_link = routes.into_iter().filter(ip::Route::is_on_link);
    let narrowest = on_link.min_by_key(|it| std::cmp::Reverse(it.prefix())).and_then(|it| it.dev);
    narrowest.ok_or_else(|| format!("no interface is in the network of {cidr}; give the address a `link`"))
}

/// Adds the VLAN interface, the address and its gateway where they are missing. Returns whether anything was added.
pub fn ensure(placed: &PlacedAddress) -> Result<bool, String> {
    let cidr = placed.address.address;
    let add = || {
        let (interface, has_made_interface) = vlan::ensure(placed)?;
        let has_added = add_address(cidr, &interface)?;
        Ok(gateway::ensure(placed)? || has_added || has_made_interface)
    };
    add().map_err(|reason: String| format!("cannot add {cidr}: {reason}"))
}

fn add_address(cidr: Cidr, interface: &Interface) -> Result<bool, String> {
    let (address, name) = (cidr.to_string(), interface.ifname.as_str());
    match interface.address(cidr) {
        // Someone else added the address with duplicate address detection. Delete and re-add it, because it stays unusable if that detection
        // fails.
        Some(found) if found.tentative => ip::change(&["address", "delete", &address, "dev", name])?,
        Some(found) if cidr.ip.is_ipv4() || found.deprecated => return Ok(false),
        Some(_) | None => {}
    }
    // Skip duplicate address detection, which would keep services from binding for a second or two. Mark the address as deprecated, so that
    // it is not chosen as the source of the node's own connections (RFC 6724, 5, rule 3), which would break when the address moves.
    let options: &[&str] = if cidr.ip.is_ipv6() { &["nodad", "preferred_lft", "0"] } else { &[] };
    ip::change(&[&["address", "replace", &address, "dev", name], options].concat())?;
    Ok(true)
}

/// Undoes [`ensure`]. `Ok` means that the address was seen to be gone.
pub fn remove(placed: &PlacedAddress) -> Result<(), String> {
    let cidr = placed.address.address;
    let removed = remove_address(cidr, &placed.interface)
        .and_then(|()| gateway::remove(placed))
        .and_then(|()| vlan::remove_if_unused(placed));
    removed.map_err(|reason| format!("cannot remove {cidr}: {reason}"))
}

fn remove_address(cidr: Cidr, name: &str) -> Result<(), String> {
    let holding = || ip::interface(name).map(|found| found.filter(|it| it.address(cidr).is_some()));
    let Some(interface) = holding()? else { return Ok(()) };
    let is_primary = cidr.ip.is_ipv4() && interface.address(cidr).is_some_and(|it| !it.secondary);
    if is_primary && interface.addresses().any(|it| it.secondary && cidr.contains(it.cidr().ip)) {
        // Without this setting, deleting the primary address also deletes the other addresses of its subnet.
        set_sysctl(&format!("ipv4/conf/{name}/promote_secondaries"), "1")?;
    }
    let deleted = ip::change(&["address", "delete", &cidr.to_string(), "dev", name]);
    match holding()? {
        None => Ok(()),
        Some(_) => {
            deleted.and(Err(format!("it is back on {name}; take it out of the network configuration")))
        }
    }
}

fn set_sysctl(name: &str, value: &str) -> Result<(), String> {
    let file = format!("/proc/sys/net/{name}");
    if text(&file).is_ok_and(|it| it == value) {
        return Ok(());
    }
    std::fs::write(&file, value).map_err(|error| format!("cannot write {file}: {error}; set it to {value}"))
}

/// The reasons why this node could not take the address.
pub fn lacks(address: &Address) -> Vec<String> {
    let PlacedAddress { interface, .. } = match locate(address) {
        Ok(placed) => placed,
        Err(reason) => return vec![reason],
    };
    let link = address.link.as_ref().map_or(interface.as_str(), |it| it.as_str());
    let mut lacks = Vec::from_iter(match ip::interface(link) {
        Ok(Some(found)) if found.has("LOWER_UP") => None,
        Ok(Some(found)) if found.has("UP") => {
            Some(format!("interface {link} has no carrier; check its cable and switch port"))
        }
        Ok(Some(_)) => Some(is_down(link)),
        Ok(None) => Some(no_interface(link)),
        Err(reason) => Some(reason),
    });
    if address.vlan.is_some() {
        lacks.extend(program::load_module("8021q", "/proc/net/vlan").err());
        let is_left_down = |it: Interface| !it.has("UP") && !vlan::is_ours(&it);
        let is_left_down = ip::interface(&interface).is_ok_and(|found| found.is_some_and(is_left_down));
        lacks.extend(is_left_down.then(|| is_down(&interface)));
    }
    let disabled = |name: &str| text(format!("/proc/sys/net/ipv6/conf/{name}/disable_ipv6"));
    let has_ipv6 = || disabled(&interface).or_else(|_| disabled("default")).is_ok_and(|it| it == "0");
    if address.address.ip.is_ipv6() && !has_ipv6() {
        lacks.push(format!("IPv6 is disabled on {interface}; set its sysctl disable_ipv6 to 0"));
    }
    lacks.extend(gateway::lacks(address));
    lacks
}
