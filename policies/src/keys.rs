//! Every key of a policy document: what it is, how it is typed, what it means. The one list of them.
//!
//! Why it exists: `hactl policy set`, its refusals and the table in `docs/CONFIGURATION.md` must speak of the same keys; the
//! table is written from here by a test. What it never does: know which values are good; [`Policy::validate`] does.
//!
//! [`Policy::validate`]: crate::Policy::validate

/// What a key holds, and how people type it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A length of time: `250ms`, `2s`, `10m`, `1h`, `7d`.
    Time,
    /// The same, or `never`.
    TimeOrNever,
    Count,
    /// `true` or `false`.
    Truth,
    /// One word of a few.
    Word,
    /// Words: `rack,pdu`.
    Words,
    /// Names with values: `pool=gold,gpu=yes`.
    Pairs,
    /// Hours on days: `Mon,Wed 08:00-18:00, Sat 22:00-02:00`.
    Windows,
}

impl Kind {
    /// In words, for the table.
    pub fn told(self) -> &'static str {
        match self {
            Kind::Time => "time",
            Kind::TimeOrNever => "time, or `never`",
            Kind::Count => "number",
            Kind::Truth => "`true`, `false`",
            Kind::Word => "word",
            Kind::Words => "list",
            Kind::Pairs => "pairs",
            Kind::Windows => "windows",
        }
    }

    /// How nothing is written where a document leaves the key out.
    pub fn nothing(self) -> &'static str {
        match self {
            Kind::Words | Kind::Windows => "[]",
            Kind::Pairs => "{}",
            Kind::Time | Kind::TimeOrNever | Kind::Count | Kind::Truth | Kind::Word => "absent",
        }
    }

    /// A value as people type it; lists and tables as TOML, too. What cannot be read stays a text, and is refused as one
    /// where something else is wanted.
    pub(crate) fn typed(self, text: &str) -> toml::Value {
        let words = || text.split(',').map(str::trim).filter(|word| !word.is_empty());
        let number = || text.parse::<i64>().ok().map(toml::Value::Integer);
        let truth = || text.parse::<bool>().ok().map(toml::Value::Boolean);
        let read = match self {
            Kind::Count => number(),
            Kind::Truth => truth(),
            Kind::Words | Kind::Pairs | Kind::Windows if text.starts_with(['[', '{']) => {
                let written = toml::from_str::<toml::Table>(&format!("value = {text}"));
                written.ok().and_then(|mut table| table.remove("value"))
            }
            Kind::Windows => Some(windows(text).into()),
            Kind::Words => Some(words().map(str::to_owned).collect::<Vec<_>>().into()),
            Kind::Pairs => {
                // A word without `=` becomes a key without a value, and is refused as such.
                let pairs = words().map(|word| word.split_once('=').unwrap_or((word, "")));
                let pairs = pairs.map(|(key, value)| (key.trim().into(), value.trim().into()));
                Some(toml::Value::Table(pairs.collect()))
            }
            Kind::Time | Kind::TimeOrNever | Kind::Word => None,
        };
        read.unwrap_or_else(|| text.into())
    }
}

/// The comma separates windows, and days within one: a window ends with its hours.
fn windows(text: &str) -> Vec<String> {
    let mut windows: Vec<String> = vec![];
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        match windows.last_mut().filter(|window| !window.contains(':')) {
            Some(days) => days.push_str(&format!(",{part}")),
            None => windows.push(part.to_owned()),
        }
    }
    windows
}

/// A key of a policy document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key {
    /// `section.key`
    pub name: &'static str,
    /// What it holds.
    pub kind: Kind,
    /// Whether a document may leave it out where no default takes its place; an empty value then removes it.
    pub optional: bool,
    /// In a few words; the reasons for each value stand at its field.
    pub meaning: &'static str,
}

const fn key(name: &'static str, kind: Kind, meaning: &'static str) -> Key {
    Key { name, kind, optional: false, meaning }
}

const fn optional(name: &'static str, kind: Kind, meaning: &'static str) -> Key {
    Key { name, kind, optional: true, meaning }
}

/// Every key, section by section.
pub const KEYS: &[Key] = &[
    key(
        "applies.tenants",
        Kind::Words,
        "protects these tenants' instances that name no policy; if both `applies` keys are empty, it selects none",
    ),
    key("applies.labels", Kind::Pairs, "labels that those instances must all have (`tier=gold`)"),
    key(
        "detection.suspect_after",
        Kind::Time,
        "time without a heartbeat or probe reply before a member suspects a node",
    ),
    optional(
        "detection.probe_interval",
        Kind::Time,
        "probe interval and timeout for a node without an agent; unset: a third of `suspect_after`; at most half of it",
    ),
    key(
        "detection.reprobe_count",
        Kind::Count,
        "unanswered probes before a suspected node counts as unreachable",
    ),
    key("detection.reprobe_interval", Kind::Time, "time between those probes"),
    key(
        "detection.gray_after",
        Kind::Time,
        "how long a node may stay degraded (such as reachable, but without heartbeats) before it counts as failed",
    ),
    key(
        "detection.write_stale_after",
        Kind::Time,
        "a node that sends heartbeats is degraded once its last acknowledged write is this old",
    ),
    optional(
        "detection.members_min",
        Kind::Count,
        "members that must report the node down; unset: a majority of the voters",
    ),
    key("detection.domains_min", Kind::Count, "failure domains that those members must span"),
    optional(
        "detection.paths_min",
        Kind::Count,
        "a node is degraded if its heartbeats arrive on fewer paths than this, provided it has used that many; unset: one",
    ),
    key(
        "fencing.isolation_alone",
        Kind::TimeOrNever,
        "how long to try powering off before storage and network isolation alone completes the fence",
    ),
    key(
        "fencing.power_alone",
        Kind::Truth,
        "a confirmed power-off completes the fence if there is no volume or port to isolate",
    ),
    key(
        "fencing.diagnose_max",
        Kind::Time,
        "time allowed for reading the failure cause from the BMC before power-off (volumes and ports are isolated meanwhile); \
         `0ms`: skip",
    ),
    key(
        "fencing.crash_dump_max",
        Kind::Time,
        "time a silent node gets to write a crash dump after an NMI, before power-off (volumes and ports are isolated meanwhile); \
         `0ms`: send no NMI",
    ),
    key("fencing.level_deadline", Kind::Time, "timeout for one fencing level, after which the next is tried"),
    key("fencing.retry_after", Kind::Time, "delay before a failed step is retried"),
    key(
        "fencing.power_effect_max",
        Kind::Time,
        "longest time a power command can take to have its effect after it is sent",
    ),
    key(
        "fencing.provider_effect_max",
        Kind::Time,
        "longest time a storage, switch or boot command can take to have its effect",
    ),
    key("takeover.step_deadline", Kind::Time, "timeout for one step"),
    key(
        "takeover.snapshot_max",
        Kind::Time,
        "how long to wait for a snapshot of each volume before attaching it to the spare; `0ms`: no snapshots",
    ),
    key(
        "takeover.snapshots_kept",
        Kind::Count,
        "failover snapshots (`ha-fN`) kept per volume; the device deletes older ones when it creates a new one",
    ),
    key(
        "takeover.shutdown_deadline",
        Kind::Time,
        "time a drained node gets to shut down before it is fenced, unless the drain command sets one",
    ),
    key(
        "takeover.kexec_max",
        Kind::Time,
        "time a hot spare gets to send a heartbeat after kexec into the instance, before it is power-cycled; `0ms`: power-cycle at once",
    ),
    key(
        "takeover.start_deadline",
        Kind::Time,
        "timeout from power-on to the first heartbeat, after which the failover gives up on the spare",
    ),
    key("brakes.fences_in_flight_max", Kind::Count, "limit on concurrent fences, cluster-wide"),
    key(
        "brakes.fences_per_10min_max",
        Kind::Count,
        "limit on fences started within ten minutes, cluster-wide",
    ),
    key(
        "brakes.hold_above_failed",
        Kind::Count,
        "automatic fencing is on hold while more than this many nodes have failed",
    ),
    key(
        "brakes.hold_above_failed_per_domain",
        Kind::Count,
        "automatic fencing is on hold while more than this many nodes have failed in one failure domain",
    ),
    key(
        "spares.differs_in",
        Kind::Words,
        "kinds of failure domain (`rack,pdu`) that the spare must not share with the failed node",
    ),
    key("spares.labels", Kind::Pairs, "labels that a spare must have (`pool=gold`)"),
    optional(
        "spares.strikes_max",
        Kind::Count,
        "most strikes a spare may have within `strikes_within`; a strike is a fence after it failed or did not start; unset: no limit",
    ),
    key("spares.strikes_within", Kind::Time, "how long a strike counts"),
    key(
        "spares.give_up",
        Kind::Words,
        "rules to relax if no spare fits (`strikes`, `labels`, `differs_in`): the first is dropped, then the first two, and so on",
    ),
    key(
        "spares.mac",
        Kind::Word,
        "`any` (default): a cloud may give the instance the MAC address of the spare's NIC; `keep`: the address must not change, so no spare fits an instance with a `vif`",
    ),
    key(
        "spares.drill_windows",
        Kind::Windows,
        "quiet hours, in UTC, in which the spares with `spares.labels` are drilled one at a time (`Sun 02:00-04:00`); none: never",
    ),
    optional("spares.drill_every", Kind::Time, "minimum time between two drills of one spare; unset: `7d`"),
    key(
        "acting.mode",
        Kind::Word,
        "`automatic`: failovers start by themselves; `approval`: they wait for `hactl failover approve`; `shadow`: they are recorded but never started",
    ),
    key(
        "acting.unapproved_after",
        Kind::TimeOrNever,
        "start a failover anyway after it has waited this long for approval",
    ),
    key(
        "acting.windows",
        Kind::Windows,
        "hours in which `mode` applies, in UTC by the leader's clock (`Mon..Fri 08:00-18:00, Sat 22:00-02:00`, `00:00-06:00`); none: always",
    ),
    optional(
        "acting.outside",
        Kind::Word,
        "mode outside the windows, stricter than `mode`: `approval` (default) or `shadow`",
    ),
    key(
        "backups.kept",
        Kind::Count,
        "backups (`ha-bN`, `hactl instance backup`) kept per volume; \
         the device deletes older ones once a new one exists; `0` (default): backups are disabled",
    ),
    key("backups.deadline", Kind::Time, "timeout for the backup of one volume; unset: `2m`"),
    optional("backups.every", Kind::Time, "time between two backups of an instance; unset: only on request"),
    optional(
        "disks.loss_max",
        Kind::Time,
        "how much of the local disk a failover may lose; `0s`: writes wait for its copy on a volume; \
         more: the copy is renewed in rounds; unset: local disks stay behind",
    ),
    optional(
        "disks.provider",
        Kind::Word,
        "provider for new copies of disks; unset: the only one of kind `iscsi` or `openstack`",
    ),
    key(
        "disks.verify_windows",
        Kind::Windows,
        "quiet hours, in UTC, in each of which a comparison of disk and copy begins (`Sun 02:00-04:00`); none: only on request",
    ),
    optional(
        "services.restarts_max",
        Kind::Count,
        "restarts of a failed service in place before it is alerted; unset: `3`",
    ),
    optional("services.restarts_within", Kind::Time, "period in which those restarts count; unset: `10m`"),
    optional("services.start_max", Kind::Time, "time until a starting service must answer; unset: `1h`"),
    key("services.move", Kind::Truth, "move a service once if restarts do not help; unset: `false`"),
    key(
        "services.power_on",
        Kind::Truth,
        "after a power cut, power on the nodes that ran before, and wait `takeover.start_deadline` for each; unset: `false`",
    ),
];

pub(crate) fn find(name: &str) -> Option<&'static Key> {
    KEYS.iter().find(|key| key.name == name)
}

/// What is said of a key that does not exist.
pub(crate) fn unknown(name: &str) -> String {
    let name = crate::text::shortened(name, crate::text::HINT_BYTES_MAX);
    match crate::text::most_like(&name, KEYS.iter().map(|key| key.name)) {
        Some(nearest) => format!("there is no key {name:?} in a policy; did you mean {nearest:?}?"),
        None => format!("there is no key {name:?} in a policy"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Policy;

    const MARKS: (&str, &str) = ("<!-- policy keys: made by a test -->\n", "<!-- end of policy keys -->");

    /// The table as it stands in the documentation.
    fn table() -> String {
        let presets: Vec<_> =
            Policy::presets().into_iter().map(|(name, policy)| (name, policy.flat())).collect();
        let names: String = presets.iter().map(|(name, _)| format!(" {name} |")).collect();
        let mut table = format!(
            "| key | type |{names} meaning |\n| --- | --- |{} --- |\n",
            " --- |".repeat(presets.len())
        );
        for Key { name, kind, meaning, .. } in KEYS {
            let value = |preset: &std::collections::BTreeMap<String, String>| {
                preset.get(*name).cloned().unwrap_or_else(|| kind.nothing().to_owned())
            };
            let values: String = presets.iter().map(|(_, preset)| format!(" {} |", value(preset))).collect();
            table.push_str(&format!("| `{name}` | {} |{values} {meaning} |\n", kind.told()));
        }
        table
    }

    #[test]
    fn the_table_in_the_documentation_is_this_list() {
        let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/CONFIGURATION.md");
        let page = std::fs::read_to_string(&path).unwrap();
        let (before, rest) = page.split_once(MARKS.0).unwrap();
        let (old, after) = rest.split_once(MARKS.1).unwrap();
        if std::env::var_os("UPDATE_EXPECT").is_some() {
            let new = [before, MARKS.0, &table(), MARKS.1, after].concat();
            return std::fs::write(&path, new).unwrap();
        }
        assert_eq!(old, table(), "UPDATE_EXPECT=1 cargo test -p policies keys writes it");
    }

    #[test]
    fn each_kind_is_typed_as_it_is_meant() {
        assert_eq!(Kind::Count.typed("5"), 5.into());
        assert_eq!(Kind::Word.typed("5"), "5".into());
        assert_eq!(Kind::Truth.typed("yes"), "yes".into());
        assert_eq!(Kind::Words.typed("[\"a\"]"), Kind::Words.typed(" a ,"));
        assert_eq!(Kind::Pairs.typed("{ a = \"1\" }"), Kind::Pairs.typed("a=1"));
        assert_eq!(Kind::Words.typed("[a"), "[a".into());
    }
}
