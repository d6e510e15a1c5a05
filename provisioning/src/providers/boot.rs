//! The provider for the members' boot service: a client that queries it as a node would.
//!
//! What this is: reading back what a node is configured to boot. The service itself is in the supervisor (`api/agents/boot.rs`).
//! Why it exists: before a spare is powered on, some member must be known to serve it the right image.
//! What it never does: send a change. What a node boots follows from the committed state alone.
//!
//! So a failover writes no boot configuration that could be stale or arrive late: its boot step only queries
//! the service until the answer is right.

use crate::backend::BootSources;
use crate::http::{client, parse, send, summarize_response};
use crate::kind::{self, Kind, ProviderConfig};
use crate::{Backend, DesiredBoot, ProviderError, ProviderReading};
use async_trait::async_trait;
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use transport::http::{self, Client};
use vocabulary::{
    Boot, BootAssignment, BootRole, Check, Finding, HttpUrl, LogIndex, Permit, ProviderKind, Refusal,
};

/// Timeout for one member, after which the next is tried. The leader first confirms its quorum, which takes milliseconds.
const REQUEST_MAX: Duration = Duration::from_secs(2);

pub(super) const KIND: Kind = Kind { name: "boot", capabilities: &[], addresses, build };

fn addresses(kind: &ProviderKind) -> Vec<String> {
    let ProviderKind::Boot { urls, .. } = kind else { return vec![] };
    urls.iter().map(|url| url.authority().to_owned()).collect()
}

fn build(config: &ProviderConfig) -> Result<Backend, ProviderError> {
    let ProviderKind::Boot { urls, images } = config.kind else { return Err(kind::unknown(config.kind)) };
    let http = client(rustls::RootCertStore::empty()).map_err(ProviderError::Configuration)?;
    let boot = BootProvider { members: urls.clone(), images: images.keys().cloned().collect(), http };
    Ok(Backend { boot: Some(Arc::new(boot)), ..Backend::default() })
}

/// Client of the boot services of all members.
#[derive(Debug)]
struct BootProvider {
    members: Vec<HttpUrl>,
    images: BTreeSet<String>,
    http: Client,
}

/// A member's empty response to the health check of its boot service.
#[derive(Deserialize)]
struct BootHealthResponse {}

#[async_trait]
impl BootSources for BootProvider {
    async fn look(&self, desired: &DesiredBoot, deadline: Instant) -> Result<ProviderReading, ProviderError> {
        let doing = format!("check progress of \"{desired}\"");
        let role: BootRole = self.query(&doing, &format!("/boot/node/{}", desired.node), deadline).await?;
        let holds = matches!(&role, BootRole::Boots(BootAssignment { instance, epoch, name, .. })
            if (instance, epoch, name) == (&desired.instance, &desired.epoch, &desired.image));
        Ok(ProviderReading::new(holds, role.to_string()))
    }

    /// Always refuses, because there is nothing to send: only a committed placement changes what a node boots.
    async fn act(
        &self,
        desired: &DesiredBoot,
        _: LogIndex,
        _: &dyn Permit,
        _: Instant,
    ) -> Result<(), ProviderError> {
        let reason =
            "the boot service follows the cluster state, which gives the node a different role".to_owned();
        Err(ProviderError::Refused { doing: desired.to_string(), reason: Refusal::DeviceRefused(reason) })
    }

    async fn check(&self, boot: &Boot, deadline: Instant) -> Result<Finding, ProviderError> {
        if !self.images.contains(&boot.image) {
            return Ok(Finding::Absent(format!("it has no image {}", boot.image)));
        }
        let BootHealthResponse {} =
            self.query(&format!("check {}", Check::Boot(boot.clone())), "/boot", deadline).await?;
        Ok(Finding::Fine)
    }
}

impl BootProvider {
    /// Queries the members in turn. Only a leader with a quorum responds successfully.
    async fn query<T: for<'a> Deserialize<'a>>(
        &self,
        doing: &str,
        path: &str,
        deadline: Instant,
    ) -> Result<T, ProviderError> {
        let mut errors = vec![];
        for member in &self.members {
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
