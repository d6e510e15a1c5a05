//! Runs trials in sequence, prints a line for each, and counts how many passed.
//!
//! What it never does: end early; one that did not hold is told, and the next one runs.

use demo::harness::error::HarnessError;
use policies::causes;
use std::fmt::Display;
use std::path::Path;
use std::time::Instant;

/// The results of the trials so far.
pub(crate) struct TrialResults<'a> {
    print: &'a dyn Fn(&str),
    began: Instant,
    tried: usize,
    failed: usize,
}

impl<'a> TrialResults<'a> {
    pub(crate) fn new(print: &'a dyn Fn(&str)) -> TrialResults<'a> {
        TrialResults { print, began: Instant::now(), tried: 0, failed: 0 }
    }

    /// Runs one, and tells what was seen, or why it did not hold.
    pub(crate) async fn run(
        &mut self,
        name: impl Display,
        trial: impl Future<Output = Result<String, HarnessError>>,
    ) {
        let started = Instant::now();
        let done = trial.await;
        let took = started.elapsed().as_secs_f64();
        self.tried += 1;
        match done {
            Ok(seen) => (self.print)(&format!("PASS  {name:<21} {took:>6.1} s  {seen}")),
            Err(error) => {
                self.failed += 1;
                (self.print)(&format!("FAIL  {name:<21} {took:>6.1} s\n{}", causes(&error)));
            }
        }
    }

    /// Tells how many held.
    ///
    /// # Errors
    /// [`HarnessError::DidNotHold`] if one of them did not.
    pub(crate) fn end(self, logs: &Path) -> Result<(), HarnessError> {
        let TrialResults { print, began, tried, failed } = self;
        print(&format!("{} of {tried} passed in {:.0} s", tried - failed, began.elapsed().as_secs_f64()));
        match failed {
            0 => Ok(()),
            failed => Err(HarnessError::DidNotHold { failed, of: tried, logs: logs.to_owned() }),
        }
    }
}
