//! Compares a service's units, packages and configuration between its nodes, in a thread of its own (`docs/differences.md`).
//!
//! `roots` finds what belongs to the service, `files` reads it, and `manifest` sums it up.

mod files;
mod manifest;
mod packages;
mod roots;

use crate::hold::system::packages::is_changing;
use crate::hold::{log_line, spawn};
use manifest::{Contents, DigestKey};
use packages::Packages;
use roots::{Origins, Scope};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use vocabulary::{ComparisonResult, ComparisonTask, InstanceId};

/// The shortest and the longest pause between two comparisons.
const PAUSE_MIN: Duration = Duration::from_secs(15);
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// Between those, the pause is this many times as long as reading the files has taken.
const PAUSE_PER_READING: u32 = 500;

type Results = BTreeMap<InstanceId, ComparisonResult>;

pub(in crate::hold) struct Comparer {
    tasks: Vec<ComparisonTask>,
    to_worker: Sender<Vec<ComparisonTask>>,
    results: Arc<Mutex<Results>>,
}

impl Comparer {
    /// `wake` is called when a result has changed.
    pub(in crate::hold) fn start(wake: impl Fn() + Send + 'static) -> Comparer {
        let ((to_worker, tasks), results) = (mpsc::channel(), Arc::<Mutex<Results>>::default());
        let newest = results.clone();
        let publish = move |results: &Results| {
            let mut newest = newest.lock().unwrap_or_else(PoisonError::into_inner);
            if *newest != *results {
                newest.clone_from(results);
                drop(newest);
                wake();
            }
        };

        spawn("comparison", move || keep_comparing(&tasks, publish));
        Comparer { tasks: vec![], to_worker, results }
    }

    /// Works on these from now on, and returns their newest results.
    pub(in crate::hold) fn follow(&mut self, tasks: &[ComparisonTask]) -> Results {
        if self.tasks != tasks {
            self.tasks = tasks.to_vec();
            // The worker ends only with the process.
            self.to_worker.send(tasks.to_vec()).ok();
        }

        let mut results = self.results.lock().unwrap_or_else(PoisonError::into_inner).clone();
        results.retain(|instance, result| tasks.iter().any(|task| is_result_of(task, instance, result)));
        results
    }
}

fn is_result_of(task: &ComparisonTask, instance: &InstanceId, result: &ComparisonResult) -> bool {
    task.instance == *instance && task.reference.is_none() == matches!(result, ComparisonResult::Manifest(_))
}

fn keep_comparing(changes: &Receiver<Vec<ComparisonTask>>, publish: impl Fn(&Results)) {
    let (mut tasks, mut worker) = (vec![], Worker::default());
    loop {
        let pause = (worker.reading_time * PAUSE_PER_READING).clamp(PAUSE_MIN, PAUSE_MAX);
        match changes.recv_timeout(if tasks.is_empty() { Duration::MAX } else { pause }) {
            Ok(changed) => tasks = changes.try_iter().last().unwrap_or(changed),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }

        // In the middle of an upgrade, files come and go.
        if !is_changing() {
            worker.run(&tasks);
            publish(&worker.results);
        }
    }
}

#[derive(Default)]
struct Worker {
    results: Results,
    origins: BTreeMap<InstanceId, Origins>,
    packages: Packages,
    reading_time: Duration,
    logged_errors: BTreeSet<String>,
}

impl Worker {
    fn run(&mut self, tasks: &[ComparisonTask]) {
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
