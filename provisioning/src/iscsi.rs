//! A storage host with tgt as a provider of volumes: the client of the `ha-storage` that runs on it.
//!
//! What this is: the rack's HTTP protocol for volumes and snapshots (`rack`), over TLS with the provider's own CA.
//! Why it exists: tgt can only be configured on its own host; `ha-storage` does that and reads the result back (`storage`).
//! What it never does: open ports, boot nodes, or send its token to a server that its CA did not sign.

use crate::rack::{self, Rack};
use crate::{DesiredState, Initiators, ProviderError, ProviderReading};
use reqwest::Url;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::net::IpAddr;
use tokio::time::Instant;
use vocabulary::{Check, Finding, LogIndex, Permit, VolumeId, VolumeLogin};

#[derive(Clone, Debug)]
pub struct Iscsi(Rack);

impl Iscsi {
    /// A client for the `ha-storage` at `url`. `ca` is the authority that signed its certificate, PEM; absent only for plain
    /// HTTP on loopback.
    ///
    /// # Errors
    /// [`ProviderError::Configuration`] if one of them cannot be used.
    pub fn new(url: &str, ca: Option<&str>, token: &[u8]) -> Result<Self, ProviderError> {
        let unusable =
            |reason: String| ProviderError::Configuration(format!("storage host at {url}: {reason}"));
        let base = Url::parse(url).map_err(|error| unusable(error.to_string()))?;
        let host = base.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let is_loopback = host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        let roots = match (base.scheme(), ca) {
            ("https", Some(ca)) => roots(ca).map_err(|error| unusable(vocabulary::causes(error.as_ref())))?,
            ("http", None) if is_loopback => RootCertStore::empty(),
            _ => return Err(unusable("use https://host:port and set `ca`".to_owned())),
        };
        let http = rack::client(roots).map_err(unusable)?;
        Rack::over(http, base, token).map(Iscsi).map_err(unusable)
    }

    pub(crate) async fn login(
        &self,
        volume: &VolumeId,
        deadline: Instant,
    ) -> Result<VolumeLogin, ProviderError> {
        Ok(VolumeLogin { address: self.0.address(volume, deadline).await?, chap: None })
    }

    pub(crate) async fn look(
        &self,
        desired: &DesiredState,
        deadline: Instant,
    ) -> Result<ProviderReading, ProviderError> {
        ensure_volume_state(desired)?;
        self.0.look(desired, deadline).await
    }

    pub(crate) async fn check(
        &self,
        check: &Check,
        configured: &Initiators,
        deadline: Instant,
    ) -> Result<Finding, ProviderError> {
        match check {
            Check::Volume(_) if !configured.spares.is_empty() => {
                let found = self.0.check(check, configured, deadline).await?;
                if !matches!(found, Finding::Fine | Finding::Unprovable(_)) {
                    return Ok(found);
                }
                let known = self.0.initiators(deadline).await?;
                Ok(known.and_then(|known| configured.unknown_spare(&known)).unwrap_or(found))
            }
            Check::Volume(_) | Check::Snapshot(_) | Check::Backup(_) => {
                self.0.check(check, configured, deadline).await
            }
            Check::Port(_) | Check::Boot(_) | Check::Free(_) => {
                Ok(Finding::Inconclusive(format!("a storage host cannot check {check}")))
            }
        }
    }

    pub(crate) async fn act(
        &self,
        desired: &DesiredState,
        token: LogIndex,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        ensure_volume_state(desired)?;
        self.0.act(desired, token, permit, deadline).await
    }
}

fn ensure_volume_state(desired: &DesiredState) -> Result<(), ProviderError> {
    match desired {
        DesiredState::Revoked { .. }
        | DesiredState::Attached { .. }
        | DesiredState::Snapshot { .. }
        | DesiredState::Created { .. }
        | DesiredState::Restored { .. } => Ok(()),
        DesiredState::PortClosed { .. }
        | DesiredState::PortOpen { .. }
        | DesiredState::VifAttached { .. }
        | DesiredState::Claimed { .. }
        | DesiredState::Cleaned { .. }
        | DesiredState::Boots { .. } => {
            Err(ProviderError::Configuration(format!("a storage host cannot {desired}")))
        }
    }
}

fn roots(ca: &str) -> Result<RootCertStore, crate::Cause> {
    let mut roots = RootCertStore::empty();
    for root in CertificateDer::pem_slice_iter(ca.as_bytes()) {
        roots.add(root?)?;
    }
    match roots.is_empty() {
        true => Err("`ca` contains no certificate in PEM format".into()),
        false => Ok(roots),
    }
}
