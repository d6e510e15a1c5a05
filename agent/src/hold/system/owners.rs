//! The users and groups of a service. Files on a volume keep their numeric ids, so these must be the same on every node.

use super::program;
use super::systemd::Unit;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;
use vocabulary::{MountPath, Owners};

/// Timeout for a lookup, which may query a slow directory service.
const LOOKUP_MAX: Duration = Duration::from_secs(5);

/// Looks up a name or id, and returns both. A static binary cannot load the system's name services, so it falls back to `getent`.
fn look_up(database: &str, key: &str) -> Option<(String, u32)> {
    let find = |text: String| {
        text.lines().find_map(|line| {
            let mut fields = line.split(':');
            let (name, id) = (fields.next()?, fields.nth(1)?);
            Some((name.to_owned(), id.parse().ok().filter(|_| name == key || id == key)?))
        })
    };
    let local = std::fs::read_to_string(format!("/etc/{database}")).ok().and_then(find);
    // `getent` fails for an unknown key.
    local.or_else(|| program::run("getent", ["--", database, key], LOOKUP_MAX).ok().and_then(find))
}

/// The users and groups that the units run as, or that own the mounts' roots. Root is omitted, since it is the same everywhere.
pub(crate) fn find(units: &[Unit], paths: &[MountPath]) -> Owners {
    let units = Vec::from_iter(units.iter().filter(|it| it.get("DynamicUser") != "yes"));
    // Also use the owners of the running processes: Debian's PostgreSQL unit has no `User=`, and changes its user itself.
    let processes = units.iter().map(|it| it.get("MainPID")).filter(|pid| !pid.is_empty());
    let owned = processes.map(|pid| format!("/proc/{pid}")).chain(paths.iter().map(ToString::to_string));
    let owned = Vec::from_iter(owned.filter_map(|path| std::fs::metadata(path).ok()));
    let ids = |database: &str, property: &str, id_of: fn(&std::fs::Metadata) -> u32| {
        let named = units.iter().map(|it| it.get(property).to_owned()).filter(|it| !it.is_empty());
        let keys = named.chain(owned.iter().map(|it| id_of(it).to_string()));
        keys.filter_map(|key| look_up(database, &key)).filter(|(_, id)| *id != 0).collect()
    };
    Owners { users: ids("passwd", "User", MetadataExt::uid), groups: ids("group", "Group", MetadataExt::gid) }
}

/// How this node's ids differ from those of the node that holds the instance.
pub(crate) fn differences(owners: &Owners) -> Vec<String> {
    let users = owners.users.iter().map(|it| ("passwd", "user", 'u', it));
    let groups = owners.groups.iter().map(|it| ("group", "group", 'g', it));
    let difference = |(database, kind, flag, (name, id)): (&str, &str, char, (&String, &u32))| match look_up(
        database, name,
    ) {
        Some((_, own)) if own == *id => None,
        Some((_, own)) => Some(format!(
            "{kind} {name} has id {own} here, but {id} on the active node; run `{kind}mod -{flag} {id} {name}`, and give \
             its local files the new id"
        )),
        None => Some(format!("{kind} {name} does not exist here; run `{kind}add -{flag} {id} {name}`")),
    };
    users.chain(groups).filter_map(difference).collect()
}
