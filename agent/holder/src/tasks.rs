//! The actions that the executor is carrying out for one instance.

use crate::action::Action;
use std::collections::BTreeMap;
use vocabulary::Millis;

/// Names one execution of an action.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskId {
    queue: u64,
    number: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Task<Target> {
    pub(crate) action: Action<Target>,
    pub(crate) started_at: Millis,
    pub(crate) has_progressed: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Tasks<Target> {
    running: BTreeMap<TaskId, Task<Target>>,
    newest: TaskId,
    /// The newest task that the executor has been given.
    given_out: TaskId,
}

impl<Target: Clone> Tasks<Target> {
    /// No two queues of a process may have the same number.
    pub(crate) fn new(queue: u64) -> Self {
        let before_first = TaskId { queue, number: 0 };
        Tasks { running: BTreeMap::new(), newest: before_first, given_out: before_first }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    pub(crate) fn start(&mut self, now: Millis, action: Action<Target>) {
        self.newest.number += 1;
        self.running.insert(self.newest, Task { action, started_at: now, has_progressed: false });
    }

    /// The tasks that were started since the last call.
    pub(crate) fn take_new(&mut self) -> Vec<(TaskId, Action<Target>)> {
        let last = std::mem::replace(&mut self.given_out, self.newest);
        self.running.iter().filter(|(id, _)| **id > last).map(|(id, it)| (*id, it.action.clone())).collect()
    }

    pub(crate) fn find(&self, is_wanted: impl Fn(&Action<Target>) -> bool) -> Option<&Task<Target>> {
        self.running.values().find(|it| is_wanted(&it.action))
    }

    pub(crate) fn has(&self, is_wanted: impl Fn(&Action<Target>) -> bool) -> bool {
        self.find(is_wanted).is_some()
    }

    pub(crate) fn has_step(&self) -> bool {
        self.has(Action::is_step)
    }

    pub(crate) fn contains(&self, id: TaskId) -> bool {
        self.running.contains_key(&id)
    }

    /// The results of these tasks will be ignored. A step is never abandoned: it may still change the machine.
    pub(crate) fn abandon(&mut self, is_unwanted: impl Fn(&Action<Target>) -> bool) {
        self.running.retain(|_, it| it.action.is_step() || !is_unwanted(&it.action));
    }

    pub(crate) fn note_progress(&mut self, id: TaskId) {
        if let Some(task) = self.running.get_mut(&id) {
            task.has_progressed = true;
        }
    }

    /// `None` if the task was abandoned.
    pub(crate) fn finish(&mut self, id: TaskId) -> Option<Action<Target>> {
        self.running.remove(&id).map(|it| it.action)
    }
}
