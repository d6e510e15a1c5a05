//! What a unit's files say, as systemd has read them.
//!
//! systemd keeps no unused unit in memory, and reads it from disk for each question. So descriptions are cached until systemd reloads or
//! a unit file changes.

use super::properties::{self, ExecLine, Properties};
use super::{SystemdError, bus, lock};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

/// Where units are installed; see systemd.unit(5).
const UNIT_DIRS: [&str; 5] = [
    "/etc/systemd/system",
    "/run/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];
/// How soon a unit is noticed that was installed without a reload.
const DIRS_CHECKED_EVERY: Duration = Duration::from_secs(1);
/// How soon a file is noticed that was edited in place without a reload. Lower: a spare for many services is busier.
const FILES_CHECKED_EVERY: Duration = Duration::from_secs(20);

static CACHE: Mutex<Option<Cache>> = Mutex::new(None);

#[derive(Debug, Default)]
pub(crate) struct Description {
    /// The unit's own name, also if it was asked for by an alias.
    pub(crate) id: String,
    pub(crate) load_state: String,
    pub(crate) is_one_shot: bool,
    /// `RemainAfterExit=`: the service stays active when its processes have ended.
    pub(crate) remains_after_exit: bool,
    pub(crate) drop_ins: Vec<String>,
    /// The program in the first `ExecStart=`. `None` also if the unit has a root directory of its own.
    pub(crate) program: Option<String>,
    /// `User=` and `Group=`. Empty if unset.
    pub(crate) user: String,
    pub(crate) group: String,
    pub(crate) has_dynamic_user: bool,
    pub(crate) conditions: Vec<Condition>,
    pub(crate) asserts: Vec<Condition>,
    /// `Requires=` and `BindsTo=`.
    pub(crate) requires: Vec<String>,
    pub(crate) binds_to: Vec<String>,
    pub(super) requisites: Vec<String>,
    pub(crate) conflicts: Vec<String>,
    /// `RequiresMountsFor=`, which `WorkingDirectory=`, `StateDirectory=` and the like add to; see systemd.exec(5).
    pub(crate) needed_paths: Vec<String>,
    /// The loaded sockets, timers and paths that start this unit.
    pub(crate) triggered_by: Vec<String>,
    /// `Wants=` and `Upholds=`.
    pub(super) wants: Vec<String>,
    pub(super) triggers: Vec<String>,
    /// The loaded units that are `PartOf=` this one.
    pub(super) consists_of: Vec<String>,
    /// `PartOf=` and `BindsTo=`: the units that this one is stopped with.
    pub(super) stops_with: Vec<String>,
    /// The loaded units that want, require or trigger this one.
    pub(super) started_by: Vec<String>,
    pub(super) after: Vec<String>,
    pub(super) before: Vec<String>,
    pub(super) names: Vec<String>,
    pub(super) stops_when_unneeded: bool,
    /// A socket with `Accept=yes`.
    pub(super) accepts: bool,
    /// Its documentation is systemd.special(7).
    pub(super) is_special: bool,
    pub(super) slice: String,
    pub(crate) file: String,
}

/// A `Condition…=` or `Assert…=` line: its key, whether it has the prefixes `|` and `!`, its expanded value, and its last result.
pub(crate) type Condition = (String, bool, bool, String, i32);

struct Cache {
    generation: u64,
    /// Rises whenever a description is dropped.
    revision: u64,
    units: BTreeMap<String, Arc<Description>>,
    dirs: Modified,
    files: Modified,
}

/// The times at which files were last modified.
struct Modified {
    times: BTreeMap<PathBuf, Option<SystemTime>>,
    checked_at: Instant,
}

pub(crate) fn describe(unit: &str) -> Result<Arc<Description>, SystemdError> {
    let (revision, cached) = with_cache(|cache| (cache.revision, cache.units.get(unit).cloned()));
    if let Some(description) = cached {
        return Ok(description);
    }

    let description = Arc::new(Description::read(unit)?);
    with_cache(|cache| {
        if cache.revision == revision {
            cache.files.add(description.files());
            cache.units.insert(unit.to_owned(), description.clone());
        }
    });
    Ok(description)
}

/// What is derived from descriptions holds as long as this number stays the same.
pub(super) fn revision() -> u64 {
    with_cache(|cache| cache.revision)
}

/// Drops the description if a unit has become a part of this one. That needs no reload: systemd sees `PartOf=` when it loads the part.
pub(super) fn look_for_new_parts(unit: &Description) -> Result<(), SystemdError> {
    let parts: Vec<String> = properties::of_unit(&unit.id, "Unit", "ConsistsOf")?;
    if parts.iter().any(|part| !unit.consists_of.contains(part)) {
        with_cache(|cache| {
            cache.units.retain(|_, it| it.id != unit.id);
            cache.revision += 1;
        });
    }
    Ok(())
}

fn with_cache<T>(work: impl FnOnce(&mut Cache) -> T) -> T {
    let mut cache = lock(&CACHE);
    let cache = cache.get_or_insert_with(|| Cache::new(0));
    let is_outdated = cache.generation != bus::generation()
        || cache.dirs.has_changed(DIRS_CHECKED_EVERY)
        || cache.files.has_changed(FILES_CHECKED_EVERY);
    if is_outdated {
        *cache = Cache::new(cache.revision + 1);
    }
    work(cache)
}

impl Cache {
    fn new(revision: u64) -> Cache {
        let mut dirs = Modified::new();
        dirs.add(UNIT_DIRS.map(PathBuf::from));
        Cache {
            generation: bus::generation(),
            revision,
            units: BTreeMap::new(),
            dirs,
            files: Modified::new(),
        }
    }
}

impl Modified {
    fn new() -> Modified {
        Modified { times: BTreeMap::new(), checked_at: Instant::now() }
    }

    fn add(&mut self, paths: impl IntoIterator<Item = PathBuf>) {
        for path in paths {
            self.times.entry(path).or_insert_with_key(|path| modified_at(path));
        }
    }

    fn has_changed(&mut self, check_every: Duration) -> bool {
        if self.checked_at.elapsed() < check_every {
            return false;
        }
        self.checked_at = Instant::now();
        self.times.iter().any(|(path, time)| modified_at(path) != *time)
    }
}

fn modified_at(path: &Path) -> Option<SystemTime> {
    path.metadata().and_then(|it| it.modified()).ok()
}

impl Description {
    fn read(unit: &str) -> Result<Description, SystemdError> {
        let mut all = Properties::of_unit(unit)?;
        let binds_to: Vec<String> = all.take("BindsTo")?;
        let triggered_by: Vec<String> = all.take("TriggeredBy")?;
        let mut joined = |names: &[&'static str]| {
            let lists = names.iter().map(|name| all.take::<Vec<String>>(name));
            lists.collect::<Result<Vec<_>, _>>().map(|lists| lists.concat())
        };
        let requires = [joined(&["Requires"])?, binds_to.clone()].concat();
        let stops_with = [joined(&["PartOf"])?, binds_to.clone()].concat();
        let wants = joined(&["Wants", "Upholds"])?;
        let wanted_by = joined(&["WantedBy", "RequiredBy", "BoundBy", "UpheldBy"])?;
        let started_by = [wanted_by, triggered_by.clone()].concat();

        let has_own_root =
            !all.take::<String>("RootDirectory")?.is_empty() || !all.take::<String>("RootImage")?.is_empty();
        let program = all.take::<Vec<ExecLine>>("ExecStart")?.into_iter().next().map(|(program, ..)| program);
        let documentation: Vec<String> = all.take("Documentation")?;

        Ok(Description {
            id: all.take("Id")?,
            load_state: all.take("LoadState")?,
            is_one_shot: all.take::<String>("Type")? == "oneshot",
            remains_after_exit: all.take("RemainAfterExit")?,
            drop_ins: all.take("DropInPaths")?,
            program: program.filter(|_| !has_own_root),
            user: all.take("User")?,
            group: all.take("Group")?,
            has_dynamic_user: all.take("DynamicUser")?,
            conditions: all.take("Conditions")?,
            asserts: all.take("Asserts")?,
            requires,
            binds_to,
            requisites: all.take("Requisite")?,
            conflicts: all.take("Conflicts")?,
            needed_paths: all.take("RequiresMountsFor")?,
            triggered_by,
            wants,
            triggers: all.take("Triggers")?,
            consists_of: all.take("ConsistsOf")?,
            stops_with,
            started_by,
            after: all.take("After")?,
            before: all.take("Before")?,
            names: all.take("Names")?,
            stops_when_unneeded: all.take("StopWhenUnneeded")?,
            accepts: all.take("Accept")?,
            is_special: documentation.iter().any(|it| it == "man:systemd.special(7)"),
            slice: all.take("Slice")?,
            file: all.take("FragmentPath")?,
        })
    }

    pub(crate) fn is_guarded(&self) -> bool {
        self.drop_ins.iter().any(|it| it.ends_with(crate::hold::system::unit_files::GUARD))
    }

    /// The units whose stop makes systemd stop this one.
    pub(crate) fn stopped_by(&self) -> impl Iterator<Item = &String> {
        self.requires.iter().chain(&self.requisites).chain(&self.stops_with)
    }

    /// The units without which this one cannot run. Without `After=`, a required unit may fail to start; see systemd.unit(5).
    pub(crate) fn prerequisites(&self) -> impl Iterator<Item = &String> {
        let awaited = self.requires.iter().chain(&self.requisites).filter(|it| self.after.contains(it));
        awaited.chain(&self.binds_to)
    }

    /// The last part of the name, such as `service`.
    pub(crate) fn kind(&self) -> &str {
        self.id.rsplit_once('.').map_or("", |(_, kind)| kind)
    }

    /// The name without its instance and its kind.
    pub(super) fn prefix(&self) -> &str {
        let parts = self.id.split_once('@').or_else(|| self.id.rsplit_once('.'));
        parts.map_or(&self.id, |(prefix, _)| prefix)
    }

    /// True for a unit that starts another one on an event.
    pub(super) fn is_trigger(&self) -> bool {
        ["socket", "timer", "path"].contains(&self.kind())
    }

    /// Its files, and the directories in which an administrator adds more.
    fn files(&self) -> impl Iterator<Item = PathBuf> {
        let dirs =
            ["d", "wants", "requires"].map(|suffix| format!("/etc/systemd/system/{}.{suffix}", self.id));
        self.drop_ins.iter().chain([&self.file]).cloned().chain(dirs).map(PathBuf::from)
    }
}
