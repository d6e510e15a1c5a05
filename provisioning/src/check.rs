//! Asks a provider beforehand whether what a failover will need is there.
//!
//! What this is: one question, and an honest answer: fine, certainly not, or that nobody can tell.
//! Why it exists: what is missing is to be found while there is time to repair it.
//! What it never does: it changes nothing, tries nothing twice, and takes silence for no answer of either kind.

use crate::{Initiators, Provider};
use tokio::time::Instant;
use vocabulary::{Check, Finding, causes};

/// Asks once. Whatever went wrong on the way to an answer is [`Finding::CannotTell`].
pub async fn check(provider: &impl Provider, check: &Check, deadline: Instant) -> Finding {
    check_against(provider, check, &Initiators::default(), deadline).await
}

/// The same, comparing a volume's initiators with those described.
pub async fn check_against(
    provider: &impl Provider,
    check: &Check,
    described: &Initiators,
    deadline: Instant,
) -> Finding {
    let found = provider.check_against(check, described, deadline).await;
    found.unwrap_or_else(|error| Finding::CannotTell(causes(&error)))
}
