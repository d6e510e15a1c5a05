//! The users and groups of a service. Files on a volume keep their numeric ids, so these must be the same on every node.

mod sightings;
mod walk;

use super::mounts::MountTable;
use super::systemd::{self, SystemdError};
use crate::hold::log_line;
use crate::hold::probes::Pauses;
use crate::node::program;
use sightings::{Ids, Sightings};
use std::collections::BTreeMap;
use std::fs;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use vocabulary::{HOLDINGS_MAX, InstanceId, MountPath, Owners, Service};
use walk::Walk;

/// Processes of one unit that are looked at each time. Higher: a service with thousands of workers costs the holder more.
const PROCESSES_MAX: usize = 2048;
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
    if let Some(local) = fs::read_to_string(format!("/etc/{database}")).ok().and_then(find) {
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

/// What the searches so far have found of an instance that this node holds.
#[derive(Default)]
struct Search {
    /// With the owners of the mounts' roots.
    of_units: Sightings,
    of_files: Sightings,
    /// A container has accounts of its own. Those of the node that have the same ids are nothing to the service.
    of_containers: Sightings,
    walks: BTreeMap<MountPath, Walk>,
}

/// The users and groups that the units' processes run as, or that own files on the mounts. Root is omitted, since it is the same
/// everywhere. Each call looks at some more files, and blocks for as long as a file system does.
pub(crate) fn find(service: &Service, pauses: &Pauses) -> Owners {
    /// The one that was continued last comes first.
    static SEARCHES: Mutex<Vec<(InstanceId, Search)>> = Mutex::new(Vec::new());
    let searches = || SEARCHES.lock().unwrap_or_else(PoisonError::into_inner);
    let resumed = searches().extract_if(.., |(instance, _)| *instance == service.instance).next();
    let mut search = resumed.map(|(_, search)| search).unwrap_or_default();

    let now = Instant::now();
    let results = [
        search.look_at_units(service, now).map_err(String::from),
        search.look_at_files(service, pauses, now),
    ];
    for error in results.into_iter().filter_map(Result::err) {
        log_line(format_args!("cannot find the users of {}: {error}", service.instance));
    }

    let owners = search.owners(now);
    let mut searches = searches();
    searches.insert(0, (service.instance.clone(), search));
    searches.truncate(HOLDINGS_MAX);
    owners
}

impl Search {
    fn look_at_units(&mut self, service: &Service, now: Instant) -> Result<(), SystemdError> {
        let id_of = |kind: &AccountKind, name: &str| {
            let entry = if name.is_empty() { None } else { look_up(kind.database, name) };
            entry.map_or(0, |(_, id)| id)
        };

        for name in &service.units {
            for unit in systemd::group(name)?.units().filter(|it| !it.has_dynamic_user) {
                self.of_units
                    .note(Ids { user: id_of(&USER, &unit.user), group: id_of(&GROUP, &unit.group) }, now);

                // Many daemons change their user themselves, or only that of their workers. A main process may have left the group.
                let mut pids = Vec::from_iter(systemd::main_pid(unit)?);
                pids.extend(systemd::processes(unit, PROCESSES_MAX)?);
                self.look_at_processes(&pids, now);
            }
        }
        Ok(())
    }

    /// A process that has ended meanwhile is left out.
    fn look_at_processes(&mut self, pids: &[u32], now: Instant) {
        let namespace = |process: &str| fs::read_link(format!("/proc/{process}/ns/pid")).ok();
        let own_namespace = namespace("self");

        let mut examples = BTreeMap::new();
        for pid in pids {
            if let Ok(metadata) = fs::metadata(format!("/proc/{pid}")) {
                examples.entry(Ids::of(&metadata)).or_insert(pid);
            }
        }

        for (ids, pid) in examples {
            match namespace(&pid.to_string()) {
                found if found == own_namespace => self.of_units.note(ids, now),
                Some(_) => self.of_containers.note(ids, now),
                None => {}
            }
        }
    }

    fn look_at_files(&mut self, service: &Service, pauses: &Pauses, now: Instant) -> Result<(), String> {
        let mount_points = MountTable::read()?.points();
        let paths = Vec::from_iter(service.file_systems().map(|it| &it.mount.path));
        self.walks.retain(|path, _| paths.contains(&path));

        for path in &paths {
            // The service cannot do without the owner of a mount's root.
            if let Ok(root) = fs::metadata(path.as_str()) {
                self.of_units.note(Ids::of(&root), now);
            }

            let walk = self.walks.entry((*path).clone()).or_insert_with(|| Walk::below(path));
            for ids in walk.advance(paths.len(), &mount_points, pauses) {
                self.of_files.note(ids, now);
            }
        }
        Ok(())
    }

    /// The names are looked up each time, so that a changed account shows at once.
    fn owners(&mut self, now: Instant) -> Owners {
        for sightings in [&mut self.of_units, &mut self.of_files, &mut self.of_containers] {
            sightings.forget_old(now);
        }

        let accounts = |kind: &AccountKind, ids_of: fn(&Sightings) -> Vec<u32>| {
            let (of_units, foreign) = (ids_of(&self.of_units), ids_of(&self.of_containers));
            let mut of_files = ids_of(&self.of_files);
            of_files.retain(|id| !foreign.contains(id) && !of_units.contains(id));

            [of_units, of_files]
                .map(|ids| ids.iter().filter_map(|id| look_up(kind.database, &id.to_string())).collect())
        };

        let [users, file_users] = accounts(&USER, Sightings::users);
        let [groups, file_groups] = accounts(&GROUP, Sightings::groups);
        Owners { users, groups, file_users, file_groups }
    }
}

/// How this node's ids differ from those of the node that holds the instance.
pub(crate) fn differences(users: &BTreeMap<String, u32>, groups: &BTreeMap<String, u32>) -> Vec<String> {
    let users = users.iter().map(|account| (&USER, account));
    let groups = groups.iter().map(|account| (&GROUP, account));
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
