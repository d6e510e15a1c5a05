//! The members' client of the storage protocol.
//!
//! What it never does: trust an acknowledgement, follow a redirect, or reveal its bearer token.

use super::protocol::{
    Conflict, NewVolume, NotFoundResponse, RestoreChange, RestoreState, SnapshotChange, SnapshotState,
    StatesByName, VolumeChange, VolumeState,
};
use crate::backend::VolumePurpose;
use crate::http::{parse, send, summarize_response};
use crate::{DesiredVolume, Initiators, ProviderError, ProviderReading, unsupported};
use reqwest::{Method, StatusCode, Url, header};
use serde::de::DeserializeOwned;
use serde_json::to_vec;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use tokio::time::Instant;
use transport::http::{self, Client};
use vocabulary::{Finding, LogIndex, Permit, Refusal, Volume, VolumeId, VolumeLogin};
use zeroize::Zeroizing;

#[derive(Clone)]
pub struct StorageClient {
    base: Url,
    token: Arc<Zeroizing<String>>,
    http: Client,
}

impl fmt::Debug for StorageClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StorageClient").field("base", &self.base.as_str()).finish_non_exhaustive()
    }
}

impl StorageClient {
    /// `token` is the bearer token of the server at `base`.
    pub(crate) fn new(http: Client, base: Url, token: &[u8]) -> Result<Self, String> {
        let token = std::str::from_utf8(token).map_err(|_| "its token must be valid UTF-8".to_owned())?;
        Ok(StorageClient { base, token: Arc::new(Zeroizing::new(token.to_owned())), http })
    }

    /// The address at which nodes reach a volume.
    pub(crate) async fn login(
        &self,
        volume: &VolumeId,
        deadline: Instant,
    ) -> Result<VolumeLogin, ProviderError> {
        let doing = format!("look up the address of {volume}");
        let state: VolumeState = self.read(&doing, ["volumes", volume.as_str()], deadline).await?;
        let reason = "set `portal` in /etc/ha-storage.toml, which needs ha-storage 0.3".to_owned();
        let login =
            state.address.or(state.configured_address).map(|address| VolumeLogin { address, chap: None });
        login.ok_or(ProviderError::Refused { doing, reason: Refusal::DeviceRefused(reason) })
    }

    pub(crate) async fn look(
        &self,
        desired: &DesiredVolume,
        deadline: Instant,
    ) -> Result<ProviderReading, ProviderError> {
        let doing = format!("check progress of \"{desired}\"");
        match desired {
            DesiredVolume::Revoked { volume, holder, .. } => {
                let state: VolumeState = self.read(&doing, ["volumes", volume.as_str()], deadline).await?;
                revoked(&state, holder).map_err(|reason| ProviderError::Refused { doing, reason })
            }
            DesiredVolume::Attached { volume, holder, .. } => {
                let state: VolumeState = self.read(&doing, ["volumes", volume.as_str()], deadline).await?;
                Ok(ProviderReading::new(is_attached(&state, holder), describe_volume(&state))
                    .with_token(state.newest))
            }
            DesiredVolume::Snapshot { volume, name, .. } => {
                let state: SnapshotState =
                    self.read(&doing, ["snapshots", volume.as_str()], deadline).await?;
                Ok(ProviderReading::new(state.snapshots.contains(name), describe_snapshots(&state)))
            }
            DesiredVolume::Created { volume, holder, .. } => {
                let found = self.find::<VolumeState>(&doing, ["volumes", volume.as_str()], deadline).await?;
                Ok(match found.is_ok_and(|state| is_attached(&state, holder) && state.address.is_some()) {
                    true => ProviderReading::new(true, volume.to_string()),
                    false => ProviderReading::new(false, "not created".to_owned()),
                })
            }
            DesiredVolume::Restored { volume, name, .. } => {
                match self.read(&doing, ["restores", volume.as_str()], deadline).await? {
                    RestoreState { restored, .. } if restored == Some(*name) => {
                        Ok(ProviderReading::new(true, format!("as in {name}")))
                    }
                    RestoreState { snapshots, .. } if snapshots.contains(name) => {
                        Ok(ProviderReading::new(false, "not restored".to_owned()))
                    }
                    RestoreState { .. } => {
                        let reason = Refusal::DeviceRefused(format!("it has no snapshot {name}"));
                        Err(ProviderError::Refused { doing, reason })
                    }
                }
            }
            DesiredVolume::Blocked { .. } | DesiredVolume::Unblocked { .. } => Err(unsupported(desired)),
        }
    }

    pub(crate) async fn check(
        &self,
        volume: &Volume,
        purpose: VolumePurpose,
        configured: &Initiators,
        deadline: Instant,
    ) -> Result<Finding, ProviderError> {
        let doing = format!("check {}", purpose.check_of(volume));
        let read = match purpose {
            VolumePurpose::Failover => {
                let state = self.find(&doing, ["volumes", volume.volume.as_str()], deadline).await?;
                state.map(|state: VolumeState| state.finding(configured))
            }
            VolumePurpose::Snapshot => {
                let state = self.find(&doing, ["snapshots", volume.volume.as_str()], deadline).await?;
                state.map(|_: SnapshotState| Finding::Fine)
            }
            VolumePurpose::Backup => {
                let state = self.find(&doing, ["snapshots", volume.volume.as_str()], deadline).await?;
                state.map(|state: SnapshotState| match state.in_use {
                    true => Finding::Fine,
                    false => Finding::Absent(
                        "it cannot snapshot a volume that is in use; set `snapshot_in_use` if the \
                         storage supports that"
                            .to_owned(),
                    ),
                })
            }
        };
        Ok(read.unwrap_or_else(|not_there| Finding::Absent(not_there.error)))
    }

    /// The initiators that a storage host knows; `None` if its `ha-storage` is too old to list them.
    pub(crate) async fn initiators(
        &self,
        deadline: Instant,
    ) -> Result<Option<BTreeSet<String>>, ProviderError> {
        match self.read("list initiators", ["config", "initiators"], deadline).await {
            Err(ProviderError::Refused { reason: Refusal::NotConfigured(_), .. }) => Ok(None),
            known => known.map(Some),
        }
    }

    pub(crate) async fn act(
        &self,
        desired: &DesiredVolume,
        token: LogIndex,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let (kind, volume, body) = match desired {
            DesiredVolume::Revoked { volume, holder, .. } => {
                ("volumes", volume, to_vec(&VolumeChange::Revoke { initiator: holder.clone(), token }))
            }
            DesiredVolume::Attached { volume, holder, .. } => {
                ("volumes", volume, to_vec(&VolumeChange::Attach { initiator: holder.clone(), token }))
            }
            DesiredVolume::Snapshot { volume, name, keep, .. } => {
                ("snapshots", volume, to_vec(&SnapshotChange { name: *name, keep: *keep, token }))
            }
            DesiredVolume::Created { volume, size, holder, .. } => {
                ("new-volumes", volume, to_vec(&NewVolume { size: *size, initiator: holder.clone(), token }))
            }
            DesiredVolume::Restored { volume, name, .. } => {
                ("restores", volume, to_vec(&RestoreChange { name: *name, token }))
            }
            DesiredVolume::Blocked { .. } | DesiredVolume::Unblocked { .. } => {
                return Err(unsupported(desired));
            }
        };
        self.put(&desired.to_string(), [kind, volume.as_str()], body, token, permit, deadline).await
    }

    /// Sends a change once. `body` is the change as JSON, and contains the fencing token `token`.
    pub(crate) async fn put(
        &self,
        doing: &str,
        path: [&str; 2],
        body: serde_json::Result<Vec<u8>>,
        token: LogIndex,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let body = body.map_err(|error| ProviderError::Configuration(format!("{doing}: {error}")))?;
        match send(&self.http, doing, self.request(Method::PUT, path, body), Some(permit), deadline).await? {
            (StatusCode::OK, _) => Ok(()),
            (status, body) => Err(not_ok(doing, token, status, &body)),
        }
    }

    /// Paths are built from segments, so that a port named `sw1/3` stays one segment.
    fn request(&self, method: Method, path: [&str; 2], body: Vec<u8>) -> http::Request {
        let mut url = self.base.clone();
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.pop_if_empty().push("v1").extend(path);
        }
        http::request(method, url.as_str())
            .header(header::AUTHORIZATION, format!("Bearer {}", self.token.as_str()))
            .header(header::CONTENT_TYPE, "application/json")
            .body(body.into())
    }

    pub(crate) async fn read<T: DeserializeOwned>(
        &self,
        doing: &str,
        path: [&str; 2],
        deadline: Instant,
    ) -> Result<T, ProviderError> {
        match self.get(doing, path, deadline).await? {
            (StatusCode::OK, body) => parse(doing, &body),
            (status, body) => Err(not_ok(doing, LogIndex(0), status, &body)),
        }
    }

    /// Reads many objects of one kind in one request.
    pub(crate) async fn read_many<T: DeserializeOwned>(
        &self,
        kind: &str,
        names: &[&str],
        deadline: Instant,
    ) -> Result<StatesByName<T>, ProviderError> {
        let doing = format!("check {kind}");
        let body =
            to_vec(names).map_err(|error| ProviderError::Configuration(format!("{doing}: {error}")))?;
        let request = self.request(Method::POST, ["readings", kind], body);

        match send(&self.http, &doing, request, None, deadline).await? {
            (StatusCode::OK, body) => parse(&doing, &body),
            (status, body) => Err(not_ok(&doing, LogIndex(0), status, &body)),
        }
    }

    /// Reads an object that may not exist. A 404 counts as absent only with the protocol's own body, because any web server at a
    /// wrong address returns 404.
    pub(crate) async fn find<T: DeserializeOwned>(
        &self,
        doing: &str,
        path: [&str; 2],
        deadline: Instant,
    ) -> Result<Result<T, NotFoundResponse>, ProviderError> {
        match self.get(doing, path, deadline).await? {
            (StatusCode::OK, body) => parse(doing, &body).map(Ok),
            (StatusCode::NOT_FOUND, body) => parse(doing, &body).map(Err),
            (status, body) => Err(not_ok(doing, LogIndex(0), status, &body)),
        }
    }

    async fn get(
        &self,
        doing: &str,
        path: [&str; 2],
        deadline: Instant,
    ) -> Result<(StatusCode, Vec<u8>), ProviderError> {
        send(&self.http, doing, self.request(Method::GET, path, vec![]), None, deadline).await
    }
}

/// Converts a non-200 response to an error. The server returns 4xx only if it changed nothing; a 5xx is inconclusive.
fn not_ok(doing: &str, token: LogIndex, status: StatusCode, body: &[u8]) -> ProviderError {
    let doing = doing.to_owned();
    let text = || summarize_response(status, body);
    let reason = match status {
        StatusCode::CONFLICT => match serde_json::from_slice::<Conflict>(body) {
            Ok(Conflict::TokenTooOld { newest }) => Refusal::TokenTooOld { ours: token, newest },
            Ok(Conflict::HeldByOther { holder }) => Refusal::HeldByOther(holder),
            Err(_) => Refusal::DeviceRefused(text()),
        },
        StatusCode::UNAUTHORIZED => {
            Refusal::NotAdmitted("the token was rejected; check the provider's `token`".to_owned())
        }
        StatusCode::NOT_FOUND => Refusal::NotConfigured(text()),
        status if status.is_client_error() => Refusal::DeviceRefused(text()),
        _ => return ProviderError::Garbled { doing, reason: text() },
    };
    ProviderError::Refused { doing, reason }
}

/// A volume counts as revoked only if no initiator has access, because an unexpected initiator name may be the old node's real name. Such a
/// name may also belong to a healthy machine, so we do not revoke its access.
fn revoked(state: &VolumeState, initiator: &String) -> Result<ProviderReading, Refusal> {
    let (users, reading) = (state.users(), describe_volume(state));
    let read = match (users.first(), &state.unprovable) {
        (None, None) => ProviderReading::new(true, reading),
        (None, Some(reason)) => ProviderReading::unprovable(reading, reason),
        (Some(_), _) if users.contains(initiator) => ProviderReading::new(false, reading),
        (Some(other), _) => {
            return Err(Refusal::HeldByOther(format!(
                "{}, not by {initiator}; if that is the old node, revoke it at the storage",
                other.escape_debug()
            )));
        }
    };
    Ok(read.with_token(state.newest))
}

fn is_attached(state: &VolumeState, initiator: &str) -> bool {
    state.holders == [initiator] && state.sessions.iter().all(|session| session == initiator)
}

fn describe_volume(state: &VolumeState) -> String {
    let names = |names: &[String]| if names.is_empty() { "nobody".to_owned() } else { names.join(" ") };
    let (holders, sessions) = (names(&state.holders), names(&state.sessions));
    format!("held by {holders}, sessions of {sessions}, token {}", state.newest)
}

fn describe_snapshots(state: &SnapshotState) -> String {
    let names: String = state.snapshots.iter().map(|name| format!(" {name}")).collect();
    match names.is_empty() {
        true => format!("no snapshots, token {}", state.newest),
        false => format!("snapshots{names}, token {}", state.newest),
    }
}
