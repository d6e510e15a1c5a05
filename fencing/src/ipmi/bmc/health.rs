//! The health of a server over IPMI: the fault bits of its chassis, and its sensors.
//!
//! A sensor that changes its state writes to the event log. So sensors that were fine are read again only if the log has changed, or
//! after an hour.

use super::super::commands::{ChassisStatus, ReadSensor};
use super::Bmc;
use crate::power::{DriverError, require_response};
use ipmi_rs_core::storage::Timestamp;
use ipmi_rs_core::storage::sel::GetSelInfo;
use std::time::Duration;
use tokio::time::Instant;
use vocabulary::HealthSeverity::{Critical, Warning};
use vocabulary::{HardwareHealth, Power};

/// Lower: more requests, up to 64 for each server. Higher: a fault that writes no event is found later.
const FINE_FOR: Duration = Duration::from_secs(3_600);
/// Timeout for each request, since a poll may be queued behind it.
const REQUEST_MAX: Duration = Duration::from_secs(2);
/// The completion codes of a BMC that cannot read a sensor just now: timeout, no response, updating, initialising (IPMI 2.0 table 5-2).
/// Any other refusal means that the part is absent.
const NOT_NOW: [u8; 5] = [0xc3, 0xce, 0xd0, 0xd1, 0xd2];

/// When all sensors were last found fine, and what must not change for that to hold.
pub(super) struct FineSensors {
    until: Instant,
    conditions: Conditions,
}

#[derive(Clone, Copy, PartialEq)]
struct Conditions {
    power: Power,
    events: u16,
    last_event_at: Timestamp,
}

/// An open chassis is no fault: many boards report it for ever once the lid has been off.
pub(super) fn of_chassis(status: &ChassisStatus) -> HardwareHealth {
    let faults = [
        (status.overload, Critical, "the power is overloaded"),
        (status.fault, Critical, "the main power has a fault"),
        (status.cooling_fault, Critical, "the cooling has a fault"),
        (status.drive_fault, Warning, "a drive has a fault"),
        (status.control_fault, Warning, "the last attempt to switch the power has failed"),
    ];

    let mut health = HardwareHealth::default();
    for (_, severity, cause) in faults.into_iter().filter(|(is_set, ..)| *is_set) {
        health.add(severity, cause);
    }
    health
}

impl Bmc {
    pub(super) async fn add_sensor_faults(
        &self,
        power: Power,
        health: &mut HardwareHealth,
        deadline: Instant,
    ) -> Result<(), DriverError> {
        let soon = || deadline.min(Instant::now() + REQUEST_MAX);
        let sensors = self.all_sensors()?;
        if sensors.is_empty() {
            return Ok(());
        }

        let conditions = self.conditions(power, soon()).await?;
        let still_holds = |it: &FineSensors| Some(it.conditions) == conditions && Instant::now() < it.until;
        if health.is_ok() && self.0.fine_sensors.lock().as_ref().is_some_and(still_holds) {
            return Ok(());
        }
        *self.0.fine_sensors.lock() = None;

        let mut unread = None;
        for sensor in sensors.iter().filter(|it| power == Power::On || it.works_while_off()) {
            let reply = self.0.run(&ReadSensor { number: sensor.number }.into(), None, true, soon()).await?;

            match reply.read::<ReadSensor>(&self.0.settings.address) {
                Ok(reading) => sensor.faults(&reading).iter().for_each(|(it, cause)| health.add(*it, cause)),
                Err(error) if NOT_NOW.contains(&reply.response.completion) => unread = Some(error),
                Err(error) => tracing::debug!(%error, number = sensor.number, "a sensor's part is absent"),
            }
        }
        unread.map_or(Ok(()), Err)?;

        let fine = conditions.map(|conditions| FineSensors { until: Instant::now() + FINE_FOR, conditions });
        *self.0.fine_sensors.lock() = fine.filter(|_| health.is_ok());
        Ok(())
    }

    /// `None` if the event log would not show a change, because it is full or missing.
    async fn conditions(&self, power: Power, deadline: Instant) -> Result<Option<Conditions>, DriverError> {
        Ok(match require_response(self.query(GetSelInfo, deadline).await)? {
            Ok(log) if !log.overflow => {
                Some(Conditions { power, events: log.entries, last_event_at: log.last_add_time })
            }
            Ok(_) | Err(_) => None,
        })
    }
}
