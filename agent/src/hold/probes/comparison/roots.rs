//! Finds the files, folders and packages that belong to a service.

use super::packages::{Packages, is_package_name};
use crate::hold::system::systemd::{self, Description, SystemdError};
use crate::ocf;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use vocabulary::{ComparedPaths, ComparisonTask, Manifest, UnitName, is_plain_path, is_within};

/// Where units and their drop-ins are installed. What lies in `/run` is the holder's, or is generated from other files.
const UNIT_FOLDERS: [&str; 4] = [
    "/etc/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];
/// Folders in `/etc` that many packages put a file into, as are those named `*.d` or `cron.*`. Only that file is the package's.
const SHARED_FOLDERS: [&str; 24] = [
    "NetworkManager",
    "X11",
    "alternatives",
    "apt",
    "dbus-1",
    "default",
    "dhcp",
    "fail2ban",
    "firewalld",
    "init",
    "kernel",
    "logcheck",
    "monit",
    "network",
    "pki",
    "ppp",
    "resolvconf",
    "security",
    "skel",
    "ssl",
    "sysconfig",
    "systemd",
    "udev",
    "ufw",
];
/// Nodes upgrade it one at a time, and its configuration is each node's own.
const OWN_PACKAGE: &str = "ha-agent";

/// What to compare.
pub(super) struct Scope {
    pub(super) roots: BTreeSet<String>,
    pub(super) packages: BTreeSet<String>,
}

impl Scope {
    /// Whoever is root on the instance's node has written the manifest, so it cannot have a spare read just anything.
    pub(super) fn of_reference(reference: &Manifest, paths: &ComparedPaths) -> Scope {
        let is_usual =
            |root: &str| root.starts_with("/etc/") || UNIT_FOLDERS.iter().any(|it| is_within(root, it));
        let roots =
            reference.roots.iter().filter(|it| is_plain_path(it) && (is_usual(it) || paths.names(it)));

        let packages = reference.items.keys().map(|it| &it.0).filter(|it| is_package_name(it));
        Scope { roots: roots.cloned().collect(), packages: packages.cloned().collect() }
    }
}

/// The programs that a service's units have been seen to run. They are kept, so that a restart changes no manifest.
#[derive(Default)]
pub(super) struct Origins {
    units: Vec<UnitName>,
    programs: BTreeSet<String>,
}

impl Origins {
    pub(super) fn scope(&mut self, task: &ComparisonTask, packages: &mut Packages) -> Result<Scope, String> {
        if self.units != task.units {
            *self = Origins { units: task.units.clone(), programs: BTreeSet::new() };
        }

        let mut roots = BTreeSet::new();
        for name in &task.units {
            for unit in systemd::group(name)?.units() {
                roots.extend(files_of_unit(unit));
                self.programs.extend(programs_of(unit)?);
            }
        }

        let installed = roots.iter().filter(|it| Path::new(it).is_file()).chain(&self.programs);
        let owners = packages.owners(&Vec::from_iter(installed.cloned()))?;
        let owners = BTreeSet::from_iter(owners.into_iter().filter(|it| it != OWN_PACKAGE));

        for package in &owners {
            let (paths, source) = packages.contents(package)?;
            // Debian's samba has the units, and samba-common has /etc/samba.
            let of_source = Some(format!("/etc/{source}")).filter(|it| Path::new(it).is_dir());
            roots.extend(paths.iter().chain(&of_source).filter_map(|it| configuration_root(it)));
        }

        roots.extend(task.paths.paths.iter().map(|it| it.trim_end_matches('/').to_owned()));
        roots.retain(|it| is_plain_path(it));
        Ok(Scope { roots, packages: owners })
    }
}

/// Its file, and the folders in which it has or may get drop-ins.
fn files_of_unit(unit: &Description) -> Vec<String> {
    let template = unit.id.split_once('@').map(|(name, _)| format!("{name}@.{}", unit.kind()));
    let of_administrator = template.iter().chain([&unit.id]).map(|it| format!("/etc/systemd/system/{it}.d"));
    let drop_ins = unit.drop_ins.iter().filter_map(|it| Some(it.rsplit_once('/')?.0.to_owned()));

    let files = of_administrator.chain(drop_ins).chain([unit.file.clone()]);
    let mut files = Vec::from_iter(files.filter(|file| UNIT_FOLDERS.iter().any(|it| is_within(file, it))));

    // The unit's own file comes with this program.
    if let Some(resource) = ocf::resource_of(&unit.id) {
        files.retain(|it| *it != unit.file);
        files.push(format!("{}/{resource}.toml", ocf::DEFINITIONS));
    }
    files
}

/// The program that the unit names, and the one that its main process has become.
fn programs_of(unit: &Description) -> Result<Vec<String>, SystemdError> {
    let link = systemd::main_pid(unit)?.and_then(|pid| fs::read_link(format!("/proc/{pid}/exe")).ok());
    let running =
        link.as_deref().and_then(Path::to_str).map(|it| it.trim_end_matches(" (deleted)").to_owned());

    Ok(running.into_iter().chain(unit.program.clone()).filter(|it| is_plain_path(it)).collect())
}

/// What to compare for a path that a package has installed: its folder in `/etc`, or in a shared folder only the file.
fn configuration_root(path: &str) -> Option<String> {
    let name = path.strip_prefix("/etc/")?.split('/').next().filter(|it| !it.is_empty())?;
    let is_shared = SHARED_FOLDERS.contains(&name)
        || name.starts_with("cron.")
        || name.rsplit_once('.').is_some_and(|(_, it)| it == "d");

    if is_shared { Path::new(path).is_file().then(|| path.to_owned()) } else { Some(format!("/etc/{name}")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vocabulary::{ComparedItem, Digest};

    #[test]
    fn a_package_brings_its_own_folder_but_no_shared_one() {
        assert_eq!(configuration_root("/etc/mysql/mariadb.conf.d/50-server.cnf").unwrap(), "/etc/mysql");
        for other in ["/etc", "/etc/", "/etc/default", "/etc/init.d", "/etc/cron.daily", "/usr/sbin/nginx"] {
            assert_eq!(configuration_root(other), None, "{other}");
        }
    }

    #[test]
    fn a_spare_reads_only_usual_places_and_those_of_the_inventory() {
        let digest = Digest(String::new());
        let roots =
            ["/etc/postfix", "/etc/../root", "/lib/systemd/system/a.service", "/opt/shop", "/root/.ssh"];
        let items = ["postfix", "--admindir=/x", "*"].map(|it| (ComparedItem(it.to_owned()), digest.clone()));
        let reference = Manifest { digest, roots: roots.map(str::to_owned).into(), items: items.into() };

        let paths = ComparedPaths { paths: ["/opt/shop/".to_owned()].into(), ..ComparedPaths::default() };
        let scope = Scope::of_reference(&reference, &paths);
        assert_eq!(
            Vec::from_iter(scope.roots),
            ["/etc/postfix", "/lib/systemd/system/a.service", "/opt/shop"]
        );
        assert_eq!(Vec::from_iter(scope.packages), ["postfix"]);
    }
}
