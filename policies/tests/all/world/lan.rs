//! The network of the services' addresses. Only scenarios with a line `lan` play it.

use super::World;
use core::net::IpAddr;
use emulated_node::{Fault, Lan};
use policies::{Mac, NodeId};
use std::collections::{BTreeMap, BTreeSet};

const ROUTER: [u8; 4] = [192, 0, 2, 254];
const FOREIGN_MAC: [u8; 6] = [0xde, 0xad, 0, 0, 0, 1];

#[derive(Default)]
pub(super) struct ClientNetwork {
    /// The nodes whose default route leads through the router.
    routed: BTreeSet<NodeId>,
    is_router_down: bool,
    /// No frame passes between two nodes.
    is_isolated: bool,
    /// These nodes reach only each other.
    split_off: BTreeSet<NodeId>,
    has_firewall: bool,
    has_foreign_machine: bool,
    /// The switch answers probes with the MAC address that it has last seen with a service's address.
    has_cache: bool,
    cached: Option<Mac>,
}

impl ClientNetwork {
    pub(super) fn script(&mut self, words: &[&str]) -> Result<(), String> {
        match words {
            [] => {}
            ["routes", nodes @ ..] => self.routed = names(nodes)?,
            ["splits", "off", nodes @ ..] => self.split_off = names(nodes)?,
            ["router", state @ ("dies" | "returns")] => self.is_router_down = *state == "dies",
            ["isolates", "its", "ports"] => self.is_isolated = true,
            ["gets", "a", "firewall"] => self.has_firewall = true,
            ["foreign", "machine", what @ ("comes" | "goes")] => self.has_foreign_machine = *what == "comes",
            ["answers", "from", "its", "cache"] => self.has_cache = true,
            _ => return Err(words.join(" ")),
        }
        Ok(())
    }
}

fn names(words: &[&str]) -> Result<BTreeSet<NodeId>, &'static str> {
    words.iter().map(|it| it.parse().or(Err("bad node"))).collect()
}

impl World {
    /// Gives each holder's machine what it would find in the network now.
    pub(super) fn update_lan(&mut self) {
        let Some(network) = &mut self.lan else { return };
        let own_address = |number: u8| IpAddr::from([192, 0, 2, number]);
        let mac = |number: u8| Mac::from([2, 0, 0, 0, 0, number]);

        let (mut answering, mut unserved) = (vec![], BTreeSet::new());
        for (number, machine) in (1..).zip(self.machines.values_mut()) {
            let runs = machine.server.kernel_answers();
            let Some(node) = machine.holder.as_mut().map(|it| it.machine()) else { continue };

            if runs
                && !node.faults.contains(&Fault::SilentGateway)
                && !node.faults.contains(&Fault::NoCarrier)
            {
                answering.extend(
                    node.addresses.iter().copied().chain([own_address(number)]).map(|ip| (number, ip)),
                );
                unserved.extend(node.unserved_addresses());
                if network.has_cache && !node.addresses.is_empty() {
                    network.cached = Some(mac(number));
                }
            }
        }
        answering.retain(|_| !network.is_isolated);

        let sides =
            BTreeMap::from_iter((1..).zip(self.machines.keys().map(|it| network.split_off.contains(it))));
        for (number, (name, machine)) in (1..).zip(&mut self.machines) {
            let Some(node) = machine.holder.as_mut().map(|it| it.machine()) else { continue };
            let is_beside = |owner: u8| owner != number && sides[&owner] == sides[&number];
            let of_others = answering.iter().filter(|(owner, _)| is_beside(*owner)).map(|(_, ip)| *ip);
            let reaches_router = !network.is_router_down && !sides[&number];

            node.default_router = network.routed.contains(name).then(|| ROUTER.into());
            node.lan = Some(Lan {
                own_address: Some(own_address(number)),
                mac: Some(mac(number)),
                answering: of_others.chain(reaches_router.then(|| ROUTER.into())).collect(),
                unserved: unserved.clone(),
                members: vec![],
                has_firewall: network.has_firewall,
                claimed_by: network.has_foreign_machine.then(|| FOREIGN_MAC.into()),
                cached: network.cached.filter(|it| *it != mac(number)),
            });
        }
    }
}
