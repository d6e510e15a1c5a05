//! Runs blocking work in the background, so that the main loop can react to a new order meanwhile.

use super::exchange::HolderExchange;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

/// A background job. Dropping it discards the result, but the work continues until its own time limit.
pub(super) struct Task<T>(Receiver<T>);

impl<T: Send + 'static> Task<T> {
    /// Starts the work, and wakes the main loop when the result is ready.
    pub(super) fn start(
        exchange: &Arc<HolderExchange>,
        name: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Task<T> {
        let ((done, result), exchange) = (mpsc::channel(), exchange.clone());
        super::spawn(name, move || {
            if done.send(work()).is_ok() {
                exchange.wake();
            }
        });
        Task(result)
    }

    /// Starts work whose result can wait for the next round.
    pub(super) fn start_quietly(name: &str, work: impl FnOnce() -> T + Send + 'static) -> Task<T> {
        let (done, result) = mpsc::channel();
        // Sending fails if the task was dropped.
        super::spawn(name, move || drop(done.send(work())));
        Task(result)
    }

    /// Waits up to `limit` for the result, and empties `slot` if it arrives.
    pub(super) fn finish_within(slot: &mut Option<Task<T>>, limit: Duration) -> Option<T> {
        let result = slot.as_ref()?.0.recv_timeout(limit).ok()?;
        *slot = None;
        Some(result)
    }

    pub(super) fn finished(slot: &mut Option<Task<T>>) -> Option<T> {
        Task::finish_within(slot, Duration::ZERO)
    }
}
