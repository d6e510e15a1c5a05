//! What the probes of an emulated node find: those of its own instance, and a spare's tests.

use super::{Fault, Machine};
use holder::{DependencyReading, Inspection, Observation, Presence, Probes, VolumeProbe};
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::{
    Dependency, DependencyReport, DependencyResult, DependencyTest, Millis, MountPath, Symptom,
};

const CANNOT_PROBE: &str = "too many open files";

/// The results of the newest probes.
#[derive(Clone, Debug, Default)]
pub(super) struct ProbeResults {
    at: Millis,
    dependencies: BTreeMap<Dependency, (Millis, DependencyReading)>,
    file_systems: BTreeMap<MountPath, Observation<String>>,
    /// The mounts that the probes keep busy.
    pub(super) busy: BTreeSet<MountPath>,
}

impl Machine {
    pub(super) fn probe(&mut self, probes: &Probes, now: Millis, inspection: &mut Inspection) {
        let is_asked_for = self.probed.at <= probes.after;
        if is_asked_for || !self.has(Fault::RareProbes) {
            self.probed.dependencies = self.probe_dependencies(probes, now);
            self.probed.file_systems = self.probe_file_systems(probes, now);
            self.probed.at = now;
        }

        let with_file_system = probes.volumes.iter().filter(|it| it.with_file_system);
        self.probed.busy = with_file_system.map(|it| it.wanted.mount.path.clone()).collect();
        inspection.dependencies.clone_from(&self.probed.dependencies);
        inspection.file_system_failures.clone_from(&self.probed.file_systems);
    }

    fn probe_dependencies(
        &self,
        probes: &Probes,
        now: Millis,
    ) -> BTreeMap<Dependency, (Millis, DependencyReading)> {
        let mut failures = Vec::new();
        for link in &probes.links {
            let address = link.address.address.ip;
            let gateway = self.gateway_of(link).map(|gateway| Dependency::Gateway { address, gateway });
            let neighbour =
                link.witnesses.neighbours.first().map(|it| Dependency::Neighbour { address, neighbour: *it });
            for dependency in gateway.into_iter().chain(neighbour).chain([Dependency::Link { address }]) {
                failures.push((self.failure(&dependency), dependency));
            }
        }
        for VolumeProbe { wanted, connection, .. } in &probes.volumes {
            let Some(connection) = connection else { continue };
            let dependency = Dependency::Volume { volume: wanted.mount.volume.clone() };
            let gone =
                (connection.device != Some(self.device_number)).then_some((Symptom::Error, "no such device"));
            failures.push((gone.or(self.failure(&dependency)), dependency));
        }

        let read = |(failure, dependency): (Option<(Symptom, &str)>, Dependency)| {
            let since = match self.probed.dependencies.get(&dependency) {
                Some((
                    _,
                    DependencyReading::Fails { since, .. } | DependencyReading::WritesHang { since, .. },
                )) => *since,
                Some(_) | None => now,
            };
            let reading = match failure {
                _ if self.has(Fault::FailingProbes) => DependencyReading::Unknown(CANNOT_PROBE.to_owned()),
                Some((symptom, why)) => DependencyReading::Fails { since, symptom, why: why.to_owned() },
                None if dependency.is_storage() && self.has(Fault::WritesHang) => {
                    DependencyReading::WritesHang { since, why: "writes hang".to_owned() }
                }
                None => DependencyReading::Works,
            };
            (dependency, (now, reading))
        };
        failures.into_iter().map(read).collect()
    }

    /// A probe that hangs does not end, so the observation before it stays.
    fn probe_file_systems(&self, probes: &Probes, now: Millis) -> BTreeMap<MountPath, Observation<String>> {
        let observe = |path: &MountPath| {
            if self.has(Fault::VolumeHangs) {
                return self.probed.file_systems.get(path).cloned();
            }
            let presence = match self.aborted.contains(path) {
                true => Presence::Present(format!("the file system at {path} has aborted")),
                false => Presence::Absent,
            };
            Some(Observation { at: now, presence })
        };

        let paths = probes.volumes.iter().filter(|it| it.with_file_system).map(|it| &it.wanted.mount.path);
        let mounted = paths.filter(|it| self.mounts.contains_key(it));
        mounted.filter_map(|path| Some((path.clone(), observe(path)?))).collect()
    }

    fn failure(&self, dependency: &Dependency) -> Option<(Symptom, &'static str)> {
        match dependency {
            Dependency::Link { .. } => {
                self.has(Fault::NoCarrier).then_some((Symptom::Error, "eth0 has no carrier"))
            }
            Dependency::Gateway { gateway: ip, .. } | Dependency::Neighbour { neighbour: ip, .. } => {
                (!self.reaches(*ip)).then_some((Symptom::Silence, "no reply to ARP"))
            }
            Dependency::Portal { .. } | Dependency::Volume { .. } => self.storage_failure(),
        }
    }

    pub(super) fn storage_failure(&self) -> Option<(Symptom, &'static str)> {
        let hang = self.has(Fault::VolumeHangs).then_some((Symptom::Silence, "a read does not end"));
        hang.or(self.has(Fault::VolumeErrors).then_some((Symptom::Error, "Input/output error")))
    }

    /// A spare's results, which take no time.
    pub(crate) fn test(&self, test: &DependencyTest) -> Vec<DependencyReport> {
        let report = |dependency: &Dependency| {
            let result = match self.failure(dependency) {
                _ if self.has(Fault::FailingProbes) => DependencyResult::Unknown(CANNOT_PROBE.to_owned()),
                Some((_, why)) => DependencyResult::Fails(why.to_owned()),
                None if dependency.is_storage() && self.has(Fault::CannotConnect) => {
                    DependencyResult::Fails("no path to the storage".to_owned())
                }
                None => DependencyResult::Works,
            };
            let instance = test.service.instance.clone();
            DependencyReport { token: test.token, instance, dependency: dependency.clone(), result }
        };
        test.dependencies.iter().map(report).collect()
    }
}
