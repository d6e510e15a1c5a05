//! Provisioning of volumes, networks and boot sources.
//!
//! What this is: the back ends that give a node its volumes, switch ports and boot source and take them away, and
//! [`carry_out`], the one algorithm by which every such change is made.
//! Why it exists: a storage array that responds "accepted" has not changed anything yet. A change counts as done only when the desired state
//! was read back, and as refused only when it certainly did not happen. Otherwise its outcome is unknown.
//! What it never does: decide, retry a change on its own, or undo one.

mod carry_out;
mod check;
mod desired_state;
mod http;
pub mod inventory;
pub mod ipxe;
mod providers;
pub mod storage;

pub use carry_out::carry_out;
pub use check::{check, check_against};
pub use desired_state::DesiredState;
pub use providers::{agent, rack};
pub use vocabulary::Initiators;

use ::openstack::{Cloud, Settings};
use providers::{boot, exec, iscsi, openstack, ovsdb, shared};
use std::future::Future;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;
use vocabulary::{
    Check, Finding, LogIndex, Millis, Outcome, Permit, ProviderKind, Refusal, UnknownReason, VolumeId,
    VolumeLogin,
};

/// The information that back ends need about our cluster.
#[derive(Clone, Copy, Debug)]
pub struct ClusterContext<'a> {
    /// The id of our cluster, in whose name a cloud's nodes are claimed.
    pub cluster: &'a str,
    /// Where the programs of `exec` providers are.
    pub programs: &'a Path,
}

impl ClusterContext<'_> {
    /// A context without a cluster or programs.
    pub fn placeholder() -> ClusterContext<'static> {
        ClusterContext { cluster: "nobody", programs: Path::new("/nowhere") }
    }
}

/// A configured back end. This is a closed enum, so that adding a kind makes the compiler show every place that has to handle it.
/// Cheap to clone; clones share their connections, so build one per configured provider and keep it.
#[derive(Clone, Debug)]
pub enum Backend {
    /// The emulated rack.
    Rack(rack::Rack),
    /// A switch with an OVSDB database.
    Ovsdb(ovsdb::Ovsdb),
    /// A switch behind a fence agent.
    Agent(agent::AgentPorts),
    /// The members' own boot service.
    Boot(boot::BootProvider),
    /// A site's own program.
    Exec(exec::Exec),
    /// A storage host with tgt.
    Iscsi(storage::StorageClient),
    /// Volumes that every node can reach.
    Shared,
    Openstack(openstack::Openstack),
}

/// A system that manages volumes, networks or boot sources.
pub trait Provider: Send + Sync {
    /// Reads whether the desired state holds. Changes nothing.
    ///
    /// # Errors
    /// [`ProviderError`] if it could not be read by the deadline.
    fn look(
        &self,
        desired: &DesiredState,
        deadline: Instant,
    ) -> impl Future<Output = Result<ProviderReading, ProviderError>> + Send;

    /// Checks, as far as possible, that an object that a failover will need exists and works. Changes nothing. It is separate from `look`
    /// because there is no desired state yet: no node, epoch or fencing token. The provider must not guess: a port that is shut down has no
    /// link and may be fine.
    ///
    /// # Errors
    /// [`ProviderError`] if there was no conclusive response.
    fn check(
        &self,
        check: &Check,
        deadline: Instant,
    ) -> impl Future<Output = Result<Finding, ProviderError>> + Send;

    /// Like [`Provider::check`]. If the storage identifies nodes by initiator name, also compares its names with the configured ones.
    ///
    /// # Errors
    /// As [`Provider::check`].
    fn check_against(
        &self,
        check: &Check,
        _configured: &Initiators,
        deadline: Instant,
    ) -> impl Future<Output = Result<Finding, ProviderError>> + Send {
        self.check(check, deadline)
    }

    /// Lists the nodes and their resources. Changes nothing. Only clouds support it.
    ///
    /// # Errors
    /// [`ProviderError`] if there is no list, or it could not be read by the deadline.
    fn inventory(
        &self,
        _deadline: Instant,
    ) -> impl Future<Output = Result<inventory::CloudInventory, ProviderError>> + Send {
        async { Err(no_inventory()) }
    }

    /// Returns the login with which a node reaches the copy of its local disk. Changes nothing.
    ///
    /// # Errors
    /// [`ProviderError`] if the storage does not provide it.
    fn login(
        &self,
        volume: &VolumeId,
        _holder: &str,
        _deadline: Instant,
    ) -> impl Future<Output = Result<VolumeLogin, ProviderError>> + Send {
        async move { Err(no_login(volume)) }
    }

    /// The pause before the state is read again, given the time waited so far.
    fn pause(&self, waited: Duration) -> Duration {
        carry_out::pause(waited)
    }

    /// Requests the desired state once. `Ok` is only an acknowledgement and proves nothing.
    /// The permit (the leader's lease) is checked right before the request is passed to the connection (R5). The fencing token is sent with
    /// the request (R8).
    ///
    /// # Errors
    /// [`ProviderError::Refused`] or [`ProviderError::Unreachable`] if the change certainly did not happen; any other error if that is
    /// unknown.
    fn act(
        &self,
        desired: &DesiredState,
        token: LogIndex,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> impl Future<Output = Result<(), ProviderError>> + Send;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProviderReading {
    pub stage: ChangeStage,
    /// The provider's human-readable description of the state.
    pub reading: String,
    /// The newest fencing token that the device has seen for the object, if it reports one.
    pub newest: Option<LogIndex>,
}

/// An object's progress towards the desired state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeStage {
    Reached,
    /// The provider reports the node as isolated, but would report the same if the node still had access.
    Unprovable,
    /// Not reached yet, or not requested.
    NotYet,
    /// Not reached, and no change is in progress. Repeating the request is harmless, however late the first one arrives.
    Idle,
    /// The last request failed and will not progress by itself.
    Failed,
}

impl ProviderReading {
    /// A reading whose stage is `Reached` if `holds` is true, and `NotYet` otherwise.
    pub fn new(holds: bool, reading: String) -> ProviderReading {
        ProviderReading {
            stage: if holds { ChangeStage::Reached } else { ChangeStage::NotYet },
            reading,
            newest: None,
        }
    }

    pub(crate) fn with_token(self, newest: LogIndex) -> ProviderReading {
        ProviderReading { newest: Some(newest), ..self }
    }

    /// A reading that reports isolation but does not prove it, for `reason`. The change is still requested after such a reading.
    pub fn unprovable(reading: impl std::fmt::Display, reason: impl std::fmt::Display) -> ProviderReading {
        ProviderReading {
            stage: ChangeStage::Unprovable,
            reading: format!("{reading}; {reason}"),
            newest: None,
        }
    }

    pub fn idle(reading: String) -> ProviderReading {
        ProviderReading { stage: ChangeStage::Idle, reading, newest: None }
    }

    pub fn failed(reading: String) -> ProviderReading {
        ProviderReading { stage: ChangeStage::Failed, reading, newest: None }
    }
}

pub type Cause = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub enum ProviderError {
    /// No connection: nothing was sent.
    #[error("{doing}: cannot connect")]
    Unreachable { doing: String, source: Cause },
    /// The request may have been received, but no answer came.
    #[error("{doing}: no answer")]
    NoAnswer {
        doing: String,
        /// How the wait ended; absent if it was the deadline.
        source: Option<Cause>,
    },
    /// The response was inconclusive.
    #[error("{doing}: unexpected response: {reason}")]
    Garbled { doing: String, reason: String },
    /// The request was certainly not carried out.
    #[error("{doing}: {reason}")]
    Refused { doing: String, reason: Refusal },
    #[error("provider configuration: {0}")]
    Configuration(String),
}

impl ProviderError {
    /// The refusal to report if this error ended a read-only exchange.
    fn into_refusal(self) -> Refusal {
        match self {
            ProviderError::Refused { reason: why, .. } => why,
            ProviderError::Unreachable { .. }
            | ProviderError::NoAnswer { .. }
            | ProviderError::Garbled { .. } => Refusal::Unreachable(vocabulary::causes(&self)),
            ProviderError::Configuration(reason) => Refusal::NotConfigured(reason),
        }
    }
}

impl Backend {
    /// Builds the back end for a configured provider. `secret` is the decrypted secret of its configuration.
    ///
    /// # Errors
    /// [`ProviderError::Configuration`] if the address or the secret cannot be used.
    pub fn from_config(
        kind: &ProviderKind,
        secret: &[u8],
        context: ClusterContext<'_>,
    ) -> Result<Self, ProviderError> {
        match kind {
            ProviderKind::Agent(_) => Err(ProviderError::Configuration(
                "a fence agent has several secrets; use `Ports::new`".to_owned(),
            )),
            ProviderKind::Shared { .. } => Ok(Backend::Shared),
            ProviderKind::Rack { url, token: _ } => Ok(Backend::Rack(rack::Rack::new(url, secret)?)),
            ProviderKind::Ovsdb { url, park_vlan, tls } => {
                let settings = ovsdb::Settings {
                    url,
                    park_vlan: *park_vlan,
                    ca: tls.as_ref().map(|tls| tls.ca.as_str()),
                    certificate: tls.as_ref().map(|tls| tls.certificate.as_str()),
                    key: secret,
                };
                Ok(Backend::Ovsdb(ovsdb::Ovsdb::new(&settings)?))
            }
            ProviderKind::Boot { urls, images } => {
                Ok(Backend::Boot(boot::BootProvider::new(urls, images.keys().cloned().collect())?))
            }
            ProviderKind::Exec { program, settings, secret: _ } => {
                Ok(Backend::Exec(exec::Exec::new(program, settings, secret, context.programs)?))
            }
            ProviderKind::Iscsi { url, ca, token: _ } => {
                Ok(Backend::Iscsi(iscsi::client(url, ca.as_deref(), secret)?))
            }
            ProviderKind::Openstack { cloud, secret: _, deployments, trust } => {
                let cloud = Settings::new(cloud, secret).and_then(Cloud::new)?;
                Ok(Backend::Openstack(openstack::Openstack::new(
                    cloud,
                    deployments.clone(),
                    trust.clone(),
                    context.cluster,
                )))
            }
        }
    }
}

fn no_login(volume: &VolumeId) -> ProviderError {
    storage_only(format_args!("give the address of {volume}"))
}

impl Provider for Backend {
    async fn look(
        &self,
        desired: &DesiredState,
        deadline: Instant,
    ) -> Result<ProviderReading, ProviderError> {
        match self {
            Backend::Shared => Err(shared::unsupported(desired)),
            Backend::Rack(rack) => rack.look(desired, deadline).await,
            Backend::Agent(ports) => ports.look(desired, deadline).await,
            Backend::Ovsdb(ovsdb) => ovsdb.look(desired, deadline).await,
            Backend::Boot(boot) => boot.look(desired, deadline).await,
            Backend::Exec(exec) => exec.look(desired, deadline).await,
            Backend::Iscsi(client) => client.look(desired, deadline).await,
            Backend::Openstack(cloud) => cloud.look(desired, deadline).await,
        }
    }

    async fn check(&self, check: &Check, deadline: Instant) -> Result<Finding, ProviderError> {
        self.check_against(check, &Initiators::default(), deadline).await
    }

    async fn check_against(
        &self,
        check: &Check,
        configured: &Initiators,
        deadline: Instant,
    ) -> Result<Finding, ProviderError> {
        match self {
            Backend::Shared => Ok(shared::check(check)),
            Backend::Rack(rack) => rack.check(check, configured, deadline).await,
            Backend::Agent(ports) => ports.check(check, deadline).await,
            Backend::Ovsdb(ovsdb) => ovsdb.check(check, deadline).await,
            Backend::Boot(boot) => boot.check(check, deadline).await,
            Backend::Exec(exec) => exec.check(check, configured, deadline).await,
            Backend::Iscsi(client) => iscsi::check(client, check, configured, deadline).await,
            Backend::Openstack(cloud) => cloud.check(check, configured, deadline).await,
        }
    }

    async fn login(
        &self,
        volume: &VolumeId,
        holder: &str,
        deadline: Instant,
    ) -> Result<VolumeLogin, ProviderError> {
        match self {
            Backend::Iscsi(client) => client.login(volume, deadline).await,
            Backend::Openstack(cloud) => cloud.login(volume.as_str(), holder, deadline).await,
            Backend::Rack(_)
            | Backend::Ovsdb(_)
            | Backend::Boot(_)
            | Backend::Exec(_)
            | Backend::Shared
            | Backend::Agent(_) => Err(no_login(volume)),
        }
    }

    async fn inventory(&self, deadline: Instant) -> Result<inventory::CloudInventory, ProviderError> {
        match self {
            Backend::Openstack(cloud) => cloud.inventory(deadline).await,
            Backend::Rack(_)
            | Backend::Ovsdb(_)
            | Backend::Boot(_)
            | Backend::Exec(_)
            | Backend::Shared
            | Backend::Agent(_)
            | Backend::Iscsi(_) => Err(no_inventory()),
        }
    }

    fn pause(&self, waited: Duration) -> Duration {
        match self {
            Backend::Openstack(_) => ::openstack::pause(waited),
            Backend::Agent(ports) => ports.pause(waited),
            Backend::Rack(_)
            | Backend::Ovsdb(_)
            | Backend::Boot(_)
            | Backend::Exec(_)
            | Backend::Shared
            | Backend::Iscsi(_) => carry_out::pause(waited),
        }
    }

    async fn act(
        &self,
        desired: &DesiredState,
        token: LogIndex,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        match self {
            Backend::Shared => Err(shared::unsupported(desired)),
            Backend::Rack(rack) => rack.act(desired, token, permit, deadline).await,
            Backend::Agent(ports) => ports.act(desired, token, permit, deadline).await,
            Backend::Ovsdb(ovsdb) => ovsdb.act(desired, token, permit, deadline).await,
            Backend::Boot(boot) => boot.act(desired),
            Backend::Exec(exec) => exec.act(desired, token, permit, deadline).await,
            Backend::Iscsi(client) => client.act(desired, token, permit, deadline).await,
            Backend::Openstack(cloud) => cloud.act(desired, token, permit, deadline).await,
        }
    }
}

/// The error for providers that are not clouds.
fn no_inventory() -> ProviderError {
    ProviderError::Configuration("it has no inventory of nodes; use an `openstack` provider".to_owned())
}

/// The error for a state that only clouds support.
fn clouds_only(desired: &DesiredState) -> ProviderError {
    ProviderError::Configuration(format!("only a cloud can {desired}"))
}

fn storage_only(desired: impl std::fmt::Display) -> ProviderError {
    ProviderError::Configuration(format!("only a provider of kind `iscsi` or `openstack` can {desired}"))
}

fn stderr_excerpt(stderr: &str) -> String {
    const CHARS_MAX: usize = 1000;
    stderr.chars().take(CHARS_MAX).collect()
}

fn waited(start: Instant) -> Millis {
    Millis(u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX))
}

/// The outcome when it is unknown whether the change happened.
fn no_answer(start: Instant) -> Outcome {
    Outcome::Unknown(UnknownReason::NoAnswer { waited: waited(start) })
}
