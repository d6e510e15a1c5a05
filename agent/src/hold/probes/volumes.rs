//! Probes the active node's volumes: each device by a direct read, each mounted file system, and the portal of one that is in trouble.
//!
//! The device and its file system have a thread each, because either can hang while the other answers.

use super::file_system::{self, FileSystemState, MountedVolume};
use super::hang::{self, HangWatch, Progress};
use super::worker::{Attempt, EndedProbe, Failure, Pace, Worker, WorkerStatus};
use super::write_stall::{self, WriteStall};
use super::{DependencyReadings, FileSystemFailures, ProbeContext, Probed, portals};
use crate::hold::now;
use crate::hold::storage::{self, DeviceCompletions, StorageError, VolumeLocation};
use crate::hold::system::mounts::{self, MountTable};
use holder::{DependencyReading, Observation, Presence, VolumeConnection, VolumeProbe};
use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use vocabulary::{Dependency, Millis, MountPath, ServiceMount, VolumeId};

type Reading = (Millis, DependencyReading);

pub(super) struct VolumeProber {
    context: Arc<ProbeContext>,
    connected: Vec<ConnectedVolume>,
    portals: BTreeMap<VolumeId, Worker<ServiceMount>>,
}

struct ConnectedVolume {
    path: MountPath,
    connection: VolumeConnection,
    device: Worker<()>,
    device_hang: HangWatch,
    file_system: Worker<MountedVolume, FileSystemState>,
    file_system_hang: HangWatch,
    write_stall: WriteStall,
}

#[derive(Default)]
struct VolumeReadings {
    volume: Option<Reading>,
    file_system: Option<Observation<String>>,
    /// No probe of the connection says anything about the volume: it is not connected, or is an NFS export that cannot be asked now.
    is_out_of_reach: bool,
}

impl VolumeProber {
    pub(super) fn new(context: Arc<ProbeContext>) -> VolumeProber {
        VolumeProber { context, connected: Vec::new(), portals: BTreeMap::new() }
    }

    pub(super) fn observe<'a>(
        &mut self,
        probes: &[VolumeProbe],
        pace: Pace,
        table: impl Fn() -> &'a Result<MountTable, String>,
    ) -> (DependencyReadings, FileSystemFailures) {
        self.connected.retain_mut(|volume| probes.iter().any(|it| volume.is_for(it)) || volume.suspend());
        let mut earlier_portals = mem::take(&mut self.portals);

        let (mut dependencies, mut failures) = (DependencyReadings::new(), FileSystemFailures::new());
        for probe in probes {
            let (volume, path) = (&probe.wanted.mount.volume, &probe.wanted.mount.path);
            let mut readings = match self.connected(probe) {
                Some(connected) => connected.observe(probe, pace, &table),
                None => VolumeReadings { is_out_of_reach: true, ..VolumeReadings::default() },
            };

            // Only the links speak for the volumes: a spare cannot test a logical volume, so its faults would pass for this node's.
            readings.volume.take_if(|_| probe.wanted.mount.lv.is_some());

            let fails = matches!(readings.volume, Some((_, DependencyReading::Fails { .. })));
            if (fails || readings.is_out_of_reach) && !self.portals.contains_key(volume) {
                let mut worker =
                    earlier_portals.remove(volume).unwrap_or_else(|| portals::worker(&self.context));
                let portal = worker.assign(Some(probe.wanted.clone()), pace).newest.map(|it| it.reading());
                self.portals.insert(volume.clone(), worker);

                // Without a mount, an export's port is all that there is to probe of it.
                if readings.is_out_of_reach && probe.connection.is_some() {
                    readings.volume.clone_from(&portal);
                }
                dependencies.extend(portal.map(|it| (Dependency::Portal { volume: volume.clone() }, it)));
            }

            // Partitions of one volume share a reading, and the worst counts.
            if let Some(reading) = readings.volume {
                let dependency = Dependency::Volume { volume: volume.clone() };
                if dependencies.get(&dependency).is_none_or(|known| severity(known) < severity(&reading)) {
                    dependencies.insert(dependency, reading);
                }
            }
            failures.extend(readings.file_system.map(|it| (path.clone(), it)));
        }
        (dependencies, failures)
    }

    pub(super) fn has_connected(&self) -> bool {
        !self.connected.is_empty()
    }

    /// `None` if the volume is not connected.
    fn connected(&mut self, probe: &VolumeProbe) -> Option<&mut ConnectedVolume> {
        let connection = probe.connection.as_ref()?;
        if !self.connected.iter().any(|it| it.is_for(probe)) {
            self.connected.push(ConnectedVolume::new(&self.context, &probe.wanted, connection));
        }
        self.connected.iter_mut().find(|it| it.is_for(probe))
    }
}

impl ConnectedVolume {
    fn new(
        context: &Arc<ProbeContext>,
        wanted: &ServiceMount,
        connection: &VolumeConnection,
    ) -> ConnectedVolume {
        let (own_wanted, own_connection) = (wanted.clone(), connection.clone());
        let device = Worker::new(context, move |(): &(), attempt: &Attempt<()>| {
            let context = attempt.context();
            let read = || read_device(context, &own_wanted, &own_connection);
            if let Some(result) =
                context.pauses.unless_paused(&Probed::Device(own_wanted.mount.path.clone()), read)
            {
                attempt.finish(result);
            }
        });

        let file_system = Worker::new(context, |volume: &MountedVolume, attempt: &Attempt<_, _>| {
            let probed = Probed::FileSystem(volume.path.clone());
            if let Some(Some(result)) =
                attempt.context().pauses.unless_paused(&probed, || file_system::probe(volume))
            {
                attempt.finish(result);
            }
        });

        ConnectedVolume {
            path: wanted.mount.path.clone(),
            connection: connection.clone(),
            device,
            device_hang: HangWatch::default(),
            file_system,
            file_system_hang: HangWatch::default(),
            write_stall: WriteStall::default(),
        }
    }

    fn is_for(&self, probe: &VolumeProbe) -> bool {
        self.path == probe.wanted.mount.path && probe.connection.as_ref() == Some(&self.connection)
    }

    /// As [`Worker::suspend`].
    fn suspend(&mut self) -> bool {
        [self.device.suspend(), self.file_system.suspend()].contains(&true)
    }

    fn observe<'a>(
        &mut self,
        probe: &VolumeProbe,
        pace: Pace,
        table: impl Fn() -> &'a Result<MountTable, String>,
    ) -> VolumeReadings {
        let table = probe.with_file_system.then(table);
        let mounted = table.and_then(|it| self.mounted(&probe.wanted, it.as_ref().ok()?));
        let is_mounted = mounted.is_some();

        // A probe that hangs goes on counting after its job has ended: it keeps the mount busy.
        let status = self.file_system.assign(mounted, pace);
        let volume = match self.connection.device {
            Some(device) => self.observe_disk(device, pace, &status),
            None => self.observe_export(&status),
        };

        let file_system = match table {
            // What the units have put on a linked volume is for their checks to watch.
            Some(_) if self.path.is_link() => Some(Observation { at: now(), presence: Presence::Absent }),
            Some(Err(error)) => {
                Some(Observation { at: now(), presence: Presence::Unreadable(error.clone()) })
            }
            Some(Ok(_)) | None => status.newest.map(failure_of),
        };
        let is_out_of_reach = self.connection.device.is_none() && !is_mounted && status.running.is_none();
        VolumeReadings { volume, file_system, is_out_of_reach }
    }

    fn mounted(&self, wanted: &ServiceMount, table: &MountTable) -> Option<MountedVolume> {
        Some(MountedVolume {
            path: self.path.clone(),
            mount_id: table.id_of(&self.path, &self.connection)?,
            is_nfs: !self.connection.source.is_block,
            is_meant_read_only: mounts::is_meant_read_only(&wanted.mount),
        })
    }

    fn observe_disk(
        &mut self,
        device: u64,
        pace: Pace,
        file_system: &WorkerStatus<FileSystemState>,
    ) -> Option<Reading> {
        let reads = self.device.assign(Some(()), pace);
        let read_hang = self.device_hang.observe(reads.running.as_ref(), |_| {
            let disk = DeviceCompletions::read(device)?.disk;
            Ok(Progress { work: disk.read_time.wrapping_add(disk.write_time), foreign_reads: 0 })
        });

        let mut is_frozen = false;
        let write_hang = self.file_system_hang.observe(file_system.running.as_ref(), |thread| {
            let DeviceCompletions { own, disk } = DeviceCompletions::read(device)?;
            is_frozen = hang::waits_for_thaw(thread);

            // A freeze begins by writing out the cache, and no read brings its end nearer. A journal can wait for reads too.
            Ok(if is_frozen {
                Progress { work: own.write_time, foreign_reads: 0 }
            } else {
                let foreign_reads = i128::from(disk.read_count) - i128::from(reads.ended_count);
                Progress { work: disk.write_time, foreign_reads }
            })
        });

        let write_stall = self.write_stall.observe(device);

        // The reads may hang anew while the writes have never resumed.
        let read_hang = read_hang.map(|hang| hang.map(|since| write_stall.map_or(since, |it| it.min(since))));
        let what = format!("{} does not answer", self.connection.source.what);
        let reading = hang::combine(reads.newest.as_ref().map(EndedProbe::reading), read_hang, &what);

        // A device that fails explains whatever its file system does. But reads also hang once stalled writes have filled its queue.
        let last_read = reads.newest.as_ref().filter(|it| it.result.is_ok()).map(|it| it.began);
        let has_writes_stalled_alone = write_stall::began_alone(write_stall, last_read);
        if matches!(reading, Some((_, DependencyReading::Fails { .. }))) && !has_writes_stalled_alone {
            return reading;
        }

        // A freeze is this node's own doing, unless it waits for the device. Any other hang of the writes may be the storage's.
        let (path, device) = (&self.path, &self.connection.source.what);
        let probe_hang = if is_frozen { None } else { write_hang.clone().ok().flatten() };
        if let Some(since) = write_stall.or(probe_hang) {
            let why = format!("writes to {path} hang, although {device} has answered reads");
            return Some((
                reading.map_or_else(now, |(at, _)| at),
                DependencyReading::WritesHang { since, why },
            ));
        }

        let state = if is_frozen { "is frozen" } else { "does not answer" };
        hang::combine(reading, write_hang, &format!("the file system at {path} {state}"))
    }

    fn observe_export(&mut self, status: &WorkerStatus<FileSystemState>) -> Option<Reading> {
        let progress = |_: &_| Ok(Progress { work: storage::nfs_bytes(&self.path)?, foreign_reads: 0 });
        let hang = self.file_system_hang.observe(status.running.as_ref(), progress);

        let what = format!("the NFS server of {} does not answer", self.path);
        hang::combine(status.newest.as_ref().map(EndedProbe::reading), hang, &what)
    }
}

fn read_device(
    context: &ProbeContext,
    wanted: &ServiceMount,
    connection: &VolumeConnection,
) -> Result<(), Failure> {
    // The kernel turns Ceph's refusal into a plain I/O error.
    let is_blocklisted = || {
        let target =
            connection.source.what.starts_with("/dev/rbd").then(|| (context.locate)(wanted)).flatten();
        matches!(target.map(|it| it.volume), Some(VolumeLocation::Rbd(image)) if image.is_blocklisted() == Ok(true))
    };

    match storage::read_connected(connection) {
        Ok(()) => Ok(()),
        Err(StorageError::Unreadable { .. }) if is_blocklisted() => {
            Err(Failure::Unknown("Ceph has blocklisted this node; see `hactl status`".to_owned()))
        }
        Err(StorageError::Unreadable { device, cause }) => {
            Err(Failure::error(format!("cannot read {}: {cause}", device.display())))
        }
        Err(other) => Err(Failure::Unknown(other.to_string())),
    }
}

fn severity((_, reading): &Reading) -> u8 {
    match reading {
        DependencyReading::Works => 0,
        DependencyReading::Unknown(_) => 1,
        DependencyReading::WritesHang { .. } => 2,
        DependencyReading::Fails { .. } => 3,
    }
}

fn failure_of(probe: EndedProbe<FileSystemState>) -> Observation<String> {
    let presence = match probe.result {
        Ok(FileSystemState::Sound) => Presence::Absent,
        Ok(FileSystemState::Failed(how)) => Presence::Present(how),
        Err(Failure::Unknown(why) | Failure::Fault { why, .. }) => Presence::Unreadable(why),
    };
    Observation { at: probe.began, presence }
}
