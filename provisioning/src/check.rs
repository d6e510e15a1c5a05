//! Checks in advance that a provider has what a failover will need.
//!
//! What this is: a single query whose result is "works", "certainly does not work" or "unknown".
//! Why it exists: to find missing objects while there is still time to repair them.
//! What it never does: change anything, retry, or treat a missing response as a yes or a no.

use crate::{Initiators, Provider, ProviderError};
use std::collections::BTreeMap;
use tokio::time::Instant;
use vocabulary::{Check, Finding, Vlans, causes};

/// What the inventory expects of the object that is checked.
#[derive(Clone, Debug, Default)]
pub struct CheckContext {
    /// For a volume: the nodes that use it, or may after a failover.
    pub initiators: Initiators,
    /// For a spare's port: the networks that a failover may open it in.
    pub networks: Vec<Vlans>,
}

impl From<Initiators> for CheckContext {
    fn from(initiators: Initiators) -> CheckContext {
        CheckContext { initiators, networks: vec![] }
    }
}

/// Queries the provider once. Any error becomes [`Finding::Inconclusive`].
pub async fn check(provider: &impl Provider, check: &Check, deadline: Instant) -> Finding {
    check_against(provider, check, &CheckContext::default(), deadline).await
}

/// Like [`check`], and also compares the object with what the inventory expects of it.
pub async fn check_against(
    provider: &impl Provider,
    check: &Check,
    context: &CheckContext,
    deadline: Instant,
) -> Finding {
    let found = provider.check_against(check, context, deadline).await;
    found.unwrap_or_else(|error| Finding::Inconclusive(causes(&error)))
}

/// The findings of a batch, without the checks that the provider has left out.
pub type Findings = BTreeMap<Check, Finding>;

/// Queries the provider once for many objects. Returns a result for each check, in their order; `None` means that it must be asked again.
pub async fn check_batch(
    provider: &impl Provider,
    checks: &[(Check, Initiators)],
    deadline: Instant,
) -> Vec<Option<Finding>> {
    match provider.check_batch(checks, deadline).await {
        Ok(mut findings) => checks.iter().map(|(check, _)| findings.remove(check)).collect(),
        Err(error @ ProviderError::Unreachable { .. }) => {
            vec![Some(Finding::Inconclusive(causes(&error))); checks.len()]
        }
        // The batch itself may be the cause, as with an `ha-storage` that lacks the route. Single checks will report any other.
        Err(error) => {
            tracing::debug!(error = causes(&error), "a batch of checks failed; checking one by one");
            vec![None; checks.len()]
        }
    }
}
