//! The emulated rack as a provider: its storage array, switch and boot service.
//!
//! What this is: the storage protocol, extended by ports and boot assignments. The rack uses these message types too.
//! Why it exists: the demo, the tests and a newcomer need storage, a switch and a boot service without owning any.

use crate::backend::{BootSources, Ports, VolumePurpose, Volumes};
use crate::kind::{self, Kind, ProviderConfig};
use crate::storage::StorageClient;
use crate::{
    Backend, DesiredBoot, DesiredPort, DesiredVolume, Findings, Initiators, ProviderError, ProviderReading,
    unsupported,
};
use async_trait::async_trait;
use reqwest::Url;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::time::Instant;
use vocabulary::{
    Boot, Check, Epoch, Finding, InstanceId, LogIndex, Permit, ProviderKind, SwitchPort, Vlans, Volume, vlans,
};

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

pub(super) const KIND: Kind = Kind { name: "rack", capabilities: &[], addresses, build };

fn addresses(kind: &ProviderKind) -> Vec<String> {
    let ProviderKind::Rack { url, .. } = kind else { return vec![] };
    vec![url.clone()]
}

fn build(config: &ProviderConfig) -> Result<Backend, ProviderError> {
    let ProviderKind::Rack { url, token } = config.kind else { return Err(kind::unknown(config.kind)) };
    let rack = Arc::new(Rack::new(url, &config.secret(Some(token))?)?);
    Ok(Backend {
        volumes: Some(rack.clone()),
        ports: Some(rack.clone()),
        boot: Some(rack),
        ..Backend::default()
    })
}

#[derive(Debug)]
struct Rack(StorageClient);

impl Rack {
    /// A client for the rack at `url` (`http://host:port`); `token` is its bearer token.
    ///
    /// # Errors
    /// [`ProviderError::Configuration`] if the address is not plain HTTP or the token is not UTF-8.
    fn new(url: &str, token: &[u8]) -> Result<Self, ProviderError> {
        let unusable = |reason: String| ProviderError::Configuration(format!("rack at {url}: {reason}"));
        let base = Url::parse(url).map_err(|error| unusable(error.to_string()))?;
        if base.scheme() != "http" || base.host_str().is_none() || base.cannot_be_a_base() {
            return Err(unusable("the address must be http://host:port".to_owned()));
        }
        let http = crate::http::client(rustls::RootCertStore::empty()).map_err(unusable)?;
        StorageClient::new(http, base, token).map(Rack).map_err(unusable)
    }
}

#[async_trait]
impl Volumes for Rack {
    async fn look(
        &self,
        desired: &DesiredVolume,
        deadline: Instant,
    ) -> Result<ProviderReading, ProviderError> {
        self.0.look(desired, deadline).await
    }

    async fn act(
        &self,
        desired: &DesiredVolume,
        token: LogIndex,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        self.0.act(desired, token, permit, deadline).await
    }

    async fn check(
        &self,
        volume: &Volume,
        purpose: VolumePurpose,
        configured: &Initiators,
        deadline: Instant,
    ) -> Result<Finding, ProviderError> {
        self.0.check(volume, purpose, configured, deadline).await
    }
}

#[async_trait]
impl Ports for Rack {
    async fn look(&self, desired: &DesiredPort, deadline: Instant) -> Result<ProviderReading, ProviderError> {
        let doing = format!("check progress of \"{desired}\"");
        let (port, setting) = port_setting(desired)?;
        let state: PortState = self.0.read(&doing, ["ports", port], deadline).await?;
        Ok(ProviderReading::new(state.setting == setting, describe_port(&state)).with_token(state.newest))
    }

    async fn act(
        &self,
        desired: &DesiredPort,
        token: LogIndex,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let (port, setting) = port_setting(desired)?;
        let body = serde_json::to_vec(&PortChange { setting, token });
        self.0.put(&desired.to_string(), ["ports", port], body, token, permit, deadline).await
    }

    async fn check(
        &self,
        port: &SwitchPort,
        _networks: &[Vlans],
        deadline: Instant,
    ) -> Result<Finding, ProviderError> {
        let doing = format!("check {}", Check::Port(port.clone()));
        let state = self.0.find(&doing, ["ports", &port.port], deadline).await?;
        Ok(state.map_or_else(|missing| Finding::Absent(missing.error), |port| link_found(&port)))
    }

    async fn check_batch(&self, ports: &[&SwitchPort], deadline: Instant) -> Result<Findings, ProviderError> {
        let names = Vec::from_iter(ports.iter().map(|it| it.port.as_str()));
        let states = self.0.read_many::<PortState>("ports", &names, deadline).await?;

        let found =
            |port: &SwitchPort| Some((Check::Port(port.clone()), link_found(states.get(&port.port)?)));
        Ok(ports.iter().copied().filter_map(found).collect())
    }
}

#[async_trait]
impl BootSources for Rack {
    async fn look(&self, desired: &DesiredBoot, deadline: Instant) -> Result<ProviderReading, ProviderError> {
        let doing = format!("check progress of \"{desired}\"");
        let state: BootState = self.0.read(&doing, ["boot", desired.node.as_str()], deadline).await?;
        Ok(ProviderReading::new(state.assignment == Some(assignment(desired)), describe_boot(&state)))
    }

    async fn act(
        &self,
        desired: &DesiredBoot,
        token: LogIndex,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let body = serde_json::to_vec(&BootChange { assignment: assignment(desired), token });
        self.0.put(&desired.to_string(), ["boot", desired.node.as_str()], body, token, permit, deadline).await
    }

    async fn check(&self, boot: &Boot, deadline: Instant) -> Result<Finding, ProviderError> {
        let doing = format!("check {}", Check::Boot(boot.clone()));
        let state = self.0.find(&doing, ["images", &boot.image], deadline).await?;
        Ok(state.map_or_else(|missing| Finding::Absent(missing.error), |_: ImageState| Finding::Fine))
    }
}

fn port_setting(desired: &DesiredPort) -> Result<(&str, PortSetting), ProviderError> {
    match desired {
        DesiredPort::Closed { port, .. } => Ok((port, PortSetting::Closed)),
        DesiredPort::Open { port, vlan, tagged, mac } => {
            Ok((port, PortSetting::Open { vlan: *vlan, tagged: tagged.clone(), mac: mac.clone() }))
        }
        DesiredPort::VifAttached { .. } => Err(unsupported(desired)),
    }
}

fn assignment(DesiredBoot { instance, image, epoch, .. }: &DesiredBoot) -> RackBootAssignment {
    RackBootAssignment { instance: instance.clone(), image: image.clone(), epoch: *epoch }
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
