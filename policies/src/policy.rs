//! Policy documents: what to protect and how carefully. Data, and one place that checks how the numbers relate.

use crate::applies::Applies;
use crate::concession::Concession;
use crate::keys;
use crate::window::{Hour, Window};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use vocabulary::words::*;
use vocabulary::{HEARTBEAT_INTERVAL, HEARTBEAT_PATHS_MAX, MacRule, Supervision};

/// How carefully an instance is protected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Policy {
    /// Which instances it protects although they do not name it.
    #[serde(default, skip_serializing_if = "Applies::is_empty")]
    pub applies: Applies,
    /// When a node counts as failed.
    pub detection: Detection,
    /// What proves that it can touch nothing.
    pub fencing: Fencing,
    /// How the spare takes over.
    pub takeover: Takeover,
    /// When not to act.
    pub brakes: Brakes,
    /// Which spares will do.
    #[serde(default)]
    pub spares: Spares,
    /// Whether to act without being asked.
    #[serde(default)]
    pub acting: Acting,
    /// What operators may order to be kept of volumes.
    #[serde(default, skip_serializing_if = "Backups::is_default")]
    pub backups: Backups,
    /// Whether local disks come back on the spare.
    #[serde(default, skip_serializing_if = "LocalDisks::is_unset")]
    pub disks: LocalDisks,
    /// What happens when a service fails on a healthy node, and after a power cut.
    #[serde(default, skip_serializing_if = "Services::is_default")]
    pub services: Services,
}

/// When a node counts as failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Detection {
    /// Silence after which a member suspects a node. Lower: stalls and bursts of loss look like death; measured
    /// 0.5 false fences a node-year at 500 ms, 0 in 60 node-years at 2 s. Higher: longer outages.
    pub suspect_after: Millis,
    /// Time between two questions to a node without an agent, and how long an answer may take; absent: a third of
    /// `suspect_after`. Lower: more load, and slow answers are lost. Higher: one lost answer is most of the silence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe_interval: Option<Millis>,
    /// How often a suspect's kernel is asked before it counts as mute.
    pub reprobe_count: u32,
    /// Time between these questions.
    pub reprobe_interval: Millis,
    /// How long a node may be silent while its kernel still answers (gray) before it counts as failed.
    pub gray_after: Millis,
    /// Age of the last acknowledged disk write from which on a node that still beats is gray.
    pub write_stale_after: Millis,
    /// Members that must see the node dead; absent: a majority of the voters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members_min: Option<u32>,
    /// Different failure domains that these members must stand in.
    pub domains_min: u32,
    /// Heartbeat paths on which a node must be heard, as far as it has shown so many; on fewer it is gray. Absent: one.
    /// Higher: a node with a cut cable, which its clients or its storage may be behind, is replaced after `gray_after`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paths_min: Option<u8>,
}

/// Questions to a node without an agent within one `suspect_after`: one may be lost without the node falling silent.
const PROBES_PER_DEADLINE: u64 = 3;
/// The least of them: with fewer, one lost answer is a silence.
const PROBES_PER_DEADLINE_MIN: u64 = 2;

impl Detection {
    /// Time between two questions to a node without an agent.
    pub fn probe_pause(&self) -> Millis {
        self.probe_interval.unwrap_or(Millis((self.suspect_after.0 / PROBES_PER_DEADLINE).max(1)))
    }
}

/// What proves that a node can touch nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fencing {
    /// How long power is tried before isolation at storage and network alone is accepted as proof; `never`: a human
    /// must decide when a BMC died with its node.
    pub isolation_alone: After,
    /// Accept power proof alone where the instance has neither volumes nor networks to revoke.
    pub power_alone: bool,
    /// How long the BMC is asked why the node died, before its power is touched (volumes and ports are cut off meanwhile);
    /// 0ms: not at all. Lower: slow BMCs tell nothing. Higher: a failover from a node whose BMC hangs takes longer.
    #[serde(default)]
    pub diagnose_max: Millis,
    /// How long the kernel of a node that fell silent has to write its crash dump after it was interrupted (NMI), before its
    /// power is cut (volumes and ports are cut off meanwhile); 0ms: it is not interrupted. Lower: the dump is cut short.
    /// Higher: each such failover takes as much longer.
    #[serde(default)]
    pub crash_dump_max: Millis,
    /// How long one fencing level is given before the next is tried.
    pub level_deadline: Millis,
    /// Pause between attempts of the same step.
    pub retry_after: Millis,
    /// The latest that a power command may take effect after it was sent (BMC session time-out and firmware queue).
    /// Lower than the truth: a late power-off could hit the rightful owner. Higher: a quarantined node waits longer.
    pub power_effect_max: Millis,
    /// The same for storage, switch and boot providers.
    pub provider_effect_max: Millis,
}

/// How the spare takes over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Takeover {
    /// Limit for one effect.
    pub step_deadline: Millis,
    /// How long the spare waits for a snapshot of each volume before it gets it; 0ms: none is made. The failover goes on
    /// however that ends. Lower: slow storage keeps nothing. Higher: a failover with storage that hangs takes longer.
    #[serde(default)]
    pub snapshot_max: Millis,
    /// How many snapshots of ours a volume has at most; the device deletes older ones as it makes a new one, and touches nobody
    /// else's. Lower: a failover soon after another leaves nothing from before the first. Higher: they fill the storage.
    #[serde(default = "two")]
    pub snapshots_kept: u32,
    /// How long the system of a drained node has to shut down before the node is fenced, where the order does not say.
    /// Lower: data in its memory is lost. Higher: a system that hangs holds its drain up longer.
    #[serde(default = "five_minutes")]
    pub shutdown_deadline: Millis,
    /// How long a hot spare has to be heard in the new epoch after it was told to start the instance's kernel; then it is
    /// switched off and on. Covers the start of the instance's system, without the server's POST. Lower: a hot spare that
    /// would have been there soon is started again. Higher: one whose hardware does not survive it is waited for. 0: hot
    /// spares are switched off and on at once.
    #[serde(default)]
    pub kexec_max: Millis,
    /// From power-on to the first heartbeat of the new epoch; then the spare is given up. Covers the server's POST.
    pub start_deadline: Millis,
}

/// When not to act. All are absolute numbers: percentages break at three nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Brakes {
    /// Fences under way at the same time, in the whole cluster.
    pub fences_in_flight_max: u32,
    /// Fences begun within ten minutes, in the whole cluster.
    pub fences_per_10min_max: u32,
    /// With more nodes failed (those fenced within ten minutes included), nothing more is fenced: it is probably us.
    pub hold_above_failed: u32,
    /// The same within one failure domain (a rack, a PDU, a switch).
    pub hold_above_failed_per_domain: u32,
}

/// Which spares will do, beside what the instance itself needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Spares {
    /// Kinds of failure domain (`rack`, `pdu`, ...) in which the spare must stand elsewhere than the failed node. A node
    /// that is in no domain of such a kind does not fit: nobody knows that it stands elsewhere.
    #[serde(default)]
    pub differs_in: Vec<String>,
    /// Labels that the spare must carry: a pool.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// How often a spare may have been fenced within `strikes_within` because it had failed or did not start; absent: as
    /// often as it likes. Lower: one bad day keeps good hardware out. Higher: hardware that fails again and again is used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub strikes_max: Option<u32>,
    /// How long such a strike counts.
    #[serde(default = "a_week")]
    pub strikes_within: Millis,
    /// Which of these are wishes rather than needs: if no spare fits, the first is given up, then the first two, and so on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub give_up: Vec<Concession>,
    /// Whether the instance may get another MAC address there.
    #[serde(default, skip_serializing_if = "MacRule::is_any")]
    pub mac: MacRule,
    /// The hours in which drills of the spares with `labels` begin by themselves; none: never.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub drill_windows: Vec<Window>,
    /// The least time between two drills of one spare; absent: a week. Lower: more wear. Higher: a dead spare is found later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill_every: Option<Millis>,
}

fn two() -> u32 {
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

/// Whether to act without being asked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Acting {
    /// See [`Mode`].
    #[serde(default)]
    pub mode: Mode,
    /// Where approval is waited for: act anyway if nobody has answered for this long, counted from the failure and from the
    /// hour at which approval began to be needed; `never`: wait for a human.
    #[serde(default)]
    pub unapproved_after: After,
    /// The hours in which `mode` counts, by the leader's clock; none: always.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub windows: Vec<Window>,
    /// What counts outside of them; absent: `approval`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outside: Option<Mode>,
}

/// Windows of one policy.
const WINDOWS_MAX: usize = 32;

impl Acting {
    pub fn hour(&self, now: Wall) -> Hour {
        Hour::of(&self.windows, now)
    }

    /// What counts in such an hour.
    pub fn mode_in(&self, hour: &Hour) -> Mode {
        match hour {
            Hour::Any | Hour::Inside { .. } => self.mode,
            Hour::Outside { .. } => self.outside.unwrap_or(Mode::Approval),
        }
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
        let asks =
            self.mode == Mode::Approval || outside.is_some_and(|(outside, _)| outside == Mode::Approval);
        if !asks && self.unapproved_after != After::Never {
            let left = format!("acting.unapproved_after = {}", String::from(self.unapproved_after));
            let right = "acting.mode or acting.outside = approval".to_owned();
            return contradiction(left, "unset, or used with", right);
        }
        Ok(())
    }
}

/// What operators may order to be kept of the volumes of an instance that runs (`hactl instance backup`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Backups {
    /// How many backups a volume has at most; the device deletes older ones once a new one is there, and touches neither what
    /// failovers kept nor anybody else's. 0: none is made. Lower: one that was made after the damage pushes the last
    /// good one out. Higher: they fill the storage, and some of it gets slower with each.
    pub kept: u32,
    /// How long one volume may take. Lower: slow storage keeps nothing. Higher: storage that hangs is told of later, and the
    /// next backup of that instance can be ordered later. A failover waits for neither.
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
    /// So is a policy that says nothing of them, and so it is written: members of before there were any read it.
    pub(crate) fn is_default(&self) -> bool {
        *self == Backups::default()
    }
}

/// The copy of an instance's local disk (`docs/local-disks.md`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LocalDisks {
    /// How much a failover may lose. 0: writes wait for the copy. Higher: it is renewed in rounds. Absent: there is no copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loss_max: Option<Millis>,
    /// Where new copies are made. Absent: at the only provider that can.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provider: Option<ProviderId>,
    /// Disk and copy are compared once in each of these.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub verify_windows: Vec<Window>,
}

impl LocalDisks {
    pub(crate) fn is_unset(&self) -> bool {
        *self == LocalDisks::default()
    }
}

/// The services of held instances (`docs/services.md`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Services {
    /// Restarts in place within `restarts_within`. Lower: one crash needs a human. Higher: a crash loop is reported later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarts_max: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarts_within: Option<Millis>,
    /// How long a service may take until it first answers. Lower: a long recovery counts as a failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_max: Option<Millis>,
    /// Move a service that restarts do not help, once.
    #[serde(rename = "move", skip_serializing_if = "std::ops::Not::not")]
    pub moves: bool,
    /// After a power cut, power on the nodes that ran before.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub power_on: bool,
}

impl Services {
    pub(crate) fn is_default(&self) -> bool {
        *self == Services::default()
    }

    pub(crate) fn supervision(&self) -> Supervision {
        Supervision {
            restarts_max: self.restarts_max.unwrap_or(3),
            restarts_within: self.restarts_within.unwrap_or(Millis::secs(10 * 60)),
            start_max: self.start_max.unwrap_or(Millis::secs(3_600)),
        }
    }
}

/// What happens when a failover is decided; the later, the stricter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// It begins.
    #[default]
    Automatic,
    /// It waits for `hactl failover approve`.
    Approval,
    /// It is recorded and never begins: to try a policy, or to watch what is not ours yet.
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

/// Strikes of one node that are kept; no limit of a policy may be higher.
pub const STRIKES_KEPT_MAX: usize = 10;
/// Longest name of a domain or label in a section, in bytes.
const SECTION_TEXT_MAX: usize = 256;
/// Domains, labels and tenants in a section, names and values counted.
const SECTION_TEXTS_MAX: usize = 64;

/// Snapshots of ours that a volume may have. Storage of that kind gets slow with each (LVM) or is full long before; and a list
/// of them must be an answer that a member reads.
pub const SNAPSHOTS_KEPT_MAX: u32 = 100;

/// The most for `services.restarts_max`. Each restart is several entries of the log.
const RESTARTS_MAX: u32 = 100;

/// The shortest `disks.loss_max` above 0. A round takes a snapshot and some seconds, and must fit into half of it.
const ROUND_MIN: Millis = Millis(10_000);

/// More than the agent's default interval, so that no policy suspects a node between two heartbeats.
const SUSPECT_AFTER_MIN: Millis = Millis(HEARTBEAT_INTERVAL.0 + 30);

impl Policy {
    /// The preset that a cluster gets with level 2.
    pub fn quiet() -> Option<(PolicyId, Policy)> {
        "quiet".parse().ok().zip(toml::from_str(include_str!("../presets/quiet.toml")).ok())
    }

    /// The presets that every cluster has: `cautious` (the default) and `quick`.
    pub fn presets() -> Vec<(PolicyId, Policy)> {
        let texts = [
            ("cautious", include_str!("../presets/cautious.toml")),
            ("quick", include_str!("../presets/quick.toml")),
        ];
        // A test reads both files, so that nothing is left out here.
        texts
            .iter()
            .filter_map(|(name, text)| Some((name.parse().ok()?, toml::from_str(text).ok()?)))
            .collect()
    }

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
            // Else a spare would be given up before it was given anything.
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
            (number(SNAPSHOTS_KEPT_MAX), count("takeover.snapshots_kept", self.takeover.snapshots_kept)),
            (number(SNAPSHOTS_KEPT_MAX), count("backups.kept", self.backups.kept)),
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
            // Else a spare would be given up while older commands drain.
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
            (count("brakes.fences_in_flight_max", b.fences_in_flight_max), number(1)),
            (
                count("brakes.fences_per_10min_max", b.fences_per_10min_max),
                count("brakes.fences_in_flight_max", b.fences_in_flight_max),
            ),
            (count("brakes.hold_above_failed", b.hold_above_failed), number(1)),
            (
                count("brakes.hold_above_failed", b.hold_above_failed),
                count("brakes.hold_above_failed_per_domain", b.hold_above_failed_per_domain),
            ),
        ];
        let Spares { differs_in, labels, .. } = &self.spares;
        check_texts("spares", differs_in.iter().map(String::as_str), labels)?;
        check_texts("applies", self.applies.tenants.iter().map(TenantId::as_str), &self.applies.labels)?;
        if self.spares.strikes_max.is_some_and(|max| max as usize >= STRIKES_KEPT_MAX) {
            return Err(BadPolicy::Contradiction {
                left: format!("spares.strikes_max = {}", self.spares.strikes_max.unwrap_or_default()),
                relation: "less than".to_owned(),
                right: format!("{STRIKES_KEPT_MAX}, the number of strikes recorded per node"),
            });
        }
        let given_up = &self.spares.give_up;
        if let Some(twice) =
            given_up.iter().enumerate().find(|(at, word)| given_up.iter().take(*at).any(|w| w == *word))
        {
            return Err(BadPolicy::Unreadable(format!("spares.give_up: {} is listed twice", twice.1)));
        }
        let windows = [
            ("spares.drill_windows", &self.spares.drill_windows),
            ("disks.verify_windows", &self.disks.verify_windows),
        ];
        if let Some((key, _)) = windows.into_iter().find(|(_, windows)| windows.len() > WINDOWS_MAX) {
            return Err(BadPolicy::Unreadable(format!("{key}: more than {WINDOWS_MAX} windows")));
        }
        self.acting.validate()?;
        match at_least.into_iter().find(|((_, left), (_, right))| left < right) {
            None => Ok(()),
            // A fixed upper limit: the message begins with the key.
            Some(((limit, _), (key, _))) if !limit.contains('=') => {
                Err(BadPolicy::Contradiction { left: key, relation: "at most".to_owned(), right: limit })
            }
            Some(((left, _), (right, _))) => {
                Err(BadPolicy::Contradiction { left, relation: "at least".to_owned(), right })
            }
        }
    }

    /// The same policy with `section.key = value` changes, as `hactl policy set NAME key=value...` gives them.
    ///
    /// # Errors
    /// The key that does not exist (with the nearest right one), the value that cannot be read, or the contradiction.
    pub fn with<'a>(
        &self,
        changes: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Policy, BadPolicy> {
        let unreadable = |e: &dyn std::fmt::Display| BadPolicy::Unreadable(e.to_string());
        let mut table = toml::Table::try_from(self).map_err(|e| unreadable(&e))?;
        for (name, value) in changes {
            let known = keys::find(name).and_then(|key| Some((key, name.split_once('.')?)));
            let Some((key, (section, name))) = known else {
                return Err(BadPolicy::Unreadable(keys::unknown(name)));
            };
            // A section of which nothing is set may not be there.
            let section = table.entry(section).or_insert_with(|| toml::Table::new().into());
            let Some(section) = section.as_table_mut() else { continue };
            match value.is_empty() && key.optional {
                true => drop(section.remove(name)),
                false => drop(section.insert(name.to_owned(), key.kind.typed(value))),
            }
        }
        let policy: Policy = table.try_into().map_err(|e| unreadable(&e))?;
        policy.validate()?;
        Ok(policy)
    }
}

/// Bounds the texts of a section.
fn check_texts<'a>(
    section: &str,
    words: impl Iterator<Item = &'a str>,
    labels: &'a BTreeMap<String, String>,
) -> Result<(), BadPolicy> {
    let bad = |why: String| Err(BadPolicy::Unreadable(format!("{section}: {why}")));
    let texts: Vec<&str> = words.chain(labels.iter().flat_map(|(key, value)| [&**key, &**value])).collect();
    if texts.iter().any(|text| text.is_empty() || text.len() > SECTION_TEXT_MAX) {
        return bad(format!("a name or label is empty or longer than {SECTION_TEXT_MAX} bytes"));
    }
    match texts.len() > SECTION_TEXTS_MAX {
        true => bad(format!("more than {SECTION_TEXTS_MAX} names and labels")),
        false => Ok(()),
    }
}

/// A key that is not the same in two versions of a policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyChange {
    /// `section.key`
    pub key: String,
    /// What it was; absent: it was not set.
    pub old: Option<String>,
    pub new: Option<String>,
}

impl fmt::Display for PolicyChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |value: &Option<String>| value.clone().unwrap_or_else(|| "not set".to_owned());
        write!(f, "{}: {} -> {}", self.key, text(&self.old), text(&self.new))
    }
}

impl Policy {
    /// What is not as it was in `old`, by key.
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

    /// Every key that is set, as `section.key`, with its value as one types it.
    pub(crate) fn flat(&self) -> BTreeMap<String, String> {
        // A policy can always be written: a test writes every key.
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

#[cfg(test)]
mod tests;
