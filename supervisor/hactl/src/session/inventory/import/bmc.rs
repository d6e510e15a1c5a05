//! Reads a BMC's address in the forms that other tools write.
//!
//! The schemes are Metal3's (`pkg/hardwareutils/bmc` in metal3-io/baremetal-operator). Errors never quote the address: it may hold a password.

use super::cells::{address, bracketed, without_port};
use super::columns::normalize_header;
use crate::session::inventory::edit::redfish_system;

/// Schemes of vendor protocols. Their port is unrelated to the IPMI port.
const VENDOR_SCHEMES: [&str; 6] = ["idrac", "ilo", "ilo4", "ilo5", "ilo4-virtualmedia", "irmc"];

/// Returns the keys that the address sets: `bmc.address` (a URL for Redfish), and optionally `bmc.system` or `bmc.driver`.
pub(super) fn read(header: &str, text: &str) -> Result<Vec<(&'static str, String)>, &'static str> {
    let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
    let scheme = scheme.to_lowercase();
    if rest.contains('@') {
        return Err("not one address; give the user and the password in columns of their own");
    }
    let (kind, transport) = match scheme.split_once('+') {
        Some((kind, transport @ ("http" | "https"))) => (kind, transport),
        Some(_) | None => (scheme.as_str(), "https"),
    };
    let host = || rest.split('?').next().unwrap_or_default().trim_end_matches('/');
    let header = normalize_header(header);
    match kind {
        "http" | "https" => redfish(kind, rest),
        "" if rest.to_lowercase().contains("/redfish") => redfish(transport, rest),
        "" if header.contains("redfish") || header == "baseuri" => {
            Ok(vec![("bmc.address", format!("https://{}", bracketed(address(rest)?)))])
        }
        "" => Ok(vec![("bmc.address", address(rest)?.to_owned())]),
        "ipmi" | "libvirt" => {
            Ok(vec![("bmc.address", address(host())?.to_owned()), ("bmc.driver", "ipmi".to_owned())])
        }
        _ if VENDOR_SCHEMES.contains(&kind) => {
            Ok(vec![("bmc.address", without_port(address(host())?).to_owned())])
        }
        _ if kind.contains("redfish") || kind.ends_with("-virtualmedia") => redfish(transport, rest),
        _ => Err("unknown scheme; write HOST, ipmi://HOST, https://HOST or redfish://HOST"),
    }
}

fn redfish(transport: &str, rest: &str) -> Result<Vec<(&'static str, String)>, &'static str> {
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let mut keys = vec![("bmc.address", format!("{transport}://{}", bracketed(address(host)?)))];
    let path = path.trim_matches('/');
    if !["", "redfish", "redfish/v1", "redfish/v1/systems"].contains(&path.to_lowercase().as_str()) {
        let system = redfish_system(&format!("/{path}")).map(str::to_owned);
        let mistake =
            "its path is not a Redfish system; write https://HOST or https://HOST/redfish/v1/Systems/ID";
        keys.push(("bmc.system", system.map_err(|_| mistake)?));
    }
    Ok(keys)
}
