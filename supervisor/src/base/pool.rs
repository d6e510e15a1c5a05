//! Thread pools for externally driven load: API requests, and responses from devices.
//!
//! Each kind of load has its own runtime, so it can fill only its own queues. The store, the heartbeat receiver and the engine's loop use
//! the main runtime.

use std::io;
use tokio::runtime::{Builder, Handle, Runtime};

/// Maximum number of concurrent long computations, such as coverage or a backup. Further ones wait.
const BLOCKING_THREADS_MAX: usize = 16;
/// Maximum number of worker threads in a pool. More would let one kind of work outweigh the main runtime on a small machine.
const WORKERS_MAX: usize = 4;

/// A separate tokio runtime. Dropping it ends its tasks.
pub(crate) struct Pool {
    pub(crate) handle: Handle,
    runtime: Option<Runtime>,
}

impl Pool {
    pub(crate) fn new(name: &str) -> io::Result<Pool> {
        let workers = std::thread::available_parallelism().map_or(1, usize::from).clamp(2, WORKERS_MAX);
        let mut builder = Builder::new_multi_thread();
        builder.thread_name(name).worker_threads(workers).max_blocking_threads(BLOCKING_THREADS_MAX);
        let runtime = builder.enable_all().build()?;
        Ok(Pool { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        // A plain drop would wait for threads that may hang.
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}
