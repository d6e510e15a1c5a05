//! Why a spare that fits may still fail to start, or fail soon after. Such a spare is chosen last, but is never excluded: it is better than no spare.

use crate::model::{DrillResult, StartMethod};
use crate::state::NodeRecord;
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;
use vocabulary::{DeviceCheck, FenceFault, HealthSeverity, NodeId};

/// Risks, from least to most serious. A failed drill is less serious than a failed check: the spare may have been repaired since its drill,
/// while a check is at most minutes old.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Risk {
    BootUnverified,
    Unchecked,
    HardwareWarning,
    DrillFailed,
    HardwareCritical,
    BootOverride,
}

impl Risk {
    /// The risk found by the check of the first fencing level, which is the level that starts a spare.
    pub(crate) fn of_boot(levels: &[DeviceCheck]) -> Option<Risk> {
        let level = levels.first()?;
        let is_refused = level.findings.iter().any(|it| it.fault == FenceFault::BootOverride);
        is_refused.then_some(Risk::BootOverride).or(level.boot_unlisted.then_some(Risk::BootUnverified))
    }

    /// The worst risk of starting the spare in this way.
    pub(crate) fn of(spare: &NodeRecord, boot: Option<Risk>, start: StartMethod) -> Option<Risk> {
        let of_hardware = match spare.hardware_severity() {
            HealthSeverity::Ok => None,
            HealthSeverity::Warning => Some(Risk::HardwareWarning),
            HealthSeverity::Critical => Some(Risk::HardwareCritical),
        };
        Risk::of_start(spare, boot, start).max(of_hardware)
    }

    fn of_start(spare: &NodeRecord, boot: Option<Risk>, start: StartMethod) -> Option<Risk> {
        let boot = match start {
            StartMethod::PowerOn | StartMethod::PowerCycle => boot,
            StartMethod::Kexec | StartMethod::Deploy => None,
            StartMethod::Warm => return None,
        };
        match spare.drill.as_ref().and_then(|drill| drill.ended()) {
            Some((DrillResult::Passed(_), _)) => boot.filter(|risk| *risk != Risk::BootUnverified),
            Some((DrillResult::Failed(_), _)) => boot.max(Some(Risk::DrillFailed)),
            Some((DrillResult::Aborted(_), _)) | None => boot,
        }
    }
}

impl fmt::Display for Risk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Risk::BootUnverified => "its BMC lists no boot targets and may refuse `boot_device`",
            Risk::Unchecked => "its holder has not checked this instance yet",
            Risk::HardwareWarning => "its BMC warns of a hardware fault",
            Risk::HardwareCritical => "its BMC reports critical hardware",
            Risk::DrillFailed => "its last drill failed",
            Risk::BootOverride => "its BMC does not support `boot_device`",
        })
    }
}

/// The best spare of an instance whose spares all have a risk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LastResort {
    pub spare: NodeId,
    pub risk: Risk,
}

impl fmt::Display for LastResort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let danger = match self.risk {
            Risk::HardwareWarning | Risk::HardwareCritical => "may fail",
            Risk::BootUnverified | Risk::Unchecked | Risk::DrillFailed | Risk::BootOverride => {
                "may not start"
            }
        };
        write!(f, "the best spare, {}, {danger}: {}", self.spare, self.risk)
    }
}

/// The first choice with the least risk. The search stops at a choice without any risk.
pub(crate) fn safest<T>(choices: impl Iterator<Item = T>, risk: impl Fn(&T) -> Option<Risk>) -> Option<T> {
    let mut risky = vec![];
    for choice in choices {
        if risk(&choice).is_none() {
            return Some(choice);
        }
        risky.push(choice);
    }
    risky.into_iter().min_by_key(risk)
}
