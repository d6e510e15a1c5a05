//! Records which of an instance's resources this node has or may have acquired. The record is saved before each step, so that a restarted
//! holder process can resume or undo the step.

mod additions;
mod node;

pub(crate) use additions::Additions;
pub use node::NodeRecord;

use crate::inspection::Device;
use crate::lifecycle::{Lifecycle, read_any_release};
use crate::strays::Part;
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::{
    Address, BootId, Epoch, FaultLimits, Holding, LogIndex, Mac, Milestone, Millis, MountPath, Owners,
    Service, ServiceAssignment, ServiceChecks, ServiceMount, ServiceState, SignedAssignment, Supervision,
    UnitName, UsedElsewhere, VolumeId, VolumeSource, Witnesses, Wwid,
};

/// The next version of the holder reads this after an upgrade, so a new field needs a default.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HoldRecord<Target> {
    pub(crate) boot: BootId,
    pub(crate) epoch: Epoch,
    /// The service definition that the leader sent last, without `owners`.
    pub(crate) ordered: Service,
    /// The reason why `ordered` was refused, and so differs from `service`.
    pub(crate) refusal: Option<String>,
    /// The service that the node reconciles with.
    pub(crate) service: Service,
    pub(crate) supervision: Option<Supervision>,
    pub(crate) stage: HoldStage,
    pub(crate) volumes: Vec<TakenVolume<Target>>,
    pub(crate) addresses: Vec<TakenAddress>,
    /// The service's units, including those of its checks.
    pub(crate) units: Vec<UnitName>,
    pub(crate) reached: Option<Milestone>,
    #[serde(deserialize_with = "read_any_release")]
    pub(crate) lifecycle: Lifecycle,
    /// The state to report while something other than the units is wrong.
    pub(crate) trouble: Option<ServiceState>,
    pub(crate) owners: Owners,
    /// Warnings that are not specific to a volume.
    pub(crate) warnings: Vec<String>,
    /// The newest reservation key of this epoch. Members that are restored from a backup may order an older one.
    #[serde(default)]
    pub(crate) reservation_key: LogIndex,
    /// The last attempt at the take-over found another machine on one of the addresses.
    #[serde(default)]
    pub(crate) is_address_taken: bool,
    /// `trouble` is an [`Obstacle::InUse`](vocabulary::Obstacle::InUse). A restart must not hide that: it keeps the node's power on.
    #[serde(default)]
    pub(crate) is_part_in_use: bool,
    /// As in [`ServiceAssignment::claims`].
    #[serde(default)]
    pub(crate) claims: Option<BTreeMap<VolumeId, Wwid>>,
    /// As in the newest order that has said so.
    #[serde(default)]
    pub(crate) used_elsewhere: UsedElsewhere,
    /// For each unit whose last stop has failed, that unit or the member that failed. systemd forgets this in a reload.
    #[serde(default)]
    pub(crate) failed_stops: BTreeMap<UnitName, UnitName>,
    /// The units of `failed_stops` that a later start has taken out of the state `failed`, and that have not become active.
    #[serde(default)]
    pub(crate) erased_stops: BTreeSet<UnitName>,
    #[serde(default)]
    pub(crate) additions: Additions,
    #[serde(default)]
    pub(crate) fault_limits: FaultLimits,
    /// As in [`ServiceAssignment::witnesses`].
    #[serde(default)]
    pub(crate) witnesses: BTreeMap<IpAddr, Witnesses>,
    /// As in [`ServiceAssignment::former_macs`].
    #[serde(default)]
    pub(crate) former_macs: BTreeSet<Mac>,
    /// The token of the newest restart that has begun, or 0. The first order sets it: a restart from before this record needs no doing.
    #[serde(default)]
    pub(crate) restarted: Option<LogIndex>,
    /// As in [`ServiceAssignment::signed`].
    #[serde(default)]
    pub(crate) signed: Option<SignedAssignment>,
    /// As in [`ServiceAssignment::has_tenant`].
    #[serde(default)]
    pub(crate) has_tenant: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum HoldStage {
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

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TakenVolume<Target> {
    pub(crate) wanted: ServiceMount,
    pub(crate) target: Target,
    /// `None` until it is connected.
    pub(crate) connection: Option<VolumeConnection>,
    /// What the holder reports. It follows later readings, while the one in `connection` stays as it was found.
    #[serde(default)]
    pub(crate) wwid: Option<Wwid>,
    pub(crate) warnings: Vec<String>,
}

/// What to mount.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountSource {
    /// A device, or `HOST:/PATH`.
    pub what: String,
    pub is_block: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeConnection {
    pub source: MountSource,
    /// The number of a block device. It identifies the mount even after the device has gone.
    pub device: Option<u64>,
    /// Unlike a mount, a link does not keep the kernel from giving the device's name and number to another disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wwid: Option<Wwid>,
}

/// An address with the interface of this node that carries it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacedAddress {
    pub address: Address,
    /// The interface's name. If the address has a `vlan`, this is the VLAN interface, which may not exist yet.
    pub interface: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TakenAddress {
    pub(crate) wanted: Address,
    pub(crate) placed: PlacedAddress,
    /// The probe has found no other machine with the address.
    pub(crate) is_probed: bool,
}

impl<Target> HoldRecord<Target> {
    pub(crate) fn new(boot: BootId, epoch: Epoch, service: &Service) -> Self {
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
            lifecycle: Lifecycle::default(),
            trouble: None,
            owners: Owners::default(),
            warnings: vec![],
            reservation_key: LogIndex::default(),
            is_address_taken: false,
            is_part_in_use: false,
            claims: None,
            used_elsewhere: UsedElsewhere::default(),
            failed_stops: BTreeMap::new(),
            erased_stops: BTreeSet::new(),
            additions: Additions::default(),
            fault_limits: FaultLimits::default(),
            witnesses: BTreeMap::new(),
            former_macs: BTreeSet::new(),
            restarted: None,
            signed: None,
            has_tenant: false,
        }
    }

    /// The boot in which the record was written. It says nothing about a later one.
    pub fn boot(&self) -> BootId {
        self.boot
    }

    /// The service that the node reconciles with. It has no parts during a release.
    pub fn service(&self) -> &Service {
        &self.service
    }

    /// Every part that the node has or is about to acquire, also during a change or a release. The units include those of the checks.
    pub fn footprint(&self) -> Service {
        let units = BTreeSet::from_iter(self.all_units());
        Service {
            mounts: self.mounts().cloned().collect(),
            addresses: self.all_addresses().cloned().collect(),
            units: units.into_iter().cloned().collect(),
            ..without_parts(&self.service)
        }
    }

    pub(crate) fn has_part(&self, part: &Part) -> bool {
        match part {
            Part::Unit(unit) => self.all_units().any(|it| it == unit),
            Part::MountPoint(path) => self.mounts().any(|it| it.mount.path == *path),
            Part::Device(device) => self.mounts().any(|it| it.volume() == device.volume),
            Part::Address(ip) => self.all_addresses().any(|it| it.address.ip == *ip),
        }
    }

    fn all_units(&self) -> impl Iterator<Item = &UnitName> {
        self.units.iter().chain(self.failed_stops.keys())
    }

    /// True while the node takes or holds the service.
    pub(crate) fn is_kept(&self) -> bool {
        matches!(self.stage, HoldStage::Taking | HoldStage::Holding)
    }

    pub fn has_tenant(&self) -> bool {
        self.has_tenant
    }

    /// Where the volumes are that the node may have connected.
    pub fn targets(&self) -> impl Iterator<Item = &Target> {
        self.volumes.iter().map(|it| &it.target)
    }

    /// The addresses that the node may have added.
    pub fn placed_addresses(&self) -> impl Iterator<Item = &PlacedAddress> {
        self.addresses.iter().map(|it| &it.placed)
    }

    /// True if the last stop of the unit, or of one of its members, has failed.
    pub fn has_failed_stop(&self, unit: &UnitName) -> bool {
        self.failed_stops.contains_key(unit)
    }

    /// The epoch, from when the units may start until they are stopped.
    pub fn running_epoch(&self) -> Option<Epoch> {
        let has_stopped = self.stage == HoldStage::Releasing && self.units.is_empty();
        (self.has_run() && !has_stopped).then_some(self.epoch)
    }

    pub(crate) fn is_of(&self, assignment: &ServiceAssignment) -> bool {
        self.epoch == assignment.epoch && self.service.instance == assignment.service.instance
    }

    /// Takes those parts of an assignment that need no admission.
    pub(crate) fn follow_settings(&mut self, assignment: &ServiceAssignment) {
        self.supervision = assignment.supervision;
        self.claims.clone_from(&assignment.claims);
        self.fault_limits = assignment.fault_limits;
        self.witnesses.clone_from(&assignment.witnesses);
        self.former_macs.clone_from(&assignment.former_macs);
        self.signed.clone_from(&assignment.signed);
        self.has_tenant = assignment.has_tenant;
    }

    pub(crate) fn reach(&mut self, milestone: Milestone) {
        self.reached = self.reached.max(Some(milestone));
    }

    /// True once the mounts and addresses have all been in place.
    pub(crate) fn has_run(&self) -> bool {
        self.reached >= Some(Milestone::AddressesAdded)
    }

    /// The units that start before the addresses, for as long as a take-over has not added those.
    pub(crate) fn early_units(&self) -> Option<&[UnitName]> {
        let last = self.service.addresses_after.as_ref().filter(|_| !self.has_run())?;
        self.service.units.get(..=self.service.units.iter().position(|it| it == last)?)
    }

    pub(crate) fn has_nothing(&self) -> bool {
        self.volumes.is_empty() && self.addresses.is_empty() && self.units.is_empty()
    }

    pub(crate) fn volume(&self, wanted: &ServiceMount) -> Option<&TakenVolume<Target>> {
        self.volumes.iter().find(|it| is_same_mount(&it.wanted, wanted))
    }

    pub(crate) fn volume_at(&mut self, path: &MountPath) -> Option<&mut TakenVolume<Target>> {
        self.volumes.iter_mut().find(|it| it.path() == path)
    }

    /// The mounts that the node has or is about to acquire.
    pub(crate) fn mounts(&self) -> impl Iterator<Item = &ServiceMount> {
        self.service.mounts.iter().chain(self.volumes.iter().map(|it| &it.wanted))
    }

    /// The addresses that the node has or is about to acquire.
    pub(crate) fn all_addresses(&self) -> impl Iterator<Item = &Address> {
        self.service.addresses.iter().chain(self.addresses.iter().map(|it| &it.wanted))
    }

    /// Why the node refuses the further mounts or addresses of a service that runs.
    pub(crate) fn refused_addition(&self) -> Option<&str> {
        let refusal = self.refusal.as_deref()?;
        let only_adds = self.is_extended_by(&self.ordered);
        only_adds.then_some(refusal)
    }

    /// Why the service is not the ordered one, if it lacks more than mounts and addresses that it can run without.
    fn incompleteness(&self) -> Option<String> {
        let is_service_refused = self.refusal.is_some() && self.refused_addition().is_none();
        if is_service_refused {
            return self.refusal.clone();
        }
        self.additions.units.first().map(|it| format!("{it} waits for the new mounts and addresses"))
    }

    fn state(&self) -> ServiceState {
        let state = self.trouble.clone().unwrap_or_else(|| self.lifecycle.state());
        match (self.stage, state) {
            (HoldStage::Releasing, state @ ServiceState::Stopping { .. }) => state,
            (HoldStage::Releasing, _) => ServiceState::Stopping { trouble: None },
            (HoldStage::Fenced { .. }, _) => {
                let trouble = self.trouble.as_ref().and_then(ServiceState::trouble);
                let reason = self.refusal.as_deref().unwrap_or("this node is fenced");
                ServiceState::Failed { why: format!("{reason}; {}", trouble.unwrap_or("see `hactl status`")) }
            }
            (_, ServiceState::Restarting { why }) if self.lifecycle.has_no_restart_left() => {
                ServiceState::Failed { why }
            }
            (_, ServiceState::Running) if self.early_units().is_some() => {
                ServiceState::Starting { trouble: None }
            }
            (_, state @ (ServiceState::Running | ServiceState::Starting { .. })) => {
                self.incompleteness().map_or(state, |why| ServiceState::Starting { trouble: Some(why) })
            }
            (_, state) => state,
        }
    }

    pub(crate) fn holding(&self) -> Holding {
        let volume_warnings = self.volumes.iter().flat_map(|it| &it.warnings);
        let wwid = |it: &TakenVolume<Target>| Some((it.wanted.mount.volume.clone(), it.wwid.clone()?));
        Holding {
            volumes: self.mounts().map(ServiceMount::volume).collect(),
            addresses: self.all_addresses().map(|it| it.address.ip).collect(),
            reached: self.reached,
            owners: self.owners.clone(),
            warnings: self.warnings.iter().chain(volume_warnings).cloned().collect(),
            is_address_taken: self.is_address_taken && self.stage == HoldStage::Taking,
            failed_stops: self.failed_stops.values().cloned().collect(),
            wwids: self.volumes.iter().filter_map(wwid).collect(),
            restarted: self.restarted.filter(|it| *it > LogIndex::default()),
            ..Holding::new(self.service.instance.clone(), self.epoch, self.state())
        }
    }

    /// The path of a volume that the service now wants mounted at another, and that new mount.
    pub(crate) fn corrected_path(&self) -> Option<(MountPath, ServiceMount)> {
        let is_plain = |it: &&ServiceMount| !it.mount.path.is_link() && it.mount.lv.is_none();
        let is_wanted = |taken: &ServiceMount| self.service.mounts.iter().any(|it| is_same_mount(it, taken));
        let is_new = |wanted: &ServiceMount| self.volumes.iter().all(|it| *it.path() != wanted.mount.path);

        let mut going = self.volumes.iter().map(|it| &it.wanted).filter(is_plain).filter(|it| !is_wanted(it));
        going.find_map(|old| {
            let mut coming = self.service.mounts.iter().filter(is_plain).filter(|it| is_new(it));
            let new = coming.find(|it| Device::of(it) == Device::of(old) && it.source == old.source)?;
            Some((old.mount.path.clone(), new.clone()))
        })
    }

    /// The volumes that must be unmounted: those that are no longer wanted, and those below a mount that is added or removed.
    pub(crate) fn surplus_volumes(&self) -> Vec<&TakenVolume<Target>> {
        let wanted = &self.service.mounts;
        let is_wanted = |taken: &ServiceMount| wanted.iter().any(|it| is_same_mount(it, taken));
        let going = self.volumes.iter().map(|it| &it.wanted).filter(|it| !is_wanted(it));
        let coming = wanted.iter().filter(|it| self.volume(it).is_none());

        // Any logical volume may lie on a linked volume that goes.
        let loses_link = going.clone().any(|it| it.mount.path.is_link());
        let logical =
            self.volumes.iter().map(|it| &it.wanted).filter(|it| loses_link && it.mount.lv.is_some());

        let changed = Vec::from_iter(going.chain(coming).chain(logical).map(|it| &it.mount.path));
        self.volumes.iter().filter(|it| changed.iter().any(|path| it.path().is_within(path))).collect()
    }
}

impl<Target> TakenVolume<Target> {
    pub(crate) fn path(&self) -> &MountPath {
        &self.wanted.mount.path
    }
}

/// The service's units, and the units of its checks.
pub fn units_and_check(service: &Service) -> impl Iterator<Item = &UnitName> {
    service.units.iter().chain(service.checks.iter().filter_map(|(_, check)| check.unit()))
}

pub(crate) fn without_parts(service: &Service) -> Service {
    Service {
        instance: service.instance.clone(),
        mounts: vec![],
        addresses: vec![],
        units: vec![],
        // A release undoes the start in reverse.
        addresses_after: service.addresses_after.clone(),
        checks: ServiceChecks::default(),
        owners: Owners::default(),
        has_tenant: false,
        client_test: None,
    }
}

pub(crate) fn without_reservation_keys(service: &Service) -> Service {
    let mounts = service.mounts.iter().map(|it| ServiceMount { reservation_key: None, ..it.clone() });
    Service { mounts: mounts.collect(), ..service.clone() }
}

/// Whether two entries describe the same mount. Adding a `wwid` to a volume that has a `url`, or the reverse, is no reason to stop a
/// service, and neither is a new reservation key.
fn is_same_mount(a: &ServiceMount, b: &ServiceMount) -> bool {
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
