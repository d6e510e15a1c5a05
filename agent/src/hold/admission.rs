//! The reasons to refuse a service: `[hold]` does not allow it, or its units and paths cannot be used.

use super::system::systemd::Unit;
use super::system::{mounts, unit_files};
use super::units_and_check;
use crate::config::{HoldConfig, toml_list};
use std::path::Path;
use vocabulary::{MountPath, Service};

/// Returns the parts of the service that `[hold]` does not allow, each with the configuration line that would allow it.
pub(super) fn not_allowed(allowed: Option<&HoldConfig>, service: &Service) -> Vec<String> {
    let Some(allowed) = allowed else {
        return vec!["agent.toml has no section [hold]; add it".to_owned()];
    };
    let units = units_and_check(service).filter(|it| !allowed.units.contains(it)).map(|it| it.as_str());
    let paths = service.mounts.iter().map(|it| &it.mount.path).filter(|it| !allowed.allows_path(it));
    let refusal = |key: &str, present: Vec<&str>, missing: Vec<&str>| {
        let (names, line) = (missing.join(", "), toml_list(key, present.iter().chain(&missing)));
        (!missing.is_empty())
            .then(|| format!("this node does not allow {names}; under [hold] in its agent.toml, set {line}"))
    };
    let units = refusal("units", allowed.units.iter().map(|it| it.as_str()).collect(), units.collect());
    let paths = refusal(
        "paths",
        allowed.paths.iter().map(|it| it.as_str()).collect(),
        paths.map(|it| it.as_str()).collect(),
    );
    units.into_iter().chain(paths).collect()
}

/// Returns the unusable units and paths. `units` are those of the service and its check.
pub(super) fn unusable(service: &Service, units: &[Unit]) -> Vec<String> {
    let unit = |unit: &Unit| {
        let (name, is_one_shot) = (&unit.name, unit.get("Type") == "oneshot");
        not_loaded(unit).or_else(|| match (service.units.iter().any(|it| it.as_str() == name), is_one_shot) {
            (true, true) => Some(format!(
                "{name} is a one-shot unit, so its state says nothing about the service; in `units`, name the unit that \
                 runs the daemon, as postgresql@15-main.service does for postgresql.service"
            )),
            (false, false) => Some(format!("the check {name} must be a service with Type=oneshot; change its type")),
            (true, false) | (false, true) => None,
        })
    };
    let path = |path: &MountPath| {
        let foreign = unit_files::foreign_mount_unit(&mounts::unit_name(path));
        let foreign =
            foreign.map(|file| format!("{path} has a mount unit of its own; remove {}", file.display()));
        symlink_on_the_way(path).or(foreign)
    };
    units.iter().filter_map(unit).chain(service.mounts.iter().filter_map(|it| path(&it.mount.path))).collect()
}

pub(super) fn not_loaded(unit: &Unit) -> Option<String> {
    let name = &unit.name;
    match unit.get("LoadState") {
        "loaded" => None,
        "not-found" => Some(format!("unit {name} is not installed; install it")),
        "masked" => Some(format!("unit {name} is masked; run `systemctl unmask {name}`")),
        other => Some(format!("unit {name} cannot be loaded ({other}); see `systemctl status {name}`")),
    }
}

/// Returns an error message if `path` leads through a symbolic link, which could redirect the mount out of the allowed paths.
pub(super) fn symlink_on_the_way(path: &MountPath) -> Option<String> {
    let link = Path::new(path.as_str()).ancestors().find(|it| it.is_symlink())?;
    Some(format!("cannot mount at {path}: {} is a symbolic link; use the real path", link.display()))
}
