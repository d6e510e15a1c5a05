//! Lets the steps of several instances change the network one at a time.
//!
//! Each change rests on a reading of the interfaces. Two instances may share a VLAN interface, or a network whose first address carries the
//! others. A turn covers only requests to the kernel, so it waits for no other machine.

use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// An interface's name counts only within its network namespace.
type InterfaceId = (Option<PathBuf>, String);

/// Holds the interfaces on which a probe for duplicate addresses runs, once for each probe.
pub(super) struct Turn(MutexGuard<'static, Vec<InterfaceId>>);

impl Turn {
    pub(super) fn take() -> Turn {
        static PROBED: Mutex<Vec<InterfaceId>> = Mutex::new(Vec::new());
        Turn(PROBED.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn begin_probe(&mut self, interface: &str) {
        self.0.push(id_of(interface));
    }

    pub(super) fn end_probe(&mut self, interface: &str) {
        let id = id_of(interface);
        if let Some(at) = self.0.iter().position(|it| *it == id) {
            self.0.swap_remove(at);
        }
    }

    /// If true, the interface is in use although it may have no address yet.
    pub(super) fn is_probed(&self, interface: &str) -> bool {
        self.0.contains(&id_of(interface))
    }
}

fn id_of(interface: &str) -> InterfaceId {
    (std::fs::read_link("/proc/thread-self/ns/net").ok(), interface.to_owned())
}
