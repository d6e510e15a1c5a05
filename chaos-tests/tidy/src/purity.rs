//! Rules for the decision crates.

use crate::source::{bare, lines_with};

pub(crate) fn impure(path: &str, code: &str) -> Vec<String> {
    let forbidden = [
        "async",
        "await",
        "tokio",
        "std::time",
        "Instant",
        "SystemTime",
        "rand",
        "std::fs",
        "std::net",
        "std::io",
        "std::env",
        "HashMap",
        "HashSet",
        "println!",
        "eprintln!",
        "tracing",
        "log",
        "std::thread",
        "std::process",
    ];
    lines_with(
        path,
        code,
        &forbidden,
        "in a decision crate, which must not use I/O, clocks, randomness or unordered maps",
    )
}

/// Decisions ask for a provider's capabilities, so that a new kind changes none of them.
pub(crate) fn asks_for_provider_kind(path: &str, code: &str) -> Vec<String> {
    let names_variant =
        |line: &str| line.split("ProviderKind::").skip(1).any(|rest| rest.starts_with(char::is_uppercase));
    let lines = (1..).zip(code.lines()).filter(|(_, line)| names_variant(line));
    lines
        .map(|(number, _): (usize, _)| {
            format!("{path}:{number}: ask for a `ProviderCapability`, not for a kind")
        })
        .collect()
}

pub(crate) fn wildcards_are_denied(path: &str, lib: &str) -> Option<String> {
    let denied = bare(lib).contains("#![deny(clippy::wildcard_enum_match_arm)]");
    (!denied).then(|| format!("{path} does not deny clippy::wildcard_enum_match_arm"))
}

/// Variants that no expected line of this kind (`wait`, `no`, `end`) names.
pub(crate) fn unshown(name: &str, variants: &[String], kind: &str, scenarios: &[&str]) -> Vec<String> {
    let expected =
        scenarios.iter().filter_map(|text| text.split_once("\n----\n")).map(|(_, expected)| expected);
    let is_kind = |line: &&str| line.split_whitespace().nth(1) == Some(kind);
    let lines: Vec<&str> = expected.flat_map(str::lines).filter(is_kind).collect();
    let shown = |variant: &&String| lines.iter().any(|line| line.contains(&format!("[{variant}]")));
    let missing = variants.iter().filter(|variant| !shown(variant));
    missing.map(|variant| format!("{name}::{variant} appears in no scenario")).collect()
}
