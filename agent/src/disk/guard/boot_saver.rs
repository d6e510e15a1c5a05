//! Keeps the kernel, RAM disk and partition table on the volume up to date. This runs in its own thread, because saving may hang if the
//! local disk or the volume does.
//!
//! It saves only while the volume is in the mirror. Otherwise a spare could get a kernel whose modules are missing from the disk's copy.

use crate::disk::boot_files;
use crate::disk::device::iscsi;
use crate::disk::device::layout::{Disk, Layout, label};
use crate::disk::enable::hooks;
use crate::disk::start::SYSTEM;
use crate::node::file::text;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{io, thread};

/// Interval between checks for a new kernel.
const SAVE_EVERY: Duration = Duration::from_secs(30);
/// Interval between attempts while the boot files on the volume are not current.
const PAUSE: Duration = Duration::from_secs(1);
/// Delay before a failure is reported. At each start, /boot may be mounted some time after the root file system.
const FAILURE_GRACE: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) struct BootSaver(Arc<Mutex<SaverState>>);

#[derive(Default)]
struct SaverState {
    /// The volume's address, while files may be saved on it.
    address: Option<String>,
    /// The local disk, once it has the partition table.
    head: Option<Disk>,
    /// Counts how often the volume has left the mirror.
    detachments: u64,
    /// The value of `detachments` at the last save.
    saved: Option<u64>,
    /// The last save's error, and when the failures began.
    failure: Option<(String, Instant)>,
}

impl BootSaver {
    /// Set `is_saved` if the running kernel was loaded from the volume.
    pub(crate) fn new(is_saved: bool) -> BootSaver {
        BootSaver(Arc::new(Mutex::new(SaverState { saved: is_saved.then_some(0), ..SaverState::default() })))
    }

    fn state(&self) -> MutexGuard<'_, SaverState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn save_to(&self, address: Option<String>, head: Option<Disk>) {
        let mut state = self.state();
        (state.address, state.head) = (address, head);
    }

    /// Stops saving. Call it before the volume leaves the mirror.
    pub(crate) fn detach(&self) {
        let mut state = self.state();
        (state.address, state.detachments) = (None, state.detachments + 1);
    }

    /// Whether the files were saved since the volume joined the mirror.
    pub(crate) fn is_current(&self) -> bool {
        let state = self.state();
        state.saved == Some(state.detachments)
    }

    pub(crate) fn failure(&self) -> Option<String> {
        let (reason, since) = self.state().failure.clone()?;
        (since.elapsed() >= FAILURE_GRACE).then_some(reason)
    }

    /// Returns a lasting save error, or else the reason why the files have never been saved.
    pub(crate) fn obstacle(&self) -> Option<String> {
        self.failure()
            .or_else(|| self.state().saved.is_none().then(|| "the system has not started yet".to_owned()))
    }

    pub(crate) fn start(&self, layout: Layout) -> io::Result<()> {
        let saver = self.clone();
        thread::Builder::new().name("boot-files".into()).spawn(move || saver.run(&layout)).map(drop)
    }

    fn run(&self, layout: &Layout) {
        let mut tried_at = None;
        loop {
            thread::sleep(PAUSE);
            if self.is_current() && tried_at.is_some_and(|at: Instant| at.elapsed() < SAVE_EVERY) {
                continue;
            }
            let (address, head, detachments) = {
                let state = self.state();
                (state.address.clone(), state.head.clone(), state.detachments)
            };
            // Save only while the hooks are installed: a RAM disk without them would start a spare from whatever disk it finds.
            let Some(volume) =
                address.and_then(|it| iscsi::device(&it)).filter(|_| hooks::are_installed(SYSTEM))
            else {
                continue;
            };
            let has_modules = || {
                nix::unistd::sync();
                self.state().detachments == detachments
            };
            let boot = Path::new(SYSTEM).join("boot");
            let save = |args| {
                boot_files::save(&volume.node(), volume.sectors()?, &boot, layout, args, has_modules)?;
                head.map_or(Ok(()), |head| label::copy_head(&head, &volume))
            };
            let failure = text("/proc/cmdline").and_then(save).err();
            let failure = failure.map(|error| format!("cannot save the kernel on the volume: {error}"));
            tried_at = Some(Instant::now());
            let mut state = self.state();
            if failure.is_none() {
                state.saved = Some(detachments);
            }
            let since = state.failure.take().map_or_else(Instant::now, |(_, since)| since);
            state.failure = failure.map(|reason| (reason, since));
        }
    }
}
