//! A node's DRBD replica as its holder reads it. The script sets its state; it is primary while the holder has an instance, unless DRBD refuses that.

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
        let resynchronizing = |peer| ReplicaLink::Connected { peer, percent: Some(40) };

        let state = match words {
            ["in", "sync"] => IN_SYNC,
            ["disconnected"] => disconnected,
            ["suspended"] => Replica { is_suspended: true, ..disconnected },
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

    pub(super) fn reports(&self, is_primary: bool) -> Vec<ReplicaReport> {
        let state = |watch: &ReplicaWatch| {
            self.states.get(watch.location.resource.as_str()).cloned().unwrap_or(IN_SYNC)
        };
        let report = |watch: &ReplicaWatch| ReplicaReport {
            instance: watch.instance.clone(),
            volume: watch.volume.clone(),
            version: watch.version,
            reading: ReplicaReading::Up(Replica { is_primary, ..state(watch) }),
        };
        self.watches.iter().map(report).collect()
    }
}
