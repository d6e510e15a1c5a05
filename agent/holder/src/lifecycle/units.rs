//! Remembers who has started or stopped each unit, so that a crash differs from a stop, and from a unit that was never started.

use super::observation::{ObservedUnit, ServiceObservation};
use crate::unit::{Activity, UnitReading};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::{Millis, UnitName};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Units(BTreeMap<UnitName, UnitRecord>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct UnitRecord {
    phase: UnitPhase,
    /// The id of the newest start that was seen.
    invocation: Option<String>,
    /// The last [`UnitReading::restarts`].
    restarts: Option<u32>,
    /// Since when the unit has been activating or deactivating.
    changing_since: Option<Millis>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum UnitPhase {
    /// It is started once the units before it are active, which costs no restart.
    #[default]
    Unstarted,
    /// The holder has asked for a start, and systemd has not been seen to begin it.
    Requested,
    Started,
    Crashed,
    /// The holder has stopped it because of this failure.
    Interrupted {
        why: String,
    },
    /// A person or a package's script has stopped it. `since` is the end of that stop.
    StoppedByOther {
        since: Millis,
        /// Packages were being changed when the stop began.
        #[serde(default)]
        is_by_package: bool,
    },
}

#[derive(Default)]
pub(super) struct UnitChanges {
    /// The units that have been started by anybody since the last step.
    pub(super) started_anew: BTreeSet<UnitName>,
    /// The crashes that systemd has answered by itself, and that no step has seen.
    pub(super) restarted_by_systemd: Vec<(UnitName, u32)>,
}

/// The condition of the units before a unit. What happens to them may take it down too.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Earlier {
    Active,
    Starting,
    StoppedByOther,
    Failed,
}

impl Units {
    pub(super) fn phase(&self, unit: &UnitName) -> UnitPhase {
        self.0.get(unit).map(|it| it.phase.clone()).unwrap_or_default()
    }

    pub(super) fn changing_since(&self, unit: &UnitName) -> Option<Millis> {
        self.0.get(unit)?.changing_since
    }

    pub(super) fn has_stopped_by_other(&self) -> bool {
        self.0.values().any(|it| matches!(it.phase, UnitPhase::StoppedByOther { .. }))
    }

    pub(super) fn set_phase(&mut self, unit: &UnitName, phase: UnitPhase) {
        self.0.entry(unit.clone()).or_default().phase = phase;
    }

    pub(super) fn interrupt_all(&mut self, why: &str) {
        for record in self.0.values_mut().filter(|it| it.phase != UnitPhase::Unstarted) {
            record.phase = UnitPhase::Interrupted { why: why.to_owned() };
        }
    }

    pub(super) fn postpone_deadlines(&mut self, postpone: impl Fn(&mut Millis)) {
        self.0.values_mut().filter_map(|it| it.changing_since.as_mut()).for_each(postpone);
    }

    /// Lets a restart start every unit that is down. Only an operator's order overrides someone else's stop.
    pub(super) fn prepare_start(&mut self, seen: &ServiceObservation<'_>, is_ordered: bool) {
        for unit in seen.units.iter().filter(|it| it.is_down()) {
            let is_left_stopped = matches!(self.phase(unit.name), UnitPhase::StoppedByOther { .. });
            if is_ordered || !is_left_stopped {
                self.set_phase(unit.name, UnitPhase::Unstarted);
            }
        }
    }

    /// `is_restarting`: the holder is stopping units, and systemd may stop those that require them.
    pub(super) fn observe(&mut self, seen: &ServiceObservation<'_>, is_restarting: bool) -> UnitChanges {
        self.0.retain(|name, _| seen.units.iter().any(|it| it.name == name));

        let mut changes = UnitChanges::default();
        let mut earlier = if is_restarting { Earlier::Failed } else { Earlier::Active };
        for unit in seen.units {
            let record = self.0.entry(unit.name.clone()).or_default();
            let restarts = record.unseen_crashes(&unit.reading);
            if restarts > 0 && earlier == Earlier::Active {
                changes.restarted_by_systemd.push((unit.name.clone(), restarts));
            }
            if restarts > 0 || (record.invocation.is_some() && record.is_new_start(&unit.reading)) {
                changes.started_anew.insert(unit.name.clone());
            }

            record.update(&unit.reading, earlier, seen);
            if earlier == Earlier::Active {
                earlier = record.as_earlier(unit);
            }
        }
        changes
    }
}

impl UnitRecord {
    fn is_new_start(&self, reading: &UnitReading) -> bool {
        !reading.invocation.is_empty() && self.invocation.as_ref() != Some(&reading.invocation)
    }

    fn unseen_crashes(&self, reading: &UnitReading) -> u32 {
        let rise = self.restarts.map_or(0, |before| reading.restarts.saturating_sub(before));
        match self.phase {
            UnitPhase::Started => rise,
            // A step has seen the unit down during systemd's pause, and has counted that crash.
            UnitPhase::Crashed => rise.saturating_sub(1),
            UnitPhase::Unstarted
            | UnitPhase::Requested
            | UnitPhase::Interrupted { .. }
            | UnitPhase::StoppedByOther { .. } => 0,
        }
    }

    fn update(&mut self, reading: &UnitReading, earlier: Earlier, seen: &ServiceObservation<'_>) {
        self.phase = match reading.activity {
            Activity::Activating if self.phase == UnitPhase::Requested && !self.is_new_start(reading) => {
                UnitPhase::Requested
            }
            Activity::Activating | Activity::Active => UnitPhase::Started,
            Activity::Deactivating | Activity::Down(_) => self.phase_when_ending(reading, earlier, seen),
        };

        let is_changing = matches!(reading.activity, Activity::Activating | Activity::Deactivating);
        self.changing_since = is_changing.then(|| self.changing_since.unwrap_or(seen.now));
        self.restarts = Some(reading.restarts);
        if self.is_new_start(reading) {
            self.invocation = Some(reading.invocation.clone());
        }
    }

    fn phase_when_ending(
        &self,
        reading: &UnitReading,
        earlier: Earlier,
        seen: &ServiceObservation<'_>,
    ) -> UnitPhase {
        let is_down = matches!(reading.activity, Activity::Down(_));
        // A stop that has timed out leaves the unit failed, but is still a stop.
        let is_same_stop = reading.was_stopped || !self.is_new_start(reading);

        match self.phase {
            // `was_stopped` may speak of the holder's own stop, also after a start that systemd has refused.
            UnitPhase::Unstarted | UnitPhase::Requested | UnitPhase::Interrupted { .. } => self.phase.clone(),
            UnitPhase::StoppedByOther { since, is_by_package } if is_same_stop => {
                UnitPhase::StoppedByOther { since: if is_down { since } else { seen.now }, is_by_package }
            }
            UnitPhase::Started | UnitPhase::Crashed | UnitPhase::StoppedByOther { .. } => {
                if reading.was_stopped && earlier != Earlier::Failed {
                    UnitPhase::StoppedByOther { since: seen.now, is_by_package: seen.is_changing_packages }
                } else if !is_down {
                    UnitPhase::Started
                } else if earlier == Earlier::StoppedByOther && seen.limits.is_some() {
                    UnitPhase::Unstarted
                } else {
                    UnitPhase::Crashed
                }
            }
        }
    }

    fn as_earlier(&self, unit: &ObservedUnit<'_>) -> Earlier {
        match (&self.phase, &unit.reading.activity) {
            (_, Activity::Active) => Earlier::Active,
            (_, Activity::Activating) | (UnitPhase::Unstarted, _) => Earlier::Starting,
            (UnitPhase::StoppedByOther { .. }, _) => Earlier::StoppedByOther,
            (_, Activity::Deactivating | Activity::Down(_)) => Earlier::Failed,
        }
    }
}
