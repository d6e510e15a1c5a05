//! Sends a request of [`agent_protocol::sealed`] to a member.

use agent_protocol::key::Key;
use agent_protocol::sealed::{RequestNumber, SealedChannel};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;

/// Sends one request, and waits up to `limit` for the response.
///
/// # Errors
/// No authentic response arrived.
pub(crate) fn call<T: DeserializeOwned>(
    channel: SealedChannel,
    http: &ureq::Agent,
    url: &str,
    key: &Key,
    (request, number): (&impl Serialize, Option<RequestNumber>),
    limit: Duration,
) -> Result<T, Box<dyn std::error::Error>> {
    let (body, pending) = channel.write_request(request, number, key.clone())?;
    let request = http.post(url).config().proxy(None).timeout_recv_response(None);
    let mut response = request.timeout_global(Some(limit)).build().send(body.as_slice())?;
    let body = response.body_mut().with_config().limit(channel.bytes_max as u64).read_to_vec()?;
    Ok(match response.status().as_u16() {
        200 => pending.read_response(&body).ok_or("its answer is not authentic")?,
        400 => return Err("it refuses this node's agent key".into()),
        503 => return Err("not the leader".into()),
        other => return Err(format!("HTTP status {other}").into()),
    })
}
