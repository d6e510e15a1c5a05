//! The one way in which a test waits: it looks until something is so, within a time limit.

use std::time::Duration;

/// Short enough to see a state that lasts only a moment.
const PAUSE: Duration = Duration::from_millis(5);

/// Looks until a look succeeds. If none does within `patience`, the result is what the last one saw.
pub async fn until<T, E>(patience: Duration, look: impl AsyncFnMut() -> Result<T, E>) -> Result<T, E> {
    until_every(PAUSE, patience, look).await
}

/// Like [`until`], for looks that cost a real program or service some work.
pub async fn until_every<T, E>(
    pause: Duration,
    patience: Duration,
    mut look: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, E> {
    let deadline = tokio::time::Instant::now() + patience;
    loop {
        let seen = look().await;
        if seen.is_ok() || tokio::time::Instant::now() >= deadline {
            return seen;
        }
        tokio::time::sleep(pause).await;
    }
}

/// Like [`until`], for a plain condition. True if it has come true.
pub async fn comes_true(patience: Duration, mut is_so: impl AsyncFnMut() -> bool) -> bool {
    until(patience, async || is_so().await.then_some(()).ok_or(())).await.is_ok()
}

/// Like [`comes_true`], without letting this thread's tasks run meanwhile.
#[must_use]
pub fn comes_true_blocking(patience: Duration, mut is_so: impl FnMut() -> bool) -> bool {
    let deadline = std::time::Instant::now() + patience;
    while !is_so() {
        if std::time::Instant::now() >= deadline {
            return false;
        }
        std::thread::sleep(PAUSE);
    }
    true
}

/// True if the process is gone, or a zombie, within `patience`. Blocks this thread.
#[must_use]
pub fn process_ends(pid: u32, patience: Duration) -> bool {
    let runs =
        || std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "));
    comes_true_blocking(patience, || !runs())
}
