//! Which crate may depend on which.

use crate::manifest::{self, Value};
use std::collections::BTreeSet;

/// Which of our crates each of them may use, in its library and in its tests.
const ALLOWED: [(&str, &[&str]); 23] = [
    ("tidy", &[]),
    ("vocabulary", &[]),
    ("static-glibc", &[]),
    ("holder", &["vocabulary"]),
    ("emulated-node", &["vocabulary", "holder"]),
    // Only its scenarios use the holder.
    ("policies", &["vocabulary", "holder", "emulated-node"]),
    ("transport", &["vocabulary"]),
    ("raft-store", &["vocabulary", "policies", "transport"]),
    // Shared by `fencing` and `provisioning`, which do not depend on each other.
    ("openstack", &["vocabulary", "transport"]),
    ("fence-agents", &["vocabulary", "transport"]),
    ("fencing", &["vocabulary", "transport", "openstack", "fence-agents"]),
    // Only its tests use `policies`: what is imported from a cloud must pass `apply`.
    ("provisioning", &["vocabulary", "policies", "transport", "openstack", "fence-agents"]),
    ("ha-agent", &["vocabulary", "holder", "static-glibc"]),
    ("ha-api", &["vocabulary", "policies", "transport", "openstack"]),
    (
        "supervisor",
        &[
            "vocabulary",
            "policies",
            "raft-store",
            "transport",
            "fence-agents",
            "openstack",
            "fencing",
            "provisioning",
            "ha-agent",
            "ha-api",
            "static-glibc",
        ],
    ),
    // Its tests start members, for which they need what the daemon is made of, and check the manual with every program's parsers.
    (
        "hactl",
        &[
            "vocabulary",
            "policies",
            "raft-store",
            "openstack",
            "fencing",
            "provisioning",
            "ha-agent",
            "ha-api",
            "supervisor",
            "static-glibc",
        ],
    ),
    (
        "chaos-tests",
        &[
            "vocabulary",
            "policies",
            "raft-store",
            "transport",
            "openstack",
            "fencing",
            "provisioning",
            "ha-agent",
            "ha-api",
            "supervisor",
            "checkers",
        ],
    ),
    ("checkers", &["policies", "provisioning"]),
    (
        "simulator",
        &[
            "checkers",
            "operator",
            "holder",
            "emulated-node",
            "policies",
            "raft-store",
            "fencing",
            "provisioning",
            "ha-agent",
            "ha-api",
            "supervisor",
        ],
    ),
    (TEST_SUPPORT, &["vocabulary", "openstack"]),
    ("operator", &["policies", "holder", "emulated-node"]),
    ("small-worlds", &["policies"]),
    ("chaos-tests-fuzz", &["vocabulary", "chaos-tests"]),
];

/// Allowed only as a dev-dependency, and only for [`TEST_SUPPORT_USERS`].
const TEST_SUPPORT: &str = "test-support";
const TEST_SUPPORT_USERS: [&str; 6] =
    ["openstack", "fencing", "provisioning", "supervisor", "hactl", "chaos-tests"];

/// Only `raft-store` may use these.
const ENGINES: [&str; 3] = ["openraft", "redb", "sled"];

const KINDS: [&str; 3] = ["dependencies", "dev-dependencies", "build-dependencies"];

pub(crate) fn forbidden(path: &str, text: &str) -> Vec<String> {
    match manifest::read(text) {
        Ok(values) => [not_allowed(path, &values), hidden(path, &values)].concat(),
        Err(error) => vec![format!("{path}: {error}")],
    }
}

fn not_allowed(path: &str, values: &[Value]) -> Vec<String> {
    let is_name = |value: &&Value| value.keys == ["package", "name"];
    let Some(name) = values.iter().find(is_name).map(|value| value.text.as_str()) else { return vec![] };
    let Some((_, allowed)) = ALLOWED.iter().find(|(ours, _)| *ours == name) else {
        return vec![format!("{path}: {name} is unknown: list what it may use in dependencies.rs")];
    };
    let wrong = |used: &&str| {
        is_ours(used) && !allowed.contains(used) || ENGINES.contains(used) && name != "raft-store"
    };
    let is_test_support = |value: &Value| {
        TEST_SUPPORT_USERS.contains(&name)
            && matches!(&value.keys[..], [kind, used, key] if kind == "dev-dependencies" && used == TEST_SUPPORT && key != "package")
    };
    let used: BTreeSet<&str> =
        values.iter().filter(|value| !is_test_support(value)).flat_map(dependency).filter(wrong).collect();
    used.iter().map(|used| format!("{path}: {name} must not depend on {used}")).collect()
}

fn is_ours(name: &str) -> bool {
    ALLOWED.iter().any(|(ours, _)| *ours == name)
}

/// The names that a dependency goes by, if the value belongs to one: its key, and what `package` says.
fn dependency(value: &Value) -> Vec<&str> {
    let keys: Vec<&str> = value.keys.iter().map(String::as_str).collect();
    let keys = if let ["target", _, keys @ ..] = &keys[..] { keys } else { &keys[..] };
    match keys {
        [kind, name, "package"] if KINDS.contains(kind) => vec![*name, &value.text],
        [kind, name, ..] if KINDS.contains(kind) => vec![*name],
        _ => vec![],
    }
}

/// Crates to which the workspace gives another name: a manifest that uses one by that name would not show it.
fn hidden(path: &str, values: &[Value]) -> Vec<String> {
    let renamed = values.iter().filter_map(|value| {
        let [workspace, _, name, package] = &value.keys[..] else { return None };
        let counts = is_ours(&value.text) || ENGINES.contains(&value.text.as_str());
        (workspace == "workspace" && package == "package" && counts).then_some((name, &value.text))
    });
    renamed.map(|(name, hidden)| format!("{path}: {name} hides {hidden}")).collect()
}
