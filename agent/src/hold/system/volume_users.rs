//! Finds the processes that keep a volume's file system mounted, and kills them.
//!
//! A process does that by an open file or a directory, or by living in a mount namespace that an unmount here does not reach.
//! The processes of the node's other instances are never killed.

use super::mounts::{self, MountTable, VolumeMount};
use super::systemd::{self, Group};
use crate::node::process::Process;
use crate::node::text::without_controls;
use holder::{VolumeConnection, units_and_check};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use vocabulary::{InstanceId, MountPath, Service, UnitName};

/// The cluster needs these in order to move the instance at all.
const NEVER_KILLED: [&str; 4] =
    ["ha-agent.service", "ha-agent-hold.service", "ha-agent-watchdog.service", "ha-supervisord.service"];

struct User {
    process: Process,
    units: Vec<String>,
    /// What it does, as the rest of a sentence.
    usage: String,
    /// The other instance of this node that it belongs to.
    neighbour: Option<InstanceId>,
}

/// The units of the node's other instances, each with its members.
struct NeighbourUnits<'a>(Vec<(&'a InstanceId, Arc<Group>)>);

/// The users that are known to be no part of the service that consists of `units`.
pub(crate) fn outside(
    volumes: &[VolumeConnection],
    units: &[UnitName],
    neighbours: &[Service],
) -> Result<Vec<String>, String> {
    let groups = units.iter().map(systemd::group).collect::<Result<Vec<_>, _>>()?;
    let is_of_service = |unit: &String| groups.iter().any(|it| it.contains(unit));

    let is_outside = |user: &User| !user.units.iter().any(is_of_service) && !user.may_belong_to_any_service();

    let mut users = find(volumes, neighbours)?;
    users.retain(|user| user.neighbour.is_some() || is_outside(user));
    Ok(describe(&users))
}

/// Kills all users but those of the `neighbours`, and names them.
pub(crate) fn end(volumes: &[VolumeConnection], neighbours: &[Service]) -> Result<Vec<String>, String> {
    let mut users = find(volumes, neighbours)?;
    users.retain(|user| user.neighbour.is_none());
    users.retain(|user| !user.units.last().is_some_and(|it| NEVER_KILLED.contains(&it.as_str())));
    let sentences = describe(&users);

    let results = Vec::from_iter(users.iter().map(|it| (it.process, it.process.kill())));
    match results.into_iter().find_map(|(process, result)| Some((process, result.err()?))) {
        Some((Process(id), error)) => Err(format!("cannot kill process {id}, which uses a volume: {error}")),
        None => Ok(sentences),
    }
}

/// Unmounts the private copies that the `neighbours` have of the mount at `path`. A sandbox gets those merely by starting later.
pub(crate) fn unmount_copies(path: &MountPath, neighbours: &[Service]) -> Result<(), String> {
    let Some(device) = MountTable::read()?.device_at(path).filter(|_| !neighbours.is_empty()) else {
        return Ok(());
    };
    let (neighbours, own) = (NeighbourUnits::of(neighbours)?, Process::own().mount_namespace());

    for process in Process::all().into_iter().filter(|it| it.mount_namespace() != own) {
        let Some(neighbour) = neighbours.owner_of(&process.units()) else { continue };

        let mut mounts = MountTable::of_process(process).uppermost_of(device);
        mounts.retain(|it| !it.is_propagated && is_copy(it, Path::new(path.as_str())));
        for copy in mounts {
            let Err(error) = process.unmount(&copy.point) else { continue };

            let has_ended = process.mount_namespace().is_none();
            if !has_ended {
                return Err(format!(
                    "cannot unmount {path} for process {} of instance {neighbour}: {error}; move {neighbour} away",
                    process.0
                ));
            }
        }
    }
    Ok(())
}

fn find(volumes: &[VolumeConnection], neighbours: &[Service]) -> Result<Vec<User>, String> {
    let neighbours = NeighbourUnits::of(neighbours)?;
    let here = MountTable::read()?.mounts_of(volumes);
    let elsewhere = other_namespaces(volumes);

    let usage_of = |process: Process, is_of_neighbour: bool| {
        let outlasts = |mount: &&VolumeMount| outlasts_unmount(mount, &here, is_of_neighbour);
        let of_namespace = process.mount_namespace().and_then(|it| elsewhere.get(&it));
        if let Some(mount) = of_namespace.into_iter().flatten().find(outlasts) {
            return Some(format!("has a mount of its own at {}", shown(&mount.point)));
        }

        // The path alone may also be that of a container's directory, or of one below the mount.
        let mounts = of_namespace.unwrap_or(&here);
        let is_near = |path: &Path| mounts.iter().any(|it| path.starts_with(&it.point));
        let mount = process.used_mounts(is_near).find_map(|id| mounts.iter().find(|it| it.id == id))?;
        Some(format!("uses {}", shown(&mount.point)))
    };

    // The holder's own probes end before an unmount, and systemd's use ends with the units.
    let is_other = |it: &Process| it.0 != 1 && *it != Process::own() && it.parent() != Some(Process::own());
    let user = |process: Process| {
        let units = process.units();
        let neighbour = neighbours.owner_of(&units).cloned();
        Some(User { usage: usage_of(process, neighbour.is_some())?, process, units, neighbour })
    };
    Ok(Process::all().into_iter().filter(is_other).filter_map(user).collect())
}

/// The volumes' mounts in each mount namespace but ours.
fn other_namespaces(volumes: &[VolumeConnection]) -> BTreeMap<PathBuf, Vec<VolumeMount>> {
    let own = Process::own().mount_namespace();
    let mut namespaces = BTreeMap::<_, Vec<_>>::new();

    for (id, table) in mounts::of_processes() {
        if let Some(namespace) = Process(id).mount_namespace().filter(|it| Some(it) != own.as_ref()) {
            namespaces.entry(namespace).or_default().extend(table.mounts_of(volumes));
        }
    }
    namespaces
}

/// An unmount reaches only the copies of that mount: by propagation, or by [`unmount_copies`].
fn outlasts_unmount(mount: &VolumeMount, here: &[VolumeMount], is_of_neighbour: bool) -> bool {
    let is_reached = mount.is_propagated || is_of_neighbour;
    !(is_reached && here.iter().any(|ours| is_copy(mount, &ours.point)))
}

/// A copy of our mount at `point` may be below another root. A bind mount at another place is no copy.
fn is_copy(mount: &VolumeMount, point: &Path) -> bool {
    point.strip_prefix("/").is_ok_and(|it| mount.point.ends_with(it))
}

impl<'a> NeighbourUnits<'a> {
    fn of(neighbours: &'a [Service]) -> Result<Self, String> {
        let mut groups = vec![];
        for service in neighbours {
            for unit in units_and_check(service) {
                groups.push((&service.instance, systemd::group(unit)?));
            }
        }
        Ok(NeighbourUnits(groups))
    }

    /// The instance of a process that is in these units.
    fn owner_of(&self, units: &[String]) -> Option<&'a InstanceId> {
        let (instance, _) = self.0.iter().find(|(_, group)| units.iter().any(|it| group.contains(it)))?;
        Some(instance)
    }
}

impl User {
    /// Container engines and `su` move a service's processes into a scope, and nothing shows on whose behalf.
    fn may_belong_to_any_service(&self) -> bool {
        let is_in_scope = self.units.last().is_some_and(|it| it.ends_with(".scope"));
        is_in_scope && !self.process.descends_from_login()
    }
}

/// Names the first process of each unit. A backup starts others all the time, and each new list would be a log entry.
fn describe(users: &[User]) -> Vec<String> {
    let mut named = BTreeSet::new();
    let firsts = users.iter().filter(|it| named.insert(&it.units));

    let sentence = |User { process, units, usage, neighbour }: &User| {
        let unit = units.last().map(|it| format!(" in {it}")).unwrap_or_default();
        let remedy = neighbour.as_ref().map(|it| format!(" (it is never killed: move instance {it} first)"));
        format!("process {} ({}){unit} {usage}{}", process.0, process.name(), remedy.unwrap_or_default())
    };
    firsts.map(sentence).collect()
}

fn shown(path: &Path) -> String {
    without_controls(&path.to_string_lossy())
}
