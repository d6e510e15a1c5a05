//! Connects, checks and mounts an instance's volumes, and undoes that. Never formats or unmounts lazily.
//!
//! A volume that is not mounted itself takes the same steps, and gets a link in place of a mount. A logical volume lies on such volumes:
//! it is activated where another is connected, and is deactivated when they are disconnected.

mod abort;
pub(super) mod other_users;

use super::gate::Acquisition;
use super::{Halt, HeldInstance, Progress, act};
use crate::action::Action;
use crate::error::{HoldError, Loss};
use crate::inspection::{MountReading, Unknown};
use crate::record::{TakenVolume, VolumeConnection};
use crate::round::InstanceRound;
use crate::tasks::Tasks;
use core::fmt;
use vocabulary::{Mount, MountPath, ServiceMount, ServiceState, VolumeId, Wwid};

/// How far one attempt has got with a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum VolumeStage {
    Located,
    Connected,
    Reserved,
    Checked,
    Mounted,
}

/// A connected volume whose WWID the cluster has not claimed for this instance yet.
#[derive(Clone, Debug)]
pub(super) struct AwaitedClaim {
    volume: VolumeId,
    wwid: Wwid,
}

impl fmt::Display for AwaitedClaim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AwaitedClaim { volume, wwid } = self;
        write!(f, "waiting for the cluster to claim WWID {wwid} for volume {volume}; see `hactl status`")
    }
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
        round: &InstanceRound<'a>,
        wanted: &ServiceMount,
    ) -> Result<bool, Unknown<'a>> {
        let reading = round.inspection.mount(&wanted.mount.path)?;
        Ok(reading == Some(&MountReading::Volume) && self.connection(wanted).is_some())
    }

    /// Mounts the volumes that are not mounted, and adopts those that are.
    pub(super) fn mount_volumes(
        &mut self,
        round: &InstanceRound<'_>,
        tasks: &Tasks<Target>,
    ) -> Progress<Target> {
        self.unmount_failed_file_systems(round)?;

        let missing = self.missing_mounts(round, |path| !self.record.additions.mounts.contains(path))?;
        if missing.is_empty() {
            self.lacks_mount_since = None;
        } else {
            self.connect_all(round, &missing)?;
            if !self.record.has_run() {
                self.await_first_probe(tasks)?;
            }
            self.prepare_devices(round, &missing)?;
            self.check_before_stopping(round, &missing)?;
            // A running unit would write into the empty mount point.
            self.stop_all_units(round)?;
        }

        if self.is_permit_due(round.now) {
            self.load_unit_files()?;
        }
        missing.iter().try_for_each(|wanted| self.mount(wanted))
    }

    /// Units that ran before the take-over may have their volume mounted at another path. Its check then fails, with nothing stopped.
    fn check_before_stopping(
        &mut self,
        round: &InstanceRound<'_>,
        missing: &[ServiceMount],
    ) -> Progress<Target> {
        let runs = |unit| matches!(round.inspection.unit(unit), Ok(Some(it)) if it.in_use.is_some());
        self.attempt.is_adopting = self.record.reached.is_none() && self.record.units.iter().any(runs);

        if !self.attempt.is_adopting {
            return Ok(());
        }
        missing.iter().try_for_each(|wanted| self.check(wanted))
    }

    /// Mounts the volumes that are added to a running service. Its units are not bound to those yet, and go on running.
    pub(super) fn mount_additions(&mut self, round: &InstanceRound<'_>) -> Progress<Target> {
        let missing = self.missing_mounts(round, |path| self.record.additions.mounts.contains(path))?;
        if missing.is_empty() {
            return Ok(());
        }

        self.connect_all(round, &missing)?;
        self.prepare_devices(round, &missing)?;
        self.load_unit_files()?;
        missing.iter().try_for_each(|wanted| self.mount(wanted))
    }

    fn missing_mounts<'a>(
        &self,
        round: &InstanceRound<'a>,
        is_wanted: impl Fn(&MountPath) -> bool,
    ) -> Result<Vec<ServiceMount>, Unknown<'a>> {
        let mut missing = Vec::new();
        for wanted in self.record.service.mounts.iter().filter(|it| is_wanted(&it.mount.path)) {
            if !self.is_mounted(round, wanted)? {
                missing.push(wanted.clone());
            }
        }
        Ok(missing)
    }

    fn load_unit_files(&self) -> Progress<Target> {
        if self.attempt.has_loaded_unit_files {
            return Ok(());
        }
        let unbound = self.record.additions.mounts.iter().cloned().collect();
        act(Action::LoadUnitFiles { service: self.record.service.clone(), unbound })
    }

    /// Passes the gate, connects the volumes, and waits until they are claimed. Nothing is written to them yet. Each round with a missing
    /// mount comes through here before any other step towards that mount.
    fn connect_all(&mut self, round: &InstanceRound<'_>, missing: &[ServiceMount]) -> Progress<Target> {
        for part in missing.iter().map(Acquisition::Mount) {
            self.may_acquire(round, part)?;
            if self.is_repairing() {
                self.record.trouble.get_or_insert(ServiceState::Restarting { why: part.loss().to_string() });
            }
        }
        if self.is_repairing() {
            self.await_current_order(round)?;
        }

        for wanted in missing.iter().filter(|it| it.mount.lv.is_none()) {
            self.connect(round, wanted)?;
        }
        self.await_claims(missing)
    }

    /// Reserves and links the connected volumes, then activates the logical volumes. No unit has to stop for that, so a service that
    /// already runs on them is adopted.
    fn prepare_devices(&self, round: &InstanceRound<'_>, missing: &[ServiceMount]) -> Progress<Target> {
        missing.iter().try_for_each(|wanted| self.reserve(round, wanted))?;

        let mut links = missing.iter().filter(|it| it.mount.path.is_link());
        links.try_for_each(|wanted| self.mount(wanted))?;

        for wanted in missing.iter().filter(|it| it.mount.lv.is_some()) {
            if !self.has_reached(wanted, VolumeStage::Connected) {
                return act(Action::Activate(wanted.clone()));
            }
            expect_no_other_mount(round, wanted)?;
        }
        Ok(())
    }

    fn connect(&self, round: &InstanceRound<'_>, wanted: &ServiceMount) -> Progress<Target> {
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
            return act(Action::Connect { path: wanted.mount.path.clone(), target: located.target.clone() });
        }
        expect_no_other_mount(round, wanted)
    }

    /// Two URLs can name one disk, so nothing touches a disk until the cluster has claimed its WWID for this instance.
    fn await_claims(&mut self, missing: &[ServiceMount]) -> Progress<Target> {
        let unclaimed = missing.iter().find_map(|wanted| {
            let (volume, wwid) = (&wanted.mount.volume, self.record.volume(wanted)?.wwid.as_ref()?);
            let claim = self.record.claims.as_ref()?.get(volume);
            let is_claimed = claim.is_some_and(|it| it.canonical() == wwid.canonical());
            (!is_claimed).then(|| AwaitedClaim { volume: volume.clone(), wwid: wwid.clone() })
        });

        self.attempt.awaited_claim = unclaimed;
        if self.attempt.awaited_claim.is_none() {
            return Ok(());
        }

        // The volumes are connected, so what has failed before is over.
        if let Some(ServiceState::Starting { trouble }) = &mut self.record.trouble {
            *trouble = None;
        }
        Err(Halt::Wait)
    }

    fn check(&self, wanted: &ServiceMount) -> Progress<Target> {
        let connection = self.connection(wanted).ok_or(Halt::Wait)?.clone();
        if self.has_reached(wanted, VolumeStage::Checked) {
            return Ok(());
        }
        act(Action::CheckFileSystem { mount: wanted.mount.clone(), connection })
    }

    fn mount(&self, wanted: &ServiceMount) -> Progress<Target> {
        self.check(wanted)?;

        let mount = wanted.mount.clone();
        if self.has_reached(wanted, VolumeStage::Mounted) {
            return Err(HoldError::MountNotSeen { path: mount.path, volume: mount.volume }.into());
        }
        act(Action::Mount { mount, connection: self.connection(wanted).ok_or(Halt::Wait)?.clone() })
    }

    /// A file system that has aborted, as after a long storage outage, recovers only by being checked and mounted again.
    fn unmount_failed_file_systems(&mut self, round: &InstanceRound<'_>) -> Progress<Target> {
        let Some(why) = self.record.lifecycle.remount_reason().map(str::to_owned) else { return Ok(()) };
        self.may_repair(round, Loss::FileSystem(why.clone()))?;
        self.record.trouble.get_or_insert(ServiceState::Restarting { why });

        self.stop_all_units(round)?;
        // An operator may have repaired it meanwhile, and may be using it.
        if !self.are_all_mounts_sound(round) {
            self.unmount(round, self.record.volumes.iter().map(|it| it.path().clone()).collect())?;
        }
        self.record.lifecycle.note_unmounted();
        Ok(())
    }

    pub(super) fn drop_surplus_volumes(&mut self, round: &InstanceRound<'_>) -> Progress<Target> {
        self.follow_corrected_paths(round)?;

        let surplus = self.record.surplus_volumes();
        let last = surplus.iter().rfind(|it| it.wanted.mount.lv.is_none());
        let disconnect =
            last.map(|it| Action::Disconnect { path: it.path().clone(), target: it.target.clone() });
        let paths = Vec::from_iter(surplus.into_iter().map(TakenVolume::path).cloned());

        for path in &paths {
            if has_volume(round, path)? {
                self.stop_all_units(round)?;
            }
        }
        self.unmount(round, paths.clone())?;

        self.record.volumes.retain(|it| it.wanted.mount.lv.is_none() || !paths.contains(it.path()));
        disconnect.map_or(Ok(()), act)
    }

    /// Keeps a volume connected whose path is corrected before its first mount. It could not be disconnected while a service that is to
    /// be adopted has it mounted at the right path.
    fn follow_corrected_paths(&mut self, round: &InstanceRound<'_>) -> Progress<Target> {
        if self.record.reached.is_some() {
            return Ok(());
        }

        while let Some((wrong, corrected)) = self.record.corrected_path() {
            if has_volume(round, &wrong)? {
                break;
            }
            self.unmount(round, vec![wrong.clone()])?;

            if let Some(taken) = self.record.volume_at(&wrong) {
                (taken.wanted, taken.connection) = (corrected, None);
            }
        }
        Ok(())
    }

    /// Unmounts the volumes, but leaves them connected.
    fn unmount(&mut self, round: &InstanceRound<'_>, mut paths: Vec<MountPath>) -> Progress<Target> {
        // Inner mount points first.
        paths.sort_by(|a, b| b.cmp(a));

        for path in &paths {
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
                // The executor stops probing the file system with the next inspection.
                Some(MountReading::Volume) if !self.attempt.unmounting.contains(path) => {
                    self.attempt.unmounting.insert(path.clone());
                    self.needs_round = true;
                    return Err(Halt::Wait);
                }
                // Also if nothing is mounted: a mount may still be under way.
                Some(MountReading::Volume) | None => return act(Action::Unmount(path.clone())),
            }
        }
        Ok(())
    }
}

fn expect_no_other_mount<Target>(round: &InstanceRound<'_>, wanted: &ServiceMount) -> Progress<Target> {
    let Mount { volume, path, .. } = &wanted.mount;
    match round.inspection.mount(path)? {
        Some(MountReading::Other { source, .. }) => {
            Err(HoldError::OtherMount { device: source.clone(), path: path.clone(), volume: volume.clone() }
                .into())
        }
        Some(MountReading::Volume) | None => Ok(()),
    }
}

/// True if the volume is mounted at the path, perhaps under another mount.
fn has_volume<'a>(round: &InstanceRound<'a>, path: &MountPath) -> Result<bool, Unknown<'a>> {
    Ok(match round.inspection.mount(path)? {
        Some(MountReading::Volume) => true,
        Some(MountReading::Other { hides_volume, .. }) => *hides_volume,
        None => false,
    })
}
