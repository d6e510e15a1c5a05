//! Accepts only a way to the members that the initial RAM disk is known to build again. Changes nothing.
//!
//! The RAM disk brings up plain network cards, gives one an address by DHCP or `ip=`, and resolves no names. A server that it cannot
//! connect would not start, and needs somebody at its console.

use super::SystemInspector;
use std::net::IpAddr;
use vocabulary::HttpUrl;

/// The values of `ip=` that ask a DHCP server (the kernel's `nfsroot.rst`, and dracut.cmdline(7)).
const DHCP_METHODS: [&str; 7] = ["dhcp", "dhcp6", "auto6", "on", "any", "both", "bootp"];

/// How the running system reaches a member.
struct Route {
    link: String,
    source: IpAddr,
}

impl SystemInspector<'_> {
    pub(crate) fn check_network(&self, boot_services: &[HttpUrl]) -> Result<(), String> {
        for service in boot_services {
            let host = service.host().trim_matches(['[', ']']);
            let member: IpAddr = host.parse().map_err(|_| {
                format!("`boot_services` names {host}, and the RAM disk resolves no names; write the member's IP address")
            })?;

            let route = self.route_to(member)?;
            self.check_link(&route.link)?;
            self.check_address(&route)?;
        }
        Ok(())
    }

    fn route_to(&self, member: IpAddr) -> Result<Route, String> {
        let route = self
            .ip(&["route", "get", &member.to_string()])
            .map_err(|error| format!("there is no route to {member} ({error})"))?;
        let after = |key: &str| route.split_whitespace().skip_while(|word| *word != key).nth(1);

        match (after("dev"), after("src").and_then(|it| it.parse().ok())) {
            (Some(link), Some(source)) => Ok(Route { link: link.to_owned(), source }),
            (_, _) => Err(format!("cannot read the route to {member}; see `ip route get {member}`")),
        }
    }

    /// Only a physical card has a `device`. A bond, a bridge, a VLAN, a team and a tunnel have none.
    fn check_link(&self, link: &str) -> Result<(), String> {
        let sysfs = self.root.join("sys/class/net").join(link);
        if sysfs.join("device").exists() && !sysfs.join("wireless").exists() {
            return Ok(());
        }
        Err(format!(
            "the members are reached over {link}, and the RAM disk can bring up only a plain Ethernet card: no bond, bridge or VLAN; \
             give this server a card of its own for members and storage"
        ))
    }

    fn check_address(&self, Route { link, source }: &Route) -> Result<(), String> {
        let command_line = self.read("proc/cmdline");
        let arguments =
            |prefix| command_line.split_whitespace().filter_map(move |word| word.strip_prefix(prefix));

        let names_address = arguments("ip=").any(|value| client_address(value) == Some(*source));
        let asks_for_dhcp =
            arguments("ip=").any(|value| value.split(':').any(|field| DHCP_METHODS.contains(&field)));
        if names_address || asks_for_dhcp {
            return Ok(());
        }
        if let Some(other) = arguments("ip=").next() {
            return Err(format!(
                "the members are reached from {source}, but the kernel's command line has ip={other}; correct that, and restart"
            ));
        }

        // Without `ip=`, the RAM disk asks DHCP. That has worked if this system has started by PXE or with its guard.
        let has_started_by_dhcp = self.is_guarded || arguments("BOOTIF=").next().is_some();
        if has_started_by_dhcp || self.is_leased(link, *source)? {
            return Ok(());
        }
        Err(format!(
            "{source} on {link} is a static address, so the RAM disk would have no address; add ip={source}::GATEWAY:NETMASK::{link}:off to \
             the kernel's command line, or ip=dhcp if a DHCP server answers there, and restart"
        ))
    }

    fn is_leased(&self, link: &str, address: IpAddr) -> Result<bool, String> {
        let leases = self.ip(&["-oneline", "address", "show", "dev", link, "dynamic"])?;
        let addresses = leases.split_whitespace().filter_map(|word| word.split_once('/')?.0.parse().ok());
        Ok(addresses.into_iter().any(|it: IpAddr| it == address))
    }

    fn ip(&self, arguments: &[&str]) -> Result<String, String> {
        let command = [&["ip"], arguments].concat();
        (self.run)(&command).unwrap_or_else(|| Err("ip is missing; install iproute2".to_owned()))
    }
}

/// The first field of `ip=`. dracut puts an IPv6 address in brackets.
fn client_address(value: &str) -> Option<IpAddr> {
    match value.strip_prefix('[') {
        Some(rest) => rest.split(']').next()?.parse().ok(),
        None => value.split(':').next()?.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::put;

    /// The server has 192.0.2.9 on `link`. Only eth0 is a physical card.
    fn check(member: &str, link: &str, command_line: &str, is_leased: bool) -> Result<(), String> {
        let root = tempfile::tempdir().unwrap();
        put(root.path().join("sys/class/net/eth0/device/vendor"), "").unwrap();
        put(root.path().join("proc/cmdline"), command_line).unwrap();

        let run = |command: &[&str]| {
            Some(Ok(match command {
                ["ip", "route", ..] => format!("192.0.2.1 dev {link} src 192.0.2.9 uid 0\n    cache\n"),
                _ if is_leased => {
                    format!("2: {link}    inet 192.0.2.9/24 brd 192.0.2.255 scope global dynamic {link}")
                }
                _ => String::new(),
            }))
        };
        let system = SystemInspector { root: root.path(), run: &run, is_guarded: false };
        system.check_network(&[format!("http://{member}:7480").parse().unwrap()])
    }

    #[test]
    fn a_card_with_a_lease_or_a_matching_argument_is_accepted() {
        for (command_line, is_leased) in [
            ("ro", true),
            ("ip=dhcp", false),
            ("ip=eth0:dhcp", false),
            ("ip=192.0.2.9:::255.255.255.0::eth0:off", false),
        ] {
            assert_eq!(check("192.0.2.1", "eth0", command_line, is_leased), Ok(()), "{command_line}");
        }
    }

    #[test]
    fn anything_else_is_refused_with_the_reason() {
        for (member, link, command_line, reason) in [
            ("m1.example", "eth0", "ip=dhcp", "resolves no names"),
            ("192.0.2.1", "bond0.100", "ip=dhcp", "over bond0.100"),
            ("192.0.2.1", "team0", "ip=dhcp", "over team0"),
            ("192.0.2.1", "eth0", "ro", "add ip=192.0.2.9::"),
            ("192.0.2.1", "eth0", "ip=192.0.2.90:::255.255.255.0::eth0:off", "has ip=192.0.2.90"),
        ] {
            let refusal = check(member, link, command_line, false).unwrap_err();
            assert!(refusal.contains(reason), "{refusal}");
        }
    }
}
