//! The cluster's webhook, and the alerts that were sent to it as firing.
//!
//! The alerts are in the log so that a new leader keeps them firing without waiting out their delays again.

use crate::model::severity::Severity;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use vocabulary::{Sealed, Wall};

/// Maximum number of recorded alerts, about 200 bytes each. Further alerts are still sent, but a new leader waits out their delays again.
pub(crate) const ALERTS_MAX: usize = 10_000;
/// Maximum number of alerts that one log entry adds or removes. This keeps the entry small enough to be stored within a Raft heartbeat.
pub(crate) const ALERTS_PER_ENTRY_MAX: usize = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WebhookFormat {
    Json,
    Slack,
    Teams,
    GoogleChat,
    Alertmanager,
}

impl fmt::Display for WebhookFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            WebhookFormat::Json => "json",
            WebhookFormat::Slack => "slack",
            WebhookFormat::Teams => "teams",
            WebhookFormat::GoogleChat => "google-chat",
            WebhookFormat::Alertmanager => "alertmanager",
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedEndpoint {
    pub format: WebhookFormat,
    pub url: Sealed,
    pub token: Option<Sealed>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Webhook {
    pub endpoint: SealedEndpoint,
    /// Who set the webhook, and when.
    pub by: String,
    pub at: Wall,
    /// The firing alerts, keyed by [`Alert::key`].
    pub firing: BTreeMap<String, Alert>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    pub name: String,
    pub about: String,
    pub severity: Severity,
    pub text: String,
}

impl Alert {
    pub(crate) fn key(&self) -> String {
        format!("{} {}", self.name, self.about)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WebhookChange {
    Set(SealedEndpoint),
    Remove,
    /// The leader records which alerts started or stopped firing. `resolved` holds keys of [`Webhook::firing`].
    Alerts {
        firing: Vec<Alert>,
        resolved: Vec<String>,
    },
}

impl Webhook {
    /// The next log entry that brings the recorded alerts closer to `alerts`; `None` once they match.
    pub fn update(&self, alerts: &[Alert]) -> Option<WebhookChange> {
        let alerts = BTreeMap::from_iter(alerts.iter().take(ALERTS_MAX).map(|it| (it.key(), it)));
        let resolved = self.firing.keys().filter(|key| !alerts.contains_key(*key));
        let resolved = Vec::from_iter(resolved.take(ALERTS_PER_ENTRY_MAX).cloned());
        let new = alerts.iter().filter(|(key, alert)| self.firing.get(*key) != Some(**alert));
        let firing =
            Vec::from_iter(new.take(ALERTS_PER_ENTRY_MAX - resolved.len()).map(|(_, it)| (*it).clone()));
        (firing.len() + resolved.len() > 0).then_some(WebhookChange::Alerts { firing, resolved })
    }
}
