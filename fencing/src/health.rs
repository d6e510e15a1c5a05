//! When a driver reads the details of a server's health.
//!
//! Each power reading brings a summary for free. The details take many requests, so they are read by the check of the device, and
//! given up as soon as a command needs the BMC.

use crate::power::DriverError;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;
use vocabulary::{HardwareHealth, Power};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthReading {
    pub health: HardwareHealth,
    /// False if some details were not read, so that a fault may be missing.
    pub is_complete: bool,
}

/// What a power reading shows. The power counts too, because a server that is off hides most faults.
#[derive(Clone, PartialEq)]
pub(crate) struct Summary {
    pub(crate) power: Power,
    pub(crate) health: HardwareHealth,
}

#[derive(Default)]
pub(crate) struct HealthWatch {
    /// `None` before the first power reading, and if the BMC reports no health.
    summary: Mutex<Option<Summary>>,
    is_outdated: AtomicBool,
    command: Notify,
}

impl HealthWatch {
    pub(crate) fn note_summary(&self, summary: Option<Summary>) {
        let mut last = self.summary.lock();
        if last.is_some() && *last != summary {
            self.mark_outdated();
        }
        *last = summary;
    }

    pub(crate) fn mark_outdated(&self) {
        self.is_outdated.store(true, Ordering::Relaxed);
    }

    /// True once for each change since the last reading of the details.
    pub(crate) fn take_outdated(&self) -> bool {
        self.is_outdated.swap(false, Ordering::Relaxed)
    }

    /// Ends a reading of the details, if one runs.
    pub(crate) fn interrupt(&self) {
        self.command.notify_waiters();
    }

    /// The last summary, with which a reading of the details begins.
    pub(crate) fn begin_reading(&self) -> Option<Summary> {
        self.take_outdated();
        self.summary.lock().clone()
    }

    /// True if all details were read.
    pub(crate) async fn complete(&self, details: impl Future<Output = Result<(), DriverError>>) -> bool {
        tokio::select! {
            biased;
            () = self.command.notified() => false,
            read = details => {
                read.inspect_err(|error| tracing::debug!(%error, "cannot read all details of the health")).is_ok()
            }
        }
    }
}
