//! Thread pools for externally driven load: API requests, responses from devices, and holders' hellos.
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
    /// The pool's threads run `nice` steps below the process's priority.
    pub(crate) fn new(name: &str, nice: i32) -> io::Result<Pool> {
        let workers = std::thread::available_parallelism().map_or(1, usize::from).clamp(2, WORKERS_MAX);
        let mut builder = Builder::new_multi_thread();
        builder.thread_name(name).worker_threads(workers).max_blocking_threads(BLOCKING_THREADS_MAX);
        let own = priority().saturating_add(nice);
        builder.on_thread_start(move || set_priority(own));
        let runtime = builder.enable_all().build()?;
        Ok(Pool { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }
}

/// The calling thread's nice value. On Linux each thread has its own (getpriority(2)).
#[expect(unsafe_code, reason = "nix does not wrap this call")]
fn priority() -> i32 {
    // SAFETY: it takes no pointers, and cannot fail for the caller itself.
    unsafe { nix::libc::getpriority(nix::libc::PRIO_PROCESS, 0) }
}

#[expect(unsafe_code, reason = "nix does not wrap this call")]
fn set_priority(nice: i32) {
    // SAFETY: it takes no pointers.
    if unsafe { nix::libc::setpriority(nix::libc::PRIO_PROCESS, 0, nice) } != 0 {
        tracing::debug!(error = %io::Error::last_os_error(), "cannot set a thread's priority");
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        // A plain drop would wait for threads that may hang.
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_pool_lowers_only_its_own_threads_and_only_once() {
        let (before, pool) = (priority(), Pool::new("test", 1).unwrap());
        let blocking = pool.handle.spawn(async { tokio::task::spawn_blocking(priority).await.unwrap() });
        assert_eq!((blocking.await.unwrap(), priority()), ((before + 1).min(19), before));
    }
}
