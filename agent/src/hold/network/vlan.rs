//! VLAN interfaces. An existing interface is used unchanged. An interface that the holder process created is deleted with its last address.

use super::interface::{Interface, InterfaceAddress};
use super::turn::Turn;
use super::{LinkFault, Network, NetworkError, PlacedAddress, netlink, sysctl};
use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_route::RouteNetlinkMessage::{DelLink, NewLink, SetLink};
use netlink_packet_route::link::{
    InfoData, InfoKind, InfoVlan, LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
};

/// The interface group ("ha" in ASCII) that marks the interfaces that the holder created. Unlike an alias, the group is set by the same call
/// that creates the interface.
const GROUP: u32 = 26721;
/// IFNAMSIZ, without the final zero.
const NAME_MAX: usize = 15;

fn is_ours(interface: &Interface) -> bool {
    interface.group == GROUP
}

/// The name that VLAN `id` of `link` has, or will get.
pub(super) fn name(link: &Interface, id: u16, all: &[Interface]) -> String {
    if let Some(existing) = all.iter().find(|it| it.is_vlan_of(link, id)) {
        return existing.name.clone();
    }
    let usual = format!("{}.{id}", link.name);
    let is_free = usual.len() <= NAME_MAX && all.iter().all(|it| it.name != usual);
    if is_free { usual } else { format!("ha{}.{id}", link.index) }
}

/// The link and the VLAN ID of an address that has a `vlan`.
fn tag<'a>(network: &'a Network, placed: &PlacedAddress) -> Result<Option<(&'a Interface, u16)>, LinkFault> {
    let Some((link, id)) = placed.address.link.as_ref().zip(placed.address.vlan) else { return Ok(None) };
    Ok(Some((network.expect_interface(link.as_str())?, id)))
}

/// The address's interface if it is up. `None` if it is a VLAN that [`ensure`] has to create or bring up.
pub(super) fn ready_interface<'a>(
    network: &'a Network,
    placed: &PlacedAddress,
) -> Result<Option<&'a Interface>, LinkFault> {
    let name = &placed.interface;
    match (network.interface(name), tag(network, placed)?) {
        (Some(found), Some((link, id))) if !found.is_vlan_of(link, id) => {
            Err(LinkFault::NotTheVlan { name: name.clone(), link: link.name.clone(), id })
        }
        (Some(found), _) if found.is_up() => Ok(Some(found)),
        (Some(found), _) if !is_ours(found) => Err(LinkFault::Down(name.clone())),
        (None, None) => Err(LinkFault::Missing(name.clone())),
        (Some(_), _) | (None, Some(_)) => Ok(None),
    }
}

/// Brings the address's interface up. Returns whether it had to be created or brought up; `network` is then read again.
pub(super) fn ensure(network: &mut Network, placed: &PlacedAddress) -> Result<bool, NetworkError> {
    if ready_interface(network, placed)?.is_some() {
        return Ok(false);
    }
    let name = placed.interface.as_str();

    if let (None, Some((link, id))) = (network.interface(name), tag(network, placed)?) {
        let mut message = message(name);
        message.attributes.extend([
            LinkAttribute::Link(link.index),
            LinkAttribute::Group(GROUP),
            LinkAttribute::LinkInfo(vec![
                LinkInfo::Kind(InfoKind::Vlan),
                LinkInfo::Data(InfoData::Vlan(vec![InfoVlan::Id(id)])),
            ]),
        ]);
        netlink::change(NewLink(message), NLM_F_CREATE | NLM_F_EXCL)
            .map_err(NetworkError::changing(format!("create VLAN interface {name}")))?;
    }

    // The VLAN's routers must not give the node an address or a default route.
    let accept_ra = format!("ipv6/conf/{name}/accept_ra");
    if sysctl::get(&accept_ra).is_some() {
        sysctl::set(&accept_ra, 0)?;
    }

    let mut message = message(name);
    (message.header.flags, message.header.change_mask) = (LinkFlags::Up, LinkFlags::Up);
    netlink::change(SetLink(message), 0).map_err(NetworkError::changing(format!("bring {name} up")))?;

    *network = Network::read()?;
    Ok(true)
}

pub(super) fn remove_if_unused(
    turn: &Turn,
    network: &Network,
    placed: &PlacedAddress,
) -> Result<(), NetworkError> {
    let name = placed.interface.as_str();
    let made = network.interface(name).filter(|it| placed.address.vlan.is_some() && is_ours(it));
    let Some(interface) = made else { return Ok(()) };

    let is_used = interface.has_master
        || turn.is_probed(name)
        || !interface.addresses.iter().all(InterfaceAddress::is_automatic)
        || network.interfaces.iter().any(|it| it.parent == Some(interface.index));
    if is_used {
        return Ok(());
    }
    netlink::change(DelLink(message(name)), 0)
        .map_err(NetworkError::changing(format!("delete VLAN interface {name}")))
}

fn message(name: &str) -> LinkMessage {
    let mut message = LinkMessage::default();
    message.attributes.push(LinkAttribute::IfName(name.to_owned()));
    message
}
