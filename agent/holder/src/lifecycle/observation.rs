//! Everything that one step of the life cycle rests on.

use crate::check::CheckError;
use crate::unit::{Activity, UnitReading};
use vocabulary::{InstanceId, Millis, ServiceCheck, Supervision, UnitName};

pub(crate) struct ServiceObservation<'a> {
    pub(crate) now: Millis,
    pub(crate) instance: &'a InstanceId,
    /// In start order.
    pub(crate) units: &'a [ObservedUnit<'a>],
    pub(crate) service_check: Option<&'a ServiceCheck>,
    /// The checks that have ended since the last step.
    pub(crate) answers: &'a [CheckAnswer],
    /// Says which file system has aborted or turned read-only.
    pub(crate) file_system_failure: Option<&'a str>,
    /// Each volume and file system has an observation that began at or after this time.
    pub(crate) storage_probed_at: Millis,
    pub(crate) is_changing_packages: bool,
    /// `None`: restart nothing.
    pub(crate) limits: Option<Supervision>,
    /// Why no unit may be started, as the rest of a sentence that begins with the unit.
    pub(crate) start_blocker: Option<&'a str>,
}

pub(crate) struct ObservedUnit<'a> {
    pub(crate) name: &'a UnitName,
    pub(crate) reading: UnitReading,
    pub(crate) check: Option<&'a ServiceCheck>,
}

#[derive(Clone, Debug)]
pub(crate) struct CheckAnswer {
    /// `None` for the check of the whole service.
    pub(crate) unit: Option<UnitName>,
    pub(crate) began: Millis,
    pub(crate) result: Result<(), CheckError>,
}

impl<'a> ServiceObservation<'a> {
    pub(crate) fn are_active(&self) -> bool {
        self.units.iter().all(ObservedUnit::is_active)
    }

    /// Each check with its unit, in start order. The check of the whole service is last.
    pub(super) fn checks(&self) -> impl Iterator<Item = (Option<&'a UnitName>, &'a ServiceCheck)> + use<'a> {
        let of_units = self.units.iter().filter_map(|it| Some((Some(it.name), it.check?)));
        of_units.chain(self.service_check.map(|check| (None, check)))
    }

    /// True if the unit is active that a check asks, or all are for the check of the whole service.
    pub(super) fn can_answer(&self, unit: Option<&UnitName>) -> bool {
        self.units.iter().filter(|it| unit.is_none_or(|unit| unit == it.name)).all(ObservedUnit::is_active)
    }

    pub(super) fn are_active_before(&self, unit: Option<&UnitName>) -> bool {
        self.units.iter().take_while(|it| Some(it.name) != unit).all(ObservedUnit::is_active)
    }
}

impl ObservedUnit<'_> {
    pub(super) fn is_active(&self) -> bool {
        self.reading.activity == Activity::Active
    }

    pub(super) fn is_down(&self) -> bool {
        matches!(self.reading.activity, Activity::Down(_))
    }

    /// True if neither a process nor a member is left.
    pub(super) fn is_gone(&self) -> bool {
        self.is_down() && self.reading.in_use.is_none()
    }
}
