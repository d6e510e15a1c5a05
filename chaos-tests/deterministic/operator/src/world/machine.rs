//! One server as it really is. It knows nothing of the cluster's state.

use super::holder::HolderProcess;
use crate::site::{SiteKind, vlan_of};
use policies::*;
use std::collections::BTreeSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum System {
    Off,
    Booting,
    Up,
    /// It answers nothing, and could write again at any moment.
    Hung,
}

#[derive(Clone, Debug)]
pub(crate) struct Machine {
    pub(crate) system: System,
    /// When `system` last changed.
    pub(crate) since: u64,
    /// Counts its starts, and is its boot id.
    pub(crate) starts: u64,
    /// What it starts whenever it gets power, also after a fence.
    pub(crate) boots: Option<(InstanceId, Epoch)>,
    /// What it has started.
    pub(crate) booted: Option<(InstanceId, Epoch)>,
    /// Without an instance it starts the system of a hot spare.
    pub(crate) is_hot: bool,
    pub(crate) volumes: BTreeSet<VolumeId>,
    pub(crate) vlan: Option<u16>,
    pub(crate) bmc_answers: bool,
    pub(crate) password: Sealed,
    /// It was fenced, and got power without an order.
    pub(crate) started_itself: bool,
    pub(crate) holder: HolderProcess,
    pub(crate) reports_to: Option<LeaderEpoch>,
}

impl Machine {
    pub(crate) fn new(is_hot: bool) -> Machine {
        Machine {
            system: System::Off,
            since: 0,
            starts: 1,
            boots: None,
            booted: None,
            is_hot,
            volumes: BTreeSet::new(),
            vlan: None,
            bmc_answers: true,
            password: Sealed("first".to_owned()),
            started_itself: false,
            holder: HolderProcess::new(BootId(2), 0),
            reports_to: None,
        }
    }

    /// The instance that it runs, or hangs with.
    pub(crate) fn runs(&self) -> Option<&InstanceId> {
        self.holder.runs().or(self.booted.as_ref().map(|(name, _)| name))
    }

    /// True if it runs the instance, would start it, or can reach its volume or network.
    pub(crate) fn has(&self, name: &InstanceId) -> bool {
        self.runs() == Some(name)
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
        self.system == System::Up
            && self.runs() == Some(name)
            && !self.holder.has_stopped_unit()
            && (!site.attaches() || self.has_volume(name) && self.has_network(name))
    }

    pub(crate) fn heartbeat(&self) -> Option<(BootId, Epoch)> {
        let idle = if self.is_hot { Epoch::STANDBY } else { Epoch(0) };
        let epoch = self.holder.epoch().or(self.booted.as_ref().map(|(_, epoch)| *epoch)).unwrap_or(idle);
        (self.system == System::Up).then_some((BootId(self.starts), epoch))
    }

    /// Why its BMC does not work with this description.
    pub(crate) fn bmc_fault(&self, described: &Node) -> Option<FenceFault> {
        let is_right =
            |it: &FenceDevice| matches!(it, FenceDevice::Ipmi { password, .. } if *password == self.password);
        match (self.bmc_answers, described.fencing.iter().any(is_right)) {
            (false, _) => Some(FenceFault::Unreachable),
            (true, false) => Some(FenceFault::Password),
            (true, true) => None,
        }
    }

    pub(crate) fn power(&self) -> Power {
        if self.system == System::Off { Power::Off } else { Power::On }
    }
}
