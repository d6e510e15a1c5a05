//! The health of a server's hardware, as its BMC reports it.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use utoipa::ToSchema;

/// Maximum number of causes, and characters of each. Bounds the log entry.
const CAUSES_MAX: usize = 8;
const CAUSE_MAX: usize = 160;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum HealthSeverity {
    #[default]
    Ok,
    Warning,
    Critical,
}

impl fmt::Display for HealthSeverity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            HealthSeverity::Ok => "ok",
            HealthSeverity::Warning => "warning",
            HealthSeverity::Critical => "critical",
        })
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HardwareHealth {
    pub severity: HealthSeverity,
    /// What is wrong, in words. They hold no measured value, so that the same fault always has the same text.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub causes: BTreeSet<String>,
}

impl HardwareHealth {
    pub fn is_ok(&self) -> bool {
        self.severity == HealthSeverity::Ok
    }

    pub fn add(&mut self, severity: HealthSeverity, cause: &str) {
        self.severity = self.severity.max(severity);

        if self.causes.len() < CAUSES_MAX {
            let printable = |c: char| if c.is_control() { ' ' } else { c };
            self.causes.insert(cause.chars().take(CAUSE_MAX).map(printable).collect());
        }
    }

    pub fn merge(&mut self, other: &HardwareHealth) {
        self.severity = self.severity.max(other.severity);
        other.causes.iter().for_each(|cause| self.add(other.severity, cause));
    }

    /// Keeps only the severity and the causes that `other` has too.
    pub fn limit_to(&mut self, other: &HardwareHealth) {
        self.severity = self.severity.min(other.severity);
        self.causes.retain(|cause| other.causes.contains(cause));
    }

    /// True if `other` is no worse, and has no further cause.
    pub fn covers(&self, other: &HardwareHealth) -> bool {
        other.severity <= self.severity && other.causes.is_subset(&self.causes)
    }
}

impl fmt::Display for HardwareHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let severity = self.severity;
        match Vec::from_iter(self.causes.iter().map(String::as_str)).as_slice() {
            _ if self.is_ok() => write!(f, "{severity}"),
            [] => write!(f, "{severity}: the BMC names no cause; look at its event log"),
            causes => write!(f, "{severity}: {}", causes.join("; ")),
        }
    }
}
