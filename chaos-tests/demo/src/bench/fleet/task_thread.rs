//! A thread with a runtime of its own, so that one kind of emulated machine never waits for the work of another.

use std::io;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// Dropping it ends the thread and its tasks.
pub(super) struct TaskThread {
    pub(super) runtime: Handle,
    _stop: oneshot::Sender<()>,
}

impl TaskThread {
    pub(super) fn start(name: &str) -> io::Result<TaskThread> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel();

        std::thread::Builder::new().name(name.to_owned()).spawn(move || runtime.block_on(stopped))?;
        Ok(TaskThread { runtime: handle, _stop: stop })
    }

    /// Opens a socket whose events this thread waits for.
    pub(super) fn open<Socket>(&self, open: impl FnOnce() -> io::Result<Socket>) -> io::Result<Socket> {
        let _inside = self.runtime.enter();
        open()
    }
}
