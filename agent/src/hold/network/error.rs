//! Why an address cannot be placed, added or removed.

use super::LinkFault;
use std::io;
use std::net::IpAddr;
use vocabulary::Cidr;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NetworkError {
    #[error("cannot read the node's {what}: {cause}; check that the holder may use netlink")]
    Read { what: &'static str, cause: String },
    #[error("cannot {action}: {cause}; check the interface, and see `journalctl -k`")]
    Change { action: String, cause: String },
    #[error("cannot write {file}: {cause}; set it to {value}")]
    Setting { file: String, value: i64, cause: String },

    /// The keys of the address contradict each other.
    #[error("{0}")]
    Invalid(String),
    #[error("{}; {}", .0, .0.next_step())]
    Link(LinkFault),
    #[error("no interface is in the network of {0}; give the address a `link`")]
    NoNetwork(Cidr),
    #[error("IPv6 is disabled on {0}; set its sysctl disable_ipv6 to 0")]
    Ipv6Disabled(String),
    #[error("`gateway` needs a kernel with policy routing; install one, or remove `gateway`")]
    NoPolicyRouting,

    #[error("{0} is the address of a member or of the storage; give the instance another address")]
    IsPeer(IpAddr),
    #[error("{0} is this node's gateway; give the instance another address")]
    IsGateway(IpAddr),
    #[error("{ip} is this node's own address on {interface}; give the instance another address")]
    IsOwn { ip: IpAddr, interface: String },
    #[error("{ip} is the broadcast address of {network}; give the instance another address")]
    IsBroadcast { ip: IpAddr, network: Cidr },
    #[error(
        "{address} on {interface} would change this node's route to {peer}; correct its prefix length or its `link`"
    )]
    TakesRoute { address: Cidr, interface: String, peer: IpAddr },
    #[error(
        "{found} is already on {interface} with another prefix length; remove it, or correct the address"
    )]
    OtherPrefix { found: Cidr, interface: String },
    #[error("cannot remove {ip}: it is back on {interface}; take it out of the network configuration")]
    CameBack { ip: IpAddr, interface: String },
    #[error("{address} is not on {interface} with that prefix length; check `ip address show {interface}`")]
    NotRestored { address: Cidr, interface: String },
}

impl From<LinkFault> for NetworkError {
    fn from(fault: LinkFault) -> NetworkError {
        NetworkError::Link(fault)
    }
}

impl NetworkError {
    pub(super) fn reading(what: &'static str) -> impl FnOnce(io::Error) -> NetworkError {
        move |error| NetworkError::Read { what, cause: error.to_string() }
    }

    pub(super) fn changing(action: String) -> impl FnOnce(io::Error) -> NetworkError {
        move |error| NetworkError::Change { action, cause: error.to_string() }
    }
}
