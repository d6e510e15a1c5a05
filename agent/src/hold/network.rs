//! Puts an instance's addresses on this node, and takes them off again.
//!
//! Each change reads the kernel's state first, so a restarted holder can resume. It never moves MAC addresses,
//! and never brings up or deletes an interface that the holder did not create.

mod address;
mod announcer;
mod claims;
mod error;
mod frames;
mod gateway;
mod gateway_probe;
mod interface;
mod link_events;
mod netlink;
mod probe;
mod route;
mod snapshot;
mod sysctl;
mod turn;
mod vlan;

pub use announcer::Announcer;
pub use error::NetworkError;
pub(crate) use gateway_probe::{GatewayError, GatewayProbe, GatewayRequest, KnownGateways, NodeRole, Target};
pub use holder::PlacedAddress;
pub(crate) use link_events::{LinkEvent, LinkEvents};
pub use probe::{ProbeError, probe};
pub use snapshot::{LinkFault, Network};

use interface::Interface;
use std::collections::BTreeSet;
use turn::Turn;
use vocabulary::Cidr;

/// Adds the VLAN interface, the address and its gateway where they are missing. Returns whether anything was changed.
pub fn ensure(placed: &PlacedAddress) -> Result<bool, NetworkError> {
    let _turn = Turn::take();
    let mut network = Network::read()?;
    let has_made_interface = vlan::ensure(&mut network, placed)?;
    let interface = network.expect_interface(&placed.interface)?;

    let wanted = placed.address.address;
    let needs_address = !address::is_complete(interface, wanted);
    if needs_address {
        expect_no_other_prefix(interface, wanted)?;
        address::put(interface, wanted, network.form(interface, wanted)?)?;
    }

    let has_added_routes = network.tables.ensure(&placed.address, interface)?;
    Ok(has_made_interface || needs_address || has_added_routes)
}

/// Creates the address's VLAN interface if it is missing, without the address. Returns whether it has done so.
pub(crate) fn join_vlan(placed: &PlacedAddress) -> Result<bool, NetworkError> {
    let _turn = Turn::take();
    vlan::ensure(&mut Network::read()?, placed)
}

/// Undoes [`join_vlan`], unless the interface has an address by now.
pub(crate) fn leave_vlan(placed: &PlacedAddress) -> Result<(), NetworkError> {
    let turn = Turn::take();
    vlan::remove_if_unused(&turn, &Network::read()?, placed)
}

fn expect_no_other_prefix(interface: &Interface, wanted: Cidr) -> Result<(), NetworkError> {
    if address::entries(interface, wanted).next().is_some() {
        return Ok(());
    }
    match interface.addresses.iter().find(|it| it.cidr.ip == wanted.ip) {
        Some(other) => {
            Err(NetworkError::OtherPrefix { found: other.cidr, interface: interface.name.clone() })
        }
        None => Ok(()),
    }
}

/// Gives an address that the holder has added as /32 or /128 its own prefix. Pacemaker's `IPaddr2` sees it only so, and would otherwise
/// leave it behind in a move.
///
/// An IPv6 address must be deleted for that, so an interrupted call may have lost it. A missing address is therefore put back, unless
/// another machine answers on it. `Ok` means that the address was seen with its prefix.
pub fn restore_prefix(placed: &PlacedAddress) -> Result<(), ProbeError> {
    let wanted = placed.address.address;

    let network = Network::read()?;
    if network.find(wanted.ip).is_some() {
        network.interfaces.iter().try_for_each(|it| address::restore_prefix(it, wanted))?;
    } else {
        let interface = network.expect_interface(&placed.interface).map_err(NetworkError::from)?;
        probe(std::slice::from_ref(placed), &BTreeSet::new(), || ())?;
        address::add_with_prefix(interface, wanted)?;
    }

    let network = Network::read()?;
    let is_there = network.interfaces.iter().flat_map(|it| &it.addresses).any(|it| it.cidr == wanted);
    if is_there {
        return Ok(());
    }
    Err(NetworkError::NotRestored { address: wanted, interface: placed.interface.clone() }.into())
}

/// Undoes [`ensure`]. `Ok` means that the address was seen to be gone in the forms that a holder gives it.
pub fn remove(placed: &PlacedAddress) -> Result<(), NetworkError> {
    let (turn, wanted) = (Turn::take(), placed.address.address);
    if let Some(interface) = Network::read()?.interface(&placed.interface) {
        address::entries(interface, wanted).try_for_each(|it| address::delete(interface, it))?;
    }

    let network = Network::read()?;
    let has_entry = |interface| address::entries(interface, wanted).next().is_some();
    if network.interface(&placed.interface).is_some_and(has_entry) {
        return Err(NetworkError::CameBack { ip: wanted.ip, interface: placed.interface.clone() });
    }

    network.tables.remove(&placed.address)?;
    vlan::remove_if_unused(&turn, &network, placed)
}
