//! The holder's end of the files that it shares with the process that feeds the watchdog.

use crate::hold::context::NodeContext;
use crate::lease::shared_file::{SharedFile, state_file, task_file};
use node_lease::{FeederState, FeederTask};
use std::path::Path;
use vocabulary::BootId;

pub(super) struct FeederLink {
    task_file: SharedFile<FeederTask>,
    state_file: SharedFile<FeederState>,
    state: Option<FeederState>,
    written: Option<FeederTask>,
}

impl FeederLink {
    pub(super) fn new(run_dir: &Path, boot: BootId) -> FeederLink {
        let (task_file, state_file) = (task_file(run_dir, boot), state_file(run_dir, boot));
        FeederLink { task_file, state_file, state: None, written: None }
    }

    /// If the file is damaged or gone, the last state stands, and its lease runs out.
    pub(super) fn read(&mut self, node: &NodeContext) -> Option<FeederState> {
        match self.state_file.read() {
            Ok(state) => self.state = state.or(self.state.take()),
            Err(error) => node.log_once(&error),
        }
        self.state.clone()
    }

    pub(super) fn write(&mut self, task: Option<FeederTask>, node: &NodeContext) {
        let Some(task) = task.filter(|it| self.state.is_some() && self.written.as_ref() != Some(it)) else {
            return;
        };

        match self.task_file.write(&task) {
            Ok(()) => self.written = Some(task),
            Err(error) => node.log_once(&error),
        }
    }
}
