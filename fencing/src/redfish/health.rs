//! The causes of a system's health, from its subsystems, its power supplies, fans and temperatures, and its event log.
//!
//! Only the system's own roll-up can make it critical. The parts are less reliable: absent ones report warnings, and disabled features
//! report faults. The documents are untyped here, because makers differ in all that a fence does not need.

use super::Redfish;
use super::model::{self, link, severity};
use crate::power::DriverError;
use serde_json::Value;
use tokio::time::Instant;
use vocabulary::HardwareHealth;
use vocabulary::HealthSeverity::{self, Warning};

/// Where a system's document has the health of a subsystem: by the standard, at HPE, and at Dell.
pub(crate) const SUBSYSTEMS: [(&str, &str); 21] = [
    ("/ProcessorSummary/Status/HealthRollup", "a processor"),
    ("/ProcessorSummary/Status/Health", "a processor"),
    ("/MemorySummary/Status/HealthRollup", "the memory"),
    ("/MemorySummary/Status/Health", "the memory"),
    ("/Oem/Hpe/AggregateHealthStatus/Storage/Status/Health", "the storage"),
    ("/Oem/Hpe/AggregateHealthStatus/Fans/Status/Health", "a fan"),
    ("/Oem/Hpe/AggregateHealthStatus/PowerSupplies/Status/Health", "a power supply"),
    ("/Oem/Hpe/AggregateHealthStatus/Network/Status/Health", "a network adapter"),
    ("/Oem/Hpe/AggregateHealthStatus/SmartStorageBattery/Status/Health", "a battery"),
    ("/Oem/Dell/DellSystem/CPURollupStatus", "a processor"),
    ("/Oem/Dell/DellSystem/SysMemPrimaryStatus", "the memory"),
    ("/Oem/Dell/DellSystem/TempRollupStatus", "a temperature"),
    ("/Oem/Dell/DellSystem/CoolingRollupStatus", "the cooling"),
    ("/Oem/Dell/DellSystem/CurrentRollupStatus", "a current"),
    ("/Oem/Dell/DellSystem/StorageRollupStatus", "the storage"),
    ("/Oem/Dell/DellSystem/FanRollupStatus", "a fan"),
    ("/Oem/Dell/DellSystem/PSRollupStatus", "a power supply"),
    ("/Oem/Dell/DellSystem/BatteryRollupStatus", "a battery"),
    ("/Oem/Dell/DellSystem/VoltRollupStatus", "a voltage"),
    ("/Oem/Dell/DellSystem/IntrusionRollupStatus", "the intrusion sensor"),
    ("/Oem/Dell/DellSystem/SELRollupStatus", "the event log"),
];
/// What makers call the log of hardware events.
const EVENT_LOGS: [&str; 4] = ["SEL", "IML", "EventLog", "Log1"];

impl Redfish {
    pub(super) async fn add_causes(
        &self,
        health: &mut HardwareHealth,
        deadline: Instant,
    ) -> Result<(), DriverError> {
        self.0.backoff.admit()?;
        let (path, _) = self.last_system(deadline).await?;
        let system: Value = self.0.session.get_system(&path, deadline).await?.parse()?;

        let is_system_faulty = !health.is_ok();
        if is_system_faulty {
            faulty_subsystems(&system).for_each(|cause| health.add(Warning, &cause));
        }
        for cause in self.faulty_parts(&system, deadline).await? {
            health.add(Warning, &cause);
        }

        // Also beside other causes: if those are acknowledged, the log may be all that shows a new fault.
        if is_system_faulty && let Some(event) = self.last_fault_event(&system, deadline).await? {
            health.add(Warning, &format!("last fault in the event log: {event}"));
        }
        Ok(())
    }

    async fn faulty_parts(&self, system: &Value, deadline: Instant) -> Result<Vec<String>, DriverError> {
        let chassis = self.follow(system, "/Links/Chassis/0", deadline).await?;
        let mut causes = faulty_power_supplies(&self.follow(&chassis, "/Power", deadline).await?);

        // The fans of a server that is off stand still.
        if text(system, "/PowerState") == Some("On") {
            causes.extend(faulty_cooling(&self.follow(&chassis, "/Thermal", deadline).await?));
        }
        Ok(causes)
    }

    /// Dell and Supermicro keep the log with the BMC's own resource.
    async fn last_fault_event(
        &self,
        system: &Value,
        deadline: Instant,
    ) -> Result<Option<String>, DriverError> {
        let manager = self.follow(system, "/Links/ManagedBy/0", deadline).await?;

        for owner in [system, &manager] {
            let logs = self.follow(owner, "/LogServices", deadline).await?;
            let Some(log) = list(&logs, "/Members").find(|it| is_event_log(it)) else { continue };

            let log = self.follow(log, "", deadline).await?;
            if let Some(event) = newest_fault(&self.follow(&log, "/Entries", deadline).await?) {
                return Ok(Some(event));
            }
        }
        Ok(None)
    }

    /// The document that is linked at `pointer`; null if there is no link, or if the BMC refuses it for good.
    pub(super) async fn follow(
        &self,
        document: &Value,
        pointer: &str,
        deadline: Instant,
    ) -> Result<Value, DriverError> {
        let Some(path) = document.pointer(pointer).and_then(link) else { return Ok(Value::Null) };

        let answer = self.0.session.get(&path, deadline).await?;
        if answer.is_temporary_failure() {
            return answer.parse();
        }

        Ok(answer.parse().unwrap_or_else(|error| {
            tracing::debug!(%error, "the BMC does not give a document that it links");
            Value::Null
        }))
    }
}

pub(super) fn text<'a>(document: &'a Value, pointer: &str) -> Option<&'a str> {
    document.pointer(pointer)?.as_str()
}

fn list<'a>(document: &'a Value, pointer: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    document.pointer(pointer).and_then(Value::as_array).into_iter().flatten()
}

fn reports_fault(document: &Value, pointer: &str) -> bool {
    text(document, pointer).and_then(severity).is_some_and(|it| it > HealthSeverity::Ok)
}

fn faulty_subsystems(system: &Value) -> impl Iterator<Item = String> {
    let faulty = SUBSYSTEMS.iter().filter(|(pointer, _)| reports_fault(system, pointer));
    faulty.map(|(_, name)| format!("{name} reports a fault"))
}

fn is_faulty(part: &Value) -> bool {
    let is_in_use = !matches!(text(part, "/Status/State"), Some("Absent" | "Disabled"));
    is_in_use && reports_fault(part, "/Status/Health")
}

/// They are named by their position: some makers give all of them the same name.
fn faulty_power_supplies(power: &Value) -> Vec<String> {
    let faulty = (1..).zip(list(power, "/PowerSupplies")).filter(|(_, supply)| is_faulty(supply));

    let cause = |(number, supply): (usize, &Value)| {
        let has_no_input = supply.get("LineInputVoltage").and_then(Value::as_f64).is_some_and(|it| it < 1.0);
        format!("power supply {number} {}", if has_no_input { "has no input" } else { "reports a fault" })
    };
    faulty.map(cause).collect()
}

fn faulty_cooling(thermal: &Value) -> Vec<String> {
    let mut causes = vec![];
    for (pointer, kind, fault) in
        [("/Fans", "fan", "reports a fault"), ("/Temperatures", "temperature", "is out of its range")]
    {
        for (number, part) in (1..).zip(list(thermal, pointer)).filter(|(_, part)| is_faulty(part)) {
            let name = text(part, "/Name").map_or_else(|| format!("{number}"), |it| format!("\"{it}\""));
            causes.push(format!("{kind} {name} {fault}"));
        }
    }
    causes
}

fn is_event_log(member: &Value) -> bool {
    link(member).is_some_and(|path| EVENT_LOGS.iter().any(|it| it.eq_ignore_ascii_case(model::last(&path))))
}

fn newest_fault(entries: &Value) -> Option<String> {
    let is_resolved = |entry: &Value| {
        ["/Resolved", "/Oem/Hpe/Repaired"].iter().any(|it| entry.pointer(it) == Some(&Value::Bool(true)))
    };
    let faults = list(entries, "/Members").filter(|it| reports_fault(it, "/Severity") && !is_resolved(it));

    text(faults.max_by_key(|entry| text(entry, "/Created"))?, "/Message").map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_parts_that_are_in_use_have_faults() {
        let part = |state: &str, health: &str| json!({ "Status": { "State": state, "Health": health } });
        let mut unplugged = part("UnavailableOffline", "Critical");
        unplugged["LineInputVoltage"] = json!(0);

        let supplies =
            [part("Enabled", "OK"), unplugged, part("Absent", "Warning"), part("Enabled", "Warning")];
        let power = json!({ "PowerSupplies": supplies, "PowerControl": [part("Enabled", "Critical")] });
        assert_eq!(
            faulty_power_supplies(&power),
            ["power supply 2 has no input", "power supply 4 reports a fault"]
        );

        let fans = [part("Disabled", "Critical"), part("Enabled", "Critical"), Value::Null];
        assert_eq!(faulty_cooling(&json!({ "Fans": fans, "Temperatures": 7 })), ["fan 2 reports a fault"]);
    }

    #[test]
    fn the_newest_fault_that_is_not_resolved_is_the_cause() {
        let entry = |day: u8, severity: &str, is_resolved: bool| {
            let (created, message) = (format!("2026-01-0{day}T00:00:00Z"), format!("day {day}"));
            json!({ "Created": created, "Severity": severity, "Message": message, "Resolved": is_resolved })
        };
        let entries = [
            entry(2, "Warning", false),
            entry(4, "OK", false),
            entry(3, "Critical", true),
            entry(1, "Critical", false),
        ];

        assert_eq!(newest_fault(&json!({ "Members": entries })).as_deref(), Some("day 2"));
        assert_eq!(newest_fault(&json!({ "Members": null })), None);
    }
}
