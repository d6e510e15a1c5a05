//! Whether an address's interface can carry its traffic. The active node and the spares are held to the same test.

use super::Network;
use crate::hold::network::{PlacedAddress, address, vlan};
use std::net::IpAddr;
use vocabulary::Mac;

/// The sentence has no next step, because that depends on what the other nodes find.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkFault {
    #[error("there is no interface {0}")]
    Missing(String),
    #[error("interface {0} is down")]
    Down(String),
    #[error("interface {0} has no carrier")]
    NoCarrier(String),
    /// The bridge or bond takes the interface's frames, so an address on it gets none.
    #[error("interface {name} is a port of a {kind}")]
    IsPort { name: String, kind: &'static str },
    #[error("interface {name} is not VLAN {id} of {link}")]
    NotTheVlan { name: String, link: String, id: u16 },
}

impl LinkFault {
    pub(crate) fn next_step(&self) -> String {
        match self {
            LinkFault::Missing(_) => "correct the address's `link` or the node's `links`".to_owned(),
            LinkFault::Down(_) => "bring it up in the node's network configuration".to_owned(),
            LinkFault::NoCarrier(_) => "check its cable and switch port".to_owned(),
            LinkFault::IsPort { kind, .. } => {
                format!("name the {kind} in the address's `link` or the node's `links`")
            }
            LinkFault::NotTheVlan { .. } => "rename it".to_owned(),
        }
    }
}

impl Network {
    /// A VLAN interface that the holder has yet to create or bring up is no fault.
    pub(crate) fn expect_link(&self, placed: &PlacedAddress) -> Result<(), LinkFault> {
        let link = self.expect_interface(link_name(placed))?;
        if !link.is_up() {
            return Err(LinkFault::Down(link.name.clone()));
        }
        if !link.has_carrier() {
            return Err(LinkFault::NoCarrier(link.name.clone()));
        }

        // The link below a VLAN may be a port: the kernel gives a VLAN its frames before a bridge sees them.
        match vlan::ready_interface(self, placed)?.and_then(|it| it.port_of) {
            Some(kind) => Err(LinkFault::IsPort { name: placed.interface.clone(), kind }),
            None => Ok(()),
        }
    }

    /// True if the address's VLAN interface has yet to be created or brought up.
    pub(crate) fn lacks_vlan(&self, placed: &PlacedAddress) -> bool {
        matches!(vlan::ready_interface(self, placed), Ok(None))
    }

    pub(crate) fn mac(&self, placed: &PlacedAddress) -> Option<Mac> {
        self.interface(&placed.interface)?.mac.map(Mac::from)
    }

    /// The node's own address in the network of `placed`, on its interface.
    pub(crate) fn own_address(&self, placed: &PlacedAddress) -> Option<IpAddr> {
        let wanted = placed.address.address;
        let own = address::own_addresses(self.interface(&placed.interface)?, wanted);
        own.map(|it| it.cidr).find(|it| it.contains(wanted.ip)).map(|it| it.ip)
    }

    /// The indexes of the interfaces that [`Network::expect_link`] tests.
    pub(crate) fn link_indexes(&self, placed: &PlacedAddress) -> Vec<u32> {
        let names = [link_name(placed), placed.interface.as_str()];
        names.into_iter().filter_map(|name| self.interface(name)).map(|it| it.index).collect()
    }
}

/// The address's interface, or the one below it if the address has a `vlan`.
fn link_name(placed: &PlacedAddress) -> &str {
    placed.address.link.as_ref().map_or(placed.interface.as_str(), |it| it.as_str())
}
