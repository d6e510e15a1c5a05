//! Warns of entries in `[hold]` that hand a part of the node's own system to the cluster.
//!
//! They are not refused, because a site may mean them.

use crate::hold::system::systemd::is_node_unit_name;
use std::path::Path;
use vocabulary::{MountPath, UnitName};

/// A volume that is mounted at or above one of these can stop the node, or give the cluster's operators root.
const SYSTEM_DIRECTORIES: [&str; 17] = [
    "/bin",
    "/boot",
    "/dev",
    "/etc/ha-agent",
    "/etc/ssh",
    "/etc/systemd",
    "/lib",
    "/lib64",
    "/proc",
    "/root",
    "/run/systemd",
    "/sbin",
    "/sys",
    "/usr/bin",
    "/usr/lib",
    "/usr/sbin",
    "/var/lib/systemd",
];

/// One line for each such unit and path. `file` is the configuration that allows them.
pub(super) fn about_system_entries(units: &[UnitName], paths: &[MountPath], file: &Path) -> Vec<String> {
    let file = file.display();
    let mut warnings = vec![];

    for unit in units.iter().filter(|unit| is_node_unit_name(unit.as_str())) {
        warnings.push(format!(
            "warning: {unit} belongs to the node's own system, and an allowed unit does not start at boot. \
             Unless you meant that, remove it from `units` in {file} now."
        ));
    }

    for path in paths.iter().filter(|path| has_system_files(path)) {
        warnings.push(format!(
            "warning: {path} has the node's own system files, and the cluster may mount a volume over them. \
             Unless you meant that, remove it from `paths` in {file}."
        ));
    }

    warnings
}

fn has_system_files(path: &MountPath) -> bool {
    SYSTEM_DIRECTORIES.iter().any(|directory| Path::new(directory).starts_with(path.as_str()))
}
