//! One reading of the node's network, against which all addresses of all services are judged. Changes nothing.

mod link;

pub use link::LinkFault;

use super::address::{self, AddressForm, METRIC};
use super::gateway::GatewayTables;
use super::interface::{self, Interface, InterfaceAddress};
use super::route::{self, Route};
use super::{NetworkError, PlacedAddress, sysctl, vlan};
use crate::node::program;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, OnceLock, PoisonError};
use vocabulary::{Address, Cidr};

/// The node's interfaces, their addresses, and the holder's own routes. The node's routes are looked up on first use, and then kept.
#[derive(Debug)]
pub struct Network {
    pub(super) interfaces: Vec<Interface>,
    pub(super) tables: GatewayTables,
    routes: Mutex<BTreeMap<IpAddr, Option<Route>>>,
    gateways: OnceLock<Result<Vec<IpAddr>, NetworkError>>,
}

impl Network {
    pub fn read() -> Result<Network, NetworkError> {
        Ok(Network {
            interfaces: interface::read_all()?,
            tables: GatewayTables::read()?,
            routes: Mutex::default(),
            gateways: OnceLock::new(),
        })
    }

    /// The interface that has this address, with any prefix.
    pub fn find(&self, ip: IpAddr) -> Option<&str> {
        self.interfaces.iter().find(|it| it.has(ip)).map(|it| it.name.as_str())
    }

    /// Finds the interface for an address.
    pub fn locate(&self, address: &Address) -> Result<PlacedAddress, NetworkError> {
        address.check().map_err(NetworkError::Invalid)?;

        let interface = match (&address.link, address.vlan) {
            (None, _) => self.in_network(address.address)?.name.clone(),
            (Some(link), None) => self.expect_interface(link.as_str())?.name.clone(),
            (Some(link), Some(id)) => vlan::name(self.expect_interface(link.as_str())?, id, &self.interfaces),
        };
        Ok(PlacedAddress { address: address.clone(), interface })
    }

    /// False if [`ensure`](super::ensure) would change something, or fail.
    pub fn is_complete(&self, placed: &PlacedAddress) -> bool {
        vlan::ready_interface(self, placed).ok().flatten().is_some_and(|interface| {
            address::is_complete(interface, placed.address.address)
                && self.tables.is_complete(&placed.address, interface)
        })
    }

    /// The reasons why this node could not take the address. `peers` are the members and the storage.
    pub fn lacks(&self, address: &Address, peers: &[IpAddr]) -> Vec<String> {
        let placed = match self.locate(address) {
            Ok(placed) => placed,
            Err(error) => return vec![error.to_string()],
        };

        let mut errors = Vec::from_iter(self.expect_link(&placed).err().map(NetworkError::Link));
        if address.address.ip.is_ipv6() && !has_ipv6(&placed.interface) {
            errors.push(NetworkError::Ipv6Disabled(placed.interface.clone()));
        }
        if !self.tables.can_route(address) {
            errors.push(NetworkError::NoPolicyRouting);
        }
        errors.extend(self.check_routes(&placed, peers).err());

        let module = address.vlan.and_then(|_| program::load_module("8021q", "/proc/net/vlan").err());
        errors.iter().map(NetworkError::to_string).chain(module).collect()
    }

    /// Fails if the address would cut this node off from its gateway or from one of `peers`, the members and the storage.
    pub fn check_routes(&self, placed: &PlacedAddress, peers: &[IpAddr]) -> Result<(), NetworkError> {
        let wanted = placed.address.address;
        let peers = Vec::from_iter(peers.iter().map(IpAddr::to_canonical));
        if peers.contains(&wanted.ip) {
            return Err(NetworkError::IsPeer(wanted.ip));
        }

        let gateways = self.gateways_towards(&peers)?;
        if gateways.contains(&wanted.ip) {
            return Err(NetworkError::IsGateway(wanted.ip));
        }

        let mut networks = self.interfaces.iter().flat_map(|it| &it.addresses).map(|it| it.cidr);
        if let Some(own) = networks.find(|it| route::broadcast(*it) == Some(wanted.ip)) {
            return Err(NetworkError::IsBroadcast { ip: wanted.ip, network: route::network(own) });
        }

        if let Some(interface) = self.interfaces.iter().find(|it| it.has(wanted.ip)) {
            self.expect_not_own(interface, wanted, &peers)?;
        }

        let mut in_network = peers.iter().chain(&gateways).filter(|it| wanted.contains(**it)).peekable();
        if in_network.peek().is_none() || !self.would_add_route(placed)? {
            return Ok(());
        }
        for &peer in in_network {
            let would_lose = |present: Route| {
                let is_less_specific = present.prefix < wanted.prefix;
                let is_less_preferred = present.prefix == wanted.prefix && present.metric > METRIC;
                present.is_unicast && (is_less_specific || is_less_preferred)
            };
            if self.route_to(peer)?.is_some_and(would_lose) {
                let interface = placed.interface.clone();
                return Err(NetworkError::TakesRoute { address: wanted, interface, peer });
            }
        }
        Ok(())
    }

    /// The node's default router on the address's interface and in its network. `None` also if there are several, since one would do.
    pub(crate) fn default_router(&self, placed: &PlacedAddress) -> Result<Option<IpAddr>, NetworkError> {
        let Some(interface) = self.interface(&placed.interface) else { return Ok(None) };
        let wanted = placed.address.address;
        let is_in_network = |router: &IpAddr| match router {
            IpAddr::V6(ip) if ip.is_unicast_link_local() => true,
            IpAddr::V4(_) | IpAddr::V6(_) => {
                let is_in_own = |own: &InterfaceAddress| own.overlaps(wanted) && own.cidr.contains(*router);
                wanted.contains(*router) || address::own_addresses(interface, wanted).any(is_in_own)
            }
        };

        let routes =
            route::defaults(wanted.ip)?.into_iter().filter(|it| it.interface == Some(interface.index));
        let mut routers = Vec::from_iter(routes.flat_map(|it| it.gateways).filter(is_in_network));
        routers.dedup();
        Ok(if let [only] = routers[..] { Some(only) } else { None })
    }

    /// Fails if `wanted` is the only address with which the interface can reach a peer.
    fn expect_not_own(
        &self,
        interface: &Interface,
        wanted: Cidr,
        peers: &[IpAddr],
    ) -> Result<(), NetworkError> {
        let is_marked = address::entries(interface, wanted).any(address::is_marked);
        if is_marked || address::own_addresses(interface, wanted).next().is_some() {
            return Ok(());
        }

        for peer in peers.iter().filter(|it| it.is_ipv4() == wanted.ip.is_ipv4()) {
            if self.route_to(*peer)?.is_some_and(|it| it.interface == Some(interface.index)) {
                return Err(NetworkError::IsOwn { ip: wanted.ip, interface: interface.name.clone() });
            }
        }
        Ok(())
    }

    fn would_add_route(&self, placed: &PlacedAddress) -> Result<bool, NetworkError> {
        let wanted = placed.address.address;
        match self.interface(&placed.interface) {
            None => Ok(true),
            Some(interface) if interface.has(wanted.ip) => Ok(false),
            Some(interface) => Ok(self.form(interface, wanted)? == AddressForm::Network),
        }
    }

    /// The form in which the address is added. A route of the node to its network counts like an address of the node in it.
    pub(super) fn form(&self, interface: &Interface, wanted: Cidr) -> Result<AddressForm, NetworkError> {
        if AddressForm::on(interface, wanted) == AddressForm::Host {
            return Ok(AddressForm::Host);
        }
        let is_own_route =
            |it: Route| it.is_on_link() && it.interface == Some(interface.index) && it.metric != METRIC;
        let has_own_route = self.route_to(wanted.ip)?.is_some_and(is_own_route);
        Ok(if has_own_route { AddressForm::Host } else { AddressForm::Network })
    }

    pub(super) fn interface(&self, name: &str) -> Option<&Interface> {
        self.interfaces.iter().find(|it| it.name == name)
    }

    pub(super) fn expect_interface(&self, name: &str) -> Result<&Interface, LinkFault> {
        self.interface(name).ok_or_else(|| LinkFault::Missing(name.to_owned()))
    }

    fn in_network(&self, wanted: Cidr) -> Result<&Interface, NetworkError> {
        let is_within = |it: &Interface| it.addresses.iter().any(|own| own.cidr.contains(wanted.ip));
        let near = self.interfaces.iter().filter(|it| it.addresses.iter().any(|own| own.overlaps(wanted)));
        let best =
            near.min_by_key(|it| (!it.has(wanted.ip), it.is_loopback(), !is_within(it), !it.has_carrier()));
        if let Some(interface) = best {
            return Ok(interface);
        }

        let index = self.route_to(wanted.ip)?.filter(Route::is_on_link).and_then(|it| it.interface);
        self.interfaces.iter().find(|it| Some(it.index) == index).ok_or(NetworkError::NoNetwork(wanted))
    }

    fn route_to(&self, ip: IpAddr) -> Result<Option<Route>, NetworkError> {
        let mut known = self.routes.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(route) = known.get(&ip) {
            return Ok(route.clone());
        }
        let route = route::to(ip)?;
        known.insert(ip, route.clone());
        Ok(route)
    }

    /// The node's gateways. Those towards `peers` are among them even if the routing table is too large to be searched.
    fn gateways_towards(&self, peers: &[IpAddr]) -> Result<Vec<IpAddr>, NetworkError> {
        let mut gateways = self.gateways.get_or_init(route::gateways).clone()?;
        for peer in peers {
            gateways.extend(self.route_to(*peer)?.into_iter().flat_map(|it| it.gateways));
        }
        Ok(gateways)
    }
}

/// An interface that does not exist yet will get the default setting.
fn has_ipv6(interface: &str) -> bool {
    let disabled = |name: &str| sysctl::get(&format!("ipv6/conf/{name}/disable_ipv6"));
    disabled(interface).or_else(|| disabled("default")) == Some(0)
}
