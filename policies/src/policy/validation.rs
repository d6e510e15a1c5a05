//! The limits of a policy's values, and the relations between them.

use crate::policy::{PROBES_PER_DEADLINE_MIN, Policy, STRIKES_RETAINED_MAX, Spares, a_week};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use vocabulary::*;

/// Maximum number of windows in one list.
pub(super) const WINDOWS_MAX: usize = 32;
/// Longest name of a domain or label in a section, in bytes.
const SECTION_TEXT_MAX: usize = 256;
/// Maximum number of domains, labels and tenants in a section, counting names and values.
const SECTION_TEXTS_MAX: usize = 64;

/// Maximum number of our snapshots per volume. Storage slows down with each snapshot (LVM), or fills up long before this limit. Also, the
/// list of snapshots must fit within a member's response size limit.
pub const SNAPSHOTS_RETAINED_MAX: u32 = 100;

/// Upper limit of `services.restarts_max`. Each restart adds several log entries.
const RESTARTS_MAX: u32 = 100;

/// The shortest `services.fault_after`. The spares must have tested a fault within half of it.
const FAULT_AFTER_MIN: Millis = Millis(500);

/// The shortest `disks.loss_max` above 0. Each periodic update of the copy takes a snapshot and lasts some seconds, and must fit into half
/// of `loss_max`.
const ROUND_MIN: Millis = Millis(10_000);

/// The shortest `suspect_after`. It exceeds the agent's default heartbeat interval, so that no policy suspects a node between two
/// heartbeats.
const SUSPECT_AFTER_MIN: Millis = Millis(HEARTBEAT_INTERVAL.0 + 30);

/// Why a policy is not accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum BadPolicy {
    /// Two numbers contradict each other.
    #[error("{left} must be {relation} {right}")]
    Contradiction {
        /// Key and value.
        left: String,
        relation: String,
        /// Key and value.
        right: String,
    },
    /// A key or value that cannot be read.
    #[error("{0}")]
    Unreadable(String),
}

impl Policy {
    /// Checks all relations between the numbers; the only place that does.
    ///
    /// # Errors
    /// The first contradiction, naming both keys.
    pub fn validate(&self) -> Result<(), BadPolicy> {
        let (d, f, b) = (&self.detection, &self.fencing, &self.brakes);
        let millis = |key: &str, value: Millis| (format!("{key} = {value}"), value.0);
        let count = |key: &str, value: u32| (format!("{key} = {value}"), u64::from(value));
        let time = |limit: Millis| (limit.to_string(), limit.0);
        let number = |limit: u32| (limit.to_string(), u64::from(limit));
        let rounds = self.disks.loss_max.filter(|loss_max| *loss_max > Millis(0));
        let services = self.services.supervision();
        let fault_after = self.services.fault_after.unwrap_or(FAULT_AFTER_MIN);
        let at_least = [
            (millis("detection.suspect_after", d.suspect_after), time(SUSPECT_AFTER_MIN)),
            (
                millis("detection.suspect_after", d.suspect_after),
                (
                    format!("twice detection.probe_interval = {}", d.probe_pause()),
                    d.probe_pause().0.saturating_mul(PROBES_PER_DEADLINE_MIN),
                ),
            ),
            (millis("detection.probe_interval", d.probe_pause()), time(Millis(50))),
            (count("detection.reprobe_count", d.reprobe_count), number(1)),
            (millis("detection.reprobe_interval", d.reprobe_interval), time(Millis(10))),
            (
                millis("detection.gray_after", d.gray_after),
                millis("detection.suspect_after", d.suspect_after),
            ),
            (
                millis("detection.write_stale_after", d.write_stale_after),
                millis("detection.suspect_after", d.suspect_after),
            ),
            (count("detection.domains_min", d.domains_min), number(1)),
            (count("detection.members_min", d.members_min.unwrap_or(1)), number(1)),
            (count("detection.paths_min", u32::from(d.paths_min.unwrap_or(1))), number(1)),
            (
                number(u32::from(HEARTBEAT_PATHS_MAX)),
                count("detection.paths_min", u32::from(d.paths_min.unwrap_or(1))),
            ),
            (millis("fencing.retry_after", f.retry_after), time(Millis(100))),
            (millis("fencing.level_deadline", f.level_deadline), time(Millis::secs(1))),
            (
                millis("fencing.power_effect_max", f.power_effect_max),
                millis("fencing.level_deadline", f.level_deadline),
            ),
            (millis("takeover.step_deadline", self.takeover.step_deadline), time(Millis::secs(1))),
            (
                millis("takeover.start_deadline", self.takeover.start_deadline),
                millis("takeover.step_deadline", self.takeover.step_deadline),
            ),
            (
                millis("takeover.step_deadline", self.takeover.step_deadline),
                millis("takeover.snapshot_max", self.takeover.snapshot_max),
            ),
            // With a shorter start deadline, a spare would be given up before it received any of the instance's resources.
            (
                millis("takeover.start_deadline", self.takeover.start_deadline),
                (
                    format!(
                        "takeover.snapshot_max = {} plus takeover.step_deadline = {}",
                        self.takeover.snapshot_max, self.takeover.step_deadline
                    ),
                    self.takeover.snapshot_max.0.saturating_add(self.takeover.step_deadline.0),
                ),
            ),
            (count("takeover.snapshots_kept", self.takeover.snapshots_kept), number(1)),
            (number(SNAPSHOTS_RETAINED_MAX), count("takeover.snapshots_kept", self.takeover.snapshots_kept)),
            (number(SNAPSHOTS_RETAINED_MAX), count("backups.kept", self.backups.kept)),
            (millis("backups.deadline", self.backups.deadline), time(Millis::secs(1))),
            (millis("backups.every", self.backups.every.unwrap_or_else(a_week)), time(Millis::secs(60))),
            (
                count("backups.kept", self.backups.kept),
                ("1 if backups.every is set".to_owned(), self.backups.every.is_some().into()),
            ),
            (
                millis("disks.loss_max", rounds.unwrap_or(ROUND_MIN)),
                (format!("{ROUND_MIN}, or 0s"), ROUND_MIN.0),
            ),
            (time(Millis::secs(3_600)), millis("backups.deadline", self.backups.deadline)),
            (millis("takeover.shutdown_deadline", self.takeover.shutdown_deadline), time(Millis::secs(1))),
            (
                millis("fencing.level_deadline", f.level_deadline),
                millis("fencing.diagnose_max", f.diagnose_max),
            ),
            (time(Millis::secs(3_600)), millis("fencing.crash_dump_max", f.crash_dump_max)),
            // With a shorter start deadline, a spare would be given up while it still waits for older commands.
            (
                millis("takeover.start_deadline", self.takeover.start_deadline),
                millis("fencing.power_effect_max", f.power_effect_max),
            ),
            (
                millis("takeover.start_deadline", self.takeover.start_deadline),
                millis("fencing.provider_effect_max", f.provider_effect_max),
            ),
            (
                millis("spares.drill_every", self.spares.drill_every.unwrap_or_else(a_week)),
                time(Millis::secs(3_600)),
            ),
            (number(RESTARTS_MAX), count("services.restarts_max", services.restarts_max)),
            (millis("services.restarts_within", services.restarts_within), time(Millis::secs(1))),
            (millis("services.start_max", services.start_max), time(Millis::secs(1))),
            (millis("services.fault_after", fault_after), time(FAULT_AFTER_MIN)),
            (time(Millis::secs(3_600)), millis("services.fault_after", fault_after)),
            (count("brakes.fences_in_flight_max", b.fences_in_flight_max), number(1)),
            (
                count("brakes.fences_per_10min_max", b.fences_per_10min_max),
                count("brakes.fences_in_flight_max", b.fences_in_flight_max),
            ),
            (count("brakes.suspend_above_failed", b.hold_above_failed), number(1)),
            (
                count("brakes.suspend_above_failed", b.hold_above_failed),
                count("brakes.suspend_above_failed_per_domain", b.hold_above_failed_per_domain),
            ),
        ];
        let Spares { differs_in, labels, .. } = &self.spares;
        check_texts("spares", differs_in.iter().map(String::as_str), labels)?;
        check_texts("applies", self.applies.tenants.iter().map(TenantId::as_str), &self.applies.labels)?;
        if self.spares.strikes_max.is_some_and(|max| max as usize >= STRIKES_RETAINED_MAX) {
            return Err(BadPolicy::Contradiction {
                left: format!("spares.strikes_max = {}", self.spares.strikes_max.unwrap_or_default()),
                relation: "less than".to_owned(),
                right: format!("{STRIKES_RETAINED_MAX}, the number of strikes recorded per node"),
            });
        }
        let given_up = &self.spares.give_up;
        if let Some(twice) = given_up
            .iter()
            .enumerate()
            .find(|(at, relaxation)| given_up.iter().take(*at).any(|w| w == *relaxation))
        {
            return Err(BadPolicy::Unreadable(format!("spares.give_up: {} is listed twice", twice.1)));
        }
        let windows = [
            ("spares.drill_windows", &self.spares.drill_windows),
            ("disks.verify_windows", &self.disks.verify_windows),
            ("services.return_during", &self.services.return_during),
        ];
        if let Some((key, _)) = windows.into_iter().find(|(_, windows)| windows.len() > WINDOWS_MAX) {
            return Err(BadPolicy::Unreadable(format!("{key}: more than {WINDOWS_MAX} windows")));
        }
        self.acting.validate()?;
        match at_least.into_iter().find(|((_, left), (_, right))| left < right) {
            None => Ok(()),
            // For a fixed upper limit, swap the two sides so that the message begins with the key.
            Some(((limit, _), (key, _))) if !limit.contains('=') => {
                Err(BadPolicy::Contradiction { left: key, relation: "at most".to_owned(), right: limit })
            }
            Some(((left, _), (right, _))) => {
                Err(BadPolicy::Contradiction { left, relation: "at least".to_owned(), right })
            }
        }
    }
}

/// Limits the length and number of the strings in a section.
fn check_texts<'a>(
    section: &str,
    names: impl Iterator<Item = &'a str>,
    labels: &'a BTreeMap<String, String>,
) -> Result<(), BadPolicy> {
    let bad = |reason: String| Err(BadPolicy::Unreadable(format!("{section}: {reason}")));
    let texts: Vec<&str> = names.chain(labels.iter().flat_map(|(key, value)| [&**key, &**value])).collect();
    if texts.iter().any(|text| text.is_empty() || text.len() > SECTION_TEXT_MAX) {
        return bad(format!("a name or label is empty or longer than {SECTION_TEXT_MAX} bytes"));
    }
    match texts.len() > SECTION_TEXTS_MAX {
        true => bad(format!("more than {SECTION_TEXTS_MAX} names and labels")),
        false => Ok(()),
    }
}
