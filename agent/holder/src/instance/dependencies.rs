//! Turns the readings of an instance's links, gateways and volumes into the faults and warnings that it reports.
//!
//! It never says whose fault one is. Only the leader knows that, from the spares.

use super::volumes::VolumeStage;
use crate::history::FaultClock;
use crate::inspection::{DependencyReading, Presence, ProbeReadings, Probes};
use crate::time::has_lasted;
use std::collections::BTreeMap;
use vocabulary::{
    Dependency, DependencyFault, FAULTS_MAX, FaultLimits, INSPECTION_AGE_MAX, Millis, Symptom, VolumeId,
};

#[derive(Clone, Debug, Default)]
pub(super) struct DependencyWatch {
    /// What fails at this moment.
    failing: BTreeMap<Dependency, Failing>,
    /// What has failed lately.
    recent: BTreeMap<Dependency, RecentFault>,
    unreachable: BTreeMap<VolumeId, Unreachable>,
    /// For each thing that cannot be probed, since when and why.
    unknown: BTreeMap<String, (Millis, String)>,
}

#[derive(Clone, Debug)]
struct Failing {
    since: Millis,
    symptom: Symptom,
    why: String,
}

/// The attempts at a volume that have ended with [`ActionError::Unreachable`](crate::ActionError::Unreachable).
#[derive(Clone, Debug)]
struct Unreachable {
    failing: Failing,
    last_at: Millis,
    /// What the last attempt has failed to reach.
    stage: VolumeStage,
}

#[derive(Clone, Debug)]
struct RecentFault {
    clock: FaultClock,
    newest: Failing,
}

impl DependencyWatch {
    /// Returns true if a dependency has stopped failing.
    pub(super) fn observe(&mut self, probes: &Probes, probed: &ProbeReadings, now: Millis) -> bool {
        self.unreachable.retain(|volume, attempts| {
            let dependency = Dependency::Volume { volume: volume.clone() };
            let reading = probed.dependencies.get(&dependency);
            let works = matches!(reading, Some((at, DependencyReading::Works)) if *at > attempts.last_at);
            is_probed(&dependency, probes) && !works
        });

        let mut failing = BTreeMap::new();
        let mut unknown = Vec::new();
        for (dependency, (_, reading)) in probed.dependencies.iter().filter(|(it, _)| is_probed(it, probes)) {
            match reading.clone() {
                DependencyReading::Works => {}
                DependencyReading::Fails { since, symptom, why } => {
                    failing.insert(dependency.clone(), Failing { since, symptom, why });
                }
                DependencyReading::WritesHang { since, why } => {
                    failing.insert(dependency.clone(), Failing { since, symptom: Symptom::WritesHang, why });
                }
                DependencyReading::Unknown(why) => unknown.push((dependency.to_string(), why)),
            }
        }
        for (volume, attempts) in &self.unreachable {
            failing
                .entry(Dependency::Volume { volume: volume.clone() })
                .or_insert_with(|| attempts.failing.clone());
        }
        for (path, observation) in &probed.file_system_failures {
            if let Presence::Unreadable(why) = &observation.presence {
                unknown.push((format!("the file system at {path}"), why.clone()));
            }
        }

        let earlier = std::mem::take(&mut self.unknown);
        for (subject, why) in unknown {
            let first = earlier.get(&subject).cloned().unwrap_or((now, why));
            self.unknown.insert(subject, first);
        }

        let has_recovered = self.failing.keys().any(|it| !failing.contains_key(it));
        self.failing = failing;
        self.recent.retain(|dependency, _| is_probed(dependency, probes));
        has_recovered
    }

    /// Called after each [`Self::observe`].
    pub(super) fn count_failures(&mut self, limits: FaultLimits, now: Millis) {
        for (dependency, failing) in &self.failing {
            let clock = self.recent.remove(dependency).map(|it| it.clock).unwrap_or_default();
            self.recent.insert(dependency.clone(), RecentFault { clock, newest: failing.clone() });
        }

        self.recent.retain(|dependency, RecentFault { clock, newest }| {
            let failing_since = self.failing.get(dependency).map(|it| it.since);
            clock.observe(failing_since, limits.of(dependency, newest.symptom), now);
            !clock.is_clear()
        });
    }

    pub(super) fn note_unreachable(
        &mut self,
        volume: VolumeId,
        stage: VolumeStage,
        error: &str,
        now: Millis,
    ) {
        // The error's next step is left out, because the right one depends on whose fault it is.
        let why = error.split_once("; ").map_or(error, |(cause, _)| cause).to_owned();
        let first = Failing { since: now, symptom: Symptom::Error, why };

        let failing = self.unreachable.remove(&volume).map_or(first, |it| it.failing);
        self.unreachable.insert(volume, Unreachable { failing, last_at: now, stage });
    }

    pub(super) fn note_reached(&mut self, volume: &VolumeId, stage: VolumeStage) {
        self.unreachable.retain(|it, attempts| it != volume || stage < attempts.stage);
    }

    /// True from the first failed or overdue probe.
    pub(super) fn has_failing_volume(&self) -> bool {
        self.failing.keys().any(is_volume)
    }

    pub(super) fn has_confirmed_volume_fault(&self, limits: FaultLimits, now: Millis) -> bool {
        self.reported(limits, now).any(|it| is_volume(&it.dependency) && it.is_confirmed)
    }

    pub(super) fn has_failing_network(&self) -> bool {
        self.failing.keys().any(|it| !it.is_storage())
    }

    /// Since when the volume returns errors.
    pub(super) fn has_errors_since(&self, volume: &VolumeId) -> Option<Millis> {
        let failing = self.failing.get(&Dependency::Volume { volume: volume.clone() })?;
        (failing.symptom == Symptom::Error).then_some(failing.since)
    }

    pub(super) fn hangs(&self, volume: &VolumeId) -> bool {
        let failing = self.failing.get(&Dependency::Volume { volume: volume.clone() });
        failing.is_some_and(|it| it.symptom.is_hang())
    }

    fn reported(&self, limits: FaultLimits, now: Millis) -> impl Iterator<Item = DependencyFault> {
        let reported = self.recent.iter().filter(|(_, it)| it.clock.is_reported());
        reported.map(move |(dependency, RecentFault { clock, newest })| DependencyFault {
            dependency: dependency.clone(),
            symptom: newest.symptom,
            is_confirmed: clock.is_confirmed(limits.of(dependency, newest.symptom), now),
            is_intermittent: clock.is_intermittent(),
            why: newest.why.clone(),
        })
    }

    pub(super) fn faults(&self, limits: FaultLimits, now: Millis) -> Vec<DependencyFault> {
        let mut faults = Vec::from_iter(self.reported(limits, now));

        // A volume stays beside its portal, so that a cut list has both.
        faults.sort_by_key(|it| {
            let volume = match &it.dependency {
                Dependency::Portal { volume } | Dependency::Volume { volume } => Some(volume.clone()),
                Dependency::Link { .. } | Dependency::Gateway { .. } | Dependency::Neighbour { .. } => None,
            };
            (!it.dependency.is_storage(), !it.is_confirmed, volume)
        });
        faults.truncate(FAULTS_MAX);
        faults
    }

    /// The times at which [`Self::faults`] changes if the readings do not.
    pub(super) fn due(&self, limits: FaultLimits, now: Millis) -> impl Iterator<Item = Millis> {
        let recent = self.recent.iter();
        recent.filter_map(move |(dependency, it)| it.clock.due(limits.of(dependency, it.newest.symptom), now))
    }

    pub(super) fn warnings(&self, now: Millis) -> impl Iterator<Item = String> {
        let lasting =
            self.unknown.iter().filter(move |(_, (since, _))| has_lasted(*since, INSPECTION_AGE_MAX, now));
        lasting.map(|(subject, (_, why))| format!("cannot tell whether {subject} works: {why}"))
    }
}

fn is_volume(dependency: &Dependency) -> bool {
    matches!(dependency, Dependency::Volume { .. })
}

/// The executor chooses the gateway of an address that names none.
fn is_probed(dependency: &Dependency, probes: &Probes) -> bool {
    match dependency {
        Dependency::Link { address } | Dependency::Gateway { address, .. } => {
            probes.links.iter().any(|it| it.address.address.ip == *address)
        }
        Dependency::Neighbour { address, neighbour } => {
            let mut links = probes.links.iter().filter(|it| it.address.address.ip == *address);
            links.any(|it| it.witnesses.neighbours.contains(neighbour))
        }
        Dependency::Portal { volume } | Dependency::Volume { volume } => {
            probes.volumes.iter().any(|it| it.wanted.mount.volume == *volume)
        }
    }
}
