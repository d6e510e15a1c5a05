//! Volumes that every node can reach. Members do not talk to this storage: each spare's holder checks its own path to it.

use crate::{ProviderError, Wish};
use vocabulary::{Check, Finding};

/// A failover has no step for such a volume, so nothing is unprovable here; the coverage says that it needs power seen off.
pub(crate) fn check(check: &Check) -> Finding {
    match check {
        Check::Volume(_) => Finding::Fine,
        Check::Snapshot(_) | Check::Backup(_) | Check::Port(_) | Check::Boot(_) | Check::Free(_) => {
            Finding::Absent("a shared provider only lists volumes".to_owned())
        }
    }
}

pub(crate) fn unable(wish: &Wish) -> ProviderError {
    ProviderError::Configuration(format!("a shared provider cannot {wish}"))
}
