//! Why two services cannot run on one node, as far as only their unit files show it.

use crate::hold::system::systemd::{self, Description, Group, SystemdError};
use crate::hold::system::{mounts, unit_files};
use holder::units_and_check;
use std::path::Path;
use std::sync::Arc;
use vocabulary::{InstanceId, MountPath, Service};

/// Why the service cannot run beside these. Only the node knows the members of their units, and what those depend on.
pub(in crate::hold) fn overlap(
    service: &Service,
    others: &[Service],
) -> Result<Option<String>, SystemdError> {
    for other in others.iter().filter(|it| it.instance != service.instance) {
        if let Some(overlap) = holder::overlap(service, other) {
            return Ok(Some(overlap));
        }

        // A member stops with either instance.
        let (own, others) =
            (unit_files::units_with_members(service)?, unit_files::units_with_members(other)?);
        if let Some(unit) = own.intersection(&others).next() {
            return Ok(Some(holder::describe_overlap(&other.instance, unit)));
        }

        for (from, to) in [(service, other), (other, service)] {
            if let Some(tie) = tie(from, to, &other.instance)? {
                return Ok(Some(tie));
            }
        }
    }
    Ok(None)
}

pub(super) fn groups_of(service: &Service) -> Result<Vec<Arc<Group>>, SystemdError> {
    units_and_check(service).map(systemd::group).collect()
}

/// A dependency of a unit of `from` on a part of `to`, by which systemd would stop one with the other. `resident` is the one of the two
/// that is in the way.
fn tie(from: &Service, to: &Service, resident: &InstanceId) -> Result<Option<String>, SystemdError> {
    let (groups, other_groups) = (groups_of(from)?, groups_of(to)?);
    let is_of_other = |name: &&String| other_groups.iter().any(|it| it.contains(name));
    let (instance, other) = (&from.instance, &to.instance);
    let remedy = format!("move {resident} away, or change one of the two");

    for unit in groups.iter().flat_map(|it| it.units()) {
        let id = &unit.id;
        if let Some(needed) = unit.stopped_by().find(is_of_other) {
            return Ok(Some(format!(
                "{id} of {instance} would stop with {needed} of {other}; make them one instance, or remove that dependency"
            )));
        }
        if let Some(rival) = unit.conflicts.iter().find(is_of_other) {
            return Ok(Some(format!("{id} of {instance} conflicts with {rival} of {other}; {remedy}")));
        }
        if let Some(path) = to.file_systems().map(|it| &it.mount.path).find(|it| needs_mount(unit, it)) {
            return Ok(Some(format!(
                "{id} of {instance} needs files in {path}, where {other} mounts a volume; {remedy}"
            )));
        }
    }
    Ok(None)
}

/// Whether the unit requires a mount unit for `path` as soon as there is one, even one that a spare has only prepared.
fn needs_mount(unit: &Description, path: &MountPath) -> bool {
    let name = mounts::unit_name(path);
    // `BindsTo=` is the holder's own line, and may be left from an instance that had the unit before.
    let names_it = unit.requires.contains(&name) && !unit.binds_to.contains(&name);

    names_it || unit.needed_paths.iter().any(|it| Path::new(it).starts_with(path.as_str()))
}
