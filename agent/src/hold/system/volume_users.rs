//! Finds the processes that keep a volume's file system mounted, and kills them.
//!
//! A process does that by an open file or a directory, or by living in a mount namespace that an unmount here does not reach.

use super::mounts::{self, MountTable, VolumeMount};
use super::systemd;
use crate::node::process::Process;
use holder::VolumeConnection;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use vocabulary::UnitName;

/// The cluster needs these in order to move the instance at all.
const NEVER_KILLED: [&str; 4] =
    ["ha-agent.service", "ha-agent-hold.service", "ha-agent-watchdog.service", "ha-supervisord.service"];

struct User {
    process: Process,
    units: Vec<String>,
    /// What it does, as the rest of a sentence.
    usage: String,
}

/// The users that are known to be no part of the service that consists of `units`.
pub(crate) fn outside(volumes: &[VolumeConnection], units: &[UnitName]) -> Result<Vec<String>, String> {
    let groups = units.iter().map(systemd::group).collect::<Result<Vec<_>, _>>()?;
    let is_of_service = |unit: &String| groups.iter().any(|it| it.contains(unit));

    let mut users = find(volumes)?;
    users.retain(|user| !user.units.iter().any(is_of_service) && !user.may_belong_to_any_service());
    Ok(describe(&users))
}

/// Kills all users, and names them.
pub(crate) fn end(volumes: &[VolumeConnection]) -> Result<Vec<String>, String> {
    let mut users = find(volumes)?;
    users.retain(|user| !user.units.last().is_some_and(|it| NEVER_KILLED.contains(&it.as_str())));
    let sentences = describe(&users);

    let results = Vec::from_iter(users.iter().map(|it| (it.process, it.process.kill())));
    match results.into_iter().find_map(|(process, result)| Some((process, result.err()?))) {
        Some((Process(id), error)) => Err(format!("cannot kill process {id}, which uses a volume: {error}")),
        None => Ok(sentences),
    }
}

fn find(volumes: &[VolumeConnection]) -> Result<Vec<User>, String> {
    let here = MountTable::read()?.mounts_of(volumes);
    let elsewhere = other_namespaces(volumes);

    let usage_of = |process: Process| {
        let of_namespace = process.mount_namespace().and_then(|it| elsewhere.get(&it));
        if let Some(mount) = of_namespace.into_iter().flatten().find(|it| outlasts_unmount(it, &here)) {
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
    let user = |process: Process| Some(User { usage: usage_of(process)?, units: process.units(), process });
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

/// An unmount reaches only the copies of that mount, which may be below another root. It does not reach a bind mount at another place.
fn outlasts_unmount(mount: &VolumeMount, here: &[VolumeMount]) -> bool {
    let is_copy_of =
        |ours: &VolumeMount| ours.point.strip_prefix("/").is_ok_and(|it| mount.point.ends_with(it));
    !(mount.is_propagated && here.iter().any(is_copy_of))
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

    let sentence = |User { process, units, usage }: &User| {
        let unit = units.last().map(|it| format!(" in {it}")).unwrap_or_default();
        format!("process {} ({}){unit} {usage}", process.0, process.name())
    };
    firsts.map(sentence).collect()
}

fn shown(path: &Path) -> String {
    path.to_string_lossy().replace(char::is_control, "?")
}
