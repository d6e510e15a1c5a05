//! VLAN interfaces. An existing interface is used unchanged. An interface that the holder process created is deleted with its last address.

use super::ip::{self, Interface};
use super::{PlacedAddress, is_down, no_interface, set_sysctl};
use std::net::IpAddr;
use std::path::Path;

/// The interface group ("ha" in ASCII) that marks the interfaces that the holder created. Unlike an alias, the group is set by the same call
/// that creates the interface.
const GROUP: &str = "26721";
/// IFNAMSIZ, without the final zero.
const NAME_MAX: usize = 15;

pub(super) fn is_ours(interface: &Interface) -> bool {
    interface.group == GROUP
}

/// The name that VLAN `id` of `link` has, or will get.
pub(super) fn name(link: &Interface, id: u16, all: &[Interface]) -> String {
    if let Some(existing) = all.iter().find(|it| it.is_vlan_of(&link.ifname, id)) {
        return existing.ifname.clone();
    }
    let usual = format!("{}.{id}", link.ifname);
    let is_free = usual.len() <= NAME_MAX && all.iter().all(|it| it.ifname != usual);
    if is_free { usual } else { format!("ha{}.{id}", link.ifindex) }
}

/// Brings the address's interface up. Returns it, and whether it had to be created or brought up.
pub(super) fn ensure(placed: &PlacedAddress) -> Result<(Interface, bool), String> {
    let name = placed.interface.as_str();
    match (ip::interface(name)?, placed.address.link.as_ref().zip(placed.address.vlan)) {
        (Some(found), Some((link, id))) if !found.is_vlan_of(link.as_str(), id) => {
            return Err(format!("interface {name} is not VLAN {id} of {link}; rename it"));
        }
        (Some(found), _) if found.has("UP") => return Ok((found, false)),
        (Some(found), _) if !is_ours(&found) => return Err(is_down(name)),
        (Some(_), _) => {}
        (None, None) => return Err(no_interface(name)),
        (None, Some((link, id))) => {
            let add = ["link", "add", "link", link.as_str(), "name", name, "group", GROUP];
            ip::change(&[&add[..], &["type", "vlan", "id", &id.to_string()]].concat())?;
        }
    }
    if Path::new("/proc/sys/net/ipv6/conf").join(name).exists() {
        // The VLAN's routers must not give the node an address or a default route.
        set_sysctl(&format!("ipv6/conf/{name}/accept_ra"), "0")?;
    }
    ip::change(&["link", "set", "dev", name, "up"])?;
    Ok((ip::interface(name)?.ok_or_else(|| no_interface(name))?, true))
}

pub(super) fn remove_if_unused(placed: &PlacedAddress) -> Result<(), String> {
    if placed.address.vlan.is_none() {
        return Ok(());
    }
    let (name, all) = (&placed.interface, ip::interfaces()?);
    let Some(interface) = all.iter().find(|it| it.ifname == *name && is_ours(it)) else { return Ok(()) };
    let is_automatic = |ip| matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
    let is_used = interface.master.is_some()
        || interface.addresses().any(|it| !is_automatic(it.cidr().ip))
        || all.iter().any(|it| it.link.as_ref() == Some(name));
    if is_used { Ok(()) } else { ip::change(&["link", "delete", "dev", name]) }
}
