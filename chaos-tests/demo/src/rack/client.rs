//! The client of the rack's control API, for `rack do` and for tests of a rack in another process.
//!
//! Why it exists: faults are injected from outside while supervisor and rack run.
//! What it never does: it knows no fault by itself; it carries what [`super::fault`] defines.

use super::api::{ChassisCommand, ChassisReading, FaultRequest};
use super::description::Description;
use super::fault::{DeviceFaultMode, Fault};
use super::journal::Journal;
use super::world::{Report, Status};
use policies::{NodeId, Power};
use reqwest::{Method, header};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;
use tokio::time::Instant;
use transport::http;

/// Longest time for one request. Everything is on loopback; a fault that waits for processes takes some milliseconds.
const REQUEST_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No valid response.
    #[error("{doing}")]
    Http { doing: String, source: provisioning::Cause },
    #[error("{doing}: {why}")]
    Refused { doing: String, why: String },
    #[error("prepare a client: {0}")]
    Client(String),
}

/// A running rack, seen from outside.
#[derive(Clone, Debug)]
pub struct Client {
    base: String,
    token: policies::Sealed,
    http: http::Client,
}

impl Client {
    pub fn new(description: &Description) -> Result<Self, ClientError> {
        let base = format!("http://{}/v1", description.api);
        Ok(Client { base, token: description.token.clone(), http: http_client()? })
    }

    pub async fn fault(&self, node: &NodeId, fault: Fault) -> Result<(), ClientError> {
        let request = FaultRequest { node: node.clone(), fault };
        self.change(Method::POST, "faults", &request).await
    }

    /// Changes how array, switch and boot service answer.
    pub async fn set_device_fault_mode(&self, fault_mode: DeviceFaultMode) -> Result<(), ClientError> {
        self.change(Method::PUT, "device-mood", &fault_mode).await
    }

    pub async fn status(&self) -> Result<Status, ClientError> {
        self.get("status").await
    }

    /// What the array has seen.
    pub async fn report(&self) -> Result<Report, ClientError> {
        self.get("report").await
    }

    /// What a judge needs to know of all that happened.
    pub async fn journal(&self) -> Result<Journal, ClientError> {
        self.get("journal").await
    }

    /// Reads power as a BMC would.
    pub async fn power(&self, node: &NodeId) -> Result<Power, ClientError> {
        let reading: ChassisReading = self.get(&format!("chassis/{node}")).await?;
        Ok(reading.power)
    }

    /// Gives a chassis command as a BMC would.
    pub async fn chassis(&self, node: &NodeId, command: ChassisCommand) -> Result<(), ClientError> {
        self.change(Method::PUT, &format!("chassis/{node}"), &command).await
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.send(&self.http, Method::GET, path, vec![]).await
    }

    /// Uses a new client, because a request on a pooled connection may be sent twice.
    async fn change(&self, method: Method, path: &str, body: &impl Serialize) -> Result<(), ClientError> {
        let body = serde_json::to_vec(body).map_err(|error| ClientError::Client(error.to_string()))?;
        self.send(&http_client()?, method, path, body).await
    }

    async fn send<T: DeserializeOwned>(
        &self,
        client: &http::Client,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> Result<T, ClientError> {
        let url = format!("{}/{path}", self.base);
        let doing = format!("{method} {url}");
        let request = http::request(method, &url)
            .header(header::AUTHORIZATION, format!("Bearer {}", self.token.0))
            .header(header::CONTENT_TYPE, "application/json")
            .body(body.into());
        let response = client.send(request, None, Instant::now() + REQUEST_MAX).await;
        let failed = |source| ClientError::Http { doing: doing.clone(), source };
        let http::Response { status, body, .. } = response.map_err(|error| failed(error.into()))?;
        let body = body.unwrap_or_default();
        if status.is_success() {
            return serde_json::from_slice(&body).map_err(|error| failed(error.into()));
        }
        Err(ClientError::Refused { doing, why: format!("{status}: {}", String::from_utf8_lossy(&body)) })
    }
}

/// Responses have no size limit: the journal grows with the run.
fn http_client() -> Result<http::Client, ClientError> {
    http::Client::plain(usize::MAX).map_err(|error| ClientError::Client(error.to_string()))
}
