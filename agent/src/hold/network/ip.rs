//! Interfaces and routes, as `ip -json` prints them.

use crate::hold::system::program::{self, LOCAL_MAX};
use nix::errno::Errno;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::net::IpAddr;
use vocabulary::Cidr;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Interface {
    pub(super) ifindex: u32,
    pub(super) ifname: String,
    /// The interface below a VLAN or macvlan.
    pub(super) link: Option<String>,
    pub(super) master: Option<String>,
    pub(super) group: String,
    flags: Vec<String>,
    linkinfo: serde_json::Value,
    addr_info: Vec<InterfaceAddress>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct InterfaceAddress {
    /// The address as text, because it is not an IP address in families other than IPv4 and IPv6.
    local: String,
    prefixlen: u8,
    pub(super) secondary: bool,
    pub(super) tentative: bool,
    pub(super) deprecated: bool,
}

impl InterfaceAddress {
    pub(super) fn cidr(&self) -> Cidr {
        Cidr { ip: self.local.parse().unwrap_or(IpAddr::from([0; 4])), prefix: self.prefixlen }
    }
}

impl Interface {
    pub(super) fn has(&self, flag: &str) -> bool {
        self.flags.iter().any(|it| it == flag)
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = &InterfaceAddress> {
        self.addr_info.iter().filter(|it| !it.cidr().ip.is_unspecified())
    }

    pub(super) fn address(&self, cidr: Cidr) -> Option<&InterfaceAddress> {
        self.addresses().find(|it| it.cidr() == cidr)
    }

    pub(super) fn is_vlan_of(&self, link: &str, id: u16) -> bool {
        let info = |path| self.linkinfo.pointer(path);
        self.link.as_deref() == Some(link)
            && info("/info_kind").is_some_and(|it| it == "vlan")
            && info("/info_data/protocol").is_some_and(|it| it == "802.1Q")
            && info("/info_data/id").is_some_and(|it| it == id)
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Route {
    pub(super) dst: String,
    pub(super) dev: Option<String>,
    pub(super) gateway: Option<IpAddr>,
    /// A gateway whose address family differs from the route's.
    via: Option<serde_json::Value>,
    /// Absent for unicast.
    r#type: Option<String>,
}

impl Route {
    pub(super) fn is_on_link(&self) -> bool {
        let is_direct = self.gateway.is_none() && self.via.is_none() && self.r#type.is_none();
        is_direct && self.dev.is_some() && self.dst != "default"
    }

    /// The prefix length. `ip` omits it for a route to a single host.
    pub(super) fn prefix(&self) -> u8 {
        self.dst.split_once('/').and_then(|(_, length)| length.parse().ok()).unwrap_or(u8::MAX)
    }
}

pub(super) fn family(ip: IpAddr) -> &'static str {
    if ip.is_ipv4() { "-4" } else { "-6" }
}

pub(super) fn change(args: &[&str]) -> Result<(), String> {
    program::run("ip", args, LOCAL_MAX).map(drop)
}

pub(super) fn show<T: DeserializeOwned>(args: &[&str]) -> Result<Vec<T>, String> {
    let output = program::output("ip", ["-json"].iter().chain(args), LOCAL_MAX)?;
    // A missing table means no routes: the kernel creates a routing table when its first route is added.
    if output.stderr.contains("FIB table does not exist") {
        return Ok(Vec::new());
    }
    serde_json::from_str(&output.success()?)
        .map_err(|error| format!("cannot read the output of ip: {error}; install iproute2 5.0 or newer"))
}

pub(super) fn interfaces() -> Result<Vec<Interface>, String> {
    show(&["-details", "address", "show"])
}

pub(super) fn interface(name: &str) -> Result<Option<Interface>, String> {
    if nix::net::if_::if_nametoindex(name) == Err(Errno::ENODEV) {
        return Ok(None);
    }
    Ok(show(&["-details", "address", "show", "dev", name])?.pop())
}

pub(super) fn routes(of: IpAddr, selector: &[&str]) -> Result<Vec<Route>, String> {
    show(&[&[family(of), "route", "show"], selector].concat())
}
