//! A cache with one client for each cloud in the inventory.
//!
//! A client holds a token and connections, so frequent callers reuse it. It is replaced when the provider's configuration changes.

use crate::security::seal::{Seal, Secret};
use openstack::{Cloud, Settings};
use parking_lot::Mutex;
use policies::{Provider, ProviderId, ProviderKind, Refusal};
use std::collections::BTreeMap;

/// Clients by provider name, each with the configuration that it was built from.
#[derive(Debug)]
pub struct Clouds {
    seal: Seal,
    clients: Mutex<BTreeMap<ProviderId, (ProviderKind, Cloud)>>,
}

impl Clouds {
    /// Creates an empty cache; clients are built on first use.
    pub fn new(seal: Seal) -> Clouds {
        Clouds { seal, clients: Mutex::default() }
    }

    /// Returns the client for the provider's current configuration.
    ///
    /// # Errors
    /// [`Refusal::NotConfigured`] if the provider is not a cloud, or its configuration is unusable.
    pub fn cloud(&self, provider: &Provider) -> Result<Cloud, Refusal> {
        let ProviderKind::Openstack { cloud: access, secret, .. } = &provider.kind else {
            let reason = format!("provider {} is not of kind `openstack`", provider.name);
            return Err(Refusal::NotConfigured(reason));
        };
        let mut clients = self.clients.lock();
        if let Some((configured, cloud)) = clients.get(&provider.name)
            && *configured == provider.kind
        {
            return Ok(cloud.clone());
        }
        let secret = self.seal.open(Secret::ProviderToken(&provider.name), secret);
        let secret = secret.map_err(|error| Refusal::NotConfigured(policies::causes(&error)))?;
        let cloud = Settings::new(access, &secret).and_then(Cloud::new)?;
        clients.insert(provider.name.clone(), (provider.kind.clone(), cloud.clone()));
        Ok(cloud)
    }
}
