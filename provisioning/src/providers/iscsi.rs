//! A storage host with tgt as a provider of volumes: the client of the `ha-storage` that runs on it.
//!
//! What this is: a [`StorageClient`] over TLS with the provider's own CA.
//! Why it exists: tgt can only be configured on its own host; `ha-storage` does that and reads the result back (`storage`).
//! What it never does: open ports, boot nodes, or send its bearer token to a server whose certificate the provider's CA did not sign.

use crate::storage::StorageClient;
use crate::{Initiators, ProviderError};
use reqwest::Url;
use std::net::IpAddr;
use tokio::time::Instant;
use vocabulary::{Check, Finding};

/// A client for the `ha-storage` at `url`. `ca` is the PEM certificate of the server's CA; it is absent only for plain HTTP on loopback.
///
/// # Errors
/// [`ProviderError::Configuration`] if the URL, the CA or the bearer token cannot be used.
pub(crate) fn client(url: &str, ca: Option<&str>, token: &[u8]) -> Result<StorageClient, ProviderError> {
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

/// Runs the storage protocol's check. For a volume, also checks that the storage host knows the spares' initiators.
pub(crate) async fn check(
    client: &StorageClient,
    check: &Check,
    configured: &Initiators,
    deadline: Instant,
) -> Result<Finding, ProviderError> {
    let found = client.check(check, configured, deadline).await?;
    let is_usable_volume =
        matches!((check, &found), (Check::Volume(_), Finding::Fine | Finding::Unprovable(_)));
    if !is_usable_volume || configured.spares.is_empty() {
        return Ok(found);
    }
    let known = client.initiators(deadline).await?;
    Ok(known.and_then(|known| configured.unknown_spare(&known)).unwrap_or(found))
}
