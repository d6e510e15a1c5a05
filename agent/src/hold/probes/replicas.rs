//! Reads the DRBD replicas that the leader asks for, in a thread of its own: `drbdsetup` may hang together with a disk.

mod handler_trials;
mod symptoms;

use super::follower::{Follower, RepeatedWork};
use crate::hold::now;
use crate::hold::storage::has_writes_in_flight;
use crate::hold::system::mounts::device_of;
use crate::node::drbd::status::{Device, Resource, Status};
use crate::node::drbd::{self, settings};
use handler_trials::HandlerTrials;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use symptoms::SymptomWatch;
use vocabulary::{
    DataGeneration, DrbdVolume, HolderStatus, Replica, ReplicaDisk, ReplicaLink, ReplicaReading,
    ReplicaReport, ReplicaWatch,
};

/// Higher: a disk that fails is reported later, and DRBD calls no handler for that.
const READ_EVERY: Duration = Duration::from_secs(1);
/// How long the settings and the generation of a replica are used while its state stays the same. Reading them starts three programs.
const DETAILS_KEPT_FOR: Duration = Duration::from_secs(15);
/// How long a failure to read them stands. Higher: a repaired file is noticed later.
const FAILURE_KEPT_FOR: Duration = Duration::from_secs(5);

pub(in crate::hold) struct ReplicaWatcher {
    reader: Follower<Reader>,
    /// In a thread apart, because a trial can take many seconds.
    trials: Follower<HandlerTrials>,
}

impl ReplicaWatcher {
    /// `config_file` is the holder's. `wake` is called when a report has changed.
    pub(in crate::hold) fn start(
        config_file: PathBuf,
        wake: impl Fn() + Clone + Send + 'static,
    ) -> ReplicaWatcher {
        let trials = HandlerTrials::new(config_file.clone());
        let reader =
            Reader { config_file, watches: vec![], last: BTreeMap::new(), symptoms: BTreeMap::new() };

        ReplicaWatcher {
            reader: Follower::start("replicas", reader, wake.clone()),
            trials: Follower::start("handler", trials, wake),
        }
    }

    /// Watches these from now on, and adds the newest readings to the status. Each has the version under which it began.
    ///
    /// A handler that fails is not a replica's `fault`, because it costs no copy any write. Nor is it a lack: no trial can show a repair
    /// once the peer is dead, and the real call guards the promotion.
    pub(in crate::hold) fn follow(&mut self, watches: &[ReplicaWatch], status: &mut HolderStatus) {
        status.replicas = self.reader.follow(watches);

        for (instance, failure) in self.trials.follow(watches) {
            let holding = status.holdings_mut().find(|it| it.instance == instance);
            if let Some(holding) = holding {
                holding.warnings.push(failure);
            } else if let Some(readiness) = status.prepared.get_mut(&instance) {
                readiness.warnings.push(failure);
            }
        }
    }
}

struct Reader {
    config_file: PathBuf,
    /// What `last` was read under.
    watches: Vec<ReplicaWatch>,
    last: BTreeMap<DrbdVolume, LastReading>,
    symptoms: BTreeMap<DrbdVolume, SymptomWatch>,
}

struct LastReading {
    read_at: Instant,
    /// The replica's role, its disk and its peer's disk at that time.
    state: (bool, ReplicaDisk, Option<ReplicaDisk>),
    details: Result<Details, String>,
}

impl LastReading {
    fn is_recent(&self) -> bool {
        let kept_for = if self.details.is_ok() { DETAILS_KEPT_FOR } else { FAILURE_KEPT_FOR };
        self.read_at.elapsed() < kept_for
    }
}

/// What the status does not show of a replica.
struct Details {
    generation: Option<DataGeneration>,
    fault: Option<String>,
}

impl Details {
    fn read(
        volume: &DrbdVolume,
        resource: &Resource,
        device: &Device,
        config_file: &Path,
    ) -> Result<Details, String> {
        let has_disk = device.disk != ReplicaDisk::Diskless;
        let generation = has_disk.then(|| drbd::generation(volume)).transpose()?;

        Ok(Details { generation, fault: settings::fault(&volume.resource, resource, config_file)? })
    }
}

impl RepeatedWork for Reader {
    type Task = ReplicaWatch;
    type Output = Vec<ReplicaReport>;

    fn pause(&self) -> Duration {
        READ_EVERY
    }

    fn run(&mut self, watches: &[ReplicaWatch]) -> Vec<ReplicaReport> {
        if self.watches != watches {
            self.watches = watches.to_vec();
            self.last.clear();
            self.symptoms.retain(|volume, _| watches.iter().any(|it| it.location == *volume));
        }
        if watches.is_empty() {
            return vec![];
        }

        let status = drbd::status();
        let report = |watch: &ReplicaWatch| {
            let replica = status
                .as_ref()
                .map_err(String::clone)
                .and_then(|status| self.replica(status, &watch.location));
            ReplicaReport {
                instance: watch.instance.clone(),
                volume: watch.volume.clone(),
                version: watch.version,
                reading: replica.map_or_else(ReplicaReading::Unavailable, ReplicaReading::Up),
            }
        };
        watches.iter().map(report).collect()
    }
}

impl Reader {
    fn replica(&mut self, status: &Status, volume: &DrbdVolume) -> Result<Replica, String> {
        let (resource, device) = status.volume(volume).ok_or_else(|| drbd::why_not_up(status, volume))?;
        let is_writing = device_of(device.node()).is_some_and(has_writes_in_flight);
        let watch = self.symptoms.entry(volume.clone()).or_default();

        let replica = Replica {
            is_primary: resource.is_primary,
            is_suspended: resource.is_suspended,
            disk: resource.effective_disk(device),
            link: resource.link(device),
            generation: None,
            fault: None,
            symptom: watch.observe(resource, device, is_writing, now()),
        };

        let name = &volume.resource;
        let difference = device.differs_from_peer().then(|| {
            format!("the copies of DRBD resource {name} differ; run `drbdadm disconnect {name}` and `drbdadm connect {name}`")
        });

        match self.details(volume, resource, device) {
            Ok(Details { generation, fault }) => {
                Ok(Replica { generation: *generation, fault: fault.clone().or(difference), ..replica })
            }
            // A fault would void the peer's copy, just when this node may be about to fail.
            Err(error) if replica.is_in_sync() && difference.is_none() => {
                // A disk that hangs may be why the details cannot be read.
                if replica.symptom.is_some() { Ok(replica) } else { Err(error) }
            }
            // The leader must learn that the peer may lack writes.
            Err(error) => Ok(Replica { fault: Some(error), ..replica }),
        }
    }

    fn details(
        &mut self,
        volume: &DrbdVolume,
        resource: &Resource,
        device: &Device,
    ) -> Result<&Details, String> {
        let peer = match resource.link(device) {
            ReplicaLink::Connected { peer, .. } => Some(peer),
            ReplicaLink::Connecting | ReplicaLink::StandAlone => None,
        };
        let state = (resource.is_primary, device.disk, peer);

        let known = self.last.remove(volume).filter(|it| it.state == state && it.is_recent());
        let reading = known.unwrap_or_else(|| LastReading {
            read_at: Instant::now(),
            state,
            details: Details::read(volume, resource, device, &self.config_file),
        });
        self.last.entry(volume.clone()).or_insert(reading).details.as_ref().map_err(String::clone)
    }
}
