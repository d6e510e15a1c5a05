//! What the end of each action changes in what is known of an instance.

use super::HeldInstance;
use super::volumes::VolumeStage;
use crate::action::{Action, ActionError, ActionResult, Outcome};
use crate::error::HoldError;
use crate::record::{TakenAddress, TakenVolume};
use crate::tasks::Tasks;
use crate::time::{TICK, after};
use vocabulary::{Millis, MountPath};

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
        if matches!(action, Action::Start(_)) && result.is_err() {
            self.is_permitted = false;
        }

        let error = match result {
            Ok(Outcome::NotStarted) => {
                // The unit has not failed: it was never started.
                if let Action::Start(unit) = action {
                    self.record.lifecycle.forget_unit(unit.as_str(), now);
                }
                return None;
            }
            Ok(outcome) => match self.note_outcome(action, outcome, now, tasks) {
                Ok(line) => return line,
                Err(error) => error,
            },
            Err(error) => match self.absorb(&action, error, now, tasks) {
                Ok(line) => return line,
                Err(error) => error.into(),
            },
        };
        self.fail(&error, now, self.record.supervision, tasks);
        None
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
            (Action::ProbeAddresses(probed), _) => {
                let addresses = self.record.addresses.iter_mut();
                addresses.filter(|it| probed.contains(&it.placed)).for_each(|it| it.is_probed = true);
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
            (Action::Connect { path, .. }, Outcome::Connected { connection, wwid }) => {
                self.reach(&path, VolumeStage::Connected);
                if let Some(taken) = self.record.volume_at(&path) {
                    (taken.connection, taken.wwid) = (Some(connection), wwid);
                }
            }
            (Action::Reserve { path, .. }, Outcome::Volume(reading)) => {
                self.note_reservation(&path, reading, now)?;
                self.reach(&path, VolumeStage::Reserved);
            }
            (Action::LoadUnitFiles(_), _) => self.attempt.has_loaded_unit_files = true,
            (Action::CheckFileSystem { mount, .. }, _) => self.reach(&mount.path, VolumeStage::Checked),
            (Action::Mount { mount, .. }, Outcome::Done) => self.reach(&mount.path, VolumeStage::Mounted),
            (Action::ProbeMounts(_), outcome) => {
                self.attempt.has_probed_mounts = true;
                self.failed_mount =
                    if let Outcome::FailedMount(failure) = outcome { Some(failure) } else { None };
                return Ok(self.failed_mount.clone());
            }
            (Action::Unmount(path), _) => {
                self.attempt.volumes.remove(&path);
                self.attempt.unmounted.insert(path);
            }
            (Action::Disconnect { path, .. }, _) => self.record.volumes.retain(|it| *it.path() != path),

            (Action::Permit { units, .. }, _) => {
                self.is_permitted = true;
                self.revoked.retain(|it| !units.contains(it));
                if !self.is_repairing() {
                    self.record.lifecycle.postpone_start(now);
                }
            }
            (Action::Revoke(units), _) => {
                self.is_permitted = false;
                self.supervisor.forget_service(tasks);
                // A lost mount counts against the restart limit; a change of the service does not.
                if !self.is_repairing() {
                    units.iter().for_each(|it| self.record.lifecycle.forget_unit(it.as_str(), now));
                }
                self.revoked.extend(units);
            }
            (Action::Stop(unit), _) if self.revoked.contains(&unit) => {
                self.attempt.stopped.insert(unit);
            }

            (Action::CheckService { .. }, Outcome::Checked(result)) => self.supervisor.note_check(result),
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
            Action::AddAddress(placed) if self.record.has_run() => {
                self.attempt.added.insert(placed.address.address.ip);
                self.attempt.address_error.get_or_insert(error.into());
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
            Action::Stop(unit) if !self.revoked.contains(unit) => {
                self.retry_at = after(now, TICK);
                Ok(Some(error.to_string()))
            }
            Action::Admit(_)
            | Action::Start(_)
            | Action::CheckService { .. }
            | Action::FindOwners(_)
            | Action::FindWarnings(_)
            | Action::DescribeVolume { .. } => Ok(Some(error.to_string())),
            Action::LocateAddress { .. }
            | Action::ProbeAddresses(_)
            | Action::AddAddress(_)
            | Action::RemoveAddress(_)
            | Action::LocateVolume { .. }
            | Action::Connect { .. }
            | Action::Reserve { .. }
            | Action::LoadUnitFiles(_)
            | Action::CheckFileSystem { .. }
            | Action::Mount { .. }
            | Action::ProbeMounts(_)
            | Action::Unmount(_)
            | Action::Disconnect { .. }
            | Action::Permit { .. }
            | Action::Revoke(_)
            | Action::Stop(_)
            | Action::Clear => Err(error),
        }
    }

    fn reach(&mut self, path: &MountPath, stage: VolumeStage) {
        self.attempt.volumes.insert(path.clone(), stage);
    }
}
