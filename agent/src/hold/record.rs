//! Records which of an instance's resources this node has or may have acquired. The record is saved before each step, so that a restarted
//! holder process can resume or undo the step.

use super::instance::lifecycle::Lifecycle;
use super::network::PlacedAddress;
use super::now;
use super::storage::StorageTarget;
use super::system::mounts::VolumeConnection;
use serde::{Deserialize, Serialize};
use vocabulary::{
    Address, BootId, Epoch, Holding, LogIndex, Milestone, Millis, Owners, Service, ServiceAssignment,
    ServiceMount, ServiceState, Supervision, UnitName, VolumeSource,
};

/// The next version of the holder reads this after an upgrade, so a new field needs a default.
#[derive(Serialize, Deserialize)]
pub(super) struct HoldRecord {
    pub(super) boot: BootId,
    pub(super) epoch: Epoch,
    /// The service definition that the leader sent last, without `owners`.
    pub(super) ordered: Service,
    /// The reason why `ordered` was refused, and so differs from `service`.
    pub(super) refusal: Option<String>,
    /// The service that the node reconciles with.
    pub(super) service: Service,
    pub(super) supervision: Option<Supervision>,
    pub(super) stage: HoldStage,
    pub(super) volumes: Vec<TakenVolume>,
    pub(super) addresses: Vec<TakenAddress>,
    /// The service's units, including the health check's unit.
    pub(super) units: Vec<UnitName>,
    pub(super) reached: Option<Milestone>,
    pub(super) lifecycle: Lifecycle,
    /// The state to report while something other than the units is wrong.
    pub(super) trouble: Option<ServiceState>,
    pub(super) owners: Owners,
    /// Warnings that are not specific to a volume.
    pub(super) warnings: Vec<String>,
    /// The newest reservation key of this epoch. Members that are restored from a backup may order an older one.
    #[serde(default)]
    pub(super) reservation_key: LogIndex,
    /// The last attempt at the take-over found another machine on one of the addresses.
    #[serde(default)]
    pub(super) is_address_taken: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum HoldStage {
    /// No service has been accepted, and nothing is acquired.
    Refused,
    /// Some mounts or addresses of `service` are not acquired yet.
    Taking,
    /// All mounts and addresses have been in place; from now on the holder repairs any that go missing.
    Holding,
    Releasing,
    /// The storage refuses this node. The holder gives up everything, and starts again only on an order that a leader confirms after `at`.
    Fenced {
        at: Millis,
    },
}

#[derive(Serialize, Deserialize)]
pub(super) struct TakenVolume {
    pub(super) wanted: ServiceMount,
    pub(super) target: StorageTarget,
    /// `None` until it is connected.
    pub(super) connection: Option<VolumeConnection>,
    pub(super) warnings: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct TakenAddress {
    pub(super) wanted: Address,
    pub(super) placed: PlacedAddress,
    /// The probe found no duplicate, so the address may already have been added.
    pub(super) is_probed: bool,
}

impl HoldRecord {
    pub(super) fn new(boot: BootId, epoch: Epoch, service: &Service) -> HoldRecord {
        HoldRecord {
            boot,
            epoch,
            ordered: without_parts(service),
            refusal: None,
            service: without_parts(service),
            supervision: None,
            stage: HoldStage::Refused,
            volumes: vec![],
            addresses: vec![],
            units: vec![],
            reached: None,
            lifecycle: Lifecycle::new(now()),
            trouble: None,
            owners: Owners::default(),
            warnings: vec![],
            reservation_key: LogIndex::default(),
            is_address_taken: false,
        }
    }

    pub(super) fn is_of(&self, assignment: &ServiceAssignment) -> bool {
        self.epoch == assignment.epoch && self.service.instance == assignment.service.instance
    }

    pub(super) fn reach(&mut self, milestone: Milestone) {
        self.reached = self.reached.max(Some(milestone));
    }

    pub(super) fn state(&self) -> ServiceState {
        let state = self.trouble.clone().unwrap_or_else(|| self.lifecycle.state());
        match (self.stage, state) {
            (HoldStage::Releasing, state @ ServiceState::Stopping { .. }) => state,
            (HoldStage::Releasing, _) => ServiceState::Stopping { trouble: None },
            (HoldStage::Fenced { .. }, _) => {
                let trouble = self.trouble.as_ref().and_then(ServiceState::trouble);
                let reason = self.refusal.as_deref().unwrap_or("this node is fenced");
                ServiceState::Failed { why: format!("{reason}; {}", trouble.unwrap_or("see `hactl status`")) }
            }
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
            unreserved: Default::default(),
            warnings: self
                .warnings
                .iter()
                .chain(self.volumes.iter().flat_map(|it| &it.warnings))
                .cloned()
                .collect(),
            is_address_taken: self.is_address_taken && self.stage == HoldStage::Taking,
            obstacle: None,
            failed_stops: Default::default(),
            wwids: Default::default(),
        }
    }

    /// The indexes of the volumes that must be unmounted: those that are no longer wanted, and those below a mount that is added or
    /// removed.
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

pub(super) fn without_reservation_keys(service: &Service) -> Service {
    let mounts = service.mounts.iter().map(|it| ServiceMount { reservation_key: None, ..it.clone() });
    Service { mounts: mounts.collect(), ..service.clone() }
}

/// Whether two entries describe the same mount. Adding a `wwid` to a volume that has a `url`, or the reverse, is no reason to stop a
/// service, and neither is a new reservation key.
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
