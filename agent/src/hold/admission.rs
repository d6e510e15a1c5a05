//! The reasons to refuse a service: `[hold]` does not allow it, or its units and paths cannot be used.

mod mount_options;
mod neighbours;
mod warnings;

pub(super) use neighbours::overlap;
pub(super) use warnings::warnings;

use super::check;
use super::system::systemd::{self, Description, Group, SystemdError};
use super::system::unit_files::{self, GUARD};
use super::system::{conditions, mounts};
use crate::config::{Allowance, CheckServer, HoldConfig, toml_list};
use crate::node::program::{self, Unusable};
use crate::ocf;
use holder::units_and_check;
use std::collections::BTreeSet;
use std::path::Path;
use vocabulary::{MountPath, Service, UnitName};

/// Where systemd looks for a program that is named without a path; see systemd.service(5).
const PROGRAM_DIRS: [&str; 6] =
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];

/// Returns the parts of the service that `[hold]` does not allow, each with the command or the configuration line that would allow it.
pub(super) fn not_allowed(allowed: Option<&HoldConfig>, service: &Service, has_tenant: bool) -> Vec<String> {
    let Some(allowed) = allowed else {
        return vec!["agent.toml has no section [hold]; add it, as `ha-agent allow` does".to_owned()];
    };

    let needed = Allowance {
        units: units_and_check(service).cloned().collect(),
        paths: service.file_systems().map(|it| it.mount.path.clone()).collect(),
    };
    let missing = needed.missing_from(allowed);
    let units_and_paths = (!missing.is_empty())
        .then(|| format!("this node does not allow {}; on it, run `{}`", missing.names(), missing.command()));

    let listed = Vec::from_iter(allowed.mount_options.iter().flat_map(|it| it.as_str().split(',')));
    let options =
        service.mounts.iter().flat_map(|it| &it.mount.options).flat_map(|it| it.as_str().split(','));
    let options = options.filter(|it| !listed.contains(it) && !mount_options::is_ordinary(it));
    let options = refusal("mount_options", listed.iter().copied(), options);

    let addresses = Vec::from_iter(service.addresses.iter().map(|it| it.address.ip));
    let servers = service.checks.iter().filter_map(|(_, it)| check::foreign_server(it, &addresses));
    let servers = Vec::from_iter(servers.filter(|it| !allowed.allows_check_of(it, has_tenant)));
    let servers = refusal(
        "check_servers",
        allowed.check_servers.iter().flatten().map(CheckServer::as_str),
        servers.iter().map(CheckServer::as_str),
    );

    [units_and_paths, options, servers].into_iter().flatten().collect()
}

/// `None` if nothing is missing from the list `key`.
fn refusal<'a>(
    key: &str,
    present: impl Iterator<Item = &'a str>,
    missing: impl Iterator<Item = &'a str>,
) -> Option<String> {
    let mut seen = BTreeSet::new();
    let missing = Vec::from_iter(missing.filter(|it| seen.insert(*it)));
    if missing.is_empty() {
        return None;
    }

    let (names, line) = (missing.join(", "), toml_list(key, present.chain(missing)));
    Some(format!("this node does not allow {names}; under [hold] in its agent.toml, set {line}"))
}

/// Returns the unusable units and paths.
pub(super) fn unusable(service: &Service) -> Result<Vec<String>, SystemdError> {
    let mut reasons = vec![];
    for name in units_and_check(service) {
        let unit = systemd::describe(name.as_str())?;
        reasons.extend(not_loaded(name.as_str(), &unit).or_else(|| wrong_type(service, name, &unit)));
    }

    for path in service.file_systems().map(|it| &it.mount.path) {
        let foreign = unit_files::foreign_mount_unit(&mounts::unit_name(path));
        let foreign =
            foreign.map(|file| format!("{path} has a mount unit of its own; remove {}", file.display()));
        reasons.extend(symlink_on_the_way(path).or(foreign));
    }
    Ok(reasons)
}

fn wrong_type(service: &Service, name: &UnitName, unit: &Description) -> Option<String> {
    let is_check = service.checks.iter().any(|(_, check)| check.unit() == Some(name));
    if is_check && service.units.contains(name) {
        return Some(format!("{name} is both a check and one of `units`; give the check a unit of its own"));
    }
    if is_check {
        return (!unit.is_one_shot)
            .then(|| format!("the check {name} must be a service with Type=oneshot; change its type"));
    }

    if unit.is_one_shot && !unit.remains_after_exit {
        return Some(format!(
            "{name} is a one-shot unit that does not stay active; give it RemainAfterExit=yes and the instance a check, \
             or name the unit that runs the daemon in `units`"
        ));
    }
    (unit.is_one_shot && !service.checks.cover(name)).then(|| {
        format!(
            "{name} is a one-shot unit, so its state says nothing about the service; give the instance a check, or name \
             the unit that runs the daemon in `units`, as postgresql@15-main.service for postgresql.service"
        )
    })
}

/// Returns what `ha-agent check` says of an allowed unit that not every instance can use, or not safely.
pub(super) fn restriction(name: &UnitName, group: &Group) -> Result<Option<String>, SystemdError> {
    Ok(match (group.unit.is_one_shot, group.unit.remains_after_exit) {
        (true, false) => Some(format!(
            "{name} is a one-shot unit without RemainAfterExit=yes: it can be an instance's check, but not one of its units"
        )),
        (true, true) => {
            Some(format!("{name} is a one-shot unit: an instance that has it among its units needs a check"))
        }
        (false, _) => warnings::why_unwatched(name, group)?
            .map(|why| format!("warning: {why}, so its instance should have a check")),
    })
}

/// Returns what the service's units and their members lack on this node: a guard, a program, a file or a required unit. It does not
/// repeat [`not_allowed`] and [`unusable`].
pub(super) fn unit_lacks(
    service: &Service,
    allowed: Option<&HoldConfig>,
    run_dir: &Path,
) -> Result<Vec<String>, SystemdError> {
    // Ignore files that appear only at take-over: those on the mounts, and the start permits.
    let mounts = service.mounts.iter().map(|it| Path::new(it.mount.path.as_str()));
    let later = Vec::from_iter(mounts.chain([run_dir]));

    let mut lacks = vec![];
    for named in units_and_check(service) {
        let group = systemd::group(named)?;
        let is_allowed = allowed.is_some_and(|it| it.units.contains(named));
        for unit in group.units().filter(|it| it.load_state == "loaded") {
            let is_member = unit.id != group.unit.id;
            let name = if is_member { &unit.id } else { named.as_str() };
            if is_allowed && !unit.is_guarded() {
                lacks.push(format!(
                    "{name} could start without an order, for its drop-in {GUARD} is not loaded; see `journalctl -u ha-agent-hold`"
                ));
            }

            // The service runs without a member that it does not start, or that systemd skips for a condition.
            let mut files = conditions::missing_files(&unit.conditions, &later);
            if is_member && (!group.starts(&unit.id) || !files.is_empty()) {
                continue;
            }
            files.extend(conditions::missing_files(&unit.asserts, &later));
            lacks.extend(missing_program(name, unit, &later));
            lacks.extend(ocf::lack_of_unit(&unit.id));
            lacks.extend(
                files.iter().map(|file| format!("{name} needs {}; install or copy it", file.display())),
            );
        }

        for unmet in &group.unmet {
            let (name, required_by) = (&unmet.unit.id, &unmet.required_by);
            let fault = load_fault(name, &unmet.unit);
            lacks.extend(fault.map(|fault| format!("{required_by} needs {name}, which {fault}")));
        }
    }

    lacks.extend(needs_of_other_instances(service)?);
    Ok(lacks)
}

/// The units that must start before the service can, but that are guarded and get no permit from it.
fn needs_of_other_instances(service: &Service) -> Result<Vec<String>, SystemdError> {
    let groups = neighbours::groups_of(service)?;
    let mut pending = Vec::from_iter(groups.iter().flat_map(|it| it.watched_units()).cloned());
    let mut seen = BTreeSet::from_iter(pending.iter().map(|it| it.id.clone()));
    let may_be_guarded = |name: &&String| name.parse::<UnitName>().is_ok();

    let mut lacks = vec![];
    while let Some(unit) = pending.pop() {
        for name in unit.prerequisites().filter(may_be_guarded).filter(|it| seen.insert((*it).clone())) {
            let needed = systemd::describe(name)?;
            if !needed.is_guarded() || groups.iter().any(|it| it.contains(&needed.id)) {
                pending.push(needed);
                continue;
            }

            lacks.push(format!(
                "{} requires {name}, which starts only with an instance that lists it; put both into one instance, or remove \
                 that dependency",
                unit.id
            ));
        }
    }
    Ok(lacks)
}

fn missing_program(name: &str, unit: &Description, later: &[&Path]) -> Option<String> {
    let program = unit.program.as_ref()?;
    let comes_later = later.iter().any(|it| Path::new(program).starts_with(it));
    if comes_later {
        return None;
    }

    Some(match program::search(program, PROGRAM_DIRS).err()? {
        Unusable::NotInstalled => format!("{name} runs {program}, which is not installed; install it"),
        Unusable::NotExecutable(file) => {
            format!("{name} runs {program}, which is not executable; run `chmod +x {}`", file.display())
        }
    })
}

pub(super) fn is_installed(program: &str) -> bool {
    program::search(program, PROGRAM_DIRS).is_ok()
}

pub(super) fn not_loaded(name: &str, unit: &Description) -> Option<String> {
    load_fault(name, unit).map(|fault| format!("unit {name} {fault}"))
}

/// Why systemd cannot load the unit and how to mend that, as the rest of a sentence about it.
fn load_fault(name: &str, unit: &Description) -> Option<String> {
    match unit.load_state.as_str() {
        "loaded" => None,
        "not-found" => Some("is not installed; install it".to_owned()),
        "masked" => Some(format!("is masked; run `systemctl unmask {name}`")),
        other => Some(format!("cannot be loaded ({other}); see `systemctl status {name}`")),
    }
}

/// Returns an error message if `path` leads through a symbolic link, which could redirect the mount out of the allowed paths.
pub(super) fn symlink_on_the_way(path: &MountPath) -> Option<String> {
    let link = Path::new(path.as_str()).ancestors().find(|it| it.is_symlink())?;
    Some(format!("cannot mount at {path}: {} is a symbolic link; use the real path", link.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn mounting(options: &str) -> Service {
        let mount = json!({
            "mount": { "volume": "data", "path": "/srv/data", "options": options },
            "provider": "nas",
            "source": { "shared": { "wwid": "naa.6001405aabbccdd0" } },
        });
        service(&json!([mount]), &[], &Value::Null)
    }

    fn asking(url: &str, addresses: &[&str]) -> Service {
        service(&json!([]), addresses, &json!({ "http": url }))
    }

    fn service(mounts: &Value, addresses: &[&str], check: &Value) -> Service {
        let addresses = Vec::from_iter(addresses.iter().map(|it| json!({ "address": it })));
        let service = json!({ "instance": "db", "mounts": mounts, "addresses": addresses, "units": [], "owners": {}, "check": check });
        serde_json::from_value(service).unwrap()
    }

    fn refusals(line: &str, service: &Service) -> Vec<String> {
        let allowed = toml::from_str(&format!("paths = ['/srv']\n{line}")).unwrap();
        not_allowed(Some(&allowed), service, service.has_tenant)
    }

    /// Returns the line that the only refusal names, after checking that this line ends it.
    #[track_caller]
    fn remedy(line: &str, service: &Service) -> String {
        let [refusal] = <[String; 1]>::try_from(refusals(line, service)).unwrap();
        let (_, remedy) = refusal.split_once("agent.toml, set ").unwrap();
        assert_eq!(refusals(remedy, service), [""; 0]);
        remedy.to_owned()
    }

    #[test]
    fn ordinary_mount_options_need_no_entry() {
        for options in [
            "rw,noatime,nodiratime,noexec,context=system_u:object_r:postgresql_db_t:s0",
            "data=ordered,errors=remount-ro,commit=30,discard,usrjquota=aquota.user,jqfmt=vfsv1",
            "inode64,logbufs=8,logbsize=256k,nouuid,prjquota",
            "subvol=/@data,compress-force=zstd:3,space_cache=v2,discard=async",
            "vers=4.2,hard,proto=tcp,timeo=600,rsize=1048576,sec=krb5p,nconnect=4,local_lock=all",
        ] {
            assert_eq!(refusals("", &mounting(options)), [""; 0]);
        }
    }

    #[test]
    fn a_mount_option_that_reaches_beyond_the_volume_needs_an_entry_with_its_value() {
        for option in [
            "journal_path=/dev/sda2",
            "journal_dev=2050",
            "logdev=/dev/sda2",
            "rtdev=sda2",
            "device=/srv/image",
            "sizelimit=4096",
            "verity.roothashfile=/etc/hash",
            "source=/dev/sda2",
            "mounthost=other",
            "option_of_a_later_kernel",
        ] {
            let service = mounting(&format!("noatime,{option},{option}"));
            assert_eq!(remedy("", &service), format!(r#"mount_options = ["{option}"]"#));
        }

        let line = remedy("mount_options = ['logdev=/dev/sdb']", &mounting("logdev=/dev/sdb1"));
        assert_eq!(line, r#"mount_options = ["logdev=/dev/sdb", "logdev=/dev/sdb1"]"#);
    }

    #[test]
    fn a_check_reaches_only_its_instance_and_the_listed_servers() {
        let own = ["192.0.2.5/24", "2001:db8::5/64"];
        for url in ["http://192.0.2.5:8080/up", "http://[2001:DB8:0::5]/", "https://shop.example/up"] {
            assert_eq!(refusals("check_servers = []", &asking(url, &own)), [""; 0]);
        }

        for (url, addresses, server) in [
            ("http://127.0.0.1:8080/up", &own[..], "127.0.0.1:8080"),
            ("http://LocalHost/", &own, "localhost:80"),
            ("https://[0::1]/", &own, "[::1]:443"),
            ("http://192.0.2.6/", &own, "192.0.2.6:80"),
            ("http://shop.example/", &[], "shop.example:80"),
            ("http://127.1/", &[], "127.1:80"),
        ] {
            let line = remedy("check_servers = []", &asking(url, addresses));
            assert_eq!(line, format!(r#"check_servers = ["{server}"]"#));
        }

        let line = remedy("check_servers = ['localhost:80']", &asking("http://localhost:81/", &own));
        assert_eq!(line, r#"check_servers = ["localhost:80", "localhost:81"]"#);
    }

    #[test]
    fn without_a_list_only_the_check_of_a_tenant_is_limited() {
        let own = ["192.0.2.5/24"];
        for (url, addresses, server) in [
            ("http://localhost:8080/up", &own[..], "localhost:8080"),
            ("http://192.0.2.6/", &own, "192.0.2.6:80"),
            ("http://shop.example/", &[], "shop.example:80"),
        ] {
            let service = asking(url, addresses);
            assert_eq!(refusals("", &service), [""; 0]);

            let of_tenant = Service { has_tenant: true, ..service };
            assert_eq!(remedy("", &of_tenant), format!(r#"check_servers = ["{server}"]"#));
        }

        let of_tenant = Service { has_tenant: true, ..asking("http://192.0.2.5/", &own) };
        assert_eq!(refusals("", &of_tenant), [""; 0]);
    }
}
