//! Resolves a host name as the node's other programs do.
//!
//! `iscsiadm` and `mount.nfs` resolve a volume's host with all sources of `nsswitch.conf`, and the holder must find the same addresses.
//! A static program has only `/etc/hosts` and DNS, so it asks `getent`.

use crate::node::program;
use std::net::{IpAddr, ToSocketAddrs};
use std::time::Duration;

/// Allows for three silent name servers, with resolv.conf's default of two attempts of 5 s each.
const LOOKUP_MAX: Duration = Duration::from_secs(35);
/// The exit status of getent(1) for an unknown name, and also if no name server answers.
const NOT_FOUND: i32 = 2;

/// Blocks for as long as the name servers do.
pub(crate) fn resolve(host: &str) -> Result<Vec<IpAddr>, String> {
    if host.parse::<IpAddr>().is_ok() || program::missing("getent").is_some() {
        let found = (host, 0).to_socket_addrs().map_err(|error| error.to_string())?;
        return Ok(found.map(|it| it.ip()).collect());
    }

    let output = program::output("getent", ["--", "ahosts", host], LOOKUP_MAX)?;
    let addresses = if output.code() == Some(NOT_FOUND) { Vec::new() } else { parse(&output.success()?) };
    if addresses.is_empty() {
        return Err("there is no such name, or no name server answers".to_owned());
    }
    Ok(addresses)
}

/// Each line begins with an address. That is repeated for each type of socket.
fn parse(output: &str) -> Vec<IpAddr> {
    let mut addresses =
        Vec::from_iter(output.lines().filter_map(|line| line.split([' ', '%']).next()?.parse().ok()));
    addresses.dedup();
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_is_found_once_and_in_order() {
        let output = "2001:db8::5     STREAM nas.example\n2001:db8::5     DGRAM  \n2001:db8::5     RAW    \n\
                      fe80::1%2       STREAM \n192.0.2.5       STREAM \n192.0.2.5       DGRAM  \n";
        let expected = ["2001:db8::5", "fe80::1", "192.0.2.5"].map(|it| it.parse::<IpAddr>().unwrap());
        assert_eq!(parse(output), expected);
    }

    #[test]
    fn the_system_resolves_a_name() {
        assert!(resolve("localhost").unwrap().iter().all(IpAddr::is_loopback));
    }
}
