//! What the node has, or may have, of an instance. It is saved before each step, so that a restarted holder can go on or undo it.

use super::lifecycle::Lifecycle;
use super::network::Placed;
use super::now;
use super::storage::{Source, Target};
use serde::{Deserialize, Serialize};
use vocabulary::{
    Address, Assignment, BootId, Epoch, Holding, Milestone, Owners, Service, ServiceMount, ServiceState,
    Supervision, UnitName, VolumeSource,
};

/// The next version of the holder reads this after an upgrade, so a new field needs a default.
#[derive(Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) boot: BootId,
    pub(super) epoch: Epoch,
    /// The newest description, without `owners`.
    pub(super) ordered: Service,
    /// Why `service` is not `ordered`.
    pub(super) refusal: Option<String>,
    /// What the node is to have.
    pub(super) service: Service,
    pub(super) supervision: Option<Supervision>,
    pub(super) stage: Stage,
    pub(super) volumes: Vec<TakenVolume>,
    pub(super) addresses: Vec<TakenAddress>,
    /// With the check's unit.
    pub(super) units: Vec<UnitName>,
    pub(super) reached: Option<Milestone>,
    pub(super) lifecycle: Lifecycle,
    /// The state while something other than the units is wrong.
    pub(super) trouble: Option<ServiceState>,
    pub(super) owners: Owners,
    /// Those that concern no single volume.
    pub(super) warnings: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stage {
    /// No description has been accepted, and nothing is taken.
    Refused,
    /// Mounts or addresses of `service` are still to be taken.
    Taking,
    /// All were in place once; from now on they are repaired.
    Holding,
    Releasing,
}

#[derive(Serialize, Deserialize)]
pub(super) struct TakenVolume {
    pub(super) wanted: ServiceMount,
    pub(super) target: Target,
    /// `None` until it is connected.
    pub(super) connection: Option<Connection>,
    pub(super) warnings: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Connection {
    pub(super) source: Source,
    /// The number of a block device. It identifies the mount even after the device has gone.
    pub(super) device: Option<u64>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct TakenAddress {
    pub(super) wanted: Address,
    pub(super) placed: Placed,
    /// No other machine had it, and it may have been added.
    pub(super) is_probed: bool,
}

impl Record {
    pub(super) fn new(boot: BootId, epoch: Epoch, service: &Service) -> Record {
        Record {
            boot,
            epoch,
            ordered: without_parts(service),
            refusal: None,
            service: without_parts(service),
            supervision: None,
            stage: Stage::Refused,
            volumes: vec![],
            addresses: vec![],
            units: vec![],
            reached: None,
            lifecycle: Lifecycle::new(now()),
            trouble: None,
            owners: Owners::default(),
            warnings: vec![],
        }
    }

    pub(super) fn is_of(&self, assignment: &Assignment) -> bool {
        self.epoch == assignment.epoch && self.service.instance == assignment.service.instance
    }

    pub(super) fn reach(&mut self, milestone: Milestone) {
        self.reached = self.reached.max(Some(milestone));
    }

    pub(super) fn state(&self) -> ServiceState {
        let state = self.trouble.clone().unwrap_or_else(|| self.lifecycle.state());
        match (self.stage, state) {
            (Stage::Releasing, state @ ServiceState::Stopping { .. }) => state,
            (Stage::Releasing, _) => ServiceState::Stopping { trouble: None },
            (_, ServiceState::Running | ServiceState::Starting { .. }) if self.refusal.is_some() => {
                ServiceState::Starting { trouble: self.refusal.clone() }
            }
            (_, state) => state,
        }
    }

    pub(super) fn holding(&self) -> Holding {
        let mounts = self.service.mounts.iter().chain(self.volumes.iter().map(|it| &it.wanted));
        let addresses = self.service.addresses.iter().chain(self.addresses.iter().map(|it| &it.wanted));
        Holding {
            instance: self.service.instance.clone(),
            epoch: self.epoch,
            volumes: mounts.map(ServiceMount::volume).collect(),
            addresses: addresses.map(|it| it.address.ip).collect(),
            reached: self.reached,
            state: self.state(),
            owners: self.owners.clone(),
            warnings: self
                .warnings
                .iter()
                .chain(self.volumes.iter().flat_map(|it| &it.warnings))
                .cloned()
                .collect(),
        }
    }

    /// The positions of the volumes that must be unmounted: those that are no longer wanted, and those below a mount that
    /// comes or goes.
    pub(super) fn surplus_volumes(&self) -> Vec<usize> {
        let (taken, wanted) =
            (Vec::from_iter(self.volumes.iter().map(|it| &it.wanted)), &self.service.mounts);
        let going = taken.iter().copied().filter(|it| !wanted.iter().any(|other| is_same_mount(it, other)));
        let coming = wanted.iter().filter(|it| !taken.iter().any(|other| is_same_mount(it, other)));
        let changed = Vec::from_iter(going.chain(coming).map(|it| it.mount.path.clone()));
        let surplus = taken
            .iter()
            .enumerate()
            .filter(|(_, it)| changed.iter().any(|path| it.mount.path.is_within(path)));
        surplus.map(|(at, _)| at).collect()
    }
}

pub(super) fn without_parts(service: &Service) -> Service {
    Service {
        instance: service.instance.clone(),
        mounts: vec![],
        addresses: vec![],
        units: vec![],
        check: None,
        owners: Owners::default(),
    }
}

/// Adding a `wwid` to a volume that has a `url`, or the reverse, is no reason to stop a service.
pub(super) fn is_same_mount(a: &ServiceMount, b: &ServiceMount) -> bool {
    let is_same_source = match (&a.source, &b.source) {
        (VolumeSource::Shared(a), VolumeSource::Shared(b)) => {
            let urls = a.url.as_ref().zip(b.url.as_ref()).map(|(a, b)| a == b);
            let wwids = a.wwid.as_ref().zip(b.wwid.as_ref()).map(|(a, b)| a.canonical() == b.canonical());
            urls.or(wwids).is_some() && urls.into_iter().chain(wwids).all(|is_equal| is_equal)
        }
        (a, b) => a == b,
    };
    a.mount == b.mount && a.provider == b.provider && is_same_source
}
