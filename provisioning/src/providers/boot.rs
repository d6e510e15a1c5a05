//! The provider for the members' boot service: a client that queries it as a node would.
//!
//! What this is: reading back what a node is configured to boot. The service itself is in the supervisor (`api/agents/boot.rs`).
//! Why it exists: before a spare is powered on, some member must be known to serve it the right image.
//! What it never does: send a change. What a node boots follows from the committed state alone.

use crate::http::{client, parse, send, summarize_response};
use crate::{DesiredState, ProviderError, ProviderReading};
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use transport::http::{self, Client};
use vocabulary::{BootAssignment, BootRole, Check, Finding, HttpUrl, Refusal};

/// Timeout for one member, after which the next is tried. The leader first confirms its quorum, which takes milliseconds.
const REQUEST_MAX: Duration = Duration::from_secs(2);

/// Client of the boot services of all members.
#[derive(Clone, Debug)]
pub struct BootProvider {
    members: Arc<[HttpUrl]>,
    images: Arc<BTreeSet<String>>,
    http: Client,
}

/// A member's empty response to the health check of its boot service.
#[derive(Deserialize)]
struct BootHealthResponse {}

impl BootProvider {
    /// Creates a client for the boot services of these members. `images` names the images that they serve.
    ///
    /// # Errors
    /// [`ProviderError::Configuration`] if the client cannot be set up.
    pub fn new(members: &[HttpUrl], images: BTreeSet<String>) -> Result<Self, ProviderError> {
        let http = client(rustls::RootCertStore::empty()).map_err(ProviderError::Configuration)?;
        Ok(BootProvider { members: members.into(), images: Arc::new(images), http })
    }

    pub(crate) async fn look(
        &self,
        desired: &DesiredState,
        deadline: Instant,
    ) -> Result<ProviderReading, ProviderError> {
        match desired {
            DesiredState::Boots { node, holder: _, instance: wanted, image, epoch: current } => {
                let doing = format!("check progress of \"{desired}\"");
                let role: BootRole = self.query(&doing, &format!("/boot/node/{node}"), deadline).await?;
                let holds = matches!(&role, BootRole::Boots(BootAssignment { instance, epoch, name, .. })
                    if (instance, epoch, name) == (wanted, current, image));
                Ok(ProviderReading::new(holds, role.to_string()))
            }
            DesiredState::Revoked { .. }
            | DesiredState::Attached { .. }
            | DesiredState::Snapshot { .. }
            | DesiredState::Created { .. }
            | DesiredState::Restored { .. }
            | DesiredState::PortClosed { .. }
            | DesiredState::PortOpen { .. }
            | DesiredState::VifAttached { .. }
            | DesiredState::Claimed { .. }
            | DesiredState::Cleaned { .. } => {
                Err(ProviderError::Configuration(format!("a boot service cannot {desired}")))
            }
        }
    }

    pub(crate) async fn check(&self, check: &Check, deadline: Instant) -> Result<Finding, ProviderError> {
        match check {
            Check::Boot(boot) if !self.images.contains(&boot.image) => {
                Ok(Finding::Absent(format!("it has no image {}", boot.image)))
            }
            Check::Boot(_) => {
                let BootHealthResponse {} = self.query(&format!("check {check}"), "/boot", deadline).await?;
                Ok(Finding::Fine)
            }
            Check::Port(_) | Check::Volume(_) | Check::Snapshot(_) | Check::Backup(_) | Check::Free(_) => {
                Ok(Finding::Inconclusive(format!("a boot service cannot check {check}")))
            }
        }
    }

    /// Always refuses, because there is nothing to send: only a committed placement changes what a node boots.
    #[expect(clippy::unused_self, reason = "a provider's method")]
    pub(crate) fn act(&self, desired: &DesiredState) -> Result<(), ProviderError> {
        let reason =
            "the boot service follows the cluster state, which gives the node a different role".to_owned();
        Err(ProviderError::Refused { doing: desired.to_string(), reason: Refusal::DeviceRefused(reason) })
    }

    /// Queries the members in turn. Only a leader with a quorum responds successfully.
    async fn query<T: for<'a> Deserialize<'a>>(
        &self,
        doing: &str,
        path: &str,
        deadline: Instant,
    ) -> Result<T, ProviderError> {
        let mut errors = vec![];
        for member in &*self.members {
            let host = member.authority();
            match self.get(doing, host, path, deadline.min(Instant::now() + REQUEST_MAX)).await {
                Ok(response) => return Ok(response),
                Err(reason) => errors.push(format!("{host}: {reason}")),
            }
        }
        Err(ProviderError::Unreachable { doing: doing.to_owned(), source: errors.join("; ").into() })
    }

    async fn get<T: for<'a> Deserialize<'a>>(
        &self,
        doing: &str,
        host: &str,
        path: &str,
        deadline: Instant,
    ) -> Result<T, String> {
        let request = http::request(Method::GET, &format!("http://{host}{path}")).body(vec![].into());
        let response = send(&self.http, doing, request, None, deadline).await;
        let (status, body) = response.map_err(|error| match error {
            ProviderError::Unreachable { source, .. } => vocabulary::causes(source.as_ref()),
            ProviderError::NoAnswer { .. } => "no answer".to_owned(),
            ProviderError::Refused { .. }
            | ProviderError::Garbled { .. }
            | ProviderError::Configuration(_) => vocabulary::causes(&error),
        })?;
        match status {
            StatusCode::OK => parse(doing, &body).map_err(|error| vocabulary::causes(&error)),
            status => Err(summarize_response(status, &body)),
        }
    }
}
