//! What can be wrong with an emulated node, and which of its instances that reaches.

use super::Machine;
use core::net::IpAddr;
use std::collections::BTreeMap;
use vocabulary::{InstanceId, MountPath, Service, UnitName};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// A spare reports this in advance, and refuses the service.
    LacksUnit,
    RunIsFull,
    CannotConnect,
    DamagedVolume,
    /// The file system check lasts as long as this fault.
    SlowCheck,
    /// No process can be found that keeps the mount busy.
    BusyMount,
    /// A shell has its working directory in the mount. A kill ends this fault.
    ShellInMount,
    /// The units' processes end only by a kill, which ends this fault, and with `SurvivingProcesses` not at all. Their checks fail.
    Deadlock,
    /// Another machine answers the probe.
    AddressTaken,
    /// A start lasts as long as this fault.
    SlowStart,
    /// Running units fail, and so does each start.
    BrokenService,
    /// The stop command fails, and systemd ends the processes.
    FailingStop,
    /// A stop leaves the processes running.
    SurvivingProcesses,
    /// systemd does not answer.
    StalledSystemd,
    /// An inspection of the devices lasts as long as this fault.
    SlowDevices,
    /// No device can be opened.
    UnreadableDevices,
    /// The link of the addresses is down. No address can be added, and no gateway answers.
    NoCarrier,
    /// The link's switch port forwards nothing.
    SilentGateway,
    /// Each read of a volume fails, and so do checks and starts. Whether a file system aborts is up to [`Machine::aborted`].
    VolumeErrors,
    /// Checks fail, and whatever else touches a volume lasts as long as this fault.
    VolumeHangs,
    /// The storage is full: the probes find that writes hang, and that reads do not.
    WritesHang,
    /// No probe of a link, gateway or volume can be made.
    FailingProbes,
    /// Probes are made only when the holder asks for new ones, as if each fault began just after a probe.
    RareProbes,
}

/// The instance that was last admitted with each part.
#[derive(Clone, Debug, Default)]
pub(super) struct PartOwners {
    pub(super) units: BTreeMap<UnitName, InstanceId>,
    pub(super) paths: BTreeMap<MountPath, InstanceId>,
    pub(super) addresses: BTreeMap<IpAddr, InstanceId>,
}

/// Whose parts a question is about. `None` if they are no instance's, so that only the faults of the whole node count.
pub(super) type Owner<'a> = Option<&'a InstanceId>;

impl PartOwners {
    pub(super) fn note(&mut self, service: &Service) {
        let owner = || service.instance.clone();
        self.units.extend(holder::units_and_check(service).map(|it| (it.clone(), owner())));
        self.paths.extend(service.mounts.iter().map(|it| (it.mount.path.clone(), owner())));
        self.addresses.extend(service.addresses.iter().map(|it| (it.address.ip, owner())));
    }
}

/// True unless the two are known to be different instances.
pub(super) fn may_be_same(a: Owner<'_>, b: Owner<'_>) -> bool {
    a.zip(b).is_none_or(|(a, b)| a == b)
}

impl Machine {
    /// True if the whole node has the fault.
    pub(super) fn has(&self, fault: Fault) -> bool {
        self.has_for(None, fault)
    }

    pub(super) fn has_for(&self, owner: Owner<'_>, fault: Fault) -> bool {
        let is_set = |fault: Fault| {
            let is_own = |(instance, it): &(InstanceId, Fault)| *it == fault && Some(instance) == owner;
            self.faults.contains(&fault) || self.instance_faults.iter().any(is_own)
        };

        let has_ended_hang = self.is_io_aborted && is_set(Fault::VolumeHangs);
        match fault {
            Fault::VolumeHangs if has_ended_hang => false,
            Fault::VolumeErrors if has_ended_hang => true,
            _ => is_set(fault),
        }
    }

    pub(super) fn unit_has(&self, unit: &UnitName, fault: Fault) -> bool {
        self.has_for(self.owners.units.get(unit), fault)
    }

    /// True if this fault of the volumes reaches the owner's units.
    pub(super) fn mount_has(&self, owner: Owner<'_>, fault: Fault) -> bool {
        self.has_for(owner, fault)
            && self.mounts.keys().any(|it| may_be_same(owner, self.owners.paths.get(it)))
    }

    /// Returns true if the instance had the fault, by itself or with the whole node.
    pub(super) fn end_fault(&mut self, instance: &InstanceId, fault: Fault) -> bool {
        [self.faults.remove(&fault), self.instance_faults.remove(&(instance.clone(), fault))].contains(&true)
    }
}
