//! Name resolution for HTTPS clients.

use reqwest::dns::{Addrs, Name, Resolve, Resolving};

/// Replaces reqwest's default `dns_resolver`, which uses tokio's blocking pool.
pub struct Resolver;

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let addresses = transport::resolver::resolve(name.as_str(), 0).await?;
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}
