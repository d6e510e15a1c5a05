//! The emulated rack as a provider: its storage array, switch and boot service.
//!
//! What this is: the storage protocol, extended by ports and boot assignments. The rack uses these message types too.
//! Why it exists: the demo, the tests and a newcomer need storage, a switch and a boot service without owning any.

use crate::storage::StorageClient;
use crate::{DesiredState, Initiators, ProviderError, ProviderReading};
use reqwest::Url;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use tokio::time::Instant;
use vocabulary::{Check, Epoch, Finding, InstanceId, LogIndex, Permit, vlans};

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
        /// Additional VLANs that the port passes, tagged (IEEE 802.1Q).
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        tagged: BTreeSet<u16>,
        /// The MAC address expected behind the port.
        mac: Option<String>,
    },
}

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
    /// The placement for which this assignment is valid.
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

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BootChange {
    pub assignment: RackBootAssignment,
    pub token: LogIndex,
}

#[derive(Clone, Debug)]
pub struct Rack(StorageClient);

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
        let http = crate::http::client(rustls::RootCertStore::empty()).map_err(unusable)?;
        StorageClient::new(http, base, token).map(Rack).map_err(unusable)
    }

    pub(crate) async fn look(
        &self,
        desired: &DesiredState,
        deadline: Instant,
    ) -> Result<ProviderReading, ProviderError> {
        let doing = format!("check progress of \"{desired}\"");
        match desired {
            DesiredState::Revoked { .. }
            | DesiredState::Attached { .. }
            | DesiredState::Snapshot { .. }
            | DesiredState::Created { .. }
            | DesiredState::Restored { .. } => self.0.look(desired, deadline).await,
            DesiredState::PortClosed { port, .. } => {
                let state: PortState = self.0.read(&doing, ["ports", port], deadline).await?;
                Ok(ProviderReading::new(state.setting == PortSetting::Closed, describe_port(&state))
                    .with_token(state.newest))
            }
            DesiredState::PortOpen { port, vlan, tagged, mac, .. } => {
                let state: PortState = self.0.read(&doing, ["ports", port], deadline).await?;
                let expected = PortSetting::Open { vlan: *vlan, tagged: tagged.clone(), mac: mac.clone() };
                Ok(ProviderReading::new(state.setting == expected, describe_port(&state))
                    .with_token(state.newest))
            }
            DesiredState::VifAttached { .. }
            | DesiredState::Claimed { .. }
            | DesiredState::Cleaned { .. } => Err(crate::clouds_only(desired)),
            DesiredState::Boots { node, instance, image, epoch, .. } => {
                let state: BootState = self.0.read(&doing, ["boot", node.as_str()], deadline).await?;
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
            Check::Volume(_) | Check::Snapshot(_) | Check::Backup(_) => {
                return self.0.check(check, configured, deadline).await;
            }
            Check::Free(_) => return Ok(Finding::Inconclusive(format!("a rack cannot check {check}"))),
            Check::Port(port) => {
                self.0.find(&doing, ["ports", &port.port], deadline).await?.map(|port| link_found(&port))
            }
            Check::Boot(boot) => {
                let state = self.0.find(&doing, ["images", &boot.image], deadline).await?;
                state.map(|_: ImageState| Finding::Fine)
            }
        };
        Ok(read.unwrap_or_else(|not_there| Finding::Absent(not_there.error)))
    }

    pub(crate) async fn act(
        &self,
        desired: &DesiredState,
        token: LogIndex,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let set_port = |setting| serde_json::to_vec(&PortChange { setting, token });
        let (path, body) = match desired {
            DesiredState::Revoked { .. }
            | DesiredState::Attached { .. }
            | DesiredState::Snapshot { .. }
            | DesiredState::Created { .. }
            | DesiredState::Restored { .. } => return self.0.act(desired, token, permit, deadline).await,
            DesiredState::PortClosed { port, .. } => (["ports", port], set_port(PortSetting::Closed)),
            DesiredState::PortOpen { port, vlan, tagged, mac, .. } => {
                let setting = PortSetting::Open { vlan: *vlan, tagged: tagged.clone(), mac: mac.clone() };
                (["ports", port], set_port(setting))
            }
            DesiredState::Boots { node, instance, image, epoch, .. } => {
                let assignment =
                    RackBootAssignment { instance: instance.clone(), image: image.clone(), epoch: *epoch };
                (["boot", node.as_str()], serde_json::to_vec(&BootChange { assignment, token }))
            }
            DesiredState::VifAttached { .. }
            | DesiredState::Claimed { .. }
            | DesiredState::Cleaned { .. } => {
                return Err(ProviderError::Configuration(format!(
                    "{desired}: {}",
                    crate::clouds_only(desired)
                )));
            }
        };
        self.0.put(&desired.to_string(), path, body, token, permit, deadline).await
    }
}

fn link_found(port: &PortState) -> Finding {
    match port.link {
        Some(PortLinkState::Up) | None => Finding::Fine,
        Some(PortLinkState::Down) => Finding::Faulty("it has no link".to_owned()),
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
