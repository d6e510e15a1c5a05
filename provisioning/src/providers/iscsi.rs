//! A storage host with tgt as a provider of volumes: the client of the `ha-storage` that runs on it.
//!
//! What this is: a [`StorageClient`] over TLS with the provider's own CA.
//! Why it exists: tgt can only be configured on its own host; `ha-storage` does that and reads the result back (`storage`).
//! What it never does: open ports, boot nodes, or send its bearer token to a server whose certificate the provider's CA did not sign.

use crate::backend::{VolumePurpose, Volumes};
use crate::kind::{self, Kind, ProviderConfig};
use crate::storage::StorageClient;
use crate::storage::protocol::VolumeState;
use crate::{Backend, DesiredVolume, Findings, Initiators, ProviderError, ProviderReading};
use async_trait::async_trait;
use parking_lot::Mutex;
use reqwest::Url;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use vocabulary::{Check, Finding, LogIndex, Permit, ProviderKind, StorageLogin, Volume, VolumeId};

pub(super) const KIND: Kind = Kind { name: "iscsi", capabilities: &[], addresses, build };

fn addresses(kind: &ProviderKind) -> Vec<String> {
    let ProviderKind::Iscsi { url, .. } = kind else { return vec![] };
    vec![url.clone()]
}

fn build(config: &ProviderConfig) -> Result<Backend, ProviderError> {
    let ProviderKind::Iscsi { url, ca, token } = config.kind else { return Err(kind::unknown(config.kind)) };
    let client = client(url, ca.as_deref(), &config.secret(Some(token))?)?;
    let iscsi = Iscsi { client, initiators: Mutex::default() };
    Ok(Backend { volumes: Some(Arc::new(iscsi)), ..Backend::default() })
}

#[derive(Debug)]
struct Iscsi {
    client: StorageClient,
    /// The initiators that the storage host last listed, and when.
    initiators: Mutex<Option<(Instant, BTreeSet<String>)>>,
}

/// For this long, a list that has all spares is not fetched again. Lower: each volume's check fetches all of a host's initiators.
const INITIATORS_AGE_MAX: Duration = Duration::from_secs(5);

/// A client for the `ha-storage` at `url`. `ca` is the PEM certificate of the server's CA; it is absent only for plain HTTP on loopback.
///
/// # Errors
/// [`ProviderError::Configuration`] if the URL, the CA or the bearer token cannot be used.
fn client(url: &str, ca: Option<&str>, token: &[u8]) -> Result<StorageClient, ProviderError> {
    let unusable = |reason: String| ProviderError::Configuration(format!("storage host at {url}: {reason}"));
    let base = Url::parse(url).map_err(|error| unusable(error.to_string()))?;
    let host = base.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let is_loopback = host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    match (base.scheme(), ca) {
        ("https", Some(_)) => {}
        ("http", None) if is_loopback => {}
        _ => return Err(unusable("use https://host:port and set `ca`".to_owned())),
    }
    let roots = transport::http::roots(ca).map_err(|error| unusable(vocabulary::causes(error.as_ref())))?;
    let http = crate::http::client(roots).map_err(unusable)?;
    StorageClient::new(http, base, token).map_err(unusable)
}

#[async_trait]
impl Volumes for Iscsi {
    async fn look(
        &self,
        desired: &DesiredVolume,
        deadline: Instant,
    ) -> Result<ProviderReading, ProviderError> {
        self.client.look(desired, deadline).await
    }

    async fn act(
        &self,
        desired: &DesiredVolume,
        token: LogIndex,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        self.client.act(desired, token, permit, deadline).await
    }

    /// For a failover, also checks that the storage host knows the spares' initiators.
    async fn check(
        &self,
        volume: &Volume,
        purpose: VolumePurpose,
        configured: &Initiators,
        deadline: Instant,
    ) -> Result<Finding, ProviderError> {
        let mut found = self.client.check(volume, purpose, configured, deadline).await?;
        if purpose == VolumePurpose::Failover {
            self.check_spares(vec![(&mut found, configured)], deadline).await?;
        }
        Ok(found)
    }

    async fn check_batch(
        &self,
        volumes: &[(&Volume, &Initiators)],
        deadline: Instant,
    ) -> Result<Findings, ProviderError> {
        let names = Vec::from_iter(volumes.iter().map(|(it, _)| it.volume.as_str()));
        let mut states = self.client.read_many::<VolumeState>("volumes", &names, deadline).await?;

        let mut checked = vec![];
        for &(volume, configured) in volumes {
            if let Some(state) = states.remove(volume.volume.as_str()) {
                checked.push((Check::Volume(volume.clone()), state.finding(configured), configured));
            }
        }

        let findings = checked.iter_mut().map(|(_, found, configured)| (found, *configured)).collect();
        self.check_spares(findings, deadline).await?;
        Ok(checked.into_iter().map(|(check, found, _)| (check, found)).collect())
    }

    async fn login(
        &self,
        volume: &VolumeId,
        _holder: &str,
        deadline: Instant,
    ) -> Result<StorageLogin, ProviderError> {
        self.client.login(volume, deadline).await.map(StorageLogin::Iscsi)
    }
}

impl Iscsi {
    /// Replaces the finding of each usable volume with a fault if the storage host does not know one of its spares.
    async fn check_spares(
        &self,
        mut volumes: Vec<(&mut Finding, &Initiators)>,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        volumes.retain(|(found, configured)| {
            matches!(found, Finding::Fine | Finding::Unprovable(_)) && !configured.spares.is_empty()
        });
        if let Some((at, known)) = &*self.initiators.lock()
            && at.elapsed() < INITIATORS_AGE_MAX
        {
            volumes.retain(|(_, configured)| configured.unknown_spare(known).is_some());
        }
        if volumes.is_empty() {
            return Ok(());
        }

        let Some(known) = self.client.initiators(deadline).await? else { return Ok(()) };
        for (found, configured) in volumes {
            if let Some(fault) = configured.unknown_spare(&known) {
                *found = fault;
            }
        }
        *self.initiators.lock() = Some((Instant::now(), known));
        Ok(())
    }
}
