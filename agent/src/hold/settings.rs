//! Follows `[hold]` in the configuration file, and keeps the guards of its units installed.

use super::context::NodeContext;
use super::log_line;
use super::system::unit_files::{self, Files};
use super::task::Task;
use crate::config::{Config, ConfigError, HoldConfig};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use vocabulary::{ConfigFault, causes};

/// Interval between comparisons of the guards. Higher: a unit that a target newly wants stays unguarded for longer.
const GUARDS_EVERY: Duration = Duration::from_secs(10);

/// The inode, the size and the time of the last change.
type FileVersion = (u64, u64, i64, i64);

pub(super) struct Settings {
    file: PathBuf,
    key_file: PathBuf,
    /// Of both files, if they were accepted.
    versions: Option<(FileVersion, FileVersion)>,
    fault: Option<ConfigFault>,
    /// `None` if the section has been removed from the file.
    allowed: Option<Arc<HoldConfig>>,
    guards: Option<Task<()>>,
    guards_at: Option<Instant>,
}

impl Settings {
    pub(super) fn new(file: PathBuf, config: Config) -> Settings {
        let (key_file, allowed) = (config.key_file, config.hold.map(Arc::new));
        Settings { file, key_file, versions: None, fault: None, allowed, guards: None, guards_at: None }
    }

    /// Why `ha-agent` would not start with the files as they are now.
    pub(super) fn fault(&self) -> Option<ConfigFault> {
        self.fault
    }

    pub(super) fn allowed(&self) -> Option<Arc<HoldConfig>> {
        self.allowed.clone()
    }

    /// Returns true if the section has changed.
    pub(super) fn refresh(&mut self, node: &Arc<NodeContext>) -> bool {
        let has_changed = self.read(node);
        if has_changed {
            log_line(format_args!("[hold] has changed"));
            // A unit that is no longer allowed must not stay tied to a mount that this node does not hold.
            if let Err(error) = drop_prepared_files(node) {
                node.log_once(&error);
            }
            self.guards_at = None;
        }

        Task::finished(&mut self.guards);
        if self.guards.is_none() && self.guards_at.is_none_or(|at| at.elapsed() >= GUARDS_EVERY) {
            let (node, allowed) = (node.clone(), self.allowed());
            self.guards_at = Some(Instant::now());
            self.guards = Some(Task::start_quietly("guards", move || {
                if let Err(error) = install_guards(&node, allowed.as_deref()) {
                    node.log_once(&error);
                }
            }));
        }
        has_changed
    }

    /// A file with an error changes no setting.
    fn read(&mut self, node: &NodeContext) -> bool {
        let versions = version_of(&self.file).zip(version_of(&self.key_file));
        if versions.is_some() && versions == self.versions {
            return false;
        }

        let read = Config::read(&self.file);
        self.versions = None;
        self.fault = read.as_ref().err().map(fault_of);

        match read {
            Ok(Config { hold: Some(allowed), .. }) if allowed.run_dir() != node.run_dir => {
                node.log_once(
                    "run_dir has changed; keeping the old [hold]. Change it back, or reboot this node",
                );
                false
            }
            Ok(Config { hold: allowed, key_file, .. }) => {
                let has_changed = allowed.as_ref() != self.allowed.as_deref();
                self.versions = versions;
                self.key_file = key_file;
                self.allowed = allowed.map(Arc::new);
                has_changed
            }
            Err(error) => {
                node.log_once(&format!("{}; keeping the old [hold]", causes(&error)));
                false
            }
        }
    }
}

fn version_of(file: &Path) -> Option<FileVersion> {
    file.metadata().ok().map(|it| (it.ino(), it.size(), it.ctime(), it.ctime_nsec()))
}

fn fault_of(error: &ConfigError) -> ConfigFault {
    match error {
        ConfigError::Parse { line, .. } => ConfigFault { line: u32::try_from(*line).ok() },
        ConfigError::Read { .. } | ConfigError::Invalid { .. } => ConfigFault { line: None },
    }
}

pub(super) fn install_guards(node: &NodeContext, allowed: Option<&HoldConfig>) -> Result<(), String> {
    let _writing = node.lock_unit_files();
    unit_files::set_guards(&node.run_dir, allowed.map_or(&[], |it| &it.units))
}

/// Removes the unit files that were loaded in advance.
fn drop_prepared_files(node: &NodeContext) -> Result<(), String> {
    let _writing = node.lock_unit_files();
    let held = node.lock_held().clone();
    unit_files::set_runtime(&node.run_dir, &Files::new(), &held)
}
