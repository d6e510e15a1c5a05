//! Decides when a unit that is being stopped is killed.

use crate::action::{Action, ActionError, STOP_MAX};
use crate::instance::HeldInstance;
use crate::record::units_and_check;
use crate::round::InstanceRound;
use std::collections::BTreeMap;
use vocabulary::{Millis, StopForce, UnitName};

/// A unit that may have been healthy is killed once so many attempts in a row have found it idle. Lower: one that waits for its last
/// clients is killed. Higher: a deadlock that no check has found yet lasts longer.
const STALLED_STOPS_MAX: u64 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KillRule {
    Never,
    /// The unit keeps its time while it makes progress.
    IfStalled,
    /// The unit serves nobody, and gets one attempt, whatever its file allows.
    IfSlow,
}

/// The units that have outlasted a stop and have not been seen to end since, each with its attempts in a row that were stalled.
#[derive(Clone, Debug, Default)]
pub(in crate::instance) struct SlowStops(BTreeMap<UnitName, u64>);

impl SlowStops {
    pub(in crate::instance) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(in crate::instance) fn note_failure(&mut self, unit: &UnitName, error: &ActionError) {
        let stalled = self.0.entry(unit.clone()).or_default();
        *stalled = if matches!(error, ActionError::Stalled(_)) { stalled.saturating_add(1) } else { 0 };
    }

    pub(in crate::instance) fn forget(&mut self, unit: &UnitName) {
        self.0.remove(unit);
    }

    /// A stop that has failed while systemd does not answer says nothing about the unit.
    pub(in crate::instance) fn forget_ended(&mut self, round: &InstanceRound<'_>) {
        self.0.retain(|unit, _| matches!(round.inspection.unit(unit), Ok(Some(it)) if it.in_use.is_some()));
    }
}

impl<Target: Clone> HeldInstance<Target> {
    /// On a dead volume, a unit that serves nobody gets no attempt at all, because it could save nothing. Nor does any unit
    /// after the end of the lease.
    pub(in crate::instance) fn stop_of(&self, unit: UnitName, round: &InstanceRound<'_>) -> Action<Target> {
        let has_dead_volume =
            self.dependencies.has_confirmed_volume_fault(self.record.fault_limits, round.now);
        let is_useless = has_dead_volume && self.kill_rule(&unit, round) == KillRule::IfSlow;

        let is_overdue = self.time_until_kill(&unit, round) == Some(Millis(0));
        if is_useless || is_overdue || round.lease().has_ended() {
            Action::Kill(unit)
        } else {
            Action::Stop(unit)
        }
    }

    /// From the start of the next or running attempt to stop the unit. `None` while nothing suggests that it will be killed.
    pub(in crate::instance) fn time_until_kill(
        &self,
        unit: &UnitName,
        round: &InstanceRound<'_>,
    ) -> Option<Millis> {
        let attempts_left = match (self.kill_rule(unit, round), self.slow_stops.0.get(unit)) {
            (KillRule::Never, _) | (KillRule::IfStalled, None | Some(0)) => return None,
            (KillRule::IfStalled, Some(stalled)) => STALLED_STOPS_MAX.saturating_sub(*stalled),
            (KillRule::IfSlow, None) => 1,
            (KillRule::IfSlow, Some(_)) => 0,
        };
        Some(Millis(STOP_MAX.0 * attempts_left))
    }

    fn kill_rule(&self, unit: &UnitName, round: &InstanceRound<'_>) -> KillRule {
        let is_restart = !self.revoked.contains(unit);
        if is_restart {
            let has_failed = self.record.lifecycle.restarts_failed_service();
            return if has_failed { KillRule::IfSlow } else { KillRule::IfStalled };
        }

        // A repair stops a unit of the service only if that has lost a file system.
        if self.is_repairing() && units_and_check(&self.record.service).any(|it| it == unit) {
            return KillRule::IfSlow;
        }

        match round.force() {
            StopForce::None => KillRule::Never,
            StopForce::OtherUsers if !self.record.lifecycle.has_found_failure() => KillRule::IfStalled,
            StopForce::OtherUsers | StopForce::Units => KillRule::IfSlow,
        }
    }
}
