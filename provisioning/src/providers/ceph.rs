//! Ceph RBD images as volumes (`docs/devices/ceph.md`).
//!
//! What this is: the member's side. It runs `ha-ceph` once for each request, and judges what that program has read.
//! Why it exists: Ceph's blocklist proves that a node is cut off, without the node's BMC. A library call could not be stopped when the
//! lease ends (R5), and would make every member depend on Ceph; a process can be killed.
//! What it never does: take a listed address for a proof before the write barrier, or pass a key anywhere but on standard input.
//!
//! A fence blocklists the node's addresses and not only the image's client, because the node could map the
//! image again. It is proven by a reading after the barrier that shows the same entries, the barrier's
//! record, and no other client that watches the image or holds its lock. The entries go when the node is
//! released, or when a volume is attached to it. One that somebody else removes is put back, with a barrier of its own.
//!
//! The pool holds the tokens in the object `ha-records.CLUSTER_ID`, and a one-byte object `ha-barrier.N` in
//! each placement group.

pub mod blocklist;
mod findings;
pub mod protocol;
mod readings;
mod settings;

use crate::backend::{VolumePurpose, Volumes};
use crate::kind::{Kind, ProviderConfig};
use crate::{Backend, DesiredVolume, ProviderError, ProviderReading, unsupported};
use async_trait::async_trait;
use protocol::{Addresses, Change, Failure, Operation, Request, Response};
use settings::Settings;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use transport::program;
use vocabulary::ProviderCapability::{Blocklist, Mounts, Restores, Snapshots};
use vocabulary::{
    Finding, Initiators, LogIndex, Permit, ProviderCapability, RbdLogin, Refusal, StorageLogin, Volume,
    VolumeId,
};
use zeroize::Zeroizing;

const PROGRAM: &str = "ha-ceph";
/// Maximum size of a response, in bytes. It lists only the blocklist entries that matter to the request.
const RESPONSE_MAX: usize = 1024 * 1024;
/// Each reading starts a process and signs in, so a shorter pause between two would only take processor time from the failover.
const PAUSE_MIN: Duration = Duration::from_millis(50);

pub(super) const KIND: Kind = Kind {
    name: "ceph",
    capabilities: &[ProviderCapability::Volumes, Mounts, Snapshots, Restores, Blocklist],
    addresses: settings::addresses,
    build,
};

fn build(config: &ProviderConfig) -> Result<Backend, ProviderError> {
    let ceph = Ceph {
        settings: Settings::new(config)?,
        // Tokens of different clusters cannot be compared.
        records: format!("ha-records.{}", config.context.cluster),
        programs: config.context.programs.to_owned(),
    };
    let pause = |waited| crate::carry_out::pause(waited).max(PAUSE_MIN);
    Ok(Backend { volumes: Some(Arc::new(ceph)), pause, ..Backend::default() })
}

#[derive(Debug)]
struct Ceph {
    settings: Settings,
    records: String,
    /// The member's program directory.
    programs: PathBuf,
}

impl Ceph {
    /// Searches for `ha-ceph` at each request, so that it can be installed while the member runs.
    fn program(&self) -> Option<PathBuf> {
        let beside = std::env::current_exe().ok().and_then(|it| Some(it.parent()?.to_owned()));
        let path = std::env::var_os("PATH").unwrap_or_default();
        let path = std::env::split_paths(&path).filter(|it| it.is_absolute());
        let directories = beside.into_iter().chain(std::path::absolute(&self.programs)).chain(path);
        directories.map(|it| it.join(PROGRAM)).find(|it| it.is_file())
    }

    /// Runs `ha-ceph` once. Read-only requests have no permit.
    async fn call(
        &self,
        doing: &str,
        operation: Operation,
        permit: Option<&dyn Permit>,
        deadline: Instant,
    ) -> Result<Response, ProviderError> {
        let refused = |reason| ProviderError::Refused { doing: doing.to_owned(), reason };
        let Some(path) = self.program() else {
            return Err(refused(Refusal::NotConfigured(format!(
                "{PROGRAM} is neither beside this member's program nor on its PATH; install it on every member"
            ))));
        };
        let request = Request {
            version: protocol::VERSION,
            monitors: self.settings.monitors.clone(),
            pool: self.settings.pool.clone(),
            records: self.records.clone(),
            account: self.settings.account.clone(),
            // Half of the time, so that the program can still report that nothing was sent.
            connect_seconds_max: (deadline.saturating_duration_since(Instant::now()).as_secs() / 2).max(1),
            operation,
        };
        let mut input = serde_json::to_vec(&request).map(Zeroizing::new).map_err(|error| {
            ProviderError::Configuration(format!("{doing}: cannot encode the request: {error}"))
        })?;
        input.push(b'\n');
        let ended = program::run(program::command(&path), &input, RESPONSE_MAX, permit, deadline).await;
        let output = ended.map_err(|error| match error {
            program::Error::NotStarted(error) => refused(Refusal::NotConfigured(format!(
                "cannot start {}: {error}; install it again",
                path.display()
            ))),
            program::Error::NotPermitted(reason) => refused(reason),
            program::Error::TimedOut(_) => ProviderError::NoAnswer { doing: doing.to_owned(), source: None },
            program::Error::PermitEnded(_) | program::Error::Stalled => {
                ProviderError::NoAnswer { doing: doing.to_owned(), source: Some(error.into()) }
            }
            program::Error::Io(error) => self.garbled(doing, &format!("{PROGRAM}: {error}")),
        })?;
        if !output.status.success() {
            return Err(
                self.garbled(doing, &format!("{PROGRAM} ended with {}: {}", output.status, output.stderr))
            );
        }
        serde_json::from_slice(&output.stdout)
            .map_err(|error| self.garbled(doing, &format!("cannot parse the output of {PROGRAM}: {error}")))
    }

    fn garbled(&self, doing: &str, reason: &str) -> ProviderError {
        let reason = crate::stderr_excerpt(&self.settings.redact(reason));
        ProviderError::Garbled { doing: doing.to_owned(), reason }
    }

    /// The error for a response other than the expected one.
    fn error(&self, doing: String, response: Response) -> ProviderError {
        match response {
            Response::Failed(Failure::Refused(reason)) => ProviderError::Refused { doing, reason },
            Response::Failed(Failure::NoImage(reason)) => {
                ProviderError::Refused { doing, reason: Refusal::DeviceRefused(reason) }
            }
            Response::Failed(Failure::Unreachable(reason)) => {
                ProviderError::Unreachable { doing, source: reason.into() }
            }
            Response::Failed(Failure::Unknown(reason)) => self.garbled(&doing, &reason),
            Response::Observed(_) | Response::Accepted => {
                self.garbled(&doing, "it does not match the request")
            }
        }
    }
}

/// Parses a node's name at this provider: its `storage_addresses`, joined by commas.
fn parse_holder(holder: &str) -> Result<Addresses, ProviderError> {
    let parse = |text: &str| text.parse().ok().map(|it: std::net::IpAddr| it.to_canonical());
    holder.split(',').map(parse).collect::<Option<_>>().ok_or_else(|| {
        let holder = holder.escape_debug();
        ProviderError::Configuration(format!(
            "`{holder}` is no list of IP addresses; set the node's `storage_addresses`"
        ))
    })
}

fn change_to(desired: &DesiredVolume) -> Result<Change, ProviderError> {
    Ok(match desired.clone() {
        DesiredVolume::Revoked { volume, holder } => Change::Revoke { volume, node: parse_holder(&holder)? },
        DesiredVolume::Attached { volume, holder, .. } => {
            Change::Attach { volume, node: parse_holder(&holder)? }
        }
        DesiredVolume::Snapshot { volume, name, keep } => Change::Snapshot { volume, name, keep },
        DesiredVolume::Restored { volume, name } => Change::Restore { volume, name },
        DesiredVolume::Unblocked { holder } => Change::Unblock { node: parse_holder(&holder)? },
        DesiredVolume::Blocked { holder } => Change::Block { node: parse_holder(&holder)? },
        DesiredVolume::Created { .. } => return Err(unsupported(desired)),
    })
}

#[async_trait]
impl Volumes for Ceph {
    async fn look(
        &self,
        desired: &DesiredVolume,
        deadline: Instant,
    ) -> Result<ProviderReading, ProviderError> {
        let (doing, change) = (format!("check progress of \"{desired}\""), change_to(desired)?);
        let look = Operation::Look { volume: change.volume().cloned(), addresses: change.node() };
        match self.call(&doing, look, None, deadline).await? {
            Response::Observed(seen) => {
                readings::reading(&change, &seen).map_err(|reason| ProviderError::Refused { doing, reason })
            }
            other @ (Response::Accepted | Response::Failed(_)) => Err(self.error(doing, other)),
        }
    }

    async fn act(
        &self,
        desired: &DesiredVolume,
        token: LogIndex,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let (doing, act) = (desired.to_string(), Operation::Act { change: change_to(desired)?, token });
        let error = match self.call(&doing, act, Some(permit), deadline).await? {
            Response::Accepted => return Ok(()),
            other @ (Response::Observed(_) | Response::Failed(_)) => self.error(doing, other),
        };
        if let ProviderError::Garbled { .. } = error {
            // An unknown outcome carries no message.
            tracing::warn!(%error, "Ceph did not complete a change");
        }
        Err(error)
    }

    async fn check(
        &self,
        volume: &Volume,
        purpose: VolumePurpose,
        configured: &Initiators,
        deadline: Instant,
    ) -> Result<Finding, ProviderError> {
        let (doing, nodes) =
            (format!("check {}", purpose.check_of(volume)), findings::Nodes::new(configured)?);
        let volume = volume.volume.clone();
        let operation = match purpose {
            VolumePurpose::Failover => {
                let node_account = self.settings.node_account.clone();
                Operation::Check { volume, addresses: nodes.addresses(), node_account }
            }
            VolumePurpose::Snapshot | VolumePurpose::Backup => {
                Operation::Look { volume: Some(volume), addresses: Addresses::new() }
            }
        };
        match self.call(&doing, operation, None, deadline).await? {
            Response::Observed(seen) => {
                Ok(findings::finding(purpose, &seen, &nodes, &self.settings.monitors))
            }
            Response::Failed(Failure::NoImage(reason)) => Ok(Finding::Absent(reason)),
            Response::Failed(Failure::Refused(
                Refusal::NotAdmitted(reason) | Refusal::DeviceRefused(reason),
            )) => Ok(Finding::Faulty(reason)),
            other @ (Response::Accepted | Response::Failed(_)) => Err(self.error(doing, other)),
        }
    }

    async fn login(
        &self,
        volume: &VolumeId,
        holder: &str,
        _: Instant,
    ) -> Result<StorageLogin, ProviderError> {
        let account = self.settings.node_account.as_ref().ok_or_else(|| {
            ProviderError::Configuration(
                "nodes have no Ceph account; set `node_user` and `secrets.node_key`".to_owned(),
            )
        })?;
        Ok(StorageLogin::Rbd(RbdLogin {
            monitors: self.settings.monitors.clone(),
            pool: self.settings.pool.clone(),
            image: volume.to_string(),
            user: account.user.clone(),
            key: account.key.clone(),
            client_addresses: parse_holder(holder)?,
        }))
    }
}
