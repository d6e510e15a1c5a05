//! Which sensor readings are faults of the hardware, and how serious they are (IPMI 2.0 tables 42-2 and 42-3).

use super::*;
use vocabulary::HealthSeverity::{self, Critical, Warning};

/// The critical and the non-recoverable limits, among the states of a sensor with thresholds.
const CRITICAL_LIMITS: u16 = 0b11_0110;

impl Sensor {
    /// Only the power supplies work while the server is off. Its fans stand, and its voltages are below every limit.
    pub(in crate::ipmi) fn works_while_off(&self) -> bool {
        self.kind == POWER_SUPPLY && self.states != THRESHOLD
    }

    /// The faults that the reading shows, each in words.
    pub(in crate::ipmi) fn faults(&self, reading: &SensorReading) -> Vec<(HealthSeverity, String)> {
        // An absent part has no reading.
        if reading.value.is_none() {
            return vec![];
        }

        if self.states == THRESHOLD {
            let severity = if reading.states & CRITICAL_LIMITS == 0 { Warning } else { Critical };
            return Vec::from_iter(
                limit(reading.states).map(|it| (severity, format!("{} is {it}", self.name))),
            );
        }

        let abnormal = reading.states & bad_states(self.kind, self.states);
        let asserted = (0..15u8).filter(|state| abnormal >> state & 1 == 1);
        asserted.filter_map(|state| Some((self.severity_of(state)?, self.cause_of(state)))).collect()
    }

    fn severity_of(&self, state: u8) -> Option<HealthSeverity> {
        match (self.states, self.kind, state) {
            // These tell of something that the software has done, and stay set until the next start.
            (SPECIFIC, WATCHDOG | CRITICAL_INTERRUPT, _) => None,
            // The part is disabled.
            (SPECIFIC, PROCESSOR, 8) | (SPECIFIC, MEMORY, 4) => None,

            // Internal error, thermal trip, failed self-test, machine check; uncorrectable error; failed array.
            (SPECIFIC, PROCESSOR, 0..=4 | 6 | 11) | (SPECIFIC, MEMORY, 1) | (SPECIFIC, DRIVE, 6) => {
                Some(Critical)
            }
            // A sensor of severity says critical or non-recoverable.
            (0x07, _, 2 | 3 | 5 | 6) => Some(Critical),
            (_, _, _) => Some(Warning),
        }
    }

    fn cause_of(&self, state: u8) -> String {
        let name = &self.name;
        match (self.states, self.kind, state) {
            (SPECIFIC, POWER_SUPPLY, 1) => format!("power supply {name} has failed"),
            (SPECIFIC, POWER_SUPPLY, 3 | 4) => format!("power supply {name} has no input"),
            (_, _, _) => format!("{name}: {}", state_text(self.kind, self.states, state)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(kind: u8, states: u8, value: Option<u8>, asserted: u16) -> Vec<(HealthSeverity, String)> {
        let sensor = Sensor { number: 1, name: "X".to_owned(), kind, states, scale: None };
        sensor.faults(&SensorReading { value, states: asserted })
    }

    #[test]
    fn a_fault_has_the_same_words_whatever_the_value() {
        let warm = vec![(Warning, "X is above its upper limit".to_owned())];
        assert_eq!(faults(TEMPERATURE, THRESHOLD, Some(81), 0x08), warm);
        assert_eq!(faults(TEMPERATURE, THRESHOLD, Some(84), 0x08), warm);

        let hot = vec![(Critical, "X is above its upper critical limit".to_owned())];
        assert_eq!(faults(TEMPERATURE, THRESHOLD, Some(99), 0x18), hot);

        let unplugged = vec![(Warning, "power supply X has no input".to_owned())];
        assert_eq!(faults(POWER_SUPPLY, SPECIFIC, Some(0), 0b1001), unplugged);
    }

    #[test]
    fn absent_and_disabled_parts_are_no_faults() {
        assert_eq!(faults(FAN, THRESHOLD, None, 0x07), []);
        assert_eq!(faults(POWER_SUPPLY, SPECIFIC, Some(0), 0), []);
        assert_eq!(faults(PROCESSOR, SPECIFIC, Some(0), 1 << 8 | 1 << 7), []);
        assert_eq!(faults(MEMORY, SPECIFIC, Some(0), 1 << 4), []);
        assert_eq!(faults(WATCHDOG, SPECIFIC, Some(0), 1), []);
    }
}
