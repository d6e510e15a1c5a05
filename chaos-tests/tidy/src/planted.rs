//! A checker that never fires proves nothing, so each needs a planted bug.

use toml::{Table, Value};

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
    let bugs = Vec::from_iter(bugs.iter().map(|text| text.parse::<Table>().unwrap()));
    let is_for_operator =
        |bug: &Table| matches!(bug.get("mode").and_then(Value::as_str), Some("operator" | "shared"));
    let bugs = bugs.iter().filter(|bug| is_for_operator(bug) == by_operator);
    let finders = bugs.filter_map(|bug| bug.get("finds")?.as_array()).flatten().filter_map(Value::as_str);
    let proven = Vec::from_iter(finders.map(|name| name.replace([' ', '-'], "_")));

    let unproven = checkers.iter().filter(|checker| !proven.iter().any(|name| name == *checker));
    let mode = if by_operator { " and `mode = \"operator\"`" } else { "" };
    unproven
        .map(|name| format!("no bug is planted for {name}: add one to chaos-tests/deterministic/planted with `finds = [\"{name}\"]`{mode}"))
        .collect()
}
