//! What a reading of a port shows.
//!
//! What it never does: call a port closed because of its configuration, or because it has no link. A node that is off or rebooting has
//! no link either.

use super::failure::excerpt;
use super::openconfig::{Interface, Port, PortSetting, Vlans};
use crate::ProviderReading;

/// The values of `oper-status` with which an interface passes nothing until it is enabled.
const DOWN: [&str; 3] = ["DOWN", "LOWER_LAYER_DOWN", "NOT_PRESENT"];

pub(super) fn reading(port: &Port, setting: &PortSetting) -> ProviderReading {
    /// Keeps a reading short.
    const SHOWN_MAX: usize = 17;
    let statuses = Vec::from_iter(port.interfaces().take(SHOWN_MAX).map(status)).join(", ");
    match setting {
        PortSetting::Closed => closed(port, statuses),
        PortSetting::Open(vlans) => open(port, vlans, &statuses),
    }
}

fn closed(port: &Port, statuses: String) -> ProviderReading {
    // An interface that is configured as enabled is about to come up, whatever its state is.
    let may_pass = |it: &Interface| {
        it.is_enabled || it.admin_status.as_deref().is_some_and(|it| it != "DOWN") || has_link(it)
    };
    match (port.interfaces().any(may_pass), caveat(port)) {
        (true, _) => ProviderReading::new(false, statuses),
        (false, Some(reason)) => ProviderReading::unprovable(statuses, reason),
        (false, None) => ProviderReading::new(true, statuses),
    }
}

/// Needs no link, because a cold spare is off. An open port proves nothing, so the configuration counts where the switch gives no state.
fn open(port: &Port, wanted: &Vlans, statuses: &str) -> ProviderReading {
    let is_enabled = |it: &Interface| it.is_enabled && it.admin_status.as_deref().is_none_or(|it| it == "UP");
    let vlans = port.applied_vlans.as_ref().or(port.configured_vlans.as_ref());
    let holds = port.interfaces().all(is_enabled)
        && port.configured_vlans.as_ref() == Some(wanted)
        && vlans == Some(wanted);
    ProviderReading::new(
        holds,
        format!("{statuses}, {}", vlans.map_or("no VLAN".to_owned(), Vlans::to_string)),
    )
}

fn has_link(interface: &Interface) -> bool {
    interface.oper_status.as_deref().is_some_and(|it| it != "UNKNOWN" && !DOWN.contains(&it))
}

fn status(interface: &Interface) -> String {
    let shown = |status: &Option<String>| status.as_deref().map_or("not reported".to_owned(), excerpt);
    let (admin, oper) = (shown(&interface.admin_status), shown(&interface.oper_status));
    let configured = if interface.is_enabled { "enabled" } else { "disabled" };
    format!("{} {configured} (admin {admin}, oper {oper})", excerpt(&interface.name))
}

/// Why this port must not be listed for a node, if it is only one link of a bond.
pub(super) fn bond_member(port: &Port) -> Option<String> {
    let (name, bond) = (excerpt(&port.interface.name), excerpt(port.interface.bond.as_ref()?));
    Some(format!("{name} is a member of the bond {bond}; list {bond} in the node's `ports` instead"))
}

/// Why the port's state could not prove that it is closed.
pub(super) fn caveat(port: &Port) -> Option<String> {
    let of_interface = |it: &Interface| {
        let name = excerpt(&it.name);
        match (it.admin_status.as_deref(), it.oper_status.as_deref()) {
            (None, _) | (_, None | Some("UNKNOWN")) => Some(format!(
                "the switch does not report both admin-status and oper-status of {name}; \
                 enable OpenConfig state on it, and let the account read it"
            )),
            (Some("DOWN"), Some("UP")) => {
                Some(format!("{name} is reported as shut down and as up; check whether it passes traffic"))
            }
            (Some(_), Some(_)) => None,
        }
    };
    let without_members = port.members.as_ref().filter(|it| it.is_empty()).map(|_| {
        format!(
            "the switch reports no members of the bond {}; check their aggregate-id",
            excerpt(&port.interface.name)
        )
    });
    bond_member(port).or(without_members).or_else(|| port.interfaces().find_map(of_interface))
}

/// The interface whose counter of received bytes differs between two readings.
pub(super) fn receiving<'a>(before: &Port, after: &'a Port) -> Option<&'a Interface> {
    after
        .interfaces()
        .find(|it| before.interfaces().any(|old| old.name == it.name && old.in_octets != it.in_octets))
}
