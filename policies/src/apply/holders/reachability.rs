//! Keeps an instance's [`NetworkRecord`] in step with the holders' reports.
//!
//! Below cluster level 5 no report has addresses, so nothing here changes the state.

use crate::state::holders::reachability::{ClientView, Reachability};
use crate::state::{ClusterState, InstanceRecord, NetworkRecord, NodeMac, NodeRecord};
use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::*;

/// Maximum number of MAC addresses that an instance remembers. A switch knows only the last of each address.
const MACS_MAX: usize = 8;

impl ClusterState {
    /// `old` is the node's previous report.
    pub(super) fn note_address_reports(&mut self, node: &NodeId, old: &HolderStatus, new: &HolderStatus) {
        let reports = old.addresses.iter().chain(&new.addresses);
        for name in BTreeSet::from_iter(reports.map(|it| &it.instance)) {
            self.update_network(name, |state, record, network| {
                if let Some(reporter) = state.nodes.get(node) {
                    network.learn(record, reporter);
                }
                network.answers.retain(|spare, _| state.nodes.contains_key(spare));
            });

            // These rest on the answers that were just noted.
            self.update_network(name, |state, record, network| {
                network.routers.retain(|address, router| !state.is_router_gone(record, *address, *router));
                network.neighbours = state.neighbours_to_ask(record);
            });
        }
    }

    /// Writes to the instance's record only if something changes, because each write has its node's order compared again.
    fn update_network(
        &mut self,
        name: &InstanceId,
        update: impl Fn(&Self, &InstanceRecord, &mut NetworkRecord),
    ) {
        let Some(record) = self.instances.get(name) else { return };
        let mut network = record.dependencies.network.clone();
        update(self, record, &mut network);

        if network != record.dependencies.network
            && let Some(record) = self.instances.get_mut(name)
        {
            record.dependencies.network = network;
        }
    }

    /// True if the router is unused, and the service is reached without it.
    fn is_router_gone(&self, record: &InstanceRecord, address: IpAddr, router: IpAddr) -> bool {
        let is_reached = self.client_views(record).any(|it| it.ip() == address && it.shares_network());
        is_reached && self.is_router_unused(record, address, router)
    }

    /// True if the router is silent, and no node that reports has a route through it.
    pub(super) fn is_router_unused(&self, record: &InstanceRecord, address: IpAddr, router: IpAddr) -> bool {
        let dependency = Dependency::Gateway { address, gateway: router };
        if self.faults(record).iter().all(|it| it.dependency != dependency) {
            return false;
        }

        let views = self.client_views(record).filter(|it| it.ip() == address);
        let of_home = self.nodes.get(&record.node).into_iter().flat_map(|host| host.address_reports(record));
        let of_home = of_home.filter(|it| it.address == address).map(|it| it.surroundings);

        let mut all = of_home.chain(views.map(|it| it.surroundings));
        all.all(|it| it.default_router != Some(router))
    }

    fn witness_of_home(&self, record: &InstanceRecord, address: IpAddr) -> Option<IpAddr> {
        self.nodes.get(&record.node)?.surroundings(record, address)?.witness
    }

    fn neighbours_to_ask(&self, record: &InstanceRecord) -> BTreeMap<IpAddr, IpAddr> {
        let neighbour_of = |view: ClientView| {
            let is_unanswered = match view.answer {
                Answer::Silence => true,
                Answer::NoConnection => self.reachability(record, &view) == Some(Reachability::Lost),
                Answer::Untested | Answer::NoCarrier | Answer::Neighbour | Answer::Service => false,
            };
            let witness =
                view.surroundings.witness.filter(|it| is_unanswered && view.address.address.contains(*it))?;

            // A node that reaches its router, or that a spare reaches, is not cut off, however many spares reach only each other.
            let router = record.router(view.address);
            let is_decided_by_router =
                router.is_some_and(|it| it == witness || self.witness_of_home(record, view.ip()) == Some(it));
            (!is_decided_by_router && !self.has_better_answer(record, &view)).then_some((view.ip(), witness))
        };

        // A change would begin the node's clock anew, so a neighbour stays for as long as any spare names it.
        let (known, mut neighbours) = (&record.dependencies.network.neighbours, BTreeMap::new());
        for (address, neighbour) in self.client_views(record).filter_map(neighbour_of) {
            if !neighbours.contains_key(&address) || known.get(&address) == Some(&neighbour) {
                neighbours.insert(address, neighbour);
            }
        }
        neighbours
    }
}

impl NetworkRecord {
    /// Called when the instance comes to another node.
    pub(in crate::apply) fn forget_answers(&mut self) {
        self.answers.clear();
        self.neighbours.clear();
    }

    fn learn(&mut self, record: &InstanceRecord, reporter: &NodeRecord) {
        let name = &reporter.node.name;
        if *name == record.node {
            reporter.address_reports(record).for_each(|report| self.learn_from_holder(name, report));
        }

        for view in reporter.client_views(record) {
            let best = self.answers.entry(name.clone()).or_default().entry(view.ip()).or_insert(view.answer);
            *best = view.answer.max(*best);

            // The router of a spare in another network is nothing to the instance's node.
            if let Some(router) = view.surroundings.default_router.filter(|_| view.shares_network()) {
                self.routers.entry(view.ip()).or_insert(router);
            }
        }

        let find = |ip: &IpAddr| record.instance.addresses.iter().find(|it| it.address.ip == *ip);
        self.routers.retain(|ip, _| find(ip).is_some_and(|it| it.gateway.is_none()));
        self.answers.values_mut().for_each(|answers| answers.retain(|ip, _| find(ip).is_some()));
    }

    fn learn_from_holder(&mut self, node: &NodeId, report: &AddressReport) {
        self.routers.extend(report.surroundings.default_router.map(|router| (report.address, router)));

        let AddressRole::Holder { mac: Some(mac), .. } = report.role else { return };
        let mac = NodeMac { node: node.clone(), mac };
        let mut of_this_stay = self.macs.iter().rev().take_while(|it| it.node == *node);
        if !of_this_stay.any(|it| *it == mac) {
            self.macs.retain(|it| it.mac != mac.mac);
            self.macs.push(mac);
            self.macs.drain(..self.macs.len().saturating_sub(MACS_MAX));
        }
    }
}
