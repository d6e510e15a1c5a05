//! Waiting for something to become true, with a deadline and a good error.
//!
//! Why it exists: everything in the demo takes as long as it takes, and what does not come must be explained.
//! What it never does: wait for a fixed time.

use super::error::{HarnessError, tail};
use std::path::Path;
use std::time::Duration;

/// Pause between two looks. Lower costs processor time that the measured programs need; no result depends on it, for
/// all times come from the programs themselves.
pub const LOOK_EVERY: Duration = Duration::from_millis(25);

pub enum WaitStatus<T> {
    /// It is so.
    There(T),
    /// Not yet; this is what was seen.
    NotYet(String),
}

/// Looks until it is so.
///
/// # Errors
/// [`HarnessError::Late`] with the end of `log`, or what a look returned.
pub async fn until<T>(
    what: &str,
    within: Duration,
    log: &Path,
    look: impl AsyncFnMut() -> Result<WaitStatus<T>, HarnessError>,
) -> Result<T, HarnessError> {
    until_every(LOOK_EVERY, what, within, log, look).await
}

/// The same with another pause, for looks that cost others more.
pub async fn until_every<T>(
    pause: Duration,
    what: &str,
    within: Duration,
    log: &Path,
    mut look: impl AsyncFnMut() -> Result<WaitStatus<T>, HarnessError>,
) -> Result<T, HarnessError> {
    // A look that fails ends the wait, as one that finds does.
    let ended = test_support::wait::until_every(pause, within, async || {
        // Boxed, or the rigs' futures nest deeper than the compiler's recursion limit.
        match Box::pin(look()).await {
            Ok(WaitStatus::There(found)) => Ok(Ok(found)),
            Err(error) => Ok(Err(error)),
            Ok(WaitStatus::NotYet(seen)) => Err(seen),
        }
    });

    ended.await.unwrap_or_else(|seen| {
        let (what, log) = (what.to_owned(), log.to_owned());
        Err(HarnessError::Late { what, within, seen, tail: tail(&log), log })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_deadline_says_what_was_awaited_and_what_was_seen() {
        let mut looks = 0;
        let found = until("a third look", Duration::from_secs(1), Path::new("/nowhere"), async || {
            looks += 1;
            Ok(if looks == 3 {
                WaitStatus::There(looks)
            } else {
                WaitStatus::NotYet(format!("look {looks}"))
            })
        });
        assert_eq!(found.await.unwrap(), 3);
        let never = until("better times", Duration::ZERO, Path::new("/nowhere"), async || {
            Ok(WaitStatus::<()>::NotYet("the same times".to_owned()))
        });
        let said = never.await.unwrap_err().to_string();
        assert!(said.starts_with("waited 0ns for better times; last state: the same times\n"), "{said}");
    }
}
