//! A live stream of cluster events from any reachable member.
//!
//! `--watch` and `--wait` use it to learn about changes without busy polling. No event is lost when a member fails: the stream resumes
//! at another member after the last event received.

use crate::session::CliError;
use ha_api::client::{Client, ClientError};
use policies::{Event, LogIndex};
use reqwest::Response;
use std::time::Duration;
use tokio::time::Instant;

const RECONNECT_DELAY: Duration = Duration::from_millis(500);
/// Time during which further events are batched with one. It is zero for the first event, so that a short order ends at once, and then
/// doubles between these bounds: a failover writes about twenty entries within a second, and each refresh is a request to the leader.
const DEBOUNCE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(100));

/// An endless stream of events.
pub(crate) struct EventFeed<'a> {
    client: &'a Client,
    query: String,
    after: Option<LogIndex>,
    stream: Option<Response>,
    buffer: Vec<u8>,
    debounce: Duration,
}

impl<'a> EventFeed<'a> {
    /// `query`: the parameters of `/v1/events/follow`.
    pub(crate) fn new(client: &'a Client, query: String) -> EventFeed<'a> {
        EventFeed { client, query, after: None, stream: None, buffer: vec![], debounce: Duration::ZERO }
    }

    pub(crate) fn from_now(client: &'a Client) -> EventFeed<'a> {
        EventFeed::new(client, "limit=0".to_owned())
    }

    /// Opens the stream, so that no later event is missed. If this fails, callers skip their next poll, because it would only repeat the
    /// failed search for a reachable member.
    pub(crate) async fn listen(&mut self) -> Result<(), ClientError> {
        if self.stream.is_none() {
            self.stream = Some(self.open().await?);
        }
        Ok(())
    }

    async fn open(&self) -> Result<Response, ClientError> {
        let resume = self.after.map(|index| format!("&after={}", index.0)).unwrap_or_default();
        self.client.stream(&format!("/v1/events/follow?{}{resume}", self.query)).await
    }

    /// Returns the next event. A broken stream is an error only if no member is reachable. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<Event, CliError> {
        loop {
            if let Some(event) = self.pop()? {
                return Ok(event);
            }
            self.listen().await?;
            let Some(stream) = &mut self.stream else { continue };
            match stream.chunk().await {
                Ok(Some(chunk)) => self.buffer.extend_from_slice(&chunk),
                Ok(None) | Err(_) => {
                    self.stream = None;
                    self.buffer.clear();
                    tokio::time::sleep(RECONNECT_DELAY).await;
                }
            }
        }
    }

    /// Waits for an event or until `until`. Unreachable members are not an error here; the caller's next request reports them.
    pub(crate) async fn wait_for_event(&mut self, until: Instant) -> Result<(), CliError> {
        match tokio::time::timeout_at(until, self.next()).await {
            Ok(Ok(_)) => {
                let next = (2 * self.debounce).clamp(DEBOUNCE.0, DEBOUNCE.1);
                match std::mem::replace(&mut self.debounce, next) {
                    Duration::ZERO => return Ok(()),
                    debounce => tokio::time::sleep(debounce).await,
                }
            }
            Ok(Err(CliError::Cluster(_))) => tokio::time::sleep_until(until).await,
            Ok(Err(failure)) => return Err(failure),
            Err(_) => return Ok(()),
        }
        // Discard the rest of the batch; one refresh covers it.
        while let Ok(Ok(_)) = tokio::time::timeout(Duration::ZERO, self.next()).await {}
        Ok(())
    }

    fn pop(&mut self) -> Result<Option<Event>, CliError> {
        let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') else { return Ok(None) };
        let line: Vec<u8> = self.buffer.drain(..=end).collect();
        let event: Event =
            serde_json::from_slice(&line).map_err(|error| CliError::local("read an event", &error))?;
        self.after = Some(event.index);
        Ok(Some(event))
    }
}
