//! Policy documents: what to protect and how cautiously. Plain data, and the validation of how the values relate.

pub mod addresses;
pub(crate) mod applies;
pub mod keys;
pub mod relaxation;
pub(crate) mod relaxation_levels;
mod validation;
pub mod window;

pub use validation::*;

use crate::policy::validation::WINDOWS_MAX;
use addresses::Addresses;
use applies::Applies;
use relaxation::Relaxation;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use utoipa::ToSchema;
use vocabulary::*;
use window::{Window, WindowPosition};

/// How carefully an instance is protected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Policy {
    /// Selects instances that do not name a policy.
    #[serde(default, skip_serializing_if = "Applies::is_empty")]
    pub applies: Applies,
    /// When a node counts as failed.
    pub detection: Detection,
    /// What proves that a node is fenced.
    pub fencing: Fencing,
    /// How the spare takes over.
    pub takeover: Takeover,
    /// Limits on automatic fencing.
    pub brakes: Brakes,
    /// Which spares are eligible.
    #[serde(default)]
    pub spares: Spares,
    /// Whether failovers begin without approval.
    #[serde(default)]
    pub acting: Acting,
    /// Limits and schedule of volume backups.
    #[serde(default, skip_serializing_if = "Backups::is_default")]
    pub backups: Backups,
    /// Whether local disks are mirrored for the spare.
    #[serde(default, skip_serializing_if = "LocalDisks::is_unset")]
    pub disks: LocalDisks,
    /// What happens when a service fails on a healthy node, and after a power cut.
    #[serde(default, skip_serializing_if = "Services::is_default")]
    pub services: Services,
    /// Whether a fence must prove that the old node has lost its addresses.
    #[serde(default, skip_serializing_if = "Addresses::is_default")]
    pub addresses: Addresses,
}

/// When a node counts as failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Detection {
    /// Silence after which a member suspects a node. Lower: stalls and bursts of packet loss look like failures; measured: 0.5 false
    /// fences per node-year at 500 ms, 0 in 60 node-years at 2 s. Higher: longer outages.
    pub suspect_after: Millis,
    /// Interval and timeout of the probes of a node without an agent; absent: a third of `suspect_after`. Lower: more load, and slow
    /// replies are lost. Higher: one lost reply uses up most of `suspect_after`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe_interval: Option<Millis>,
    /// Number of probes sent to a suspected node before it counts as unresponsive.
    pub reprobe_count: u32,
    /// Time between the probes of a suspected node.
    pub reprobe_interval: Millis,
    /// How long a node may be silent but reply to probes (degraded) before it counts as failed.
    pub gray_after: Millis,
    /// Age of the last acknowledged disk write at which a node that still sends heartbeats is degraded.
    pub write_stale_after: Millis,
    /// Number of members that must see the node as dead; absent: a majority of the voters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members_min: Option<u32>,
    /// Number of distinct failure domains that the members who see the node as dead must span.
    pub domains_min: u32,
    /// Number of network paths on which heartbeats must arrive, capped at the number that the node has used. A node with fewer paths is
    /// degraded. Absent: one. Higher: a node with a cut cable is replaced after `gray_after`, because that cable may serve its clients or
    /// storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paths_min: Option<u8>,
}

/// Probes of a node without an agent per `suspect_after`, so that one may be lost without the node falling silent.
const PROBES_PER_DEADLINE: u64 = 3;
/// The minimum number of probes per `suspect_after`. With fewer, one lost reply makes the node silent.
const PROBES_PER_DEADLINE_MIN: u64 = 2;

impl Detection {
    /// Time between two probes of a node without an agent.
    pub fn probe_pause(&self) -> Millis {
        self.probe_interval.unwrap_or(Millis((self.suspect_after.0 / PROBES_PER_DEADLINE).max(1)))
    }
}

/// What proves that a node is fenced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Fencing {
    /// How long the power-off is attempted before isolation at storage and network alone is accepted as proof. With `never`, a human must
    /// decide if a BMC died with its node.
    pub isolation_alone: After,
    /// Accept a confirmed power-off alone as proof where the instance has neither volumes nor networks to revoke.
    pub power_alone: bool,
    /// Time for reading the cause of the failure from the BMC before the power-off (volumes and ports are cut off meanwhile); 0ms:
    /// skipped. Lower: slow BMCs give no diagnosis. Higher: a hung BMC delays the failover longer.
    #[serde(default)]
    pub diagnose_max: Millis,
    /// Time for a silent node to write its crash dump between the NMI and the power-off (volumes and ports are cut off meanwhile); 0ms:
    /// no NMI. Lower: the dump is truncated. Higher: each such failover takes that much longer.
    #[serde(default)]
    pub crash_dump_max: Millis,
    /// How long one fencing level is given before the next is tried.
    pub level_deadline: Millis,
    /// Pause between attempts of the same step.
    pub retry_after: Millis,
    /// The latest that a power command may take effect after it was sent (BMC session time-out and firmware queue). Lower than the real
    /// delay: a late power-off could hit the node's next rightful owner. Higher: a quarantined node waits longer.
    pub power_effect_max: Millis,
    /// The latest that a command to a storage, switch or boot provider may take effect after it was sent.
    pub provider_effect_max: Millis,
}

/// How the spare takes over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Takeover {
    /// Time limit for one action on a device.
    pub step_deadline: Millis,
    /// How long the spare waits for each volume's snapshot; 0ms: no snapshots. The failover continues whatever the outcome. Lower: slow
    /// storage makes no snapshot. Higher: hung storage delays the failover longer.
    #[serde(default)]
    pub snapshot_max: Millis,
    /// Maximum number of failover snapshots per volume. The device deletes older ones when it makes a new one, and leaves other snapshots
    /// alone. Lower: back-to-back failovers lose the state from before the first failover. Higher: snapshots fill the storage.
    #[serde(default = "default_snapshot_count")]
    pub snapshots_kept: u32,
    /// Default time for a drained node to shut down before it is fenced. Lower: data in its memory is lost. Higher: a hung system
    /// delays the drain longer.
    #[serde(default = "five_minutes")]
    pub shutdown_deadline: Millis,
    /// Time from kexec on a hot spare to its first heartbeat in the new epoch; after that it is power-cycled. Covers the OS boot, but
    /// not POST. Lower: a spare that was almost up is restarted. Higher: a longer wait for hardware that does not survive kexec. 0: hot
    /// spares are power-cycled at once.
    #[serde(default)]
    pub kexec_max: Millis,
    /// Time from a spare's power-on to its first heartbeat in the new epoch; after that the spare is given up. Must cover the server's POST.
    pub start_deadline: Millis,
}

/// Limits on automatic fencing. All are absolute numbers, because percentages do not work in a cluster of three nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Brakes {
    /// Maximum number of fences under way at the same time, in the whole cluster.
    pub fences_in_flight_max: u32,
    /// Maximum number of fences begun within ten minutes, in the whole cluster.
    pub fences_per_10min_max: u32,
    /// Fencing stops if more than this many nodes have failed, counting those fenced within ten minutes: the fault is probably on our side.
    #[serde(alias = "suspend_above_failed")]
    pub hold_above_failed: u32,
    /// Like `hold_above_failed`, but counted within one failure domain (a rack, a PDU, a switch).
    #[serde(alias = "suspend_above_failed_per_domain")]
    pub hold_above_failed_per_domain: u32,
}

impl Brakes {
    pub(crate) fn allows_fence_beside(&self, in_flight: u32) -> bool {
        in_flight < self.fences_in_flight_max
    }
}

/// Requirements for spares, in addition to the instance's own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Spares {
    /// Kinds of failure domain (`rack`, `pdu`, ...) in which the spare must differ from the failed node. A node without a domain of
    /// such a kind does not fit, because it is not known to differ.
    #[serde(default)]
    pub differs_in: Vec<String>,
    /// Labels that the spare must carry, which select a pool of spares.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// How often a spare may have been fenced for a failure or failed start within `strikes_within`; absent: no limit. Lower: one bad
    /// day excludes good hardware. Higher: hardware that keeps failing is used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub strikes_max: Option<u32>,
    /// How long a fence for a failure or failed start counts towards `strikes_max`.
    #[serde(default = "a_week")]
    pub strikes_within: Millis,
    /// Requirements that may be relaxed. If no spare fits, the first requirement is dropped, then the first two, and so on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub give_up: Vec<Relaxation>,
    /// Whether the instance may get a different MAC address on the spare.
    #[serde(default, skip_serializing_if = "MacRule::is_any")]
    pub mac: MacRule,
    /// When spares with `labels` are drilled automatically; empty: never.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub drill_windows: Vec<Window>,
    /// Minimum time between two drills of one spare; absent: a week. Lower: more wear. Higher: a dead spare is found later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill_every: Option<Millis>,
}

fn default_snapshot_count() -> u32 {
    2
}

fn five_minutes() -> Millis {
    Millis::secs(5 * 60)
}

fn a_week() -> Millis {
    Millis::secs(7 * 24 * 60 * 60)
}

impl Default for Spares {
    fn default() -> Self {
        Spares {
            differs_in: vec![],
            labels: BTreeMap::new(),
            strikes_max: None,
            strikes_within: a_week(),
            give_up: vec![],
            mac: MacRule::Any,
            drill_windows: vec![],
            drill_every: None,
        }
    }
}

/// Whether failovers begin without approval.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Acting {
    /// See [`Mode`].
    #[serde(default)]
    pub mode: Mode,
    /// Proceed without approval after this long, counted from the failure or from when approval became required, whichever is later;
    /// `never`: wait for a human.
    #[serde(default)]
    pub unapproved_after: After,
    /// When `mode` applies, by the cluster's time; empty: always.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub windows: Vec<Window>,
    /// The mode outside the windows; absent: `approval`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outside: Option<Mode>,
}

impl Acting {
    pub fn hour(&self, now: Wall) -> WindowPosition {
        WindowPosition::of(&self.windows, now)
    }

    /// The mode that applies at this time.
    pub fn mode_in(&self, hour: &WindowPosition) -> Mode {
        match hour {
            WindowPosition::Any | WindowPosition::Inside { .. } => self.mode,
            WindowPosition::Outside { .. } => self.outside.unwrap_or(Mode::Approval),
        }
    }

    pub(crate) fn is_automatic_at(&self, now: Wall) -> bool {
        self.mode_in(&self.hour(now)) == Mode::Automatic
    }

    fn validate(&self) -> Result<(), BadPolicy> {
        let contradiction = |left: String, relation: &str, right: String| {
            Err(BadPolicy::Contradiction { left, relation: relation.to_owned(), right })
        };
        let outside = match (self.windows.is_empty(), self.outside) {
            (true, None) => None,
            (true, Some(outside)) => {
                let (left, right) = (format!("acting.outside = {outside}"), "acting.windows".to_owned());
                return contradiction(left, "unset, or used with", right);
            }
            (false, None) => Some((Mode::Approval, " (the default)")),
            (false, Some(outside)) => Some((outside, "")),
        };
        if self.windows.len() > WINDOWS_MAX {
            return Err(BadPolicy::Unreadable(format!("acting.windows: more than {WINDOWS_MAX} windows")));
        }
        if let Some((outside, note)) = outside.filter(|(outside, _)| *outside <= self.mode) {
            let (left, right) =
                (format!("acting.outside = {outside}{note}"), format!("acting.mode = {}", self.mode));
            return contradiction(left, "stricter than", right);
        }
        let needs_approval =
            self.mode == Mode::Approval || outside.is_some_and(|(outside, _)| outside == Mode::Approval);
        if !needs_approval && self.unapproved_after != After::Never {
            let left = format!("acting.unapproved_after = {}", String::from(self.unapproved_after));
            let right = "acting.mode or acting.outside = approval".to_owned();
            return contradiction(left, "unset, or used with", right);
        }
        Ok(())
    }
}

/// Backups of the volumes of a running instance (`hactl instance backup`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Backups {
    /// Maximum number of backups per volume; 0: no backups. The device deletes older ones once a new one exists, and leaves failover and
    /// foreign snapshots alone. Lower: a backup made after the damage evicts the last good one. Higher: backups fill the storage, and slow
    /// down some kinds of storage.
    pub kept: u32,
    /// Time limit per volume. Lower: slow storage makes no backup. Higher: hung storage is reported later, and blocks the instance's
    /// next backup longer. A failover does not wait for backups.
    pub deadline: Millis,
    /// The time from one backup of an instance to the next. Absent: only on request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every: Option<Millis>,
}

impl Default for Backups {
    fn default() -> Self {
        Backups { kept: 0, deadline: Millis::secs(2 * 60), every: None }
    }
}

impl Backups {
    /// A default section is not serialized, so members that predate backups can read the policy.
    pub(crate) fn is_default(&self) -> bool {
        *self == Backups::default()
    }
}

/// The copy of an instance's local disk (`docs/local-disks.md`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LocalDisks {
    /// How much recent data a failover may lose, as a time. 0: writes wait for the copy. Higher: the copy is updated periodically. Absent:
    /// there is no copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loss_max: Option<Millis>,
    /// Where new copies are created. Absent: at the only capable provider.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provider: Option<ProviderId>,
    /// The windows in which the disk is compared with its copy, once per window.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub verify_windows: Vec<Window>,
}

impl LocalDisks {
    pub(crate) fn is_unset(&self) -> bool {
        *self == LocalDisks::default()
    }
}

/// The services that nodes' holder processes run (`docs/services.md`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Services {
    /// Maximum number of restarts on the same node within `restarts_within`. Lower: one crash needs a human. Higher: a crash loop is
    /// reported later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarts_max: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarts_within: Option<Millis>,
    /// How long a service may say that it is starting. Lower: a long recovery counts as a failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_max: Option<Millis>,
    /// Move a service, once, if restarts do not help.
    #[serde(rename = "move", skip_serializing_if = "std::ops::Not::not")]
    pub moves: bool,
    /// How long a link or a volume may return errors before its fault is confirmed; absent: a fifth of `detection.gray_after`. Lower: a
    /// cable that is plugged in again moves the service. Higher: a longer outage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault_after: Option<Millis>,
    /// Move a service whose node has lost a link or a volume that a spare reaches; absent: true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub move_on_node_fault: Option<bool>,
    /// Move a service cleanly off a node whose BMC reports critical hardware, if a healthy spare runs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub move_on_critical_hardware: bool,
    /// Release a node this long after it was fenced for a failure; absent: only an operator does. Lower: a broken server is used again
    /// before anybody has looked at it. Higher: the service is unprotected for longer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release_after: Option<Millis>,
    /// Return an instance to its `home` once that has been fit for this long; absent: never. Lower: a server that fails again and again
    /// gets the instance each time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub return_after: Option<Millis>,
    /// When a return may begin; empty: always.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub return_during: Vec<Window>,
    /// After a power cut, power on the nodes that ran before.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub power_on: bool,
}

impl Services {
    pub(crate) fn is_default(&self) -> bool {
        *self == Services::default()
    }

    pub(crate) fn moves_on_node_fault(&self) -> bool {
        self.move_on_node_fault.unwrap_or(true)
    }

    pub(crate) fn supervision(&self) -> Supervision {
        Supervision {
            restarts_max: self.restarts_max.unwrap_or(3),
            restarts_within: self.restarts_within.unwrap_or(Millis::secs(10 * 60)),
            start_max: self.start_max.unwrap_or(Millis::secs(3_600)),
        }
    }
}

/// What happens when a failover is decided, from least to most strict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// The failover begins automatically.
    #[default]
    Automatic,
    /// The failover waits for `hactl failover approve`.
    Approval,
    /// The failover is recorded but never begins. Useful to try a policy, or to monitor nodes that are not managed yet.
    Shadow,
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Mode::Automatic => "automatic",
            Mode::Approval => "approval",
            Mode::Shadow => "shadow",
        })
    }
}

/// A length of time, or never.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum After {
    #[default]
    Never,
    /// After this time.
    Time(Millis),
}

schema_as!(After, String);

impl TryFrom<String> for After {
    type Error = BadMillis;
    fn try_from(text: String) -> Result<Self, BadMillis> {
        if text == "never" { Ok(After::Never) } else { text.parse().map(After::Time) }
    }
}

impl From<After> for String {
    fn from(after: After) -> String {
        match after {
            After::Never => "never".to_owned(),
            After::Time(length) => length.to_string(),
        }
    }
}

/// Maximum number of strikes (fences for a failure or failed start) stored per node; no policy limit may be higher.
pub const STRIKES_RETAINED_MAX: usize = 10;

impl Policy {
    /// The preset that is added at cluster level 2.
    pub fn quiet() -> Option<(PolicyId, Policy)> {
        "quiet".parse().ok().zip(toml::from_str(include_str!("../presets/quiet.toml")).ok())
    }

    /// The presets that every cluster has: `cautious` (the default) and `quick`.
    pub fn presets() -> Vec<(PolicyId, Policy)> {
        let texts = [
            ("cautious", include_str!("../presets/cautious.toml")),
            ("quick", include_str!("../presets/quick.toml")),
        ];
        // A test parses both files, which ensures that no preset is silently dropped here.
        texts
            .iter()
            .filter_map(|(name, text)| Some((name.parse().ok()?, toml::from_str(text).ok()?)))
            .collect()
    }

    /// Returns this policy with `section.key = value` changes applied, as in `hactl policy set NAME key=value...`.
    ///
    /// # Errors
    /// An unknown key (with the closest valid one), an unparsable value, or a contradiction.
    pub fn with<'a>(
        &self,
        changes: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Policy, BadPolicy> {
        let unreadable = |e: &dyn std::fmt::Display| BadPolicy::Unreadable(e.to_string());
        let mut table = toml::Table::try_from(self).map_err(|e| unreadable(&e))?;
        for (name, value) in changes {
            let known = keys::find(name).and_then(|key| Some((key, keys::stored_key(name).split_once('.')?)));
            let Some((key, (section, name))) = known else {
                return Err(BadPolicy::Unreadable(keys::unknown(name)));
            };
            // An empty section may be missing.
            let section = table.entry(section).or_insert_with(|| toml::Table::new().into());
            let Some(section) = section.as_table_mut() else { continue };
            match value.is_empty() && key.optional {
                true => drop(section.remove(name)),
                false => drop(section.insert(name.to_owned(), key.kind.parse(value))),
            }
        }
        let policy: Policy = table.try_into().map_err(|e| unreadable(&e))?;
        policy.validate()?;
        Ok(policy)
    }
}

/// A key that differs between two versions of a policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PolicyChange {
    /// `section.key`
    pub key: String,
    /// The previous value; absent: it was not set.
    pub old: Option<String>,
    pub new: Option<String>,
}

impl PolicyChange {
    /// Like its `Display`, but with the released name of a renamed key, which programs expect.
    pub(crate) fn with_stored_key(&self) -> String {
        self.with_key(&self.key)
    }

    fn with_key(&self, key: &str) -> String {
        let [old, new] = [&self.old, &self.new].map(|value| value.as_deref().unwrap_or("not set"));
        format!("{key}: {old} -> {new}")
    }
}

impl fmt::Display for PolicyChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.with_key(keys::shown_key(&self.key)))
    }
}

impl Policy {
    /// The keys that differ from `old`, sorted.
    pub fn changes_since(&self, old: &Policy) -> Vec<PolicyChange> {
        let (old, new) = (old.flat(), self.flat());
        let keys: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
        let change = |key: &String| PolicyChange {
            key: key.clone(),
            old: old.get(key).cloned(),
            new: new.get(key).cloned(),
        };
        keys.into_iter().filter(|key| old.get(*key) != new.get(*key)).map(change).collect()
    }

    /// Every key that is set, as `section.key`, with its value in command-line form.
    pub(crate) fn flat(&self) -> BTreeMap<String, String> {
        // Serialization cannot fail: a test serializes every key.
        let sections = toml::Table::try_from(self).unwrap_or_default();
        let mut flat = BTreeMap::new();
        for (section, values) in &sections {
            for (key, value) in values.as_table().into_iter().flatten() {
                let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                flat.insert(format!("{section}.{key}"), text);
            }
        }
        flat
    }
}

impl Policy {
    /// A path that fails over is silent for some seconds, so silence gets as long as a degraded node.
    pub fn fault_limits(&self) -> FaultLimits {
        let silence = self.detection.gray_after;
        FaultLimits { error: self.services.fault_after.unwrap_or(Millis(silence.0 / 5)), silence }
    }

    /// The lowest cluster level that has all keys and values of this policy.
    pub(crate) fn required_level(&self) -> Level {
        let drills = !self.spares.drill_windows.is_empty() || self.spares.drill_every.is_some();
        let is_scheduled = drills || self.backups.every.is_some();
        let has_return_keys = self.services.return_after.is_some() || !self.services.return_during.is_empty();
        if has_return_keys || self.services.release_after.is_some() || self.services.move_on_critical_hardware
        {
            Level::APPROVALS
        } else if self.services.fault_after.is_some() || self.services.move_on_node_fault.is_some() {
            Level::INSPECTIONS
        } else if !self.services.is_default()
            || !self.addresses.is_default()
            || !self.disks.verify_windows.is_empty()
        {
            Level::SERVICES
        } else if is_scheduled || !self.disks.is_unset() || self.detection.suspect_after < GAP_MIN {
            Level::PROOFS
        } else {
            Level::FIRST
        }
    }
}

/// The shortest recorded silence: two heartbeat intervals. A shorter gap may be one lost packet, and at most leads to a probe.
pub const GAP_MIN: Millis = Millis(2 * HEARTBEAT_INTERVAL.0);

#[cfg(test)]
mod tests;
