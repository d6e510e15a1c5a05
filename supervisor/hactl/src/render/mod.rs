//! Renders `hactl`'s output, as pure functions of the API responses and the time.
//!
//! Operators rely on this output during incidents, so each screen is compared with a golden file in `testdata/`. This module never accesses
//! the clock, the terminal or the cluster. Short screens are rendered next to their command instead, using [`Screen`].

mod detail;
mod diff;
mod escape;
mod fence;
mod history;
mod inventory;
pub(crate) mod layout;
mod list;
mod live;
mod preview;
mod replay;
mod spares;
mod status;

pub(crate) use detail::{
    bundle, context, effective_policy, failover, instance, node, policy, policy_history, power,
};
pub(crate) use diff::{diff, dry_run, import_columns, inventory_history, removed_keys};
pub(crate) use escape::{Escaped, Response};
pub(crate) use fence::{findings, hardware_health, node_check, permission};
pub(crate) use history::{applied, committed, events, explanation};
pub(crate) use inventory::{drift, import};
pub(crate) use layout::sanitize;
pub(crate) use list::{contexts, failovers, instances, members, nodes, operations, policies};
pub(crate) use live::{LiveView, live};
pub(crate) use preview::{
    coverage, isolation_notes, losing, move_notes, policy_lint, policy_plan, power_on_only_warning,
};
pub(crate) use replay::{ReplayOutput, replay_report};
pub(crate) use spares::{providers, spares};
pub(crate) use status::{check, stale_notice, status, why_none_fails_over};

use ha_api::base::time;
use jiff::tz::TimeZone;
use layout::table;
use policies::{Actor, CheckResult, Finding, Wall, counted};

#[derive(Clone, Debug)]
pub(crate) struct Screen {
    /// The current time on the user's machine.
    pub now: Wall,
    pub zone: TimeZone,
    /// Colours are shown on terminals only.
    pub colour: bool,
    /// Lists show more columns.
    pub wide: bool,
    /// Columns of the terminal; `None`: lines are not wrapped.
    pub width: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    Good,
    Bad,
    Warning,
    Strong,
}

impl Screen {
    /// Wraps the text in colour codes (ECMA-48 SGR) if colours are on.
    pub(crate) fn tint(&self, tone: Tone, text: &str) -> String {
        let code = match tone {
            Tone::Good => "32",
            Tone::Bad => "31",
            Tone::Warning => "33",
            Tone::Strong => "1",
        };
        if self.colour { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_owned() }
    }

    fn at(&self, at: Wall) -> String {
        time::at(at, self.now, &self.zone)
    }

    pub(crate) fn deadline(&self, at: Wall) -> String {
        time::deadline(at, self.now, &self.zone)
    }
}

/// Formats a provider's finding for one object, with its age.
fn checked(checked: &CheckResult, screen: &Screen) -> String {
    let CheckResult { check, finding, age, lasting } = checked;
    let age = time::length(*age);
    let (tone, since) = match finding {
        Finding::Fine => (Tone::Good, String::new()),
        Finding::Absent(_) | Finding::Faulty(_) | Finding::Unclaimed => (Tone::Bad, String::new()),
        Finding::Unprovable(_) => (Tone::Warning, String::new()),
        Finding::Inconclusive(_) => (Tone::Warning, format!(", unchanged for {}", time::length(*lasting))),
    };
    format!("{check}: {} ({age} ago{since})", screen.tint(tone, &finding.to_string()))
}

/// Returns `-` for a missing value, so that columns stay aligned for `awk`.
pub(crate) fn or_dash(text: Option<String>) -> String {
    text.filter(|text| !text.is_empty()).unwrap_or_else(|| "-".to_owned())
}

/// Who gave an order: `ann (shop)` for `tenant/shop/user/ann` and `tenant/shop/ann`. Other names stay as they are.
pub(crate) fn user_name(by: &Actor) -> String {
    let Actor::Owner { tenant, user } = by else { return by.to_string() };
    format!("{} ({tenant})", user.strip_prefix("user/").unwrap_or(user))
}

#[cfg(test)]
mod service_tests;
#[cfg(test)]
mod sharing_tests;
#[cfg(test)]
mod status_tests;
#[cfg(test)]
pub(crate) mod tests;
