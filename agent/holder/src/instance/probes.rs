//! Says what the executor is to probe for an instance, and reads what it has found of the file systems.

use super::HeldInstance;
use crate::inspection::{
    DependencyReading, LinkProbe, MountReading, Presence, ProbeReadings, Probes, VolumeProbe,
};
use crate::record::HoldStage;
use crate::round::InstanceRound;
use vocabulary::{Dependency, Millis, Mount, MountPath, Service, ServiceMount};

/// Limits of the interval between probes. Lower: more load on the storage. Higher: a failed file system is noticed later.
const INTERVAL_MIN: Millis = Millis(250);
const INTERVAL_MAX: Millis = Millis::secs(2);

impl<Target: Clone> HeldInstance<Target> {
    /// Everything that the node has or is about to acquire, until it is released. Additions are left out, so that they move nothing.
    pub(crate) fn probes(&self) -> Probes {
        Probes {
            links: self.link_probes(),
            volumes: self.volume_probes(),
            interval: Millis(self.record.fault_limits.error.0 / 2).clamp(INTERVAL_MIN, INTERVAL_MAX),
            after: self.record.lifecycle.awaits_probes_after().unwrap_or_default(),
        }
    }

    fn link_probes(&self) -> Vec<LinkProbe> {
        let record = &self.record;
        let taken = record.addresses.iter().map(|it| (&it.wanted, Some(&it.placed)));
        // A release that cannot end leads to a fence, so the leader must still learn whether the spares have lost the link too.
        let service = if record.stage == HoldStage::Releasing { &record.ordered } else { &record.service };
        let wanted = service.addresses.iter().map(|it| (it, None));

        let mut probes: Vec<LinkProbe> = Vec::new();
        for (address, placed) in taken.chain(wanted) {
            let ip = address.address.ip;
            let is_listed = probes.iter().any(|it| it.address.address.ip == ip);
            if !is_listed && !record.additions.addresses.contains(&ip) {
                let witnesses = record.witnesses.get(&ip).cloned().unwrap_or_default();
                probes.push(LinkProbe { address: address.clone(), placed: placed.cloned(), witnesses });
            }
        }
        probes
    }

    fn volume_probes(&self) -> Vec<VolumeProbe> {
        let record = &self.record;
        let taken = record.volumes.iter().map(|it| (&it.wanted, it.connection.as_ref()));
        let wanted = record.service.mounts.iter().map(|it| (it, None));

        let mut probes: Vec<VolumeProbe> = Vec::new();
        for (wanted, connection) in taken.chain(wanted) {
            let is_listed = probes.iter().any(|it| it.wanted.mount.path == wanted.mount.path);
            if !is_listed && !record.additions.mounts.contains(&wanted.mount.path) {
                let with_file_system = self.probes_file_system(wanted);
                probes.push(VolumeProbe {
                    wanted: wanted.clone(),
                    connection: connection.cloned(),
                    with_file_system,
                });
            }
        }
        probes
    }

    /// A probe that hangs keeps the mount busy in any case, and may be the only one that shows the hang.
    fn probes_file_system(&self, wanted: &ServiceMount) -> bool {
        let hangs = self.dependencies.hangs(&wanted.mount.volume);
        hangs || !self.attempt.unmounting.contains(&wanted.mount.path)
    }

    /// Says how the file system has failed, if it was probed since it was mounted.
    pub(super) fn file_system_failure<'a>(
        &self,
        probed: &'a ProbeReadings,
        path: &MountPath,
    ) -> Option<&'a str> {
        let observation = probed.file_system_failures.get(path).filter(|it| it.at > self.mounted_at)?;
        match &observation.presence {
            Presence::Present(why) => Some(why),
            Presence::Absent | Presence::Unreadable(_) => None,
        }
    }

    /// True if every volume is mounted, and the probes have found both it and its file system working.
    pub(super) fn are_all_mounts_sound(&self, round: &InstanceRound<'_>) -> bool {
        let InstanceRound { inspection, probed, .. } = round;
        self.record.volumes.iter().map(|it| &it.wanted.mount).all(|Mount { volume, path, .. }| {
            let device = probed.dependencies.get(&Dependency::Volume { volume: volume.clone() });
            let failure = probed.file_system_failures.get(path).filter(|it| it.at > self.mounted_at);

            inspection.mount(path) == Ok(Some(&MountReading::Volume))
                && matches!(device, Some((_, DependencyReading::Works)))
                && failure.is_some_and(|it| it.presence == Presence::Absent)
        })
    }
}

/// When the oldest of the current observations of the service's volumes and file systems began.
pub(super) fn storage_probed_at(service: &Service, probed: &ProbeReadings) -> Millis {
    let probed_at = |wanted: &ServiceMount| {
        let volume = probed.dependencies.get(&Dependency::Volume { volume: wanted.mount.volume.clone() });
        let file_system = probed.file_system_failures.get(&wanted.mount.path);
        volume.zip(file_system).map_or(Millis(0), |((at, _), file_system)| file_system.at.min(*at))
    };
    service.mounts.iter().map(probed_at).min().unwrap_or(Millis(u64::MAX))
}
