//! Volumes that every node can reach. Members do not talk to this storage: each spare's holder process checks the spare's path to it.

use crate::{DesiredState, ProviderError};
use vocabulary::{Check, Finding};

/// Checks a shared volume. A failover has no step for such a volume, so the check never reports it as unprovable. Instead, the coverage
/// report says that the failover needs a confirmed power-off.
pub(crate) fn check(check: &Check) -> Finding {
    match check {
        Check::Volume(_) => Finding::Fine,
        Check::Snapshot(_) | Check::Backup(_) | Check::Port(_) | Check::Boot(_) | Check::Free(_) => {
            Finding::Absent("a shared provider only lists volumes".to_owned())
        }
    }
}

pub(crate) fn unsupported(desired: &DesiredState) -> ProviderError {
    ProviderError::Configuration(format!("a shared provider cannot {desired}"))
}
