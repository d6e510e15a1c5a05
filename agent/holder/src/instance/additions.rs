//! Adds mounts and addresses to a service that goes on running. A failure here is a warning, and no failure of the service.

use super::failures::MinorFailure;
use super::{HeldInstance, Progress, Purpose, act};
use crate::action::Action;
use crate::error::HoldError;
use crate::record::Additions;
use crate::round::InstanceRound;
use crate::tasks::Tasks;
use vocabulary::Millis;

impl<Target: Clone> HeldInstance<Target> {
    /// Called once everything else is in place.
    pub(super) fn add_parts(
        &mut self,
        round: &InstanceRound<'_>,
        tasks: &mut Tasks<Target>,
    ) -> Progress<Target> {
        let is_paused = self.addition_failure.as_ref().is_some_and(|it| round.now < it.retry_at);
        if self.record.additions.is_empty() || is_paused {
            return Ok(());
        }
        self.purpose = Purpose::Addition;

        self.start_probe(round, tasks)?;
        self.await_probe()?;
        self.add_addresses(round, tasks)?;
        self.record.additions.addresses.clear();

        if !self.record.additions.mounts.is_empty() {
            self.mount_additions(round)?;
            if !self.attempt.has_bound_all_mounts {
                return act(Action::LoadUnitFiles { service: self.record.service.clone(), unbound: vec![] });
            }
        }

        self.record.additions = Additions::default();
        self.addition_failure = None;
        Ok(())
    }

    pub(super) fn fail_addition(&mut self, error: &HoldError, now: Millis) {
        self.addition_failure =
            Some(MinorFailure::next(self.addition_failure.as_ref(), error.to_string(), now));
    }

    /// Why a mount or an address is not added yet, if that is more than a matter of time.
    pub(super) fn addition_error(&self) -> Option<&str> {
        let failure = self.addition_failure.as_ref().map(|it| it.why.as_str());
        self.record.refused_addition().or(failure)
    }
}
