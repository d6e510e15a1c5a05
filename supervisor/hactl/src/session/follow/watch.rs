//! `--watch`: prints a response again whenever it changes.
//!
//! The request is repeated after each cluster event and periodically. Watching continues through temporary errors, until standard
//! output is closed.

use crate::args::Watch;
use crate::output::{PipeState, eprint_screen};
use crate::render::{Response, Screen};
use crate::session::follow::feed::EventFeed;
use crate::session::follow::timeless::Timeless;
use crate::session::follow::wait::{POLL_INTERVAL, is_transient};
use crate::session::stale::MaybeStale;
use crate::session::{CliError, CliResult, Exit, Session};
use ha_api::client::ClientError;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

impl Session {
    /// Prints the response once or, with `--watch`, after every change.
    pub(crate) async fn show_or_watch<A: DeserializeOwned + Serialize + Timeless>(
        &self,
        watch: Watch,
        path: &str,
        screen: impl Fn(&A, &Screen) -> String,
    ) -> CliResult {
        match watch.watch {
            true => {
                let screen = |it: &MaybeStale<A>, on: &Screen| it.notice(on) + &screen(&it.answer, on);
                self.watch(async || self.read(path).await, screen).await
            }
            false => self.show(path, screen).await,
        }
    }

    pub(crate) async fn watch<A: Response + Timeless>(
        &self,
        poll: impl AsyncFn() -> Result<A, ClientError>,
        screen: impl Fn(&A, &Screen) -> String,
    ) -> CliResult {
        let mut feed = EventFeed::from_now(&self.client);
        let mut previous: Option<A> = None;
        loop {
            // Subscribe before polling, so that no change is missed.
            let polled = match feed.listen().await {
                Ok(()) => poll().await,
                Err(error) => Err(error),
            };
            match polled {
                Ok(response) => {
                    let timeless = response.clone().without_times();
                    let has_changed = previous.as_ref() != Some(&timeless);
                    // On a terminal, always repaint so that the ages advance.
                    if (has_changed || self.printer.repaints())
                        && self.printer.print_update(&response, &screen)? == PipeState::Closed
                    {
                        return Ok(Exit::Success);
                    }
                    previous = Some(timeless);
                }
                Err(error) if previous.is_some() && is_transient(&error) => {
                    eprint_screen(&format!("{}; still watching\n", CliError::from(error)))?;
                }
                Err(error) => return Err(error.into()),
            }
            feed.wait_for_event(Instant::now() + POLL_INTERVAL).await?;
        }
    }
}
