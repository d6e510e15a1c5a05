//! What is unsafe about the units of a service that is admitted all the same.

use crate::hold::system::systemd::{self, Group, LeftOut, SystemdError};
use holder::units_and_check;
use std::sync::Arc;
use vocabulary::{Service, UnitName};

/// The service's units and those of its checks, each with its members.
type Groups<'a> = [(&'a UnitName, Arc<Group>)];

/// Returns the helpers that did not start, the units whose failure nothing would notice, and those that belong to the service but do not
/// move with it.
pub(in crate::hold) fn warnings(service: &Service) -> Result<Vec<String>, SystemdError> {
    let mut groups = vec![];
    for name in units_and_check(service) {
        groups.push((name, systemd::group(name)?));
    }

    let mut warnings = vec![];
    for (name, group) in &groups {
        if service.units.contains(name) {
            warnings.extend(systemd::unstarted_helpers(name)?);
        }
        if service.units.contains(name) && !service.checks.cover(name) {
            warnings.extend(
                why_unwatched(name, group)?.map(|why| {
                    format!("{why}, so nothing would notice its failure; give the instance a check")
                }),
            );
        }
        warnings.extend(group.left_out.iter().filter_map(|it| left_out_warning(name, it, &groups)));
        warnings.extend(foreign_sockets(group, &groups)?);
    }
    Ok(warnings)
}

/// Returns the reason why the unit would stay active after its work has ended, if it would.
pub(super) fn why_unwatched(name: &UnitName, group: &Group) -> Result<Option<String>, SystemdError> {
    // A service's helpers show nothing of its own work.
    let is_target = group.unit.kind() == "target";
    let watched = group.watched_units().filter(|it| is_target || it.id == group.unit.id);
    let watched = Vec::from_iter(watched.filter(|it| it.kind() != "target"));
    if watched.is_empty() {
        return Ok(Some(format!("{name} starts no unit of its own that keeps running")));
    }
    for unit in watched.iter().filter(|it| it.remains_after_exit) {
        if systemd::main_pid(unit)?.is_none() {
            return Ok(Some(format!("{} has RemainAfterExit=yes and no main process", unit.id)));
        }
    }
    Ok(None)
}

fn left_out_warning(name: &UnitName, left_out: &LeftOut, groups: &Groups<'_>) -> Option<String> {
    match left_out {
        LeftOut::StartedAtBoot { unit } | LeftOut::Shared { unit, .. } if moves(unit, groups) => None,
        LeftOut::StartedAtBoot { unit } => Some(format!(
            "{name} starts {unit}, which is enabled at boot and so keeps running after a move; if it belongs to the service, run \
             `systemctl disable {unit}` on every node, or give it PartOf={name}"
        )),
        LeftOut::Shared { unit, with } => Some(format!(
            "{name} starts {unit}, which {with} starts too and so keeps running after a move; if it belongs to the service, give \
             it PartOf={name}"
        )),
        LeftOut::NotInstalled { unit } => Some(format!(
            "{name} starts {unit}, which is not installed; install it, or remove the dependency"
        )),
    }
}

/// The sockets that start a unit of the group, and that no other warning names.
fn foreign_sockets(group: &Group, groups: &Groups<'_>) -> Result<Vec<String>, SystemdError> {
    let is_named = |socket: &str| {
        group.left_out.iter().any(|left_out| match left_out {
            LeftOut::StartedAtBoot { unit }
            | LeftOut::Shared { unit, .. }
            | LeftOut::NotInstalled { unit } => unit == socket,
        })
    };

    let mut warnings = vec![];
    for unit in group.units() {
        for socket in unit.triggered_by.iter().filter(|it| it.ends_with(".socket")) {
            if !moves(socket, groups) && !is_named(socket) && systemd::is_enabled_or_active(socket)? {
                warnings.push(format!(
                    "{socket} starts {} on any connection, even in a package upgrade; if the service can listen by itself, run \
                     `systemctl disable --now {socket}` on every node, else add the socket to `units`",
                    unit.id
                ));
            }
        }
    }
    Ok(warnings)
}

fn moves(unit: &str, groups: &Groups<'_>) -> bool {
    groups.iter().flat_map(|(_, group)| group.units()).any(|it| it.id == unit)
}
