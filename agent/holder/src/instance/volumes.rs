//! Connects, checks and mounts an instance's volumes, and undoes that. Never formats, unmounts lazily or kills processes.

use super::{Halt, HeldInstance, Progress, act};
use crate::action::Action;
use crate::error::{HoldError, Loss};
use crate::inspection::{MountReading, Unknown};
use crate::record::{TakenVolume, VolumeConnection};
use crate::round::Round;
use crate::tasks::Tasks;
use vocabulary::{MountPath, ServiceMount, ServiceState};

/// How far one attempt has got with a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum VolumeStage {
    Located,
    Connected,
    Reserved,
    Checked,
    Mounted,
}

impl<Target: Clone> HeldInstance<Target> {
    pub(super) fn has_reached(&self, wanted: &ServiceMount, stage: VolumeStage) -> bool {
        self.attempt.volumes.get(&wanted.mount.path).is_some_and(|reached| *reached >= stage)
    }

    pub(super) fn connection(&self, wanted: &ServiceMount) -> Option<&VolumeConnection> {
        self.record.volume(wanted)?.connection.as_ref()
    }

    pub(super) fn is_mounted<'a>(
        &self,
        round: &Round<'a>,
        wanted: &ServiceMount,
    ) -> Result<bool, Unknown<'a>> {
        let reading = round.inspection.mount(&wanted.mount.path)?;
        Ok(reading == Some(&MountReading::Volume) && self.connection(wanted).is_some())
    }

    /// Mounts the volumes that are not mounted, and adopts those that are.
    pub(super) fn mount_volumes(&mut self, round: &Round<'_>, tasks: &Tasks<Target>) -> Progress<Target> {
        self.unmount_failed_file_systems(round)?;

        let mut missing = Vec::new();
        for wanted in &self.record.service.mounts {
            if !self.is_mounted(round, wanted)? {
                missing.push(wanted.clone());
            }
        }

        if !missing.is_empty() {
            missing.iter().try_for_each(|wanted| self.connect(round, wanted))?;
            self.await_claims(&missing)?;
            if !self.record.has_run() {
                self.await_first_probe(tasks)?;
            }
            missing.iter().try_for_each(|wanted| self.reserve(round, wanted))?;
            // A running unit would write into the empty mount point.
            self.stop_all_units(round)?;
        }

        if !self.is_permitted && !self.attempt.has_loaded_unit_files {
            return act(Action::LoadUnitFiles(self.record.service.clone()));
        }
        missing.iter().try_for_each(|wanted| self.mount(round, wanted))
    }

    fn connect(&mut self, round: &Round<'_>, wanted: &ServiceMount) -> Progress<Target> {
        let (volume, path) = (wanted.mount.volume.clone(), wanted.mount.path.clone());
        if self.is_repairing() {
            let lost = Loss::Mount { volume: volume.clone(), path: path.clone() };
            self.may_repair(round, lost.clone())?;
            self.record.trouble.get_or_insert(ServiceState::Restarting { why: lost.to_string() });
        }
        self.may_take(round)?;

        let taken = self.record.volume(wanted);
        // Locate it in every attempt, because the record has no login secret.
        let Some(located) = taken.filter(|_| self.has_reached(wanted, VolumeStage::Located)) else {
            return act(Action::LocateVolume {
                wanted: wanted.clone(),
                recorded: taken.map(|it| it.target.clone()),
                was_connected: self.connection(wanted).is_some(),
            });
        };
        if !self.has_reached(wanted, VolumeStage::Connected) {
            return act(Action::Connect { path, target: located.target.clone() });
        }

        match round.inspection.mount(&path)? {
            Some(MountReading::Other { source, .. }) => {
                Err(HoldError::OtherMount { device: source.clone(), path, volume }.into())
            }
            Some(MountReading::Volume) | None => Ok(()),
        }
    }

    /// Two URLs can name one disk, so nothing touches a disk until the cluster has claimed its WWID for this instance.
    fn await_claims(&mut self, missing: &[ServiceMount]) -> Progress<Target> {
        let Some(claims) = &self.record.claims else { return Ok(()) };
        let unclaimed = missing.iter().find_map(|wanted| {
            let (volume, found) = (&wanted.mount.volume, self.record.volume(wanted)?.wwid.as_ref()?);
            let is_claimed = claims.get(volume).is_some_and(|it| it.canonical() == found.canonical());
            (!is_claimed)
                .then(|| format!("{AWAITS_CLAIM} WWID {found} for volume {volume}; see `hactl status`"))
        });

        if let Some(ServiceState::Starting { trouble }) = &mut self.record.trouble {
            let was_waiting = trouble.as_ref().is_some_and(|it| it.starts_with(AWAITS_CLAIM));
            if unclaimed.is_some() || was_waiting {
                trouble.clone_from(&unclaimed);
            }
        }
        if unclaimed.is_some() { Err(Halt::Wait) } else { Ok(()) }
    }

    fn mount(&self, round: &Round<'_>, wanted: &ServiceMount) -> Progress<Target> {
        let mount = wanted.mount.clone();
        let connection = self.connection(wanted).ok_or(Halt::Wait)?.clone();
        self.may_take(round)?;

        if !self.has_reached(wanted, VolumeStage::Checked) {
            act(Action::CheckFileSystem { mount, connection })
        } else if !self.has_reached(wanted, VolumeStage::Mounted) {
            act(Action::Mount { mount, connection })
        } else {
            Err(HoldError::MountNotSeen { path: mount.path, volume: mount.volume }.into())
        }
    }

    pub(super) fn probe_mounts(&self) -> Action<Target> {
        Action::ProbeMounts(self.record.volumes.iter().map(|it| it.path().clone()).collect())
    }

    /// A file system that has aborted, as after a long storage outage, recovers only by being checked and mounted again.
    fn unmount_failed_file_systems(&mut self, round: &Round<'_>) -> Progress<Target> {
        // Probe again while there is trouble: an operator may have remounted the file system, or a restarted holder may have forgotten
        // the failure. During maintenance, keep a known failure, or the units would start while the operator is working.
        let keeps_failure = self.failed_mount.is_some() && self.record.supervision.is_none();
        let is_troubled = self.is_repairing() && self.record.trouble.is_some();
        if is_troubled && !keeps_failure && !self.attempt.has_probed_mounts {
            return act(self.probe_mounts());
        }

        let Some(failure) = self.failed_mount.clone() else { return Ok(()) };
        self.may_repair(round, Loss::FileSystem(failure))?;
        self.stop_all_units(round)?;
        self.unmount(round, self.record.volumes.iter().collect())?;
        self.failed_mount = None;
        Ok(())
    }

    pub(super) fn drop_surplus_volumes(&self, round: &Round<'_>) -> Progress<Target> {
        let surplus = self.record.surplus_volumes();
        let Some(last) = surplus.last() else { return Ok(()) };
        let disconnect = Action::Disconnect { path: last.path().clone(), target: last.target.clone() };

        for taken in &surplus {
            if has_volume(round, taken.path())? {
                self.stop_all_units(round)?;
            }
        }
        self.unmount(round, surplus)?;
        act(disconnect)
    }

    /// Unmounts the volumes, but leaves them connected.
    fn unmount(&self, round: &Round<'_>, mut volumes: Vec<&TakenVolume<Target>>) -> Progress<Target> {
        // Inner mount points first.
        volumes.sort_by(|a, b| b.path().cmp(a.path()));

        for path in volumes.into_iter().map(TakenVolume::path) {
            let was_unmounted = self.attempt.unmounted.contains(path);
            match round.inspection.mount(path)? {
                Some(MountReading::Other { hides_volume: false, .. }) => {}
                Some(MountReading::Other { source, hides_volume: true }) => {
                    return Err(HoldError::MountedOver { device: source.clone(), path: path.clone() }.into());
                }
                Some(MountReading::Volume) if was_unmounted => {
                    return Err(HoldError::MountedAgain(path.clone()).into());
                }
                None if was_unmounted => {}
                // Also if nothing is mounted: a mount may still be under way.
                Some(MountReading::Volume) | None => return act(Action::Unmount(path.clone())),
            }
        }
        Ok(())
    }
}

const AWAITS_CLAIM: &str = "waiting for the cluster to claim";

/// True if the volume is mounted at the path, perhaps under another mount.
fn has_volume<'a>(round: &Round<'a>, path: &MountPath) -> Result<bool, Unknown<'a>> {
    Ok(match round.inspection.mount(path)? {
        Some(MountReading::Volume) => true,
        Some(MountReading::Other { hides_volume, .. }) => *hides_volume,
        None => false,
    })
}
