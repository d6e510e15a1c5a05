//! Looks for processes in a unit's control group. With `KillMode=none` or `process`, they outlive the unit.

use super::{SystemdError, properties};
use crate::node::file::entries;
use nix::errno::Errno;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::{fs, io};

/// Where systemd's hierarchy is mounted in the unified, the hybrid and the legacy layout.
const HIERARCHIES: [&str; 3] = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified", "/sys/fs/cgroup/systemd"];

pub(super) fn has_process(unit: &str, slice: &str) -> Result<bool, SystemdError> {
    read_group(unit, slice, is_populated)
}

/// The processes of the unit's group and of the groups below it. The search ends once it has `count_max`.
pub(super) fn processes(unit: &str, slice: &str, count_max: usize) -> Result<Vec<u32>, SystemdError> {
    read_group(unit, slice, |top| {
        let (mut pids, mut cgroups) = (vec![], vec![top.to_owned()]);
        while let Some(cgroup) = cgroups.pop().filter(|_| pids.len() < count_max) {
            match fs::read_to_string(cgroup.join("cgroup.procs")) {
                Ok(listed) => pids.extend(listed.lines().filter_map(|it| it.parse::<u32>().ok())),
                // A threaded group lists no processes. They are in the list of a group above it.
                Err(error) if is_removed(&error) || error.kind() == io::ErrorKind::Unsupported => continue,
                Err(error) => return Err(error),
            }
            cgroups.extend(entries(&cgroup).into_iter().filter(|it| it.is_dir()));
        }
        pids.truncate(count_max);
        Ok(pids)
    })
}

/// Returns the default if the unit has no group. The path is derived from the slice, because older versions of systemd forget the
/// `ControlGroup` of a stopped unit.
fn read_group<T: Default>(
    unit: &str,
    slice: &str,
    read: impl FnOnce(&Path) -> io::Result<T>,
) -> Result<T, SystemdError> {
    if slice.is_empty() {
        return Ok(T::default());
    }
    let path = slices(slice).iter().map(String::as_str).chain([unit]).fold(root()?, |path, name| {
        // systemd puts `_` before a name that could be one of the kernel's files, such as `memory.service`.
        let escaped = path.join(format!("_{name}"));
        if escaped.exists() { escaped } else { path.join(name) }
    });

    match read(&path) {
        Err(error) if is_removed(&error) => Ok(T::default()),
        result => result.map_err(|error| SystemdError::ControlGroup { path, reason: error.to_string() }),
    }
}

fn root() -> Result<PathBuf, SystemdError> {
    static ROOT: OnceLock<PathBuf> = OnceLock::new();
    if let Some(root) = ROOT.get() {
        return Ok(root.clone());
    }

    let own: String = properties::of_manager("ControlGroup")?;
    let roots = HIERARCHIES.map(|it| Path::new(it).join(own.trim_start_matches('/')));
    let root = roots.into_iter().find(|it| it.join("cgroup.procs").exists()).ok_or_else(|| {
        SystemdError::ControlGroup {
            path: "/sys/fs/cgroup".into(),
            reason: "no hierarchy of systemd".to_owned(),
        }
    })?;
    Ok(ROOT.get_or_init(|| root).clone())
}

/// The slice's ancestors and itself: `a-b.slice` is in `a.slice`. See systemd.slice(5).
fn slices(slice: &str) -> Vec<String> {
    if slice == "-.slice" {
        return vec![];
    }
    let ancestors = slice.match_indices('-').map(|(at, _)| format!("{}.slice", slice.split_at(at).0));
    ancestors.chain([slice.to_owned()]).collect()
}

fn is_populated(cgroup: &Path) -> io::Result<bool> {
    if let Ok(events) = fs::read_to_string(cgroup.join("cgroup.events")) {
        return Ok(events.lines().any(|line| line == "populated 1"));
    }

    // The legacy layout has no such file.
    if !fs::read(cgroup.join("cgroup.procs"))?.is_empty() {
        return Ok(true);
    }
    for entry in fs::read_dir(cgroup)? {
        let path = entry?.path();
        match path.is_dir().then(|| is_populated(&path)) {
            None | Some(Ok(false)) => {}
            Some(Err(error)) if is_removed(&error) => {}
            Some(result) => return result,
        }
    }
    Ok(false)
}

fn is_removed(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(Errno::ENODEV as i32)
}
