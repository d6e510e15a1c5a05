//! What the holders' orders say about the networks of addresses: what a spare asks, and what an instance's node must know.

use crate::model::{FenceProof, Verdict};
use crate::state::{ClusterState, InstanceRecord, NodeRecord};
use crate::util::schedule::spread;
use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::*;

/// A spare that may get more instances than this asks only one in each network. Its port is the same for all of them.
const ALL_ASKED_MAX: usize = 8;
/// Maximum number of other spares among a spare's witnesses.
const NEIGHBOURS_MAX: usize = 2;

impl ClusterState {
    /// The tests of a spare that sees these instances.
    pub(crate) fn client_tests<'a>(
        &self,
        spare: &NodeRecord,
        visible: &[&'a InstanceRecord],
    ) -> BTreeMap<&'a InstanceId, ClientTest> {
        let mut tests = BTreeMap::new();
        if !spare.holder.as_ref().is_some_and(|it| it.has(Feature::ClientTests)) {
            return tests;
        }

        let meant = Vec::from_iter(visible.iter().filter(|it| self.is_meant_for(spare, it)));

        // Each spare begins elsewhere in the list, so that no service is asked by all of them.
        let offset = spread(spare.node.name.as_str(), Millis(PREPARED_MAX as u64)).0;
        let records =
            meant.iter().cycle().skip(usize::try_from(offset).unwrap_or_default()).take(meant.len());

        let mut asked: Vec<&Address> = Vec::new();
        for record in records.filter(|it| self.serving_node(it).is_some()) {
            let mut addresses = BTreeMap::new();
            for address in
                record.instance.addresses.iter().filter(|it| why_not_asked(&record.instance, it).is_none())
            {
                let is_covered = meant.len() > ALL_ASKED_MAX && asked.iter().any(|it| it.is_beside(address));
                if !is_covered && asked.len() < ASKED_ADDRESSES_MAX {
                    asked.push(address);
                    addresses.insert(address.address.ip, self.witnesses_of_spare(record, address, spare));
                }
            }

            if !addresses.is_empty() {
                let is_urgent = self.nodes.get(&record.node).is_some_and(NodeRecord::needs_quick_answers);
                tests.insert(&record.instance.name, ClientTest { epoch: record.epoch, addresses, is_urgent });
            }
        }
        tests
    }

    fn witnesses_of_spare(
        &self,
        record: &InstanceRecord,
        address: &Address,
        spare: &NodeRecord,
    ) -> Witnesses {
        let ip = address.address.ip;
        let others = self.client_views(record).filter(|it| it.ip() == ip && *it.spare != spare.node.name);

        let neighbours = others.filter_map(|it| it.own_address).take(NEIGHBOURS_MAX).collect();
        Witnesses { router: record.remembered_router(address), neighbours }
    }

    /// The MAC addresses that only a switch can still answer with. They matter until the instance's node has added the addresses.
    pub(crate) fn former_macs(&self, record: &InstanceRecord, host: &NodeRecord) -> BTreeSet<Mac> {
        if host.holding_of(record).is_some_and(|it| it.reached >= Some(Milestone::AddressesAdded)) {
            return BTreeSet::new();
        }

        let has_let_go = |node: &NodeRecord| {
            let name = &record.instance.name;
            let has_parts = node.holding_named(name).is_some() || node.strays().any(|(it, _)| it == name);
            // An answer is the last guard against an operator who has confirmed the wrong machine.
            let is_shown_gone =
                |proof: &FenceProof| proof.leaves_nothing_held() && !proof.rests_on_operator();
            !has_parts && node.proof().map_or(!node.has_silent_holder(), is_shown_gone)
        };
        let macs = record.dependencies.network.macs.iter().filter(|it| it.node != host.node.name);
        macs.filter(|it| self.nodes.get(&it.node).is_some_and(has_let_go)).map(|it| it.mac).collect()
    }

    /// What the spare cannot test of the way from the clients to the instance, in sentences.
    pub(crate) fn untested_from(&self, spare: &NodeRecord, instance: &Instance) -> Vec<String> {
        let name = &spare.node.name;
        let not_asked = instance.addresses.iter().filter_map(|address| {
            Some(format!("{name} does not ask {}: {}", address.address.ip, why_not_asked(instance, address)?))
        });

        let untested =
            self.reachability_from(spare, instance).filter(|(_, it)| *it == super::Reachability::Untested);
        let untested = untested.map(|(view, _)| match view.answer {
            Answer::Untested | Answer::NoCarrier => {
                format!("{name} cannot ask {}: {}", view.ip(), view.why())
            }
            Answer::Silence => format!(
                "{name} has never reached {}, as if their ports were isolated: {}",
                view.ip(),
                view.why()
            ),
            Answer::NoConnection | Answer::Neighbour | Answer::Service => {
                format!(
                    "{name} is in the network of {}, but has not asked the service itself: {}",
                    view.ip(),
                    view.why()
                )
            }
        });
        not_asked.chain(untested).collect()
    }
}

impl NodeRecord {
    /// True if only the spares can tell whether the node still serves.
    fn needs_quick_answers(&self) -> bool {
        self.may_hang() || self.has_silent_holder()
    }

    /// True if the node answers probes, and the members have lost its heartbeats.
    fn may_hang(&self) -> bool {
        let is_reachable = match &self.verdict {
            Verdict::Degraded => true,
            Verdict::Failed(cause) => cause.is_reachable(),
            Verdict::Unknown | Verdict::Healthy => false,
        };
        is_reachable && self.evidence.members.values().any(|it| matches!(it, Observation::Silent { .. }))
    }
}

impl InstanceRecord {
    /// For the order of the instance's node.
    pub(crate) fn witnesses(&self) -> BTreeMap<IpAddr, Witnesses> {
        let of_address = |address: &Address| {
            let ip = address.address.ip;
            let neighbours = BTreeSet::from_iter(self.dependencies.network.neighbours.get(&ip).copied());
            (ip, Witnesses { router: self.remembered_router(address), neighbours })
        };
        self.instance.addresses.iter().map(of_address).filter(|(_, it)| *it != Witnesses::default()).collect()
    }

    pub(crate) fn router(&self, address: &Address) -> Option<IpAddr> {
        address.gateway.or(self.remembered_router(address))
    }

    /// `None` if the address names its `gateway`.
    pub(crate) fn remembered_router(&self, address: &Address) -> Option<IpAddr> {
        match address.gateway {
            Some(_) => None,
            None => self.dependencies.network.routers.get(&address.address.ip).copied(),
        }
    }
}

fn why_not_asked(instance: &Instance, address: &Address) -> Option<&'static str> {
    if !instance.networks.is_empty() {
        Some("its port joins the instance's `networks` only in a failover")
    } else if instance.tenant.is_some() && address.vlan.is_some() {
        Some("a spare joins no tenant's VLAN")
    } else {
        None
    }
}
