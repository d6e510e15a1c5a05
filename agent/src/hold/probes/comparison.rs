//! Compares a service's units, packages and configuration between its nodes, in a thread of its own (`docs/differences.md`).
//!
//! `roots` finds what belongs to the service, `files` reads it, and `manifest` sums it up.

mod files;
mod manifest;
mod packages;
mod roots;

use super::follower::{Follower, RepeatedWork};
use crate::hold::log_line;
use crate::hold::system::packages::is_changing;
use manifest::{Contents, DigestKey};
use packages::Packages;
use roots::{Origins, Scope};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use vocabulary::{ComparisonResult, ComparisonTask, InstanceId};

/// The shortest and the longest pause between two comparisons.
const PAUSE_MIN: Duration = Duration::from_secs(15);
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// Between those, the pause is this many times as long as reading the files has taken.
const PAUSE_PER_READING: u32 = 500;

type Results = BTreeMap<InstanceId, ComparisonResult>;

pub(in crate::hold) struct Comparer(Follower<Worker>);

impl Comparer {
    /// `wake` is called when a result has changed.
    pub(in crate::hold) fn start(wake: impl Fn() + Send + 'static) -> Comparer {
        Comparer(Follower::start("comparison", Worker::default(), wake))
    }

    /// Works on these from now on, and returns their newest results.
    pub(in crate::hold) fn follow(&mut self, tasks: &[ComparisonTask]) -> Results {
        let mut results = self.0.follow(tasks);
        results.retain(|instance, result| tasks.iter().any(|task| is_result_of(task, instance, result)));
        results
    }
}

fn is_result_of(task: &ComparisonTask, instance: &InstanceId, result: &ComparisonResult) -> bool {
    task.instance == *instance && task.reference.is_none() == matches!(result, ComparisonResult::Manifest(_))
}

#[derive(Default)]
struct Worker {
    results: Results,
    origins: BTreeMap<InstanceId, Origins>,
    packages: Packages,
    reading_time: Duration,
    logged_errors: BTreeSet<String>,
}

impl RepeatedWork for Worker {
    type Task = ComparisonTask;
    type Output = Results;

    fn pause(&self) -> Duration {
        (self.reading_time * PAUSE_PER_READING).clamp(PAUSE_MIN, PAUSE_MAX)
    }

    fn run(&mut self, tasks: &[ComparisonTask]) -> Results {
        // In the middle of an upgrade, files come and go.
        if !is_changing() {
            self.compare_all(tasks);
        }
        self.results.clone()
    }
}

impl Worker {
    fn compare_all(&mut self, tasks: &[ComparisonTask]) {
        self.results.retain(|instance, _| tasks.iter().any(|it| it.instance == *instance));
        self.origins.retain(|instance, _| tasks.iter().any(|it| it.instance == *instance));
        self.packages.forget_if_changed();
        self.reading_time = Duration::ZERO;

        let mut errors = BTreeSet::new();
        for task in tasks {
            // After an error the last result stays, as when systemd does not answer for a moment.
            match self.compare(task) {
                Ok(result) => drop(self.results.insert(task.instance.clone(), result)),
                Err(error) => drop(errors.insert(format!("cannot compare {}: {error}", task.instance))),
            }
        }

        errors.difference(&self.logged_errors).for_each(|it| log_line(format_args!("{it}")));
        self.logged_errors = errors;
    }

    fn compare(&mut self, task: &ComparisonTask) -> Result<ComparisonResult, String> {
        let key = DigestKey::new(&task.key);
        let Scope { roots, packages } = match &task.reference {
            Some(reference) => Scope::of_reference(reference, &task.paths),
            None => self.origins.entry(task.instance.clone()).or_default().scope(task, &mut self.packages)?,
        };

        let mut versions = BTreeMap::new();
        for package in packages {
            let version = self.packages.version(&package)?;
            versions.extend(version.map(|it| (package, key.digest([it.as_bytes()]))));
        }

        let began = Instant::now();
        let contents = Contents { files: files::read(&roots, task, &key), versions };
        self.reading_time += began.elapsed();

        let result = match &task.reference {
            Some(reference) => contents.compare_with(reference, &task.accepted, &key),
            None => ComparisonResult::Manifest(contents.manifest(roots, &key)),
        };
        if result.fits() { Ok(result) } else { Err("it has too many units and packages".to_owned()) }
    }
}
