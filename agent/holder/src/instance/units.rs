//! Permits an instance's units to start, and stops them for good.

pub(super) mod force;

use super::{Halt, HeldInstance, Progress, act};
use crate::action::Action;
use crate::error::HoldError;
use crate::record::units_and_check;
use crate::round::InstanceRound;
use crate::unit::Activity;
use vocabulary::{Service, UnitName};

impl<Target: Clone> HeldInstance<Target> {
    pub(super) fn permit(&self, round: &InstanceRound<'_>) -> Progress<Target> {
        if !self.is_permit_due(round.now) {
            return Ok(());
        }
        let mounts =
            self.record.volumes.iter().filter_map(|it| Some((it.path().clone(), it.connection.clone()?)));
        act(Action::Permit { units: self.record.units.clone(), mounts: mounts.collect() })
    }

    /// True while the units have their permits and all their mounts.
    pub(super) fn may_run(&self, established: &Service, round: &InstanceRound<'_>) -> bool {
        let has_mounts = established.mounts.iter().all(|it| self.is_mounted(round, it) == Ok(true));
        self.has_permits() && has_mounts && self.record.lifecycle.remount_reason().is_none()
    }

    /// Has the units started that come before the addresses. `Ok` once they are active.
    pub(super) fn await_early_units(&mut self, round: &InstanceRound<'_>) -> Progress<Target> {
        let Some(early) = self.record.early_units() else { return Ok(()) };
        self.may_take(round)?;
        self.permit(round)?;

        let is_active =
            |unit| matches!(round.inspection.unit(unit), Ok(Some(it)) if it.activity == Activity::Active);
        if early.iter().all(is_active) {
            return Ok(());
        }

        // The units may take minutes, in which another machine can get an address.
        self.attempt.probed.clear();

        // All steps so far have succeeded, so the state is that of the units.
        self.forget_failure();
        Err(Halt::Wait)
    }

    /// The units that stop before the addresses are removed. `None` if all do.
    pub(super) fn late_units(&self) -> Option<Vec<UnitName>> {
        let last_early = self.record.service.addresses_after.as_ref()?;
        let position = self.record.units.iter().position(|it| it == last_early)?;
        Some(self.record.units.iter().skip(position + 1).cloned().collect())
    }

    /// Stops those of the `units` that are no longer wanted.
    pub(super) fn drop_surplus_units(
        &mut self,
        round: &InstanceRound<'_>,
        units: &[UnitName],
    ) -> Progress<Target> {
        let is_wanted = |unit: &UnitName| units_and_check(&self.record.service).any(|it| it == unit);
        let surplus = Vec::from_iter(units.iter().filter(|it| !is_wanted(it)).cloned());

        self.stop_units(round, &surplus)?;
        self.record.units.retain(|it| !surplus.contains(it));
        Ok(())
    }

    /// Called before a mount that the units need is made or removed.
    pub(super) fn stop_all_units(&self, round: &InstanceRound<'_>) -> Progress<Target> {
        self.stop_units(round, &self.record.units)
    }

    /// Revokes the units' permits, then stops the units in reverse. `Ok` once their processes are seen to be gone.
    fn stop_units(&self, round: &InstanceRound<'_>, units: &[UnitName]) -> Progress<Target> {
        if !units.iter().all(|it| self.revoked.contains(it)) {
            return act(Action::Revoke(units.to_vec()));
        }

        for unit in units.iter().rev() {
            let Some(in_use) = round.inspection.unit(unit)?.and_then(|it| it.in_use.as_ref()) else {
                continue;
            };
            if self.attempt.stopped.contains(unit) {
                return Err(HoldError::StillRuns(in_use.clone()).into());
            }
            return act(self.stop_of(unit.clone(), round));
        }
        Ok(())
    }
}
