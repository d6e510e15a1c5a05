//! The unit files and drop-ins that the holder gives systemd.
//!
//! A *guard* in `/etc` lets an allowed unit start only with the holder's permit, which a reboot erases. The files in `/run` tie an
//! instance's units to its mounts. A spare loads them beforehand, because a reload would slow the take-over down. A unit's members get
//! the same drop-ins, and start with the permit of the allowed unit.
//!
//! ```text
//! /etc/systemd/system/UNIT.d/50-ha-agent-guard.conf    lets UNIT start only with its permit in /run/ha/permits
//! /run/systemd/system/UNIT.d/51-ha-agent-mounts.conf   starts UNIT after its mounts, and stops it before them
//! /run/systemd/system/PATH.mount                       mounts a volume, with nosuid,nodev,_netdev
//! ```

use super::mounts;
use super::systemd::{self, Group, SystemdError};
use crate::hold::run_dir::{self, device_link, permit_file};
use crate::node::drbd;
use holder::units_and_check;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use vocabulary::{MountPath, Service, ServiceMount, UnitName, VolumeSource, VolumeUrl};

const PERSISTENT: &str = "/etc/systemd/system";
const RUNTIME: &str = "/run/systemd/system";
pub(crate) const GUARD: &str = "50-ha-agent-guard.conf";
const BINDING: &str = "51-ha-agent-mounts.conf";
/// Marks the mount units that the holder has written.
const HEADER: &str = "# Written by `ha-agent hold`, which overwrites changes.\n";
/// Its stop waits for the move of the node's instances (`reconciler/shutdown.rs`).
pub(crate) const SHUTDOWN_UNIT: &str = "ha-agent-shutdown.service";
/// A shutdown stops these only after what uses a volume.
pub(crate) const STORAGE_UNITS: &str =
    "iscsid.service iscsi.service open-iscsi.service iscsi-shutdown.service multipathd.service";
const NFS_PORT: u16 = 2049;
/// How soon a guard is put back that was removed by hand, if nothing else changes.
const GUARDS_COMPARED_EVERY: Duration = Duration::from_secs(30);
/// A unit that two allowed units share becomes a member only once both are guarded, so new guards can call for more.
const GUARD_ROUNDS_MAX: usize = 3;

static INSTALLED_GUARDS: Mutex<Option<InstalledGuards>> = Mutex::new(None);

struct InstalledGuards {
    files: Files,
    generation: u64,
    compared_at: Instant,
}

/// Contents by path.
pub(crate) type Files = BTreeMap<PathBuf, String>;

fn drop_in(dir: &str, unit: &str, name: &str) -> PathBuf {
    Path::new(dir).join(format!("{unit}.d")).join(name)
}

pub(crate) fn has_guards() -> Result<bool, String> {
    Ok(!present(PERSISTENT, GUARD)?.is_empty())
}

/// Installs the guard drop-in for these units and their members, and removes it from all others.
pub(crate) fn set_guards(run_dir: &Path, units: &[UnitName]) -> Result<(), String> {
    let mut installed = INSTALLED_GUARDS.lock().unwrap_or_else(PoisonError::into_inner);
    for _ in 0..GUARD_ROUNDS_MAX {
        let (generation, files) = (systemd::generation(), guards(run_dir, units)?);
        let is_installed = installed.as_ref().is_some_and(|it| {
            it.files == files
                && it.generation == generation
                && it.compared_at.elapsed() < GUARDS_COMPARED_EVERY
        });
        if is_installed {
            break;
        }

        *installed = None;
        replace(run_dir, &present(PERSISTENT, GUARD)?, &files)?;
        *installed = Some(InstalledGuards { files, generation, compared_at: Instant::now() });
    }
    Ok(())
}

fn guards(run_dir: &Path, allowed: &[UnitName]) -> Result<Files, SystemdError> {
    let groups = allowed.iter().map(systemd::group).collect::<Result<Vec<_>, _>>()?;
    let mut starters: BTreeMap<&str, BTreeSet<&UnitName>> = BTreeMap::new();
    for (name, group) in allowed.iter().zip(&groups) {
        for unit in members(group).chain([group.unit.id.as_str()]) {
            starters.entry(unit).or_default().insert(name);
        }
    }

    // An allowed unit has its guard under the name in `[hold]`, which may be an alias.
    let named = allowed.iter().zip(&groups).map(|(name, group)| (name.as_str(), group.unit.id.as_str()));
    let members = groups.iter().flat_map(|it| members(it)).map(|id| (id, id));
    let guard =
        |(name, id)| Some((drop_in(PERSISTENT, name, GUARD), guard(run_dir, name, starters.get(id)?)));
    Ok(named.chain(members).filter_map(guard).collect())
}

/// The text that lets `unit` start with the permit of any of `starters`.
fn guard(run_dir: &Path, unit: &str, starters: &BTreeSet<&UnitName>) -> String {
    let names = Vec::from_iter(starters.iter().map(|it| it.as_str()));
    let allowed = if names == [unit] { "it".to_owned() } else { names.join(" and ") };
    let mut text = format!(
        "{HEADER}# The cluster starts this unit on the node that holds its instance. To start it yourself, remove {allowed} from\n\
         # [hold] in agent.toml.\n[Unit]\n"
    );

    // Of the lines with `|`, one must hold. A single line has none, or an alternative of the unit's own could stand in for it.
    let prefix = if names.len() > 1 { "|" } else { "" };
    for name in names {
        text += &format!("AssertPathExists={prefix}{}\n", permit_file(run_dir, name).display());
    }
    text
}

/// The names under which a group's members take drop-ins.
fn members(group: &Group) -> impl Iterator<Item = &str> {
    group.members.iter().map(|it| &it.unit.id).chain(&group.templates).map(String::as_str)
}

/// The mount units of a service, and the drop-ins of its units and their members.
pub(crate) fn of_service(run_dir: &Path, service: &Service) -> Result<Files, SystemdError> {
    with_unbound_mounts(run_dir, service, &[])
}

/// The units are not tied to the mounts at `unbound`. A reload stops a running unit that is bound to an inactive mount.
fn with_unbound_mounts(
    run_dir: &Path,
    service: &Service,
    unbound: &[MountPath],
) -> Result<Files, SystemdError> {
    let (mut files, mut bound) = (Files::new(), vec![]);
    for mount in service.file_systems() {
        let name = mounts::unit_name(&mount.mount.path);
        files.insert(Path::new(RUNTIME).join(&name), mount_unit(run_dir, &name, mount));
        if !unbound.contains(&mount.mount.path) {
            bound.push(name);
        }
    }

    let mut add = |unit: &str, lines: &str| {
        if !lines.is_empty() {
            files.insert(drop_in(RUNTIME, unit, BINDING), format!("{HEADER}[Unit]\n{lines}"));
        }
    };

    // DRBD stays connected until the leader knows that the service is released.
    for unit in service.mounts.iter().filter_map(resource_unit) {
        add(&unit, &format!("Before={SHUTDOWN_UNIT}\n"));
    }

    let mut binding = String::new();
    if !bound.is_empty() {
        binding = format!("BindsTo={0}\nAfter={0}\n", bound.join(" "));
    }
    if service.mounts.iter().any(|it| it.mount.path.is_link()) {
        let drbd_units = String::from_iter(service.mounts.iter().map(drbd_units));
        binding += &format!("After=network.target {STORAGE_UNITS}{drbd_units}\n");
    }
    for unit in units_and_check(service) {
        members(&*systemd::group(unit)?).for_each(|member| add(member, &binding));
    }
    for unit in units_and_check(service) {
        let mut lines = binding.clone();
        if !service.units.contains(unit) {
            // The health check runs every few seconds, so turn off systemd's start limit and its logging of each run.
            lines += "StartLimitIntervalSec=0\n[Service]\nLogLevelMax=notice\nSyslogLevel=notice\n";
        }
        add(unit.as_str(), &lines);
    }
    Ok(files)
}

/// The units of drbd-utils that may have brought the volume up, each after a space. They can take it down only once it is unused.
fn drbd_units(wanted: &ServiceMount) -> String {
    resource_unit(wanted).map(|it| format!(" drbd.service {it}")).unwrap_or_default()
}

/// The unit of drbd-utils for the volume's resource alone.
fn resource_unit(wanted: &ServiceMount) -> Option<String> {
    match &wanted.source {
        VolumeSource::Drbd(volume) => Some(format!("{}.service", drbd::unit_stem(&volume.resource))),
        VolumeSource::Shared(_) | VolumeSource::Provider => None,
    }
}

/// The text of a mount unit. `_netdev` and `After=` make a shutdown unmount the volume while the network and the storage's daemons are still
/// up.
fn mount_unit(run_dir: &Path, name: &str, wanted: &ServiceMount) -> String {
    let ServiceMount { mount, source, .. } = wanted;
    let mut options = Vec::from_iter(mount.options.iter().map(ToString::to_string));
    let mut file_system = mount.file_system.as_ref().map(|it| it.as_str());
    let url = match source {
        VolumeSource::Shared(volume) => volume.url.as_ref(),
        VolumeSource::Drbd(_) | VolumeSource::Provider => None,
    };
    let what = match url {
        Some(VolumeUrl::Nfs { host, port, path }) => {
            file_system.get_or_insert("nfs");
            options.extend((*port != NFS_PORT).then(|| format!("port={port}")));
            if host.contains(':') { format!("[{host}]:{path}") } else { format!("{host}:{path}") }
        }
        Some(VolumeUrl::Iscsi { .. } | VolumeUrl::NvmeTcp { .. }) | None => {
            device_link(run_dir, name).display().to_string()
        }
    };
    // Add these options last, so that no other option overrides them.
    options.push("nosuid,nodev,_netdev".to_owned());
    format!(
        "{HEADER}[Unit]\nAssertPathExists={}\n\
         After={STORAGE_UNITS}{}\n\
         [Mount]\nWhat={what}\nWhere={}\nType={}\nOptions={}\nTimeoutSec=10min\n",
        permit_file(run_dir, name).display(),
        drbd_units(wanted),
        mount.path,
        file_system.unwrap_or_default(),
        options.join(","),
    )
}

/// The names of the service's units and their members.
pub(crate) fn units_with_members(service: &Service) -> Result<BTreeSet<String>, SystemdError> {
    let mut units = BTreeSet::new();
    for name in units_and_check(service) {
        units.extend(members(&*systemd::group(name)?).chain([name.as_str()]).map(str::to_owned));
    }
    Ok(units)
}

/// The files in `/run` that bear on these services, whether or not they exist. Only a service's own steps may write or remove them: a
/// reload stops a running unit that has lost its mount unit, or has been bound to another.
fn files_of(services: &[Service]) -> Result<BTreeSet<PathBuf>, SystemdError> {
    let mut files = BTreeSet::new();
    for service in services {
        let units =
            units_with_members(service)?.into_iter().chain(service.mounts.iter().filter_map(resource_unit));
        files.extend(units.map(|unit| drop_in(RUNTIME, &unit, BINDING)));
        files.extend(
            service.file_systems().map(|it| Path::new(RUNTIME).join(mounts::unit_name(&it.mount.path))),
        );
    }
    Ok(files)
}

/// Writes `files`, and removes the holder's other unit files from `/run`. Leaves those of the `untouched` services as they are.
pub(crate) fn set_runtime(run_dir: &Path, files: &Files, untouched: &[Service]) -> Result<(), String> {
    let kept = files_of(untouched)?;
    let (mut old, mut new) = (present(RUNTIME, BINDING)?, files.clone());

    old.retain(|file| !kept.contains(file));
    new.retain(|file, _| !kept.contains(file));
    replace(run_dir, &old, &new)
}

/// Like [`set_runtime`] for the files of one service, but avoids a reload by keeping those of instances that were prepared. Those for the
/// service's units, and for the units that they require, are still removed, unless they are the `neighbours`'.
pub(crate) fn ensure_runtime(
    run_dir: &Path,
    service: &Service,
    unbound: &[MountPath],
    neighbours: &[Service],
) -> Result<(), String> {
    let files = &with_unbound_mounts(run_dir, service, unbound)?;
    let mut related = units_with_members(service)?;
    for name in units_and_check(service) {
        related.extend(systemd::group(name)?.units().flat_map(|it| it.requires.clone()));
    }

    let is_related = |file: &PathBuf| {
        related
            .iter()
            .any(|unit| *file == drop_in(RUNTIME, unit, BINDING) || *file == Path::new(RUNTIME).join(unit))
    };
    let kept = files_of(neighbours)?;
    let mut old = present(RUNTIME, BINDING)?;

    old.retain(|file| !kept.contains(file));
    if files.iter().all(|(file, text)| run_dir::has_content(file, text)) {
        old.retain(is_related);
    }
    replace(run_dir, &old, files)
}

/// Finds an administrator's mount unit with this name, which systemd would prefer to the holder's.
pub(crate) fn foreign_mount_unit(name: &str) -> Option<PathBuf> {
    let files = [PERSISTENT, RUNTIME].map(|dir| Path::new(dir).join(name));
    files.into_iter().find(|file| file.symlink_metadata().is_ok() && !is_own(file))
}

fn is_own(file: &Path) -> bool {
    std::fs::read_to_string(file).is_ok_and(|text| text.starts_with(HEADER))
}

/// The holder's drop-ins of this name, and its mount units.
fn present(dir: &str, drop_in: &str) -> Result<Vec<PathBuf>, String> {
    let own = |entry: PathBuf| match entry.extension()?.to_str()? {
        "d" => Some(entry.join(drop_in)).filter(|file| file.exists()),
        "mount" if dir == RUNTIME && is_own(&entry) => Some(entry),
        _ => None,
    };
    Ok(run_dir::entries(Path::new(dir))?.into_iter().filter_map(own).collect())
}

fn replace(run_dir: &Path, old: &[PathBuf], new: &Files) -> Result<(), String> {
    // This marker file survives if the holder is killed between a change and the reload.
    let needs_reload = run_dir.join("needs-reload");
    for file in old.iter().filter(|file| !new.contains_key(*file)) {
        run_dir::update(&needs_reload, "", 0o644)?;
        run_dir::remove(file)?;
    }
    for (file, text) in new.iter().filter(|(file, text)| !run_dir::has_content(file, text)) {
        run_dir::update(&needs_reload, "", 0o644)?;
        run_dir::update(file, text, 0o644)?;
    }
    if needs_reload.exists() {
        systemd::reload()?;
        run_dir::remove(&needs_reload)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_nfs_export_is_mounted_by_its_address() {
        let mount = serde_json::json!({
            "mount": { "volume": "files", "path": "/srv/a-b", "options": "vers=4.2" },
            "provider": "nas",
            "source": { "shared": { "url": "nfs://[2001:db8::1]:2050/tank" } },
        });
        let text = mount_unit(Path::new("/run/ha"), "x.mount", &serde_json::from_value(mount).unwrap());
        let expected = "What=[2001:db8::1]:/tank\nWhere=/srv/a-b\nType=nfs\nOptions=vers=4.2,port=2050,nosuid,nodev,_netdev\n";
        assert!(text.contains(expected), "{text}");
    }
}
