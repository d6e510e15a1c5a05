//! The kinds `shared` and `drbd`, whose volumes the nodes reach by themselves. Members do not talk to this storage: each spare's holder
//! process checks it.

use crate::backend::{VolumePurpose, Volumes};
use crate::kind::Kind;
use crate::{Backend, DesiredVolume, ProviderError, ProviderReading, unsupported};
use async_trait::async_trait;
use std::sync::Arc;
use tokio::time::Instant;
use vocabulary::{Finding, Initiators, LogIndex, Permit, Volume};

pub(super) const KIND: Kind = Kind {
    name: "shared",
    capabilities: &[],
    addresses: |_| vec![],
    build: |_| Ok(Backend { volumes: Some(Arc::new(Shared)), ..Backend::default() }),
};

pub(super) const DRBD: Kind = Kind { name: "drbd", ..KIND };

#[derive(Debug)]
struct Shared;

#[async_trait]
impl Volumes for Shared {
    async fn look(&self, desired: &DesiredVolume, _: Instant) -> Result<ProviderReading, ProviderError> {
        Err(unsupported(desired))
    }

    async fn act(
        &self,
        desired: &DesiredVolume,
        _: LogIndex,
        _: &dyn Permit,
        _: Instant,
    ) -> Result<(), ProviderError> {
        Err(unsupported(desired))
    }

    /// Never reports a volume as unprovable, because no member revokes it. The coverage says whether its failover needs a power-off.
    async fn check(
        &self,
        _: &Volume,
        purpose: VolumePurpose,
        _: &Initiators,
        _: Instant,
    ) -> Result<Finding, ProviderError> {
        Ok(match purpose {
            VolumePurpose::Failover => Finding::Fine,
            VolumePurpose::Snapshot | VolumePurpose::Backup => {
                Finding::Absent("its provider only lists volumes".to_owned())
            }
        })
    }
}
