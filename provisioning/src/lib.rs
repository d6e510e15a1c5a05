//! Provisioning of volumes, networks and boot sources.
//!
//! What this is: the back ends that give a node its volumes, switch ports and boot source and take them away, and
//! [`carry_out`], the one algorithm by which every such change is made.
//! Why it exists: a storage array that responds "accepted" has not changed anything yet. A change counts as done only when the desired state
//! was read back, and as refused only when it certainly did not happen. Otherwise its outcome is unknown.
//! What it never does: decide, retry a change on its own, or undo one.

mod backend;
mod carry_out;
mod check;
mod desired_state;
mod http;
pub mod inventory;
pub mod ipxe;
mod kind;
mod providers;
pub mod storage;

pub use backend::Backend;
pub use carry_out::carry_out;
pub use check::{CheckContext, Findings, check, check_against, check_batch};
pub use desired_state::{DesiredBoot, DesiredNode, DesiredPort, DesiredState, DesiredVolume};
pub use kind::{ClusterContext, addresses, kind_names, validate};
pub use providers::{ceph, rack};
pub use vocabulary::Initiators;

use std::future::Future;
use std::time::Duration;
use tokio::time::Instant;
use vocabulary::{
    Check, Finding, LogIndex, Millis, Outcome, Permit, Refusal, StorageLogin, UnknownReason, VolumeId,
};

/// A whole provider, as the executor uses it: a [`Backend`], or the simulator's.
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
    /// If the switch can try an edit, also tries to open the port in the context's networks.
    ///
    /// # Errors
    /// As [`Provider::check`].
    fn check_against(
        &self,
        check: &Check,
        _context: &CheckContext,
        deadline: Instant,
    ) -> impl Future<Output = Result<Finding, ProviderError>> + Send {
        self.check(check, deadline)
    }

    /// Checks many ports or volumes in one request or connection. Each finding is the one that [`Provider::check_against`] would give. The
    /// provider leaves out whatever it cannot check in this way.
    ///
    /// # Errors
    /// As [`Provider::check`].
    fn check_batch(
        &self,
        _checks: &[(Check, Initiators)],
        _deadline: Instant,
    ) -> impl Future<Output = Result<Findings, ProviderError>> + Send {
        async { Ok(Findings::new()) }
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

    /// Returns the login with which the node `holder` reaches the volume. Changes nothing.
    ///
    /// # Errors
    /// [`ProviderError`] if the storage does not provide it.
    fn login(
        &self,
        volume: &VolumeId,
        _holder: &str,
        _deadline: Instant,
    ) -> impl Future<Output = Result<StorageLogin, ProviderError>> + Send {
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
    pub fn into_refusal(self) -> Refusal {
        match self {
            ProviderError::Refused { reason: why, .. } => why,
            ProviderError::Unreachable { .. }
            | ProviderError::NoAnswer { .. }
            | ProviderError::Garbled { .. } => Refusal::Unreachable(vocabulary::causes(&self)),
            ProviderError::Configuration(reason) => Refusal::NotConfigured(reason),
        }
    }
}

fn no_login(volume: &VolumeId) -> ProviderError {
    unsupported(format_args!("give the address of {volume}"))
}

/// The error for providers that are not clouds.
fn no_inventory() -> ProviderError {
    ProviderError::Configuration("it has no inventory of nodes; use an `openstack` provider".to_owned())
}

fn unsupported(what: impl std::fmt::Display) -> ProviderError {
    ProviderError::Configuration(format!("this kind of provider cannot {what}; use another"))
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
