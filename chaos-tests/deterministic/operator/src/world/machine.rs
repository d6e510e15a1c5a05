//! One server with what it runs and can reach, as the devices were told. It knows nothing of the cluster's state.

use super::holder::HolderProcess;
use crate::site::{SiteKind, vlan_of};
use engine_world::{Bmc, Server, System};
use policies::*;
use std::collections::BTreeSet;

#[derive(Clone, Debug)]
pub(crate) struct Machine {
    pub(crate) server: Server,
    /// When its system last changed.
    pub(crate) since: u64,
    /// What it starts whenever it gets power, also after a fence.
    pub(crate) boots: Option<(InstanceId, Epoch)>,
    /// What it has started.
    pub(crate) booted: Option<(InstanceId, Epoch)>,
    /// Without an instance it starts the system of a hot spare.
    pub(crate) is_hot: bool,
    pub(crate) volumes: BTreeSet<VolumeId>,
    pub(crate) vlan: Option<u16>,
    /// It was fenced, and got power without an order.
    pub(crate) started_itself: bool,
    pub(crate) holder: HolderProcess,
    pub(crate) reports_to: Option<LeaderEpoch>,
}

impl Machine {
    pub(crate) fn new(number: usize, is_hot: bool) -> Machine {
        let bmc = Bmc::new(Some(Sealed("first".to_owned())));
        Machine {
            server: Server::new(System::Off, bmc),
            since: 0,
            boots: None,
            booted: None,
            is_hot,
            volumes: BTreeSet::new(),
            vlan: None,
            started_itself: false,
            holder: HolderProcess::new(number, BootId(2), 0),
            reports_to: None,
        }
    }

    /// The instances that it runs, or hangs with.
    pub(crate) fn instances(&self) -> impl Iterator<Item = &InstanceId> {
        self.holder.mounted().chain(self.booted.as_ref().map(|(name, _)| name))
    }

    pub(crate) fn runs(&self, name: &InstanceId) -> bool {
        self.instances().any(|it| it == name)
    }

    pub(crate) fn runs_any(&self) -> bool {
        self.instances().next().is_some()
    }

    pub(crate) fn served(&self, site: SiteKind) -> Vec<InstanceId> {
        self.instances().filter(|it| self.serves(it, site)).cloned().collect()
    }

    /// True if it runs the instance, would start it, or can reach its volume or network.
    pub(crate) fn has(&self, name: &InstanceId) -> bool {
        self.runs(name)
            || self.boots.as_ref().is_some_and(|(it, _)| it == name)
            || self.has_volume(name)
            || self.has_network(name)
    }

    pub(crate) fn has_volume(&self, name: &InstanceId) -> bool {
        self.volumes.iter().any(|it| it.as_str() == name.as_str())
    }

    pub(crate) fn has_network(&self, name: &InstanceId) -> bool {
        self.vlan == Some(vlan_of(name.as_str()))
    }

    /// What a client sees.
    pub(crate) fn serves(&self, name: &InstanceId, site: SiteKind) -> bool {
        self.server.system == System::Up
            && self.runs(name)
            && !self.holder.has_stopped_unit(name)
            && (!site.guards_volumes() || self.has_volume(name))
            && (!site.attaches() || self.has_network(name))
    }

    pub(crate) fn heartbeat(&self) -> Option<(BootId, Epoch)> {
        let idle = if self.is_hot { Epoch::STANDBY } else { Epoch(0) };
        let epoch = self.holder.epoch().or(self.booted.as_ref().map(|(_, epoch)| *epoch)).unwrap_or(idle);
        (self.server.system == System::Up).then_some((BootId(self.server.starts), epoch))
    }
}
