//! One HTTP request and its response: TLS, limits, retries, and the meaning of a missing response.
//!
//! A request that was not sent did not happen; one without a response may have. Nothing here is specific to a service.

use crate::error::{self, BoxError, CallError};
use reqwest::header::{HeaderMap, HeaderValue};
use reqwest::{StatusCode, Url};
use serde::de::DeserializeOwned;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::debug;
use transport::http::{self, Client, Request, Response};
use vocabulary::Permit;
use zeroize::Zeroizing;

/// Time limit for one read, whatever the deadline; a slower read is retried. The slowest read observed, a page of nodes under load, took 3
/// s.
pub(crate) const READ_MAX: Duration = Duration::from_secs(15);
/// Time limit for one change. Ironic attaches a VIF before it responds, which took up to 28 s.
pub(crate) const CHANGE_MAX: Duration = Duration::from_secs(120);
/// Maximum attempts for one read. With the pauses below they span 1.5 s, which outlasts a load balancer's restart.
const READ_TRIES_MAX: u32 = 5;
/// The first pause between two attempts, about one round trip; it doubles each time.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// The longest pause: Ironic itself polls a node's lock at this interval.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Maximum response size, in bytes. A page of 500 nodes has 1 MiB.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// Requested page size. Services may be configured to return fewer (Ironic's `[api] max_limit`, 1000; Neutron's
/// `pagination_max_limit`).
pub(crate) const PAGE_MAX: u32 = 500;
/// Maximum number of objects read from one list. A longer list means that the cloud is too large to support, or that the list never ends.
pub(crate) const LISTED_MAX: usize = 50_000;

pub(crate) struct SuccessResponse {
    pub(crate) headers: HeaderMap,
    pub(crate) body: Vec<u8>,
}

pub(crate) struct ExchangeError {
    pub(crate) error: CallError,
    /// The response's status, if there was one.
    pub(crate) status: Option<StatusCode>,
    /// True if a retry may succeed.
    is_transient: bool,
}

impl From<CallError> for ExchangeError {
    /// Wraps an error that occurred before the call was sent and must not be retried.
    fn from(error: CallError) -> ExchangeError {
        ExchangeError { error, status: None, is_transient: false }
    }
}

/// Sends one request, reads its response, and logs the result (`openstack=debug`). A change has a permit, which is checked right before
/// the request is written (R5).
pub(crate) async fn exchange(
    client: &Client,
    doing: &str,
    request: Request,
    permit: Option<&dyn Permit>,
    deadline: Instant,
) -> Result<SuccessResponse, ExchangeError> {
    let started = Instant::now();
    logged(doing, started, classify(doing, client.send(request, permit, deadline).await))
}

/// Like `exchange`, for a request that contains someone else's secret. An error message may repeat the secret (Keystone's
/// `TokenNotFound` does), so only the status is retained.
pub(crate) async fn exchange_about_secret(
    client: &Client,
    doing: &str,
    request: Request,
    deadline: Instant,
) -> Result<SuccessResponse, ExchangeError> {
    let started = Instant::now();
    let end = classify(doing, client.send(request, None, deadline).await).map_err(|mut failed| {
        if let (Some(status), CallError::Refused { reason, .. } | CallError::Unclear { reason, .. }) =
            (failed.status, &mut failed.error)
        {
            *reason = status.to_string();
        }
        failed
    });
    logged(doing, started, end)
}

fn logged(
    doing: &str,
    started: Instant,
    end: Result<SuccessResponse, ExchangeError>,
) -> Result<SuccessResponse, ExchangeError> {
    let error = end.as_ref().err().map(|failed| vocabulary::causes(&failed.error));
    debug!(doing, took = ?started.elapsed(), error, "asked");
    end
}

fn classify(doing: &str, sent: Result<Response, http::Error>) -> Result<SuccessResponse, ExchangeError> {
    let doing = || doing.to_owned();
    let transient = |error| ExchangeError { error, status: None, is_transient: true };
    let Response { status, headers, body } = sent.map_err(|error| match error {
        http::Error::Unreachable(error) => {
            transient(CallError::Unreachable { doing: doing(), source: error.into() })
        }
        http::Error::NotPermitted(reason) => CallError::NotPermitted { doing: doing(), reason }.into(),
        http::Error::NoResponse(error) => {
            transient(CallError::NoResponse { doing: doing(), source: error.map(BoxError::from) })
        }
    })?;
    match body {
        Some(body) if status.is_success() => Ok(SuccessResponse { headers, body }),
        None if status.is_success() => {
            let reason = format!("the response has more than {RESPONSE_BYTES_MAX} bytes");
            Err(ExchangeError {
                error: CallError::Unclear { doing: doing(), reason },
                status: Some(status),
                is_transient: false,
            })
        }
        body => Err(ExchangeError {
            error: error::of_response(doing(), status, &body.unwrap_or_default()),
            status: Some(status),
            is_transient: matches!(status.as_u16(), 429 | 500 | 502 | 503 | 504),
        }),
    }
}

/// Retries a read-only call until it succeeds, fails permanently, or runs out of attempts. (Takes a plain closure, because the future
/// of an async closure cannot be shown to be `Send`.)
pub(crate) async fn with_retries<T, F: Future<Output = Result<T, ExchangeError>>>(
    deadline: Instant,
    mut attempt: impl FnMut() -> F,
) -> Result<T, ExchangeError> {
    let (mut pauses, mut tries) = (RetryBackoff::until(deadline), 0);
    loop {
        tries += 1;
        match attempt().await {
            Ok(value) => return Ok(value),
            Err(ExchangeError { is_transient: true, .. })
                if tries < READ_TRIES_MAX && pauses.wait().await => {}
            Err(failed) => return Err(ExchangeError { is_transient: false, ..failed }),
        }
    }
}

/// The pause between two polls of a cloud operation, given the time waited so far. Ironic's operations take seconds, and each poll is a
/// call or two. A 10 s power-off and a 30 s deployment are polled about thirty times; longer pauses would noticeably delay a failover.
pub fn pause(waited: Duration) -> Duration {
    (waited / 5).clamp(Duration::from_millis(500), Duration::from_secs(2))
}

/// Exponential backoff until a deadline.
pub(crate) struct RetryBackoff {
    next: Duration,
    deadline: Instant,
}

impl RetryBackoff {
    pub(crate) fn until(deadline: Instant) -> RetryBackoff {
        RetryBackoff { next: PAUSE_MIN, deadline }
    }

    /// Sleeps for the next pause. Returns false at once if the pause would reach the deadline.
    pub(crate) async fn wait(&mut self) -> bool {
        self.wait_and_leave(Duration::ZERO).await
    }

    /// Sleeps for the next pause. Returns false at once if less than `needed` would be left after the pause.
    pub(crate) async fn wait_and_leave(&mut self, needed: Duration) -> bool {
        if Instant::now() + self.next + needed >= self.deadline {
            return false;
        }
        sleep(self.next).await;
        self.next = (self.next * 2).min(PAUSE_MAX);
        true
    }
}

/// Maps the failure of a preparatory exchange (such as getting a token) to an error of the call itself, which was not sent.
pub(crate) fn as_not_sent(failed: ExchangeError) -> ExchangeError {
    let error = match failed.error {
        CallError::NoResponse { doing, source } => {
            let source = source.unwrap_or_else(|| "no answer".into());
            CallError::Unreachable { doing, source }
        }
        CallError::Unclear { doing, reason } => CallError::Unreachable { doing, source: reason.into() },
        other @ (CallError::Unreachable { .. }
        | CallError::NotPermitted { .. }
        | CallError::Locked { .. }
        | CallError::Refused { .. }
        | CallError::Unusable { .. }) => other,
    };
    ExchangeError { error, ..failed }
}

pub(crate) fn parse<T: DeserializeOwned>(doing: String, body: &[u8]) -> Result<T, CallError> {
    serde_json::from_slice(body)
        .map_err(|error| CallError::Unclear { doing, reason: format!("invalid response: {error}") })
}

/// Builds a header value that is hidden from logs. A token with a control character is invalid, and is sent empty.
pub(crate) fn secret(token: &Zeroizing<String>) -> HeaderValue {
    let mut value = HeaderValue::from_str(token).unwrap_or(HeaderValue::from_static(""));
    value.set_sensitive(true);
    value
}

/// Checks the URL's scheme: https if a CA is configured, http if not.
///
/// # Errors
/// A message that names the mismatch.
pub(crate) fn check_scheme(url: &Url, has_ca: bool) -> Result<(), String> {
    match (url.scheme(), has_ca) {
        ("https", true) | ("http", false) => Ok(()),
        ("http", true) => Err(format!("{url} is plain HTTP, but `ca` is set; use an https endpoint")),
        ("https", false) => Err(format!("{url} needs a `ca`")),
        _ => Err(format!("{url} is not an http or https URL")),
    }
}

/// Builds the client for all services. It uses no proxy, follows no redirect, and trusts only `ca`.
pub(crate) fn client(ca: Option<&str>) -> Result<Client, BoxError> {
    Ok(Client::new(transport::http::roots(ca)?, RESPONSE_BYTES_MAX)?)
}
