//! A checker that never fires proves nothing, so each needs a planted bug.

use crate::manifest;

/// The checkers among the files of `chaos-tests/deterministic/checkers/src`. Each is called as its file.
pub(crate) fn of_simulator<'a>(files: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<&'a str> {
    let checkers = files.filter(|(_, text)| text.contains("\nimpl Checker for "));
    checkers.filter_map(|(name, _)| name.strip_suffix(".rs")).collect()
}

/// The same for `chaos-tests/deterministic/operator/src/checks`, which holds nothing else.
pub(crate) fn of_operator<'a>(files: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<&'a str> {
    files.filter_map(|(name, _)| name.strip_suffix(".rs")).filter(|name| *name != "mod").collect()
}

/// `bugs`: the texts of their files. One counts only for the program that is to find it.
pub(crate) fn unproven(checkers: &[&str], by_operator: bool, bugs: &[&str]) -> Vec<String> {
    let finds = |checker: &str, bug: &str| {
        // The edits are Rust.
        let head = manifest::read(bug.split("[[edit]]").next().unwrap_or_default()).unwrap_or_default();
        let has = |key: &str, text: &str| {
            head.iter().any(|it| it.keys == [key] && it.text.replace([' ', '-'], "_") == text)
        };
        has("finds", checker) && has("mode", "operator") == by_operator
    };
    let unproven = checkers.iter().filter(|checker| !bugs.iter().any(|bug| finds(checker, bug)));
    let mode = if by_operator { " and `mode = \"operator\"`" } else { "" };
    unproven
        .map(|name| format!("no bug is planted for {name}: add one to chaos-tests/deterministic/planted with `finds = [\"{name}\"]`{mode}"))
        .collect()
}
