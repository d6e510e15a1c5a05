//! What the probes of an emulated node find: those of its own instances, and a spare's tests.

use super::faults::Owner;
use super::{Fault, Machine};
use holder::{DependencyReading, Observation, Presence, ProbeReadings, Probes, VolumeProbe};
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::{
    Dependency, DependencyReport, DependencyResult, DependencyTest, InstanceId, Millis, MountPath, Symptom,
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
    pub(super) fn probe(&mut self, instance: &InstanceId, probes: &Probes, now: Millis) -> ProbeReadings {
        let owner = Some(instance);
        let mut probed = self.probed.remove(instance).unwrap_or_default();

        let is_asked_for = probed.at <= probes.after;
        if is_asked_for || !self.has_for(owner, Fault::RareProbes) {
            probed.dependencies = self.probe_dependencies(owner, probes, &probed, now);
            probed.file_systems = self.probe_file_systems(owner, probes, &probed, now);
            probed.at = now;
        }

        let with_file_system = probes.volumes.iter().filter(|it| it.with_file_system);
        probed.busy = with_file_system.map(|it| it.wanted.mount.path.clone()).collect();

        let held = probes
            .links
            .iter()
            .filter_map(|it| Some((it.address.address.ip, self.read_held(owner, it, now)?)));
        let readings = ProbeReadings {
            dependencies: probed.dependencies.clone(),
            file_system_failures: probed.file_systems.clone(),
            held: held.collect(),
        };
        self.probed.insert(instance.clone(), probed);
        readings
    }

    fn probe_dependencies(
        &self,
        owner: Owner<'_>,
        probes: &Probes,
        earlier: &ProbeResults,
        now: Millis,
    ) -> BTreeMap<Dependency, (Millis, DependencyReading)> {
        let mut failures = Vec::new();
        for link in &probes.links {
            let address = link.address.address.ip;
            let gateway = self.gateway_of(link).map(|gateway| Dependency::Gateway { address, gateway });
            let neighbour =
                link.witnesses.neighbours.first().map(|it| Dependency::Neighbour { address, neighbour: *it });
            for dependency in gateway.into_iter().chain(neighbour).chain([Dependency::Link { address }]) {
                failures.push((self.failure(owner, &dependency), dependency));
            }
        }
        for VolumeProbe { wanted, connection, .. } in &probes.volumes {
            let Some(connection) = connection else { continue };
            let dependency = Dependency::Volume { volume: wanted.mount.volume.clone() };
            let gone =
                (connection.device != Some(self.device_number)).then_some((Symptom::Error, "no such device"));
            failures.push((gone.or(self.failure(owner, &dependency)), dependency));
        }

        let read = |(failure, dependency): (Option<(Symptom, &str)>, Dependency)| {
            let since = match earlier.dependencies.get(&dependency) {
                Some((
                    _,
                    DependencyReading::Fails { since, .. } | DependencyReading::WritesHang { since, .. },
                )) => *since,
                Some(_) | None => now,
            };
            let reading = match failure {
                _ if self.has_for(owner, Fault::FailingProbes) => {
                    DependencyReading::Unknown(CANNOT_PROBE.to_owned())
                }
                Some((symptom, why)) => DependencyReading::Fails { since, symptom, why: why.to_owned() },
                None if dependency.is_storage() && self.has_for(owner, Fault::WritesHang) => {
                    DependencyReading::WritesHang { since, why: "writes hang".to_owned() }
                }
                None => DependencyReading::Works,
            };
            (dependency, (now, reading))
        };
        failures.into_iter().map(read).collect()
    }

    /// A probe that hangs does not end, so the observation before it stays.
    fn probe_file_systems(
        &self,
        owner: Owner<'_>,
        probes: &Probes,
        earlier: &ProbeResults,
        now: Millis,
    ) -> BTreeMap<MountPath, Observation<String>> {
        let observe = |path: &MountPath| {
            if self.has_for(owner, Fault::VolumeHangs) {
                return earlier.file_systems.get(path).cloned();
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

    fn failure(&self, owner: Owner<'_>, dependency: &Dependency) -> Option<(Symptom, &'static str)> {
        match dependency {
            Dependency::Link { .. } => {
                self.has_for(owner, Fault::NoCarrier).then_some((Symptom::Error, "eth0 has no carrier"))
            }
            Dependency::Gateway { gateway: ip, .. } | Dependency::Neighbour { neighbour: ip, .. } => {
                (!self.reaches_for(owner, *ip)).then_some((Symptom::Silence, "no reply to ARP"))
            }
            Dependency::Portal { .. } | Dependency::Volume { .. } => self.storage_failure(owner),
        }
    }

    pub(super) fn storage_failure(&self, owner: Owner<'_>) -> Option<(Symptom, &'static str)> {
        let hang =
            self.has_for(owner, Fault::VolumeHangs).then_some((Symptom::Silence, "a read does not end"));
        hang.or(self.has_for(owner, Fault::VolumeErrors).then_some((Symptom::Error, "Input/output error")))
    }

    /// A spare's results, which take no time.
    pub(crate) fn test(&self, test: &DependencyTest) -> Vec<DependencyReport> {
        let owner = Some(&test.service.instance);
        let report = |dependency: &Dependency| {
            let result = match self.failure(owner, dependency) {
                _ if self.has_for(owner, Fault::FailingProbes) => {
                    DependencyResult::Unknown(CANNOT_PROBE.to_owned())
                }
                Some((_, why)) => DependencyResult::Fails(why.to_owned()),
                None if dependency.is_storage() && self.has_for(owner, Fault::CannotConnect) => {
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
