//! A node's DRBD replica as its holder reads it. The script sets its state; it is primary while the holder has its instance, unless DRBD refuses that.

use policies::*;
use std::collections::BTreeMap;

/// The generation that both replicas begin with.
const SHARED: u64 = 2;

const IN_SYNC: Replica = Replica {
    is_primary: false,
    is_suspended: false,
    disk: ReplicaDisk::UpToDate,
    link: ReplicaLink::Connected { peer: ReplicaDisk::UpToDate, percent: None },
    generation: Some(DataGeneration { current: SHARED, base: None, history: [0; 2] }),
    fault: None,
    symptom: None,
};

#[derive(Default)]
pub(super) struct EmulatedReplica {
    pub(super) watches: Vec<ReplicaWatch>,
    /// By resource. One that is missing is in sync.
    states: BTreeMap<String, Replica>,
}

impl EmulatedReplica {
    pub(super) fn script(&mut self, resource: &str, words: &[&str]) -> Result<(), String> {
        let disconnected = Replica { link: ReplicaLink::Connecting, ..IN_SYNC };
        let symptom = Some(ReplicaSymptom::DiskFailed);
        let failed = Replica { disk: ReplicaDisk::Diskless, generation: None, symptom, ..IN_SYNC };
        let resynchronizing = |peer| ReplicaLink::Connected { peer, percent: Some(40) };

        let state = match words {
            ["in", "sync"] => IN_SYNC,
            ["disconnected"] => disconnected,
            ["suspended"] => Replica { is_suspended: true, ..disconnected },
            ["suspended", "in", "sync"] => Replica { is_suspended: true, ..IN_SYNC },
            ["alone", "in", "generation", current] => {
                let current = current.parse().map_err(|_| *current)?;
                Replica {
                    generation: Some(DataGeneration { current, base: Some(SHARED), history: [0; 2] }),
                    ..disconnected
                }
            }
            ["forced"] => Replica {
                generation: Some(DataGeneration { current: 8, base: Some(6), history: [0; 2] }),
                ..disconnected
            },
            ["consistent"] => Replica { disk: ReplicaDisk::Consistent, ..disconnected },
            ["diskless"] => Replica { disk: ReplicaDisk::Diskless, generation: None, ..IN_SYNC },
            ["diskless", "and", "disconnected"] => {
                Replica { disk: ReplicaDisk::Diskless, generation: None, ..disconnected }
            }
            ["waiting", "for", "its", "disk"] => {
                Replica { symptom: Some(ReplicaSymptom::DiskHangs), ..IN_SYNC }
            }
            ["waiting", "for", "its", "peer"] => {
                Replica { symptom: Some(ReplicaSymptom::PeerHangs), ..IN_SYNC }
            }
            ["alone", "and", "waiting", "for", "its", "disk"] => {
                Replica { symptom: Some(ReplicaSymptom::DiskHangs), ..disconnected }
            }
            ["left", "without", "a", "disk"] => failed,
            ["left", "without", "disk", "and", "peer"] => Replica { link: ReplicaLink::Connecting, ..failed },
            ["the", "only", "disk"] => Replica {
                link: ReplicaLink::Connected { peer: ReplicaDisk::Diskless, percent: None },
                ..IN_SYNC
            },
            ["outdated"] => Replica { disk: ReplicaDisk::Outdated, ..disconnected },
            ["standalone"] => Replica { link: ReplicaLink::StandAlone, ..IN_SYNC },
            ["the", "source"] => Replica { link: resynchronizing(ReplicaDisk::Inconsistent), ..IN_SYNC },
            ["the", "target"] => Replica {
                disk: ReplicaDisk::Inconsistent,
                link: resynchronizing(ReplicaDisk::UpToDate),
                ..IN_SYNC
            },
            ["misconfigured"] => {
                Replica { fault: Some("DRBD resource db uses protocol A".to_owned()), ..IN_SYNC }
            }
            _ => return Err(words.join(" ")),
        };
        self.states.insert(resource.to_owned(), state);
        Ok(())
    }

    /// A secondary cannot be read, which the emulated machine does not know.
    pub(super) fn void_tests(&self, tests: &mut [DependencyReport]) {
        let is_replica = |test: &&mut DependencyReport| {
            self.watches.iter().any(|it| test.dependency == Dependency::Volume { volume: it.volume.clone() })
        };
        for test in tests.iter_mut().filter(is_replica) {
            test.result =
                DependencyResult::Unknown("only the instance's node can read the volume".to_owned());
        }
    }

    pub(super) fn reports(&self, is_primary: impl Fn(&InstanceId) -> bool) -> Vec<ReplicaReport> {
        let state = |watch: &ReplicaWatch| {
            self.states.get(watch.location.resource.as_str()).cloned().unwrap_or(IN_SYNC)
        };
        let report = |watch: &ReplicaWatch| {
            let (replica, is_primary) = (state(watch), is_primary(&watch.instance));
            let symptom = replica.symptom.filter(|it| is_primary || *it != ReplicaSymptom::DiskFailed);
            ReplicaReport {
                instance: watch.instance.clone(),
                volume: watch.volume.clone(),
                version: watch.version,
                reading: ReplicaReading::Up(Replica { is_primary, symptom, ..replica }),
            }
        };
        self.watches.iter().map(report).collect()
    }
}
