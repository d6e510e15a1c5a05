//! The holder's requests to systemd, made through `systemctl`.

use super::program;
use std::collections::BTreeMap;
use std::time::Duration;

/// Timeout for a request that does not wait for a unit. A reload on a large, busy system takes seconds.
const REQUEST_MAX: Duration = Duration::from_secs(30);
/// How long one call waits for a unit to stop. The job continues afterwards, and the holder waits again.
const STOP_MAX: Duration = Duration::from_secs(10);

const PROPERTIES: &str = "--property=Id,LoadState,ActiveState,SubState,Result,Job,InvocationID,Type,User,Group,\
                          MainPID,DynamicUser,ExecStart,RootDirectory,RootImage,DropInPaths,Requires";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    Active,
    Activating,
    Deactivating,
    /// Contains a message that says how the unit ended.
    Down(String),
}

/// A unit as `systemctl show` describes it.
#[derive(Clone, Debug)]
pub(crate) struct Unit {
    /// The requested name, which may be an alias.
    pub(crate) name: String,
    properties: BTreeMap<String, String>,
}

impl Unit {
    fn parse(name: &str, block: &str) -> Unit {
        let mut properties = BTreeMap::new();
        for (key, value) in block.lines().filter_map(|line| line.split_once('=')) {
            properties.entry(key.to_owned()).or_insert_with(|| value.to_owned());
        }
        Unit { name: name.to_owned(), properties }
    }

    /// Empty if the unit has no such property.
    pub(crate) fn get(&self, property: &str) -> &str {
        self.properties.get(property).map_or("", String::as_str)
    }

    pub(crate) fn activity(&self) -> Activity {
        let name = &self.name;
        let failed = || format!("{name} has failed ({}); see `journalctl -u {name}`", self.get("Result"));
        match self.get("ActiveState") {
            "active" | "reloading" | "refreshing" => Activity::Active,
            // Count an automatic restart as down. Otherwise a unit with Restart= that can never start would be starting for ever.
            "activating" if self.get("SubState").starts_with("auto-restart") => Activity::Down(failed()),
            "activating" => Activity::Activating,
            "deactivating" => Activity::Deactivating,
            _ if !self.get("Job").is_empty() => Activity::Activating,
            "failed" => Activity::Down(failed()),
            _ => Activity::Down(format!("{name} is not running; see `systemctl status {name}`")),
        }
    }

    /// True if the unit is neither running nor about to start.
    pub(crate) fn is_stopped(&self) -> bool {
        ["inactive", "failed"].contains(&self.get("ActiveState")) && self.get("Job").is_empty()
    }

    /// The program in the unit's first `ExecStart=`.
    pub(crate) fn program(&self) -> Option<&str> {
        Some(self.get("ExecStart").strip_prefix("{ path=")?.split_once(" ;")?.0)
    }

    /// The items of a property that lists names or paths. systemctl quotes any item that contains a backslash.
    pub(crate) fn list(&self, property: &str) -> impl Iterator<Item = String> {
        self.get(property).split_whitespace().map(|it| it.trim_matches('"').replace("\\\\", "\\"))
    }
}

fn systemctl(arguments: &[&str], limit: Duration) -> Result<String, String> {
    program::run("systemctl", ["--no-ask-password"].iter().chain(arguments), limit)
}

pub(crate) fn show<'a>(names: impl IntoIterator<Item = &'a str>) -> Result<Vec<Unit>, String> {
    let names = Vec::from_iter(names);
    if names.is_empty() {
        return Ok(vec![]);
    }
    let text = systemctl(&[&["show", PROPERTIES, "--"], names.as_slice()].concat(), REQUEST_MAX)?;
    let blocks = Vec::from_iter(text.trim().split("\n\n"));
    let units = Vec::from_iter(names.iter().zip(&blocks).map(|(name, block)| Unit::parse(name, block)));
    if blocks.len() != names.len() || units.iter().any(|it| it.get("ActiveState").is_empty()) {
        return Err(format!("systemctl does not describe {}; check that systemd runs", names.join(", ")));
    }
    Ok(units)
}

pub(crate) fn cat(name: &str) -> Result<String, String> {
    systemctl(&["cat", "--", name], REQUEST_MAX)
}

/// Starts the unit and waits up to `limit`. The job continues after a timeout.
pub(crate) fn start(name: &str, limit: Duration) -> Result<(), String> {
    systemctl(&["start", "--", name], limit).map(drop)
}

/// Runs a one-shot unit, also if it has `RemainAfterExit=`.
pub(crate) fn run_once(name: &str, limit: Duration) -> Result<(), String> {
    systemctl(&["restart", "--", name], limit).map(drop)
}

/// Stops the unit, and cancels a pending start.
pub(crate) fn stop(name: &str) -> Result<(), String> {
    let stopped = systemctl(&["stop", "--", name], STOP_MAX);
    match (show([name])?.first().filter(|unit| !unit.is_stopped()), stopped) {
        (None, _) => Ok(()),
        (Some(unit), Err(error)) if unit.get("ActiveState") != "deactivating" => Err(error),
        (Some(_), _) => Err(format!("{name} has not stopped yet; see `systemctl status {name}`")),
    }
}

/// Clears the failed state, and with it systemd's own limit on starts.
pub(crate) fn reset_if_failed(unit: &Unit) -> Result<(), String> {
    match unit.get("ActiveState") {
        "failed" => systemctl(&["reset-failed", "--", &unit.name], REQUEST_MAX).map(drop),
        _ => Ok(()),
    }
}

pub(crate) fn reload() -> Result<(), String> {
    systemctl(&["daemon-reload"], REQUEST_MAX).map(drop)
}

pub(crate) fn is_shutting_down() -> Result<bool, String> {
    Ok(systemctl(&["show", "--property=SystemState", "--value"], REQUEST_MAX)?.trim() == "stopping")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queued_start_is_activating_and_a_wait_for_a_restart_is_down() {
        let activity = |block| Unit::parse("a.service", block).activity();
        assert_eq!(activity("ActiveState=inactive\nJob=17"), Activity::Activating);
        assert_eq!(activity("ActiveState=activating\nSubState=start\nJob=17"), Activity::Activating);
        let waiting = activity("ActiveState=activating\nSubState=auto-restart\nResult=exit-code\nJob=");
        assert!(matches!(waiting, Activity::Down(reason) if reason.contains("exit-code")));
    }
}
