//! Adds an address to an interface so that the node's own routes and connections stay as they are, and deletes it.

use super::interface::{IFA_RT_PRIORITY, Interface, InterfaceAddress};
use super::netlink::{self, family};
use super::{NetworkError, route, sysctl};
use netlink_packet_core::{DefaultNla, NLM_F_CREATE, NLM_F_REPLACE};
use netlink_packet_route::RouteNetlinkMessage::{DelAddress, NewAddress};
use netlink_packet_route::address::{
    AddressAttribute, AddressCacheInfo, AddressFlags, AddressMessage, AddressScope,
};
use nix::libc::EADDRNOTAVAIL;
use vocabulary::Cidr;

/// The metric of the route to a network that only a service has. It marks the address as the holder's ("ha" in ASCII), and is high, so
/// that an equal route of the node wins.
pub(super) const METRIC: u32 = 26721;
const FOREVER: u32 = u32::MAX;

/// How an address is put on its interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AddressForm {
    /// As /32 or /128, without a route. The node's own route serves the network.
    Host,
    /// With its prefix, and a route to its network. The node has no address in that network.
    Network,
}

impl AddressForm {
    /// The form that the addresses of the interface call for.
    pub(super) fn on(interface: &Interface, wanted: Cidr) -> AddressForm {
        let is_in_own_network = own_addresses(interface, wanted).any(|it| it.overlaps(wanted));
        let needs_no_route = is_in_own_network || wanted == route::host(wanted.ip);
        if needs_no_route { AddressForm::Host } else { AddressForm::Network }
    }
}

/// Whether the address has a form that only the holder gives it.
pub(super) fn is_marked(address: &InterfaceAddress) -> bool {
    let is_host = address.cidr == route::host(address.cidr.ip);
    let is_never_source =
        address.scope == AddressScope::Host || address.flags.contains(AddressFlags::Deprecated);
    address.metric == METRIC || (is_host && is_never_source)
}

/// The addresses of the interface that belong to the node, apart from `wanted`.
pub(super) fn own_addresses(interface: &Interface, wanted: Cidr) -> impl Iterator<Item = &InterfaceAddress> {
    let same_family = interface.addresses.iter().filter(move |it| family(it.cidr.ip) == family(wanted.ip));
    same_family.filter(move |it| it.cidr.ip != wanted.ip && !is_marked(it) && !it.is_automatic())
}

/// The entries of the interface that are `wanted` in one of its forms. With another prefix, the address is not the holder's.
pub(super) fn entries(interface: &Interface, wanted: Cidr) -> impl Iterator<Item = &InterfaceAddress> {
    interface.addresses.iter().filter(move |it| it.cidr == wanted || it.cidr == route::host(wanted.ip))
}

/// Whether the entry has to be deleted and added again.
fn must_be_replaced(entry: &InterfaceAddress, interface: &Interface) -> bool {
    // Someone else added it with duplicate address detection. It stays unusable if that detection fails.
    let is_tentative = entry.flags.contains(AddressFlags::Tentative);
    // The node got its own address in the network later, and must get the route and the source back.
    let has_needless_route =
        entry.metric == METRIC && AddressForm::on(interface, entry.cidr) == AddressForm::Host;
    is_tentative || has_needless_route
}

fn is_preferred_ipv6(entry: &InterfaceAddress) -> bool {
    entry.cidr.ip.is_ipv6() && !entry.flags.contains(AddressFlags::Deprecated)
}

pub(super) fn is_complete(interface: &Interface, wanted: Cidr) -> bool {
    let is_sound = |entry| !must_be_replaced(entry, interface) && !is_preferred_ipv6(entry);
    entries(interface, wanted).next().is_some() && entries(interface, wanted).all(is_sound)
}

/// Adds or repairs the address. It gets `form` only if it is added anew.
pub(super) fn put(interface: &Interface, wanted: Cidr, form: AddressForm) -> Result<(), NetworkError> {
    let (outdated, kept): (Vec<&InterfaceAddress>, Vec<_>) =
        entries(interface, wanted).partition(|it| must_be_replaced(it, interface));

    let write = || match (kept.first(), form) {
        (Some(entry), _) if is_preferred_ipv6(entry) => add(interface, entry.cidr, entry.metric),
        (Some(_), _) => Ok(()),
        (None, AddressForm::Host) => add(interface, route::host(wanted.ip), 0),
        (None, AddressForm::Network) => add(interface, wanted, METRIC),
    };
    let delete_outdated = || outdated.iter().try_for_each(|it| delete(interface, it));

    // An IPv4 address can be there in two forms at once, so it need not be missing in between.
    if wanted.ip.is_ipv4() {
        write().and_then(|()| delete_outdated())
    } else {
        delete_outdated().and_then(|()| write())
    }
}

/// Replaces the entry in the form [`AddressForm::Host`], if there is one, by one with the prefix of `wanted`.
pub(super) fn restore_prefix(interface: &Interface, wanted: Cidr) -> Result<(), NetworkError> {
    let Some(host) = entries(interface, wanted).find(|it| it.cidr != wanted) else { return Ok(()) };

    if wanted.ip.is_ipv4() {
        add_with_prefix(interface, wanted).and_then(|()| delete(interface, host))
    } else {
        delete(interface, host).and_then(|()| add_with_prefix(interface, wanted))
    }
}

/// Adds the address without the holder's mark.
pub(super) fn add_with_prefix(interface: &Interface, wanted: Cidr) -> Result<(), NetworkError> {
    add(interface, wanted, 0)
}

fn add(interface: &Interface, cidr: Cidr, metric: u32) -> Result<(), NetworkError> {
    let is_host = cidr == route::host(cidr.ip);
    let mut message = message(interface, cidr);
    message
        .attributes
        .push(AddressAttribute::Other(DefaultNla::new(IFA_RT_PRIORITY, metric.to_ne_bytes().to_vec())));

    let mut flags = if is_host { AddressFlags::NoPrefixRoute } else { AddressFlags::empty() };
    if cidr.ip.is_ipv6() {
        // Duplicate address detection would keep services from binding for a second or two.
        flags |= AddressFlags::NoDad;
        // A deprecated address is not chosen as the source of the node's own connections (RFC 6724, 5, rule 3).
        let mut lifetimes = AddressCacheInfo::default();
        (lifetimes.ifa_preferred, lifetimes.ifa_valid) = (0, FOREVER);
        message.attributes.push(AddressAttribute::CacheInfo(lifetimes));
    } else if is_host && answers_arp_in_host_scope(interface) {
        // Linux never chooses an address of this scope as the source for another machine, whatever the order of the addresses.
        message.header.scope = AddressScope::Host;
    }
    message.attributes.push(AddressAttribute::Flags(flags));

    netlink::change(NewAddress(message), NLM_F_CREATE | NLM_F_REPLACE)
        .map_err(NetworkError::changing(format!("add {} to {}", cidr.ip, interface.name)))
}

/// See `arp_ignore` in the kernel's `networking/ip-sysctl.rst`.
fn answers_arp_in_host_scope(interface: &Interface) -> bool {
    let mode = |name: &str| sysctl::get(&format!("ipv4/conf/{name}/arp_ignore"));
    mode("all").max(mode(&interface.name)) != Some(3)
}

pub(super) fn delete(interface: &Interface, entry: &InterfaceAddress) -> Result<(), NetworkError> {
    let is_secondary = |it: &InterfaceAddress| it.flags.contains(AddressFlags::Secondary);
    let has_secondaries =
        interface.addresses.iter().any(|it| is_secondary(it) && entry.cidr.contains(it.cidr.ip));
    if entry.cidr.ip.is_ipv4() && !is_secondary(entry) && has_secondaries {
        // Without this setting, deleting the primary address also deletes the other addresses of its subnet.
        sysctl::set(&format!("ipv4/conf/{}/promote_secondaries", interface.name), 1)?;
    }

    match netlink::change(DelAddress(message(interface, entry.cidr)), 0) {
        Err(error) if error.raw_os_error() == Some(EADDRNOTAVAIL) => Ok(()),
        deleted => deleted
            .map_err(NetworkError::changing(format!("remove {} from {}", entry.cidr.ip, interface.name))),
    }
}

fn message(interface: &Interface, cidr: Cidr) -> AddressMessage {
    let mut message = AddressMessage::default();
    message.header.family = family(cidr.ip);
    message.header.prefix_len = cidr.prefix;
    message.header.index = interface.index;
    message.attributes = vec![AddressAttribute::Local(cidr.ip), AddressAttribute::Address(cidr.ip)];
    message
}
