//! A configured provider, made of up to four parts: volumes, ports, boot sources and nodes.
//!
//! A kind of provider implements only the parts that it has. Their methods keep the promises of [`Provider`]'s.

use crate::inventory::CloudInventory;
use crate::kind::{ClusterContext, ProviderConfig, Unseal, find};
use crate::{
    ChangeStage, CheckContext, DesiredBoot, DesiredNode, DesiredPort, DesiredState, DesiredVolume, Findings,
    Provider, ProviderError, ProviderReading, no_inventory, no_login, unsupported,
};
use async_trait::async_trait;
use std::fmt::{Debug, Display};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use vocabulary::{
    BlockedNode, Boot, Check, CloudNode, Finding, Initiators, LogIndex, Permit, ProviderKind, StorageLogin,
    SwitchPort, Vlans, Volume, VolumeId,
};

/// A storage system.
#[async_trait]
pub(crate) trait Volumes: Debug + Send + Sync {
    async fn look(
        &self,
        desired: &DesiredVolume,
        deadline: Instant,
    ) -> Result<ProviderReading, ProviderError>;

    async fn act(
        &self,
        desired: &DesiredVolume,
        token: LogIndex,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError>;

    async fn check(
        &self,
        volume: &Volume,
        purpose: VolumePurpose,
        configured: &Initiators,
        deadline: Instant,
    ) -> Result<Finding, ProviderError>;

    /// Checks the volumes for [`VolumePurpose::Failover`].
    async fn check_batch(
        &self,
        _volumes: &[(&Volume, &Initiators)],
        _deadline: Instant,
    ) -> Result<Findings, ProviderError> {
        Ok(Findings::new())
    }

    async fn login(
        &self,
        volume: &VolumeId,
        _holder: &str,
        _deadline: Instant,
    ) -> Result<StorageLogin, ProviderError> {
        Err(no_login(volume))
    }
}

/// What a volume is checked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VolumePurpose {
    Failover,
    /// A snapshot while nobody writes.
    Snapshot,
    /// A snapshot while the volume is in use.
    Backup,
}

impl VolumePurpose {
    pub(crate) fn check_of(self, volume: &Volume) -> Check {
        match self {
            VolumePurpose::Failover => Check::Volume(volume.clone()),
            VolumePurpose::Snapshot => Check::Snapshot(volume.clone()),
            VolumePurpose::Backup => Check::Backup(volume.clone()),
        }
    }
}

/// A switch, or a cloud's network.
#[async_trait]
pub(crate) trait Ports: Debug + Send + Sync {
    async fn look(&self, desired: &DesiredPort, deadline: Instant) -> Result<ProviderReading, ProviderError>;

    async fn act(
        &self,
        desired: &DesiredPort,
        token: LogIndex,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError>;

    /// A failover may open the port in any of the `networks`.
    async fn check(
        &self,
        port: &SwitchPort,
        networks: &[Vlans],
        deadline: Instant,
    ) -> Result<Finding, ProviderError>;

    /// Only for a kind whose check does not depend on the networks.
    async fn check_batch(
        &self,
        _ports: &[&SwitchPort],
        _deadline: Instant,
    ) -> Result<Findings, ProviderError> {
        Ok(Findings::new())
    }
}

/// What decides what a node boots.
#[async_trait]
pub(crate) trait BootSources: Debug + Send + Sync {
    async fn look(&self, desired: &DesiredBoot, deadline: Instant) -> Result<ProviderReading, ProviderError>;

    async fn act(
        &self,
        desired: &DesiredBoot,
        token: LogIndex,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError>;

    async fn check(&self, boot: &Boot, deadline: Instant) -> Result<Finding, ProviderError>;
}

/// A cloud that owns nodes.
#[async_trait]
pub(crate) trait Nodes: Debug + Send + Sync {
    async fn look(&self, desired: &DesiredNode, deadline: Instant) -> Result<ProviderReading, ProviderError>;

    async fn act(
        &self,
        desired: &DesiredNode,
        token: LogIndex,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError>;

    async fn check(&self, node: &CloudNode, deadline: Instant) -> Result<Finding, ProviderError>;

    async fn inventory(&self, deadline: Instant) -> Result<CloudInventory, ProviderError>;
}

/// Cheap to clone; clones share their connections, so build one per configured provider and keep it.
#[derive(Clone, Debug)]
pub struct Backend {
    pub(crate) volumes: Option<Arc<dyn Volumes>>,
    pub(crate) ports: Option<Arc<dyn Ports>>,
    pub(crate) boot: Option<Arc<dyn BootSources>>,
    pub(crate) nodes: Option<Arc<dyn Nodes>>,
    /// See [`Provider::pause`].
    pub(crate) pause: fn(Duration) -> Duration,
}

impl Backend {
    /// Builds the back end of a configured provider.
    ///
    /// # Errors
    /// [`ProviderError`] if the kind is unknown, or a setting or secret cannot be used.
    pub fn new(
        kind: &ProviderKind,
        unseal: Unseal<'_>,
        context: ClusterContext<'_>,
    ) -> Result<Self, ProviderError> {
        (find(kind)?.build)(&ProviderConfig { kind, context, unseal })
    }

    /// Finds the entry absent only by a reading of the blocklist. Any error is inconclusive.
    async fn check_blocked(&self, node: &BlockedNode, deadline: Instant) -> Result<Finding, ProviderError> {
        let desired = DesiredVolume::Blocked { holder: node.known_as.clone() };
        let seen = part(self.volumes.as_deref(), &desired)?.look(&desired, deadline).await?;
        Ok(if seen.stage == ChangeStage::Reached { Finding::Fine } else { Finding::Absent(seen.reading) })
    }
}

impl Default for Backend {
    fn default() -> Backend {
        Backend { volumes: None, ports: None, boot: None, nodes: None, pause: crate::carry_out::pause }
    }
}

fn part<T: ?Sized>(part: Option<&T>, needed_to: impl Display) -> Result<&T, ProviderError> {
    part.ok_or_else(|| unsupported(needed_to))
}

impl Provider for Backend {
    async fn look(
        &self,
        desired: &DesiredState,
        deadline: Instant,
    ) -> Result<ProviderReading, ProviderError> {
        match desired {
            DesiredState::Volume(it) => part(self.volumes.as_deref(), it)?.look(it, deadline).await,
            DesiredState::Port(it) => part(self.ports.as_deref(), it)?.look(it, deadline).await,
            DesiredState::Boot(it) => part(self.boot.as_deref(), it)?.look(it, deadline).await,
            DesiredState::Node(it) => part(self.nodes.as_deref(), it)?.look(it, deadline).await,
        }
    }

    async fn act(
        &self,
        desired: &DesiredState,
        token: LogIndex,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        match desired {
            DesiredState::Volume(it) => {
                part(self.volumes.as_deref(), it)?.act(it, token, permit, deadline).await
            }
            DesiredState::Port(it) => part(self.ports.as_deref(), it)?.act(it, token, permit, deadline).await,
            DesiredState::Boot(it) => part(self.boot.as_deref(), it)?.act(it, token, permit, deadline).await,
            DesiredState::Node(it) => part(self.nodes.as_deref(), it)?.act(it, token, permit, deadline).await,
        }
    }

    async fn check(&self, check: &Check, deadline: Instant) -> Result<Finding, ProviderError> {
        self.check_against(check, &CheckContext::default(), deadline).await
    }

    async fn check_against(
        &self,
        check: &Check,
        context: &CheckContext,
        deadline: Instant,
    ) -> Result<Finding, ProviderError> {
        let CheckContext { initiators, networks } = context;
        let volume = |it, purpose| Some(self.volumes.as_ref()?.check(it, purpose, initiators, deadline));
        let (found, objects) = match check {
            Check::Volume(it) => (volume(it, VolumePurpose::Failover), "volumes"),
            Check::Snapshot(it) => (volume(it, VolumePurpose::Snapshot), "volumes"),
            Check::Backup(it) => (volume(it, VolumePurpose::Backup), "volumes"),
            Check::Port(it) => (self.ports.as_ref().map(|part| part.check(it, networks, deadline)), "ports"),
            Check::Boot(it) => (self.boot.as_ref().map(|part| part.check(it, deadline)), "images"),
            Check::Free(it) => (self.nodes.as_ref().map(|part| part.check(it, deadline)), "nodes"),
            Check::Blocked(it) => return self.check_blocked(it, deadline).await,
        };
        match found {
            Some(found) => found.await,
            None => Ok(Finding::Absent(format!("this kind of provider has no {objects}; use another"))),
        }
    }

    async fn check_batch(
        &self,
        checks: &[(Check, Initiators)],
        deadline: Instant,
    ) -> Result<Findings, ProviderError> {
        let (mut volumes, mut ports) = (vec![], vec![]);
        for (check, configured) in checks {
            match check {
                Check::Volume(volume) => volumes.push((volume, configured)),
                Check::Port(port) => ports.push(port),
                Check::Boot(_)
                | Check::Snapshot(_)
                | Check::Backup(_)
                | Check::Free(_)
                | Check::Blocked(_) => {}
            }
        }

        let mut findings = Findings::new();
        if let Some(part) = &self.volumes
            && !volumes.is_empty()
        {
            findings.append(&mut part.check_batch(&volumes, deadline).await?);
        }
        if let Some(part) = &self.ports
            && !ports.is_empty()
        {
            findings.append(&mut part.check_batch(&ports, deadline).await?);
        }
        Ok(findings)
    }

    async fn login(
        &self,
        volume: &VolumeId,
        holder: &str,
        deadline: Instant,
    ) -> Result<StorageLogin, ProviderError> {
        self.volumes.as_ref().ok_or_else(|| no_login(volume))?.login(volume, holder, deadline).await
    }

    async fn inventory(&self, deadline: Instant) -> Result<CloudInventory, ProviderError> {
        self.nodes.as_ref().ok_or_else(no_inventory)?.inventory(deadline).await
    }

    fn pause(&self, waited: Duration) -> Duration {
        (self.pause)(waited)
    }
}
