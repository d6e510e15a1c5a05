//! Whether the spares reach a running service, and whose fault it is if one does not (`docs/clients.md`).
//!
//! This module compares the reports. It moves nothing: a node that seems cut off is told to ask the spare's witness, and a silence there is
//! a fault like any other (`dependencies.rs`). `apply/holders/reachability.rs` keeps the record.

mod orders;

use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;
use vocabulary::*;

/// What the cluster remembers of the networks of an instance's addresses. Empty below cluster level 5.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct NetworkRecord {
    /// By address: the router that has answered one of its nodes.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, String>)]
    pub routers: BTreeMap<IpAddr, IpAddr>,
    /// By address: the machine that its node must reach, because a spare reaches that and not the service.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, String>)]
    pub neighbours: BTreeMap<IpAddr, IpAddr>,
    /// By spare and address: the best answer since the instance came to its node.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, BTreeMap<String, Answer>>)]
    pub answers: BTreeMap<NodeId, BTreeMap<IpAddr, Answer>>,
    /// The MAC addresses under which its addresses have last been held, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub macs: Vec<NodeMac>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeMac {
    pub node: NodeId,
    pub mac: Mac,
}

impl NetworkRecord {
    pub(crate) fn is_empty(&self) -> bool {
        *self == NetworkRecord::default()
    }
}

/// One spare's current report on one address of a running service.
#[derive(Clone, Copy)]
pub(crate) struct ClientView<'a> {
    pub(crate) spare: &'a NodeId,
    pub(crate) address: &'a Address,
    pub(crate) surroundings: Surroundings,
    pub(crate) answer: Answer,
    pub(crate) own_address: Option<IpAddr>,
    why: Option<&'a str>,
    misses_router: bool,
}

/// What follows from a [`ClientView`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reachability {
    /// Clients are served, and the spare's port is in the right network.
    Served,
    /// Something could not be tested, and never could: there may be a firewall between the servers.
    Untested,
    /// The spare has reached the service before, and still reaches a witness.
    Lost,
    /// The spare reaches nothing on this link, while others do. Or it has lost the address, which another spare still reaches.
    SpareCutOff,
    /// The spare reaches the service or other spares, but not this router, which answers the instance's node.
    SpareMissesRouter(IpAddr),
    /// Neither side reaches the other or a witness.
    Undecided,
}

impl ClientView<'_> {
    pub(crate) fn ip(&self) -> IpAddr {
        self.address.address.ip
    }

    /// True if frames pass between the spare and the address.
    pub(crate) fn shares_network(&self) -> bool {
        self.answer > Answer::Silence
    }

    fn best_answer(&self, record: &InstanceRecord) -> Option<Answer> {
        record.dependencies.network.answers.get(self.spare)?.get(&self.ip()).copied()
    }

    /// True if the spare has reached more of the service than now, and its own port works.
    fn has_lost(&self, record: &InstanceRecord) -> bool {
        let best = self.best_answer(record);
        match self.answer {
            Answer::NoConnection => best == Some(Answer::Service),
            Answer::Silence => best > Some(Answer::Silence) && self.surroundings.witness.is_some(),
            Answer::Service | Answer::Neighbour | Answer::Untested | Answer::NoCarrier => false,
        }
    }

    /// Why the answer is not that of the service.
    pub(crate) fn why(&self) -> &str {
        self.why.unwrap_or("its check has not been answered yet")
    }
}

impl NodeRecord {
    /// What the holder's last report says of the instance's addresses, in its present epoch.
    pub(crate) fn address_reports<'a>(
        &'a self,
        record: &'a InstanceRecord,
    ) -> impl Iterator<Item = &'a AddressReport> {
        let reports = self.holder.iter().flat_map(|it| &it.status.addresses);
        reports.filter(|it| it.instance == record.instance.name && it.epoch == record.epoch)
    }

    pub(crate) fn surroundings(&self, record: &InstanceRecord, address: IpAddr) -> Option<Surroundings> {
        self.address_reports(record).find(|it| it.address == address).map(|it| it.surroundings)
    }

    pub(crate) fn client_views<'a>(
        &'a self,
        record: &'a InstanceRecord,
    ) -> impl Iterator<Item = ClientView<'a>> {
        // The last report of a spare that was switched off stays in the state.
        let reports = (self.can_test() && self.has_heard_holder()).then(|| self.address_reports(record));
        reports.into_iter().flatten().filter_map(|report| {
            let AddressRole::Client { answer, why, misses_router, own_address } = &report.role else {
                return None;
            };
            Some(ClientView {
                spare: &self.node.name,
                address: record.instance.addresses.iter().find(|it| it.address.ip == report.address)?,
                surroundings: report.surroundings,
                answer: *answer,
                own_address: *own_address,
                why: why.as_deref(),
                misses_router: *misses_router,
            })
        })
    }
}

impl ClusterState {
    /// The instance's node, if the service runs there by its last report.
    fn serving_node(&self, record: &InstanceRecord) -> Option<&NodeRecord> {
        let host = self.nodes.get(&record.node).filter(|it| matches!(it.state, NodeState::Active { .. }))?;
        (host.holding_of(record)?.state == ServiceState::Running).then_some(host)
    }

    /// What all spares report of the instance.
    pub(crate) fn client_views<'a>(
        &'a self,
        record: &'a InstanceRecord,
    ) -> impl Iterator<Item = ClientView<'a>> {
        let spares = record.dependencies.network.answers.keys().filter_map(|name| self.nodes.get(name));
        spares.flat_map(|spare| spare.client_views(record))
    }

    /// `None` unless the service runs, and its node's report on the address still holds.
    pub(crate) fn reachability(&self, record: &InstanceRecord, view: &ClientView) -> Option<Reachability> {
        let host = self.serving_node(record).filter(|it| it.is_reporting() && it.has_heard_holder())?;
        let home_witness = host.surroundings(record, view.ip())?.witness;

        if let Some(router) = record.router(view.address).filter(|it| home_witness == Some(*it)) {
            // A spare asks the router before any other witness.
            let reaches_only_others =
                !view.shares_network() && view.surroundings.witness.is_some_and(|it| it != router);
            if reaches_only_others || (view.shares_network() && view.misses_router) {
                return Some(Reachability::SpareMissesRouter(router));
            }
        }

        if view.has_lost(record) {
            // A fault that the node has found itself explains the silence, whatever another spare still reports.
            let is_alone = view.answer == Answer::Silence && self.has_better_answer(record, view);
            return Some(if is_alone && !record.has_faults_on(host) {
                Reachability::SpareCutOff
            } else {
                Reachability::Lost
            });
        }

        let has_shared_network = view.best_answer(record) > Some(Answer::Silence);
        let is_reached_by_other =
            || self.client_views(record).any(|it| it.ip() == view.ip() && it.shares_network());

        Some(match (view.answer, view.surroundings.witness) {
            (Answer::Service, _) => Reachability::Served,
            (Answer::Neighbour | Answer::NoConnection | Answer::Untested, _) => Reachability::Untested,

            (Answer::NoCarrier, _) => Reachability::SpareCutOff,
            (Answer::Silence, Some(_)) => Reachability::Untested,
            // A single address may be routed to its node, as hosting providers do, and the spare then lies in another network.
            (Answer::Silence, None) if view.address.address.is_single() && !has_shared_network => {
                Reachability::Untested
            }
            (Answer::Silence, None) if home_witness.is_some() || is_reached_by_other() => {
                Reachability::SpareCutOff
            }
            (Answer::Silence, None) => Reachability::Undecided,
        })
    }

    /// True if another spare gets more from the address than this one does, and has lost nothing itself.
    pub(crate) fn has_better_answer(&self, record: &InstanceRecord, view: &ClientView) -> bool {
        let mut views = self.client_views(record).filter(|it| it.ip() == view.ip());
        views.any(|it| it.answer > view.answer && it.shares_network() && !it.has_lost(record))
    }

    /// True if the spare that reports this reaches neither the address nor the rest of its network, whoever is at fault. If the address
    /// has a router, no other witness will do: spares that are cut off together reach each other.
    pub(crate) fn is_cut_off(&self, report: &AddressReport) -> bool {
        let is_silent =
            matches!(report.role, AddressRole::Client { answer: Answer::NoCarrier | Answer::Silence, .. });
        let router = || {
            let record = self.instances.get(&report.instance)?;
            record.router(record.instance.addresses.iter().find(|it| it.address.ip == report.address)?)
        };

        is_silent
            && report.surroundings.witness.is_none_or(|witness| router().is_some_and(|it| it != witness))
    }

    /// True if some spare has lost an address of the service, and none gets a better answer there. This needs no report of the instance's node.
    pub(crate) fn have_spares_lost(&self, record: &InstanceRecord) -> bool {
        self.spares_that_have_lost(record).next().is_some()
    }

    /// True if the service answers a spare, and none has lost it.
    pub(crate) fn is_still_served(&self, record: &InstanceRecord) -> bool {
        self.client_views(record).any(|it| it.answer == Answer::Service) && !self.have_spares_lost(record)
    }

    pub(crate) fn spares_that_have_lost<'a>(
        &'a self,
        record: &'a InstanceRecord,
    ) -> impl Iterator<Item = &'a NodeId> {
        let views = self.client_views(record);
        views.filter(|it| it.has_lost(record) && !self.has_better_answer(record, it)).map(|it| it.spare)
    }

    /// What the spare's tests show of the networks of the instance's addresses, whichever services it has asked there.
    pub(crate) fn reachability_from<'a>(
        &'a self,
        spare: &'a NodeRecord,
        instance: &'a Instance,
    ) -> impl Iterator<Item = (ClientView<'a>, Reachability)> {
        let is_plain = |report: &AddressReport| {
            matches!(report.role, AddressRole::Client { answer: Answer::Service, misses_router: false, .. })
        };
        let reports = spare.holder.iter().flat_map(|it| &it.status.addresses);

        reports.filter(move |it| !is_plain(it)).filter_map(move |report| {
            let asked = self.instances.get(&report.instance)?;
            let is_in_network =
                |view: &ClientView| instance.addresses.iter().any(|it| view.address.is_beside(it));

            let view =
                spare.client_views(asked).find(|it| it.ip() == report.address).filter(is_in_network)?;
            Some((view, self.reachability(asked, &view)?))
        })
    }

    /// The addresses of the instance that another machine claims, each with that machine's MAC address.
    pub(crate) fn claimed_addresses(&self, record: &InstanceRecord) -> Vec<(IpAddr, Mac)> {
        let host = self.nodes.get(&record.node).filter(|it| !it.is_down() && !it.has_silent_holder());
        let claim = |report: &AddressReport| match report.role {
            AddressRole::Holder { claimed_by, .. } => Some((report.address, claimed_by?)),
            AddressRole::Client { .. } => None,
        };
        host.into_iter().flat_map(|it| it.address_reports(record)).filter_map(claim).collect()
    }
}

impl Reachability {
    /// Why the spare could not serve the instance's clients, if that follows.
    pub(crate) fn fault_of_spare(self, view: &ClientView) -> Option<String> {
        match self {
            Reachability::SpareCutOff
                if view.answer == Answer::Silence && view.surroundings.witness.is_some() =>
            {
                Some(format!("it no longer reaches {}, which another spare does", view.ip()))
            }
            Reachability::SpareCutOff => Some(format!(
                "it reaches nothing in the network of {} ({})",
                view.address.address,
                view.why()
            )),
            Reachability::SpareMissesRouter(router) => {
                Some(format!("it does not reach {router}, the router of {}", view.address.address))
            }
            Reachability::Served | Reachability::Untested | Reachability::Lost | Reachability::Undecided => {
                None
            }
        }
    }
}
