//! What the end of each action changes in what is known of an instance.

use super::volumes::VolumeStage;
use super::{HeldInstance, Purpose};
use crate::action::{Action, ActionError, ActionResult, Outcome};
use crate::check::CheckError;
use crate::error::HoldError;
use crate::record::{TakenAddress, TakenVolume, VolumeConnection};
use crate::tasks::Tasks;
use crate::time::{TICK, after};
use vocabulary::{Millis, Mount, MountPath, ServiceMount, ServiceState, UnitName};

impl<Target: Clone> HeldInstance<Target> {
    /// Returns a line for the journal if the status will not tell what has happened.
    pub(crate) fn finish(
        &mut self,
        action: Action<Target>,
        result: ActionResult<Target>,
        now: Millis,
        tasks: &mut Tasks<Target>,
    ) -> Option<String> {
        // The unit may have lost its permit, so write that again before the next start.
        if matches!(action, Action::Start(_) | Action::CheckService { .. }) && result.is_err() {
            self.is_permitted = false;
        }

        self.note_resistance(&action, &result);

        if let Some((path, stage)) = volume_step(&action) {
            match (self.purpose, &result) {
                (Purpose::Reconnection, _) => return self.note_reconnection(path, result),
                (Purpose::Upkeep, Err(ActionError::Unreachable(why))) => {
                    self.note_unreachable(path, stage, why, now);
                }
                (Purpose::Upkeep | Purpose::Addition, _) => {}
            }
        }

        let error = match result {
            Ok(Outcome::NotStarted) => {
                // The unit has not failed: it was never started.
                if let Action::Start(unit) = action {
                    self.record.lifecycle.note_not_started(&unit);
                }
                return None;
            }
            Ok(outcome) => match self.note_outcome(action, outcome, now, tasks) {
                Ok(line) => return line,
                Err(error) => error,
            },
            Err(error) => match self.absorb(&action, error, now, tasks) {
                Ok(line) => return line,
                Err(ActionError::InUse(usage)) if self.attempt.is_adopting => HoldError::NotAdopted(usage),
                Err(error) => error.into(),
            },
        };
        self.fail(&error, now, self.record.supervision, tasks);
        None
    }

    /// Remembers what did not end when it was asked to, so that the next attempt may use force.
    #[expect(clippy::wildcard_enum_match_arm, reason = "no other action ends anything")]
    fn note_resistance(&mut self, action: &Action<Target>, result: &ActionResult<Target>) {
        match action {
            Action::Stop(unit) => {
                if let Err(error) = result {
                    self.slow_stops.note_failure(unit, error);
                }
            }
            Action::Start(unit) => self.slow_stops.forget(unit),
            Action::Unmount(_) | Action::Disconnect { .. } => {
                self.other_users.are_in_the_way |= result.is_err();
            }
            Action::EndUsers(_) => self.other_users.are_in_the_way = false,
            _ => {}
        }
    }

    fn note_outcome(
        &mut self,
        action: Action<Target>,
        outcome: Outcome<Target>,
        now: Millis,
        tasks: &mut Tasks<Target>,
    ) -> Result<Option<String>, HoldError> {
        match (action, outcome) {
            (Action::LocateAddress { address, .. }, Outcome::AddressLocated(placed)) => {
                self.record.addresses.push(TakenAddress { wanted: address, placed, is_probed: false });
            }
            (Action::ProbeAddresses { addresses: probed, .. }, _) => {
                let addresses = self.record.addresses.iter_mut();
                addresses.filter(|it| probed.contains(&it.placed)).for_each(|it| it.is_probed = true);
                self.attempt.probed.extend(probed.iter().map(|it| it.address.address.ip));
                self.record.is_address_taken = false;
            }
            (Action::AddAddress(placed), _) => {
                let cidr = placed.address.address;
                self.attempt.added.insert(cidr.ip);
                return Ok(self
                    .is_repairing()
                    .then(|| format!("address {cidr} was changed or removed, and is put back")));
            }
            (Action::RemoveAddress(placed), _) => self.record.addresses.retain(|it| it.placed != placed),

            (Action::LocateVolume { wanted, .. }, Outcome::VolumeLocated(target)) => {
                self.reach(&wanted.mount.path, VolumeStage::Located);
                match self.record.volume_at(&wanted.mount.path) {
                    Some(taken) => taken.target = target,
                    None => {
                        let taken =
                            TakenVolume { wanted, target, connection: None, wwid: None, warnings: vec![] };
                        self.record.volumes.push(taken);
                    }
                }
            }
            (Action::Connect { path, .. }, Outcome::Connected(connection)) => {
                self.reach(&path, VolumeStage::Connected);
                if let Some(taken) = self.record.volume_at(&path) {
                    taken.wwid.clone_from(&connection.wwid);
                    taken.connection = Some(connection);
                }
            }
            (Action::Activate(wanted), Outcome::Connected(connection)) => {
                self.note_activated(wanted, connection);
            }
            (Action::Reserve { path, .. }, Outcome::Volume(reading)) => {
                self.note_reservation(&path, reading, now)?;
                self.reach(&path, VolumeStage::Reserved);
            }
            (Action::LoadUnitFiles { unbound, .. }, _) => {
                self.attempt.has_loaded_unit_files = true;
                self.attempt.has_bound_all_mounts = unbound.is_empty();
            }
            (Action::CheckFileSystem { mount, .. }, _) => self.reach(&mount.path, VolumeStage::Checked),
            (Action::Mount { mount, .. }, outcome) => {
                self.mounted_at = now;
                if matches!(outcome, Outcome::Done) {
                    self.reach(&mount.path, VolumeStage::Mounted);
                }
            }
            (Action::Unmount(path), _) => {
                self.attempt.volumes.remove(&path);
                self.attempt.unmounting.remove(&path);
                self.attempt.unmounted.insert(path);
            }
            (Action::Disconnect { path, .. }, _) => self.record.volumes.retain(|it| *it.path() != path),

            (Action::Permit { units, .. }, _) => {
                self.is_permitted = true;
                self.housekeeping_failure = None;
                self.revoked.retain(|it| !units.contains(it));
            }
            (Action::Revoke(units), _) => self.note_revoked(units, tasks),
            (Action::Start(unit), _) => self.note_start_after_failed_stop(&unit),
            (Action::Stop(unit) | Action::Kill(unit), _) if self.revoked.contains(&unit) => {
                self.attempt.stopped.insert(unit);
            }
            (Action::Stop(unit) | Action::Kill(unit), _) => self.record.lifecycle.note_stopped(&unit),
            (Action::FindUsers { .. }, Outcome::Users(users)) => self.other_users.note_search(users, now),
            (Action::EndUsers(_), Outcome::Users(users)) if !users.is_empty() => {
                return Ok(Some(format!("killed what kept a volume mounted: {}", users.join("; "))));
            }

            (Action::CheckService { unit, .. }, Outcome::Checked(result)) => {
                self.supervisor.checks.note_result(unit, result, now);
            }
            (Action::FindOwners(_), Outcome::Owners(owners)) => self.record.owners = owners,
            (Action::FindWarnings(_), Outcome::Warnings(warnings)) => self.record.warnings = warnings,
            (Action::DescribeVolume { mount, .. }, Outcome::VolumeDescribed { wwid, warnings }) => {
                if let Some(taken) = self.record.volume_at(&mount.path) {
                    (taken.wwid, taken.warnings) = (wwid.or(taken.wwid.take()), warnings);
                }
            }
            (Action::WatchVolume { path, .. }, Outcome::Volume(reading)) => {
                self.note_reading(&path, Ok(reading), now, tasks);
            }
            (Action::CompareStorageAddresses { wanted, .. }, _) => self.note_storage_addresses(&wanted, None),

            // The next inspection shows what the others have done.
            (_, _) => {}
        }
        Ok(None)
    }

    /// Handles an error that does not end the attempt, and hands any other back.
    fn absorb(
        &mut self,
        action: &Action<Target>,
        error: ActionError,
        now: Millis,
        tasks: &mut Tasks<Target>,
    ) -> Result<Option<String>, ActionError> {
        match action {
            Action::AddAddress(placed) if self.defers_address_errors() => {
                self.attempt.added.insert(placed.address.address.ip);
                self.attempt.address_error.get_or_insert(error.into());
                Ok(None)
            }
            Action::ProbeAddresses { addresses: probed, .. }
                if self.defers_address_errors() && self.is_repeated_probe(probed) =>
            {
                self.attempt.added.extend(probed.iter().map(|it| it.address.address.ip));
                self.attempt.address_error.get_or_insert(error.into());
                Ok(None)
            }
            Action::LoadUnitFiles { .. } | Action::Permit { .. } if self.is_housekeeping() => {
                self.fail_housekeeping(&error, now);
                Ok(None)
            }
            Action::WatchVolume { path, .. } => {
                self.note_reading(path, Err(error.to_string()), now, tasks);
                Ok(None)
            }
            Action::CompareStorageAddresses { wanted, .. } => {
                self.note_storage_addresses(wanted, Some(error.to_string()));
                Ok(None)
            }
            // The stop of a restart, which the life cycle limits.
            Action::Stop(unit) | Action::Kill(unit) if !self.revoked.contains(unit) => {
                self.stop_at = after(now, TICK);
                Ok(Some(error.to_string()))
            }
            Action::CheckService { unit, .. } => {
                self.supervisor.checks.note_result(
                    unit.clone(),
                    Err(CheckError::Unknown(error.to_string())),
                    now,
                );
                Ok(None)
            }
            Action::Admit(_)
            | Action::Abort { .. }
            | Action::Start(_)
            | Action::FindOwners(_)
            | Action::FindUsers { .. }
            | Action::EndUsers(_)
            | Action::FindWarnings(_)
            | Action::DescribeVolume { .. } => Ok(Some(error.to_string())),
            Action::LocateAddress { .. }
            | Action::ProbeAddresses { .. }
            | Action::AddAddress(_)
            | Action::RemoveAddress(_)
            | Action::LocateVolume { .. }
            | Action::Connect { .. }
            | Action::Reserve { .. }
            | Action::Activate(_)
            | Action::LoadUnitFiles { .. }
            | Action::CheckFileSystem { .. }
            | Action::Mount { .. }
            | Action::Unmount(_)
            | Action::Disconnect { .. }
            | Action::Permit { .. }
            | Action::Revoke(_)
            | Action::Stop(_)
            | Action::Kill(_)
            | Action::Clear => Err(error),
        }
    }

    /// A logical volume has the target of the volume that its mount names.
    fn note_activated(&mut self, wanted: ServiceMount, connection: VolumeConnection) {
        let (path, link) = (wanted.mount.path.clone(), Mount::link_to(&wanted.mount.volume).path);
        let Some(target) = self.record.volume_at(&link).map(|it| it.target.clone()) else { return };

        self.record.volumes.retain(|it| *it.path() != path);
        self.record.volumes.push(TakenVolume {
            wanted,
            target,
            connection: Some(connection),
            wwid: None,
            warnings: vec![],
        });
        self.reach(&path, VolumeStage::Connected);
    }

    fn note_revoked(&mut self, units: Vec<UnitName>, tasks: &mut Tasks<Target>) {
        self.is_permitted = false;
        self.housekeeping_failure = None;
        self.supervisor.forget_service(tasks);

        // A lost mount counts against the restart limit; a change of the service does not.
        let trouble = self.record.trouble.as_ref().and_then(ServiceState::trouble);
        if self.is_repairing()
            && let Some(loss) = trouble
        {
            self.record.lifecycle.note_interruption(loss);
        } else {
            self.record.lifecycle.note_planned_stop(&units);
        }
        self.revoked.extend(units);
    }

    fn note_unreachable(&mut self, path: &MountPath, stage: VolumeStage, why: &str, now: Millis) {
        let volume = self.record.mounts().find(|it| it.mount.path == *path).map(|it| it.mount.volume.clone());
        if let Some(volume) = volume {
            self.dependencies.note_unreachable(volume, stage, why, now);
        }
    }

    fn reach(&mut self, path: &MountPath, stage: VolumeStage) {
        self.attempt.volumes.insert(path.clone(), stage);
        if let Some(taken) = self.record.volume_at(path) {
            self.dependencies.note_reached(&taken.wanted.mount.volume, stage);
        }
    }
}

/// The mount point of a step towards mounting a volume, and the stage to which that step leads.
#[expect(clippy::wildcard_enum_match_arm, reason = "no other action leads to a stage")]
fn volume_step<Target>(action: &Action<Target>) -> Option<(&MountPath, VolumeStage)> {
    match action {
        Action::LocateVolume { wanted, .. } => Some((&wanted.mount.path, VolumeStage::Located)),
        Action::Connect { path, .. } => Some((path, VolumeStage::Connected)),
        Action::Activate(wanted) => Some((&wanted.mount.path, VolumeStage::Connected)),
        Action::Reserve { path, .. } => Some((path, VolumeStage::Reserved)),
        Action::CheckFileSystem { mount, .. } => Some((&mount.path, VolumeStage::Checked)),
        Action::Mount { mount, .. } => Some((&mount.path, VolumeStage::Mounted)),
        _ => None,
    }
}
