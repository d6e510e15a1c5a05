//! The users and groups of a service. Files on a volume keep their numeric ids, so these must be the same on every node.

use super::systemd;
use crate::hold::log_line;
use crate::node::program;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use systemd::{Description, SystemdError};
use vocabulary::{Owners, Service};

/// Timeout for a lookup, which may query a slow directory service.
const LOOKUP_MAX: Duration = Duration::from_secs(5);
/// How long an entry from a directory service is kept. Its ids hardly ever change, and each lookup starts a program.
const FOUND_CACHED_FOR: Duration = Duration::from_secs(24 * 3600);
/// The same for a key that was not found, perhaps because the directory service was down. A new local entry shows at once.
const UNKNOWN_CACHED_FOR: Duration = Duration::from_secs(600);

/// A name and its id.
type Entry = (String, u32);
/// The answers of `getent` by database and key, with the time at which each expires.
type Lookups = BTreeMap<(String, String), (Instant, Option<Entry>)>;

static LOOKUPS: Mutex<Lookups> = Mutex::new(BTreeMap::new());

/// Looks up a name or id, and returns both. A static binary cannot load the system's name services, so it falls back to `getent`.
fn look_up(database: &str, key: &str) -> Option<Entry> {
    let find = |text: String| {
        text.lines().find_map(|line| {
            let mut fields = line.split(':');
            let (name, id) = (fields.next()?, fields.nth(1)?);
            Some((name.to_owned(), id.parse().ok().filter(|_| name == key || id == key)?))
        })
    };
    if let Some(local) = std::fs::read_to_string(format!("/etc/{database}")).ok().and_then(find) {
        return Some(local);
    }

    let lookups = || LOOKUPS.lock().unwrap_or_else(PoisonError::into_inner);
    let question = (database.to_owned(), key.to_owned());
    if let Some((_, entry)) = lookups().get(&question).filter(|(expiry, _)| Instant::now() < *expiry) {
        return entry.clone();
    }

    // `getent` fails for an unknown key.
    let entry = program::run("getent", ["--", database, key], LOOKUP_MAX).ok().and_then(find);
    let cached_for = if entry.is_some() { FOUND_CACHED_FOR } else { UNKNOWN_CACHED_FOR };
    lookups().insert(question, (Instant::now() + cached_for, entry.clone()));
    entry
}

/// The users and groups that the units and their members run as, or that own the mounts' roots. Root is omitted, since it is the same
/// everywhere. While systemd does not answer, only the mounts' owners are found.
pub(crate) fn find(service: &Service) -> Owners {
    let (units, pids) = units_and_processes(service).unwrap_or_else(|error| {
        log_line(format_args!("cannot find the users of {}: {error}", service.instance));
        (vec![], vec![])
    });

    // Also use the owners of the running processes: Debian's PostgreSQL unit has no `User=`, and changes its user itself.
    let processes = pids.iter().map(|pid| format!("/proc/{pid}"));
    let owned = processes.chain(service.file_systems().map(|it| it.mount.path.to_string()));
    let owned = Vec::from_iter(owned.filter_map(|path| std::fs::metadata(path).ok()));

    let ids = |database: &str, name_of: fn(&Description) -> &String, id_of: fn(&std::fs::Metadata) -> u32| {
        let named = units.iter().map(|it| name_of(it).clone()).filter(|it| !it.is_empty());
        let keys = named.chain(owned.iter().map(|it| id_of(it).to_string()));
        keys.filter_map(|key| look_up(database, &key)).filter(|(_, id)| *id != 0).collect()
    };
    Owners {
        users: ids("passwd", |unit| &unit.user, MetadataExt::uid),
        groups: ids("group", |unit| &unit.group, MetadataExt::gid),
    }
}

/// The units that run as a fixed user, and their main processes.
fn units_and_processes(service: &Service) -> Result<(Vec<Arc<Description>>, Vec<u32>), SystemdError> {
    let (mut units, mut pids) = (vec![], vec![]);
    for name in &service.units {
        for unit in systemd::group(name)?.units().filter(|it| !it.has_dynamic_user) {
            pids.extend(systemd::main_pid(unit)?);
            units.push(unit.clone());
        }
    }
    Ok((units, pids))
}

/// How this node's ids differ from those of the node that holds the instance.
pub(crate) fn differences(owners: &Owners) -> Vec<String> {
    let users = owners.users.iter().map(|account| (&USER, account));
    let groups = owners.groups.iter().map(|account| (&GROUP, account));
    let differs = |(kind, (name, id)): (&AccountKind, (&String, &u32))| {
        let own_id = look_up(kind.database, name).map(|(_, id)| id);
        difference(kind, name, *id, own_id)
    };
    users.chain(groups).filter_map(differs).collect()
}

struct AccountKind {
    word: &'static str,
    database: &'static str,
    /// The option of `useradd` and its relatives that sets the id.
    id_flag: &'static str,
}

const USER: AccountKind = AccountKind { word: "user", database: "passwd", id_flag: "-u" };
const GROUP: AccountKind = AccountKind { word: "group", database: "group", id_flag: "-g" };

/// `name` and `id` are another node's words, and an operator pastes the command as root. So only a plain name gets into the text, and no
/// command changes root or makes a second one.
fn difference(kind: &AccountKind, name: &str, id: u32, own_id: Option<u32>) -> Option<String> {
    let AccountKind { word, database, id_flag } = kind;
    if own_id == Some(id) {
        return None;
    }

    let concerns_root = id == 0 || own_id == Some(0);
    if concerns_root || !is_plain(name) {
        return Some(format!(
            "the active node's {word} with id {id} differs here; compare `getent {database} {id}` on both nodes"
        ));
    }

    Some(match own_id {
        Some(own) => format!(
            "{word} {name} has id {own} here, but {id} on the active node; run `{word}mod {id_flag} {id} {name}`, and give \
             its local files the new id"
        ),
        None => format!("{word} {name} does not exist here; run `{word}add {id_flag} {id} {name}`"),
    })
}

/// True if a shell reads the name as one literal word, and `useradd` takes it for neither an option nor an id.
fn is_plain(name: &str) -> bool {
    let is_plain = |char: char| char.is_ascii_alphanumeric() || matches!(char, '_' | '.' | '-' | '@');
    let is_number = name.chars().all(|char| char.is_ascii_digit());

    name.chars().all(is_plain) && !name.starts_with('-') && !is_number
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_name_gets_into_a_command() {
        let missing = difference(&USER, "www-data", 33, None).unwrap();
        assert!(missing.ends_with("run `useradd -u 33 www-data`"), "{missing}");
        assert!(difference(&GROUP, "db", 7, Some(8)).unwrap().contains("run `groupmod -g 7 db`"));
        assert_eq!(difference(&GROUP, "domain users", 7, Some(7)), None);

        let without_command =
            "the active node's user with id 7 differs here; compare `getent passwd 7` on both nodes";
        for name in ["x; touch /pwn #", "$(id)", "x -o -u 0", "-o", "a\nb", "", "33"] {
            for own_id in [None, Some(8)] {
                assert_eq!(difference(&USER, name, 7, own_id).unwrap(), without_command, "{name:?}");
            }
        }
        assert_eq!(difference(&USER, "root", 7, Some(0)).unwrap(), without_command);
        assert!(!difference(&USER, "toor", 0, None).unwrap().contains("useradd"));
    }
}
