//! Remembers that a unit's stop has failed, until the unit has run again or a person has reset it.
//!
//! systemd forgets a failed stop in a reload, and when the unit's next start begins. A start that then fails has undone nothing of
//! what the stop has left.

use super::supervision::is_start_of;
use super::{HeldInstance, Progress};
use crate::error::HoldError;
use crate::round::InstanceRound;
use crate::tasks::Tasks;
use crate::time::has_lasted;
use crate::unit::{Activity, LastStop, UnitReading};
use vocabulary::{Millis, UnitName};

/// A unit has run again once it has been active for this long. Lower: a daemon counts that exits at once, because what the stop has left
/// is in its way. Higher: a move waits longer after a restart.
const RUNNING_AFTER: Millis = Millis::secs(5);

impl<Target: Clone> HeldInstance<Target> {
    pub(crate) fn note_failed_stops(&mut self, round: &InstanceRound<'_>, tasks: &Tasks<Target>) {
        let handed_over = round.handover().map_or(&[][..], |it| &it.service.units);
        let known = self.record.units.iter().chain(self.record.failed_stops.keys());

        for unit in Vec::from_iter(known.chain(handed_over).cloned()) {
            let Ok(reading) = round.inspection.unit(&unit) else { continue };
            let reading = reading.cloned().unwrap_or_else(|| UnitReading::inactive(&unit));
            let is_down = matches!(reading.activity, Activity::Down(_));
            let awaits_start = is_down && tasks.has(|it| is_start_of(it, &unit));

            if reading.activity != Activity::Active {
                self.active_since.remove(&unit);
            }
            match &reading.last_stop {
                LastStop::Failed(failed) => {
                    self.record.erased_stops.remove(&unit);
                    self.record.failed_stops.insert(unit, failed.clone());
                }
                LastStop::NotShown => drop(self.record.erased_stops.remove(&unit)),
                // That may be a reset, or a start that was skipped. The start's outcome tells.
                LastStop::Clean if awaits_start => {}
                LastStop::Clean => self.note_clean_reading(&unit, &reading, round.now),
            }
        }
    }

    fn note_clean_reading(&mut self, unit: &UnitName, reading: &UnitReading, now: Millis) {
        if !self.record.failed_stops.contains_key(unit) {
            return;
        }

        let is_over = match reading.activity {
            Activity::Active => {
                self.record.erased_stops.remove(unit);
                let since = *self.active_since.entry(unit.clone()).or_insert(now);
                has_lasted(since, RUNNING_AFTER, now)
            }
            Activity::Activating => {
                self.note_start_after_failed_stop(unit);
                false
            }
            Activity::Deactivating => false,
            // It was reset, or has run and was stopped cleanly.
            Activity::Down(_) => reading.in_use.is_none() && !self.record.erased_stops.contains(unit),
        };

        if is_over {
            self.record.failed_stops.remove(unit);
            self.active_since.remove(unit);
        }
    }

    /// From now on, a unit that is merely inactive has not been reset. A check's unit is left out: it is inactive after each run.
    pub(super) fn note_start_after_failed_stop(&mut self, unit: &UnitName) {
        let record = &mut self.record;
        if record.failed_stops.contains_key(unit) && record.service.units.contains(unit) {
            record.erased_stops.insert(unit.clone());
        }
    }

    pub(super) fn expect_no_failed_stop(&self) -> Progress<Target> {
        match self.record.failed_stops.iter().next() {
            Some((unit, failed)) if self.record.erased_stops.contains(unit) => {
                Err(HoldError::ErasedStop(failed.clone()).into())
            }
            Some((_, failed)) => Err(HoldError::FailedStop(failed.clone()).into()),
            None => Ok(()),
        }
    }
}
