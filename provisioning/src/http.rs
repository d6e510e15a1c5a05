//! HTTP requests of providers, with failures as [`ProviderError`].

use crate::ProviderError;
use reqwest::StatusCode;
use serde::de::DeserializeOwned;
use std::time::Duration;
use tokio::time::Instant;
use transport::http::{self, Client};
use vocabulary::Permit;

/// Longest time for one request, whatever the deadline: a device that hangs must not hold a connection for ever.
const REQUEST_MAX: Duration = Duration::from_secs(30);
/// Maximum response size, in bytes. Most responses have a few hundred bytes; a storage host's initiator list takes 50 per entry.
const RESPONSE_MAX: usize = 1024 * 1024;

/// A provider's client, which trusts these authorities and no other.
pub(crate) fn client(roots: rustls::RootCertStore) -> Result<Client, String> {
    Client::new(roots, RESPONSE_MAX).map_err(|error| format!("cannot set up TLS: {error}"))
}

/// Sends a request and returns the response's status and body. Changes need a permit.
pub(crate) async fn send(
    client: &Client,
    doing: &str,
    request: http::Request,
    permit: Option<&dyn Permit>,
    deadline: Instant,
) -> Result<(StatusCode, Vec<u8>), ProviderError> {
    let doing = doing.to_owned();
    match client.send(request, permit, deadline.min(Instant::now() + REQUEST_MAX)).await {
        Ok(http::Response { status, body: Some(body), .. }) => Ok((status, body)),
        Ok(_) => {
            Err(ProviderError::Garbled { doing, reason: format!("it is longer than {RESPONSE_MAX} bytes") })
        }
        Err(http::Error::Unreachable(error)) => {
            Err(ProviderError::Unreachable { doing, source: error.into() })
        }
        Err(http::Error::NotPermitted(reason)) => Err(ProviderError::Refused { doing, reason }),
        Err(http::Error::NoResponse(error)) => {
            Err(ProviderError::NoAnswer { doing, source: error.map(Into::into) })
        }
    }
}

pub(crate) fn parse<T: DeserializeOwned>(doing: &str, body: &[u8]) -> Result<T, ProviderError> {
    serde_json::from_slice(body)
        .map_err(|error| ProviderError::Garbled { doing: doing.to_owned(), reason: error.to_string() })
}

/// A short human-readable summary of a non-200 response.
pub(crate) fn summarize_response(status: StatusCode, body: &[u8]) -> String {
    format!("{status}: {}", String::from_utf8_lossy(body).chars().take(200).collect::<String>())
}
