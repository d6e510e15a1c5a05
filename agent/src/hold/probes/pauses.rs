//! Keeps probes away from a volume while the holder takes it down. A probe would make the mount or the device busy, and would take the
//! device's removal for a fault.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use vocabulary::MountPath;

/// How long a pause waits for a probe that is under way. The step is tried all the same afterwards, and is repeated if it fails.
const PROBE_WAIT: Duration = Duration::from_secs(5);

/// A volume is named by its mount point.
#[derive(Clone, PartialEq, Eq)]
pub enum Probed {
    Device(MountPath),
    FileSystem(MountPath),
}

#[derive(Default)]
pub struct Pauses {
    state: Mutex<PauseState>,
    probe_ended: Condvar,
}

/// Both lists may have an entry twice.
#[derive(Default)]
struct PauseState {
    paused: Vec<Probed>,
    running: Vec<Probed>,
}

impl Pauses {
    pub fn while_paused<T>(&self, what: &Probed, step: impl FnOnce() -> T) -> T {
        let mut state = self.lock();
        state.paused.push(what.clone());
        drop(self.probe_ended.wait_timeout_while(state, PROBE_WAIT, |it| it.running.contains(what)));

        let result = step();
        remove_one(&mut self.lock().paused, what);
        result
    }

    pub(in crate::hold) fn unless_paused<T>(&self, what: &Probed, probe: impl FnOnce() -> T) -> Option<T> {
        let mut state = self.lock();
        if state.paused.contains(what) {
            return None;
        }
        state.running.push(what.clone());
        drop(state);

        let result = probe();
        remove_one(&mut self.lock().running, what);
        self.probe_ended.notify_all();
        Some(result)
    }

    fn lock(&self) -> MutexGuard<'_, PauseState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn remove_one(list: &mut Vec<Probed>, what: &Probed) {
    if let Some(at) = list.iter().position(|it| it == what) {
        list.swap_remove(at);
    }
}
