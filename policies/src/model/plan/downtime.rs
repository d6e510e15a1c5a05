//! How long a failover's instance was down, as every view states it.

use super::{Phase, Plan};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use vocabulary::{Milestone, Millis, Wall};

/// The time in which an instance did not serve its clients, as far as the cluster has seen it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Downtime {
    /// The first sign of the fault, or else the failover's first step.
    pub since: Wall,
    /// When the service passed its check, or the spare's first heartbeat arrived. Null until then.
    pub until: Option<Wall>,
    /// False if the instance may have been down before `since`.
    pub is_exact: bool,
}

impl Downtime {
    /// `None` until the instance is back.
    pub fn length(&self) -> Option<Millis> {
        Some(self.until?.since(self.since))
    }

    /// The length as text, such as `7s` or `at least 7s`.
    pub fn text(&self) -> Option<String> {
        let at_least = if self.is_exact { "" } else { "at least " };
        Some(format!("{at_least}{}", self.length()?.rounded()))
    }
}

impl Plan {
    /// When the first step began; until then, when the plan was made.
    pub(crate) fn first_step_at(&self) -> Wall {
        let first_step = self.entered.iter().find(|(phase, _)| *phase != Phase::Reserved);
        first_step.map_or(self.at, |(_, at)| *at)
    }

    /// When the instance served again. The plan of a service is done earlier, once its units are started.
    pub(crate) fn served_again_at(&self) -> Option<Wall> {
        if self.decision.instance.is_none() || self.decision.stays_stopped {
            return None;
        }

        if self.service_start().is_some() {
            self.milestones.iter().find(|(it, _)| *it == Milestone::CheckPassed).map(|(_, at)| *at)
        } else {
            self.entered.iter().find(|(it, _)| *it == Phase::Done).map(|(_, at)| *at)
        }
    }
}
