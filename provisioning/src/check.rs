//! Checks in advance that a provider has what a failover will need.
//!
//! What this is: a single query whose result is "works", "certainly does not work" or "unknown".
//! Why it exists: to find missing objects while there is still time to repair them.
//! What it never does: change anything, retry, or treat a missing response as a yes or a no.

use crate::{Initiators, Provider};
use tokio::time::Instant;
use vocabulary::{Check, Finding, SwitchPort, Vlans, causes};

/// Queries the provider once. Any error becomes [`Finding::Inconclusive`].
pub async fn check(provider: &impl Provider, check: &Check, deadline: Instant) -> Finding {
    check_against(provider, check, &Initiators::default(), deadline).await
}

/// Like [`check`], and also compares a volume's initiators with the configured ones.
pub async fn check_against(
    provider: &impl Provider,
    check: &Check,
    configured: &Initiators,
    deadline: Instant,
) -> Finding {
    let found = provider.check_against(check, configured, deadline).await;
    found.unwrap_or_else(|error| Finding::Inconclusive(causes(&error)))
}

/// Like [`check`], for a port that a failover may open in any of these networks.
pub async fn check_port(
    provider: &impl Provider,
    port: &SwitchPort,
    networks: &[Vlans],
    deadline: Instant,
) -> Finding {
    let found = provider.check_port(port, networks, deadline).await;
    found.unwrap_or_else(|error| Finding::Inconclusive(causes(&error)))
}
