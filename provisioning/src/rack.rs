//! The emulated rack as a provider: its storage array, switch and boot service.
//!
//! What this is: the client of the rack's HTTP interface, and its message types, which the rack also uses.
//! Why it exists: the demo, the tests and a newcomer need storage, a switch and a boot service without owning any.
//! What it never does: trust an acknowledgement, follow a redirect, or reveal its token.

use crate::{DesiredState, Initiators, ProviderError, ProviderReading};
use reqwest::{Method, StatusCode, Url, header};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use transport::http::{self, Client};
use vocabulary::{
    Bytes, Check, Epoch, Finding, InstanceId, LogIndex, Permit, Refusal, SnapshotName, VolumeId, vlans,
};
use zeroize::Zeroizing;

/// Longest time for one request, whatever the deadline: a device that hangs must not hold a connection for ever.
const REQUEST_MAX: Duration = Duration::from_secs(30);
/// Maximum response size, in bytes. The rack's responses are a few hundred; a storage host's initiator list is 50 per entry.
const RESPONSE_MAX: usize = 1024 * 1024;

/// A volume's state as the array reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeState {
    /// Initiators with a right to the volume; an exclusive array has one at most.
    pub holders: Vec<String>,
    /// Initiators with live sessions.
    pub sessions: Vec<String>,
    /// The newest token seen for it.
    pub newest: LogIndex,
    /// Why somebody who is not listed may still reach the disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unprovable: Option<String>,
    /// The address at which nodes reach a volume that was created on a member's request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
}

impl VolumeState {
    /// All initiators with a right or a session; either one counts as access (R3).
    fn users(&self) -> BTreeSet<&String> {
        self.holders.iter().chain(&self.sessions).collect()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "change", deny_unknown_fields)]
pub enum VolumeChange {
    /// Give the initiator the exclusive right.
    Attach { initiator: String, token: LogIndex },
    /// Take the initiator's right and drop its sessions.
    Revoke { initiator: String, token: LogIndex },
}

/// Create a volume if it does not exist, and attach it. Only `ha-storage` supports this.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewVolume {
    pub size: Bytes,
    pub initiator: String,
    pub token: LogIndex,
}

/// Restore an unattached volume to a snapshot. Only `ha-storage` supports this.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestoreChange {
    pub name: SnapshotName,
    pub token: LogIndex,
}

/// Whether a volume can be restored, and has been.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreState {
    pub snapshots: BTreeSet<SnapshotName>,
    /// The snapshot that it was restored to, if it has not been attached since.
    pub restored: Option<SnapshotName>,
}

/// A volume's snapshots as the array reports them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotState {
    /// Our snapshots only.
    pub snapshots: BTreeSet<SnapshotName>,
    /// The newest token seen for the volume.
    pub newest: LogIndex,
    /// Whether a backup can be made while somebody writes to the volume.
    #[serde(default)]
    pub in_use: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SnapshotChange {
    /// The snapshot's name. An existing snapshot is not created again. A failover snapshot is made only while nobody may write to the
    /// volume; a backup only needs to be point-in-time.
    pub name: SnapshotName,
    /// Maximum number of our snapshots of this kind to keep, including this one; older ones are deleted.
    pub keep: u32,
    /// Token of the change, compared with the volume's.
    pub token: LogIndex,
}

impl SnapshotChange {
    /// The snapshots in `ours` to delete once this one exists: the oldest, never this one.
    pub fn surplus(&self, ours: &BTreeSet<SnapshotName>) -> Vec<SnapshotName> {
        self.name.surplus(self.keep, ours)
    }
}

/// How a switch port is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "state", deny_unknown_fields)]
pub enum PortSetting {
    /// Nothing passes.
    #[default]
    Closed,
    /// The VLAN passes.
    Open {
        /// VLAN id, untagged.
        vlan: u16,
        /// Further VLANs that it passes, tagged (IEEE 802.1Q).
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        tagged: BTreeSet<u16>,
        /// The MAC address expected behind the port.
        mac: Option<String>,
    },
}

/// A port's state as the switch reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortState {
    pub setting: PortSetting,
    /// The newest token seen for it.
    pub newest: LogIndex,
    /// Link state, regardless of the setting; absent if the switch does not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<PortLinkState>,
}

/// Whether a live device is plugged into a port. A machine that is off keeps its link while it has standby power, for Wake-on-LAN.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PortLinkState {
    Up,
    Down,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PortChange {
    pub setting: PortSetting,
    pub token: LogIndex,
}

/// What a node boots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RackBootAssignment {
    pub instance: InstanceId,
    pub image: String,
    /// The placement for which it is valid.
    pub epoch: Epoch,
}

/// A node's state as the boot service reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootState {
    pub assignment: Option<RackBootAssignment>,
    /// The newest token seen for it.
    pub newest: LogIndex,
}

/// An image that the boot service serves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageState {
    pub image: String,
}

/// Why an object could not be read (HTTP 404).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotFoundResponse {
    pub error: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BootChange {
    pub assignment: RackBootAssignment,
    pub token: LogIndex,
}

/// Why the rack did not change anything (HTTP 409).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case", tag = "conflict")]
pub enum Conflict {
    #[error("a newer command was seen: {newest}")]
    TokenTooOld { newest: LogIndex },
    #[error("held by {holder}")]
    HeldByOther { holder: String },
}

#[derive(Clone)]
pub struct Rack {
    base: Url,
    token: Arc<Zeroizing<String>>,
    http: Client,
}

impl fmt::Debug for Rack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rack").field("base", &self.base.as_str()).finish_non_exhaustive()
    }
}

impl Rack {
    /// A client for the rack at `url` (`http://host:port`); `token` is its bearer token.
    ///
    /// # Errors
    /// [`ProviderError::Configuration`] if the address is not plain HTTP or the token is not UTF-8.
    pub fn new(url: &str, token: &[u8]) -> Result<Self, ProviderError> {
        let unusable = |reason: String| ProviderError::Configuration(format!("rack at {url}: {reason}"));
        let base = Url::parse(url).map_err(|error| unusable(error.to_string()))?;
        if base.scheme() != "http" || base.host_str().is_none() || base.cannot_be_a_base() {
            return Err(unusable("the address must be http://host:port".to_owned()));
        }
        let http = client(rustls::RootCertStore::empty()).map_err(unusable)?;
        Rack::over(http, base, token).map_err(unusable)
    }

    /// A client for the same protocol over another connection; `ha-storage` implements it too.
    pub(crate) fn over(http: Client, base: Url, token: &[u8]) -> Result<Self, String> {
        let token = std::str::from_utf8(token).map_err(|_| "its token must be valid UTF-8".to_owned())?;
        Ok(Rack { base, token: Arc::new(Zeroizing::new(token.to_owned())), http })
    }

    /// The address at which nodes reach a volume that was created on a member's request.
    pub(crate) async fn address(
        &self,
        volume: &VolumeId,
        deadline: Instant,
    ) -> Result<String, ProviderError> {
        let doing = format!("look up the address of {volume}");
        let state: VolumeState = self.read(&doing, ["volumes", volume.as_str()], deadline).await?;
        let reason = "it is not in the directory of [new_volumes]".to_owned();
        state.address.ok_or(ProviderError::Refused { doing, reason: Refusal::DeviceRefused(reason) })
    }

    pub(crate) async fn look(
        &self,
        desired: &DesiredState,
        deadline: Instant,
    ) -> Result<ProviderReading, ProviderError> {
        let doing = format!("check progress of \"{desired}\"");
        let path = object_path(desired);
        match desired {
            DesiredState::Revoked { holder, .. } => {
                let state: VolumeState = self.read(&doing, path, deadline).await?;
                revoked(&state, holder).map_err(|reason| ProviderError::Refused { doing, reason })
            }
            DesiredState::Attached { holder, .. } => {
                let state: VolumeState = self.read(&doing, path, deadline).await?;
                Ok(ProviderReading::new(is_attached(&state, holder), describe_volume(&state))
                    .with_token(state.newest))
            }
            DesiredState::Snapshot { name, .. } => {
                let state: SnapshotState = self.read(&doing, path, deadline).await?;
                Ok(ProviderReading::new(state.snapshots.contains(name), describe_snapshots(&state)))
            }
            DesiredState::Created { volume, holder, .. } => {
                let found = self.find::<VolumeState>(&doing, ["volumes", volume.as_str()], deadline).await?;
                Ok(match found.is_ok_and(|state| is_attached(&state, holder) && state.address.is_some()) {
                    true => ProviderReading::new(true, volume.to_string()),
                    false => ProviderReading::new(false, "not created".to_owned()),
                })
            }
            DesiredState::Restored { name, .. } => match self.read(&doing, path, deadline).await? {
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
            },
            DesiredState::PortClosed { .. } => {
                let state: PortState = self.read(&doing, path, deadline).await?;
                Ok(ProviderReading::new(state.setting == PortSetting::Closed, describe_port(&state))
                    .with_token(state.newest))
            }
            DesiredState::PortOpen { vlan, tagged, mac, .. } => {
                let state: PortState = self.read(&doing, path, deadline).await?;
                let expected = PortSetting::Open { vlan: *vlan, tagged: tagged.clone(), mac: mac.clone() };
                Ok(ProviderReading::new(state.setting == expected, describe_port(&state))
                    .with_token(state.newest))
            }
            DesiredState::VifAttached { .. }
            | DesiredState::Claimed { .. }
            | DesiredState::Cleaned { .. } => Err(crate::clouds_only(desired)),
            DesiredState::Boots { instance, image, epoch, .. } => {
                let state: BootState = self.read(&doing, path, deadline).await?;
                let expected =
                    RackBootAssignment { instance: instance.clone(), image: image.clone(), epoch: *epoch };
                Ok(ProviderReading::new(state.assignment.as_ref() == Some(&expected), describe_boot(&state)))
            }
        }
    }

    pub(crate) async fn check(
        &self,
        check: &Check,
        configured: &Initiators,
        deadline: Instant,
    ) -> Result<Finding, ProviderError> {
        let doing = format!("check {check}");
        let read = match check {
            Check::Free(_) => return Ok(Finding::Inconclusive(format!("a rack cannot check {check}"))),
            Check::Port(port) => {
                self.find(&doing, ["ports", &port.port], deadline).await?.map(|port| link_found(&port))
            }
            Check::Volume(volume) => {
                let state = self.find(&doing, ["volumes", volume.volume.as_str()], deadline).await?;
                state.map(|state: VolumeState| {
                    let unexpected = configured.foreign_initiator(state.users());
                    unexpected.or(state.unprovable.map(Finding::Unprovable)).unwrap_or(Finding::Fine)
                })
            }
            Check::Snapshot(volume) => {
                let state = self.find(&doing, ["snapshots", volume.volume.as_str()], deadline).await?;
                state.map(|_: SnapshotState| Finding::Fine)
            }
            Check::Backup(volume) => {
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
            Check::Boot(boot) => {
                let state = self.find(&doing, ["images", &boot.image], deadline).await?;
                state.map(|_: ImageState| Finding::Fine)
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
        desired: &DesiredState,
        token: LogIndex,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let doing = desired.to_string();
        let body = encode(desired, token)
            .map_err(|error| ProviderError::Configuration(format!("{doing}: {error}")))?;
        let request = self.request(Method::PUT, object_path(desired), body);
        match send(&self.http, &doing, request, Some(permit), deadline).await? {
            (StatusCode::OK, _) => Ok(()),
            (status, body) => Err(not_ok(&doing, token, status, &body)),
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

    async fn read<T: DeserializeOwned>(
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

    /// Reads an object that may not exist. A 404 counts as absent only with the rack's own body, because any web server at a wrong
    /// address returns 404.
    async fn find<T: DeserializeOwned>(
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

/// Sends a request and returns the response's status and body. Changes need a permit.
pub(crate) async fn send(
    client: &Client,
    doing: &str,
    request: http::Request,
    permit: Option<&dyn Permit>,
    deadline: Instant,
) -> Result<(StatusCode, Vec<u8>), ProviderError> {
    let doing = doing.to_owned();
    match client.send(request, permit, deadline.min(Instant::now() + REQUEST_MAX)).await {
        Ok(http::Response { status, body: Some(body), .. }) => Ok((status, body)),
        Ok(_) => {
            Err(ProviderError::Garbled { doing, reason: format!("it is longer than {RESPONSE_MAX} bytes") })
        }
        Err(http::Error::Unreachable(error)) => {
            Err(ProviderError::Unreachable { doing, source: error.into() })
        }
        Err(http::Error::NotPermitted(reason)) => Err(ProviderError::Refused { doing, reason }),
        Err(http::Error::NoResponse(error)) => {
            Err(ProviderError::NoAnswer { doing, source: error.map(Into::into) })
        }
    }
}

pub(crate) fn parse<T: DeserializeOwned>(doing: &str, body: &[u8]) -> Result<T, ProviderError> {
    serde_json::from_slice(body)
        .map_err(|error| ProviderError::Garbled { doing: doing.to_owned(), reason: error.to_string() })
}

fn link_found(port: &PortState) -> Finding {
    match port.link {
        Some(PortLinkState::Up) | None => Finding::Fine,
        Some(PortLinkState::Down) => Finding::Faulty("it has no link".to_owned()),
    }
}

/// An ordinary HTTP client for tests and tools that talk to the rack; it is not safe for commands (R5). It uses no proxy and no
/// redirects. Its TLS configuration trusts nobody and exists only to avoid choosing a process-wide TLS provider.
///
/// # Errors
/// If TLS or the client cannot be set up.
pub fn plain_client(request_max: Duration) -> Result<reqwest::Client, crate::Cause> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth();
    let client = reqwest::Client::builder().tls_backend_preconfigured(tls).no_proxy();
    Ok(client.redirect(reqwest::redirect::Policy::none()).timeout(request_max).build()?)
}

/// A provider's client, which trusts these authorities and no other.
pub(crate) fn client(roots: rustls::RootCertStore) -> Result<Client, String> {
    Client::new(roots, RESPONSE_MAX).map_err(|error| format!("cannot set up TLS: {error}"))
}

/// The URL path of the object that a desired state refers to.
fn object_path(desired: &DesiredState) -> [&str; 2] {
    match desired {
        DesiredState::Revoked { volume, .. } | DesiredState::Attached { volume, .. } => {
            ["volumes", volume.as_str()]
        }
        DesiredState::Snapshot { volume, .. } => ["snapshots", volume.as_str()],
        DesiredState::PortClosed { port, .. }
        | DesiredState::PortOpen { port, .. }
        | DesiredState::VifAttached { port, .. } => ["ports", port],
        DesiredState::Created { volume, .. } => ["new-volumes", volume.as_str()],
        DesiredState::Restored { volume, .. } => ["restores", volume.as_str()],
        DesiredState::Boots { node, .. } => ["boot", node.as_str()],
        DesiredState::Claimed { holder, .. } | DesiredState::Cleaned { holder } => ["nodes", holder],
    }
}

/// Encodes the request body for a desired state.
fn encode(desired: &DesiredState, token: LogIndex) -> Result<Vec<u8>, serde_json::Error> {
    match desired {
        DesiredState::Revoked { holder, .. } => {
            serde_json::to_vec(&VolumeChange::Revoke { initiator: holder.clone(), token })
        }
        DesiredState::Attached { holder, .. } => {
            serde_json::to_vec(&VolumeChange::Attach { initiator: holder.clone(), token })
        }
        DesiredState::Snapshot { name, keep, .. } => {
            serde_json::to_vec(&SnapshotChange { name: *name, keep: *keep, token })
        }
        DesiredState::Created { size, holder, .. } => {
            serde_json::to_vec(&NewVolume { size: *size, initiator: holder.clone(), token })
        }
        DesiredState::Restored { name, .. } => serde_json::to_vec(&RestoreChange { name: *name, token }),
        DesiredState::PortClosed { .. } => {
            serde_json::to_vec(&PortChange { setting: PortSetting::Closed, token })
        }
        DesiredState::PortOpen { vlan, tagged, mac, .. } => {
            let setting = PortSetting::Open { vlan: *vlan, tagged: tagged.clone(), mac: mac.clone() };
            serde_json::to_vec(&PortChange { setting, token })
        }
        DesiredState::VifAttached { .. } | DesiredState::Claimed { .. } | DesiredState::Cleaned { .. } => {
            Err(serde::ser::Error::custom(crate::clouds_only(desired)))
        }
        DesiredState::Boots { instance, image, epoch, .. } => {
            let assignment =
                RackBootAssignment { instance: instance.clone(), image: image.clone(), epoch: *epoch };
            serde_json::to_vec(&BootChange { assignment, token })
        }
    }
}

/// A short human-readable summary of a non-200 response.
pub(crate) fn summarize_response(status: StatusCode, body: &[u8]) -> String {
    format!("{status}: {}", String::from_utf8_lossy(body).chars().take(200).collect::<String>())
}

/// Converts a non-200 response to an error. The rack returns 4xx only if it changed nothing; a 5xx is inconclusive.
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

/// Revoked means that no initiator has the volume, since any other name may be the old node's real one. It may also belong to a healthy
/// machine, so its access is not revoked.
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

fn describe_port(state: &PortState) -> String {
    match &state.setting {
        PortSetting::Closed => format!("closed, token {}", state.newest),
        PortSetting::Open { vlan, tagged, mac } => {
            let whose = mac.as_ref().map_or(String::new(), |mac| format!(" for {mac}"));
            format!("open in vlan {}{whose}, token {}", vlans(*vlan, tagged), state.newest)
        }
    }
}

fn describe_boot(state: &BootState) -> String {
    match &state.assignment {
        None => format!("boots nothing, token {}", state.newest),
        Some(a) => format!("boots {} {} from {}, token {}", a.instance, a.epoch, a.image, state.newest),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vocabulary::PlanId;

    #[test]
    fn the_oldest_snapshots_go_and_never_the_new_one() {
        let name = |number| SnapshotName::Failover(PlanId(number));
        let surplus = |new: u64, keep: u32, there: &[u64]| {
            let change = SnapshotChange { name: name(new), keep, token: LogIndex(1) };
            change.surplus(&there.iter().copied().map(name).collect())
        };
        assert_eq!(surplus(12, 2, &[12]), []);
        assert_eq!(surplus(12, 2, &[9, 12]), []);
        assert_eq!(surplus(12, 2, &[3, 9, 12]), [name(3)]);
        assert_eq!(surplus(12, 1, &[3, 9, 12]), [name(3), name(9)]);
        assert_eq!(surplus(12, 0, &[12]), [], "what was just made stays");
        assert_eq!(surplus(4, 2, &[4, 900, 901]), [name(900)], "a cluster that begins anew counts anew");
    }
}
