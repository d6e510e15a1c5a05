//! The single list of all keys of a policy document, with their types and meanings.
//!
//! `hactl policy set`, its error messages and `docs/reference/policy-keys.md` must agree on the keys; a test generates that page
//! from this list. Values are not validated here: [`Policy::validate`] does that.
//!
//! [`Policy::validate`]: crate::Policy::validate

/// The type of a key's value, and its syntax on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueKind {
    /// A length of time: `250ms`, `2s`, `10m`, `1h`, `7d`.
    Time,
    /// A length of time, or `never`.
    TimeOrNever,
    Count,
    Bool,
    /// One of a fixed set of words.
    Choice,
    /// A comma-separated list: `rack,pdu`.
    List,
    /// Names with values: `pool=gold,gpu=yes`.
    Pairs,
    /// Hours on days: `Mon,Wed 08:00-18:00, Sat 22:00-02:00`.
    Windows,
}

impl ValueKind {
    /// The type's name in the documentation table.
    pub fn label(self) -> &'static str {
        match self {
            ValueKind::Time => "time",
            ValueKind::TimeOrNever => "time, or `never`",
            ValueKind::Count => "number",
            ValueKind::Bool => "`true`, `false`",
            ValueKind::Choice => "word",
            ValueKind::List => "list",
            ValueKind::Pairs => "pairs",
            ValueKind::Windows => "windows",
        }
    }

    /// Parses a command-line value; lists and tables may also be TOML. Input that cannot be parsed stays a string, and is rejected
    /// later if another type is expected.
    pub(crate) fn parse(self, text: &str) -> toml::Value {
        let items = || text.split(',').map(str::trim).filter(|word| !word.is_empty());
        let number = || text.parse::<i64>().ok().map(toml::Value::Integer);
        let boolean = || text.parse::<bool>().ok().map(toml::Value::Boolean);
        let read = match self {
            ValueKind::Count => number(),
            ValueKind::Bool => boolean(),
            ValueKind::List | ValueKind::Pairs | ValueKind::Windows if text.starts_with(['[', '{']) => {
                let written = toml::from_str::<toml::Table>(&format!("value = {text}"));
                written.ok().and_then(|mut table| table.remove("value"))
            }
            ValueKind::Windows => Some(windows(text).into()),
            ValueKind::List => Some(items().map(str::to_owned).collect::<Vec<_>>().into()),
            ValueKind::Pairs => {
                // A word without `=` becomes a key without a value, and is refused as such.
                let pairs = items().map(|word| word.split_once('=').unwrap_or((word, "")));
                let pairs = pairs.map(|(key, value)| (key.trim().into(), value.trim().into()));
                Some(toml::Value::Table(pairs.collect()))
            }
            ValueKind::Time | ValueKind::TimeOrNever | ValueKind::Choice => None,
        };
        read.unwrap_or_else(|| text.into())
    }
}

/// Splits a list of windows. Commas separate both windows and the days within a window, so the split comes after each range of hours.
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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PolicyKey {
    /// `section.key`, as the docs teach it. See [`stored_key`].
    pub name: &'static str,
    pub kind: ValueKind,
    /// Whether the key may be absent and has no default. Setting such a key to an empty value removes the key.
    pub optional: bool,
    /// A short description. The rationale for each value is documented on its field.
    pub meaning: &'static str,
}

const fn key(name: &'static str, kind: ValueKind, meaning: &'static str) -> PolicyKey {
    PolicyKey { name, kind, optional: false, meaning }
}

const fn optional(name: &'static str, kind: ValueKind, meaning: &'static str) -> PolicyKey {
    PolicyKey { name, kind, optional: true, meaning }
}

/// Every key, section by section.
pub const KEYS: &[PolicyKey] = &[
    key(
        "applies.tenants",
        ValueKind::List,
        "protects these tenants' instances that name no policy; if both `applies` keys are empty, it selects none",
    ),
    key("applies.labels", ValueKind::Pairs, "labels that those instances must all have (`tier=gold`)"),
    key(
        "detection.suspect_after",
        ValueKind::Time,
        "time without a heartbeat or probe reply before a member suspects a node",
    ),
    optional(
        "detection.probe_interval",
        ValueKind::Time,
        "probe interval and timeout for a node without an agent; unset: a third of `suspect_after`; at most half of it",
    ),
    key(
        "detection.reprobe_count",
        ValueKind::Count,
        "unanswered probes before a suspected node counts as unreachable",
    ),
    key("detection.reprobe_interval", ValueKind::Time, "time between those probes"),
    key(
        "detection.gray_after",
        ValueKind::Time,
        "how long a node may stay degraded (such as reachable, but without heartbeats) before it counts as failed",
    ),
    key(
        "detection.write_stale_after",
        ValueKind::Time,
        "a node that sends heartbeats is degraded once its last acknowledged write is this old",
    ),
    optional(
        "detection.members_min",
        ValueKind::Count,
        "members that must report the node down; unset: a majority of the voters",
    ),
    key("detection.domains_min", ValueKind::Count, "failure domains that those members must span"),
    optional(
        "detection.paths_min",
        ValueKind::Count,
        "a node is degraded if its heartbeats arrive on fewer paths than this, provided it has used that many; unset: one",
    ),
    key(
        "fencing.isolation_alone",
        ValueKind::TimeOrNever,
        "how long to try powering off before storage and network isolation alone completes the fence",
    ),
    key(
        "fencing.power_alone",
        ValueKind::Bool,
        "a confirmed power-off completes the fence if there is no volume or port to isolate",
    ),
    key(
        "fencing.diagnose_max",
        ValueKind::Time,
        "time allowed for reading the failure cause from the BMC before power-off (volumes and ports are isolated meanwhile); \
         `0ms`: skip",
    ),
    key(
        "fencing.crash_dump_max",
        ValueKind::Time,
        "time a silent node gets to write a crash dump after an NMI, before power-off (volumes and ports are isolated meanwhile); \
         `0ms`: send no NMI",
    ),
    key(
        "fencing.level_deadline",
        ValueKind::Time,
        "timeout for one fencing level, after which the next is tried",
    ),
    key("fencing.retry_after", ValueKind::Time, "delay before a failed step is retried"),
    key(
        "fencing.power_effect_max",
        ValueKind::Time,
        "longest time a power command can take to have its effect after it is sent",
    ),
    key(
        "fencing.provider_effect_max",
        ValueKind::Time,
        "longest time a storage, switch or boot command can take to have its effect",
    ),
    key("takeover.step_deadline", ValueKind::Time, "timeout for one step"),
    key(
        "takeover.snapshot_max",
        ValueKind::Time,
        "how long to wait for a snapshot of each volume before attaching it to the spare; `0ms`: no snapshots",
    ),
    key(
        "takeover.snapshots_kept",
        ValueKind::Count,
        "failover snapshots (`ha-fN`) kept per volume; the device deletes older ones when it creates a new one",
    ),
    key(
        "takeover.shutdown_deadline",
        ValueKind::Time,
        "time a drained node gets to shut down before it is fenced, unless the drain command sets one",
    ),
    key(
        "takeover.kexec_max",
        ValueKind::Time,
        "time a hot spare gets to send a heartbeat after kexec into the instance, before it is power-cycled; `0ms`: power-cycle at once",
    ),
    key(
        "takeover.start_deadline",
        ValueKind::Time,
        "timeout from power-on to the first heartbeat, after which the failover gives up on the spare",
    ),
    key("brakes.fences_in_flight_max", ValueKind::Count, "limit on concurrent fences, cluster-wide"),
    key(
        "brakes.fences_per_10min_max",
        ValueKind::Count,
        "limit on fences started within ten minutes, cluster-wide",
    ),
    key(
        "brakes.suspend_above_failed",
        ValueKind::Count,
        "automatic fencing is suspended while more than this many nodes have failed",
    ),
    key(
        "brakes.suspend_above_failed_per_domain",
        ValueKind::Count,
        "automatic fencing is suspended while more than this many nodes have failed in one failure domain",
    ),
    key(
        "spares.differs_in",
        ValueKind::List,
        "kinds of failure domain (`rack,pdu`) that the spare must not share with the failed node",
    ),
    key("spares.labels", ValueKind::Pairs, "labels that a spare must have (`pool=gold`)"),
    optional(
        "spares.strikes_max",
        ValueKind::Count,
        "most strikes a spare may have within `strikes_within`; a strike is a fence after it failed or did not start; unset: no limit",
    ),
    key("spares.strikes_within", ValueKind::Time, "how long a strike counts"),
    key(
        "spares.give_up",
        ValueKind::List,
        "rules to relax if no spare fits (`strikes`, `labels`, `differs_in`): the first is dropped, then the first two, and so on",
    ),
    key(
        "spares.mac",
        ValueKind::Choice,
        "`any` (default): a cloud may give the instance the MAC address of the spare's NIC; `keep`: the address must not change, so no spare fits an instance with a `vif`",
    ),
    key(
        "spares.drill_windows",
        ValueKind::Windows,
        "quiet hours, in UTC, in which the spares with `spares.labels` are drilled one at a time (`Sun 02:00-04:00`); none: never",
    ),
    optional(
        "spares.drill_every",
        ValueKind::Time,
        "minimum time between two drills of one spare; unset: `7d`",
    ),
    key(
        "acting.mode",
        ValueKind::Choice,
        "`automatic`: failovers start by themselves; `approval`: they wait for `hactl failover approve`; `shadow`: they are recorded but never started",
    ),
    key(
        "acting.unapproved_after",
        ValueKind::TimeOrNever,
        "start a failover anyway after it has waited this long for approval",
    ),
    key(
        "acting.windows",
        ValueKind::Windows,
        "hours in which `mode` applies, in UTC by the cluster's time (`Mon..Fri 08:00-18:00, Sat 22:00-02:00`, `00:00-06:00`); none: always",
    ),
    optional(
        "acting.outside",
        ValueKind::Choice,
        "mode outside the windows, stricter than `mode`: `approval` (default) or `shadow`",
    ),
    key(
        "backups.kept",
        ValueKind::Count,
        "backups (`ha-bN`, `hactl instance backup`) kept per volume; \
         the device deletes older ones once a new one exists; `0` (default): backups are disabled",
    ),
    key("backups.deadline", ValueKind::Time, "timeout for the backup of one volume; unset: `2m`"),
    optional(
        "backups.every",
        ValueKind::Time,
        "time between two backups of an instance; unset: only on request",
    ),
    optional(
        "disks.loss_max",
        ValueKind::Time,
        "how much of the local disk a failover may lose; `0s`: writes wait for its copy on a volume; \
         more: the copy is renewed in rounds; unset: local disks stay behind",
    ),
    optional(
        "disks.provider",
        ValueKind::Choice,
        "provider for new copies of disks; unset: the only one of kind `iscsi` or `openstack`",
    ),
    key(
        "disks.verify_windows",
        ValueKind::Windows,
        "quiet hours, in UTC, in each of which a comparison of disk and mirror copy begins (`Sun 02:00-04:00`); none: only on request",
    ),
    optional(
        "services.restarts_max",
        ValueKind::Count,
        "restarts of a failed service in place before it is alerted; unset: `3`",
    ),
    optional(
        "services.restarts_within",
        ValueKind::Time,
        "period in which those restarts count; unset: `10m`",
    ),
    optional(
        "services.start_max",
        ValueKind::Time,
        "how long a service may say that it is starting; unset: `1h`",
    ),
    key(
        "services.move",
        ValueKind::Bool,
        "move a service once if restarts do not help; unset: `false`, but the presets of a new cluster set it",
    ),
    optional(
        "services.fault_after",
        ValueKind::Time,
        "for how much of a minute a link, router or volume may fail before that is a fault, from `500ms` to `1h`; unset: a fifth of \
         `detection.gray_after`, which is itself the limit for a volume that does not answer",
    ),
    optional(
        "services.move_on_node_fault",
        ValueKind::Bool,
        "move a service whose node has lost a link or volume that a spare reaches, by a fence if it cannot stop; unset: `true`",
    ),
    key(
        "services.move_on_critical_hardware",
        ValueKind::Bool,
        "move a service cleanly off a node whose BMC reports critical hardware, if a healthy spare runs; unset: `false`",
    ),
    optional(
        "services.release_after",
        ValueKind::Time,
        "release a service's node this long after it was fenced for a failure, unless it exceeds `spares.strikes_max`, or else 3 strikes; unset: only an operator does",
    ),
    optional(
        "services.return_after",
        ValueKind::Time,
        "move a service back to its `home` once that node has been fit for this long; unset: never",
    ),
    key(
        "services.return_during",
        ValueKind::Windows,
        "hours in which such a return may begin, written like `acting.windows`; none: always",
    ),
    key(
        "services.power_on",
        ValueKind::Bool,
        "after a power cut, power on the nodes that ran before, and wait `takeover.start_deadline` for each; unset: `false`",
    ),
    key(
        "addresses.unproven",
        ValueKind::Choice,
        "`wait` (default): an address behind no switch port needs a confirmed power-off; `accept`: `fencing.isolation_alone` applies once \
         all volumes are proven cut off, which risks traffic but not data",
    ),
];

/// Keys that have a new name, each with its released one. Users may write either.
const RENAMED: [(&str, &str); 2] = [
    ("brakes.suspend_above_failed", "brakes.hold_above_failed"),
    ("brakes.suspend_above_failed_per_domain", "brakes.hold_above_failed_per_domain"),
];

/// The name of a key in the log, in JSON and in exports. It is the released name, because older members must read it.
pub fn stored_key(name: &str) -> &str {
    RENAMED.iter().find(|(new, _)| *new == name).map_or(name, |(_, released)| *released)
}

/// The name of a key in all that people read.
pub(crate) fn shown_key(name: &str) -> &str {
    RENAMED.iter().find(|(_, released)| *released == name).map_or(name, |(new, _)| *new)
}

pub(crate) fn find(name: &str) -> Option<&'static PolicyKey> {
    KEYS.iter().find(|key| stored_key(key.name) == stored_key(name))
}

pub(crate) fn unknown(name: &str) -> String {
    let name = crate::util::text::shortened(name, crate::util::text::HINT_BYTES_MAX);
    match crate::util::text::most_like(&name, KEYS.iter().map(|key| key.name)) {
        Some(nearest) => format!("there is no key {name:?} in a policy; did you mean {nearest:?}?"),
        None => format!("there is no key {name:?} in a policy"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_is_typed_as_it_is_meant() {
        assert_eq!(ValueKind::Count.parse("5"), 5.into());
        assert_eq!(ValueKind::Choice.parse("5"), "5".into());
        assert_eq!(ValueKind::Bool.parse("yes"), "yes".into());
        assert_eq!(ValueKind::List.parse("[\"a\"]"), ValueKind::List.parse(" a ,"));
        assert_eq!(ValueKind::Pairs.parse("{ a = \"1\" }"), ValueKind::Pairs.parse("a=1"));
        assert_eq!(ValueKind::List.parse("[a"), "[a".into());
    }
}
