//! An instance's network attachments, which move with it.
//!
//! Why it exists: a switch port is opened in VLANs, while a cloud NIC gets a Neutron port; both move in the same step of a failover.
//! What it never does: contact a switch.

use crate::control::effect::vlans;
use crate::schema_as;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use utoipa::ToSchema;

/// A network of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "NetworkDocument", into = "NetworkDocument")]
pub enum Network {
    /// VLANs of a switch port.
    Vlans(Vlans),
    /// The id of a Neutron port, which carries addresses and security groups. (Ironic calls it a VIF.)
    Vif(String),
}

schema_as!(Network, NetworkDocument);

/// The VLANs that a switch port carries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vlans {
    /// VLAN id, 1 to 4094; untagged.
    pub vlan: u16,
    /// Further networks on the same port: their VLAN ids, tagged (IEEE 802.1Q).
    pub tagged: BTreeSet<u16>,
    /// The instance's MAC address, if it moves with the instance.
    pub mac: Option<String>,
}

/// Whether an instance's MAC address may change. A cloud sets its port's address to that of the spare's NIC; on a switch port the
/// instance can keep its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum MacRule {
    /// Accept the spare's address.
    #[default]
    Any,
    /// Keep the instance's address, for licences and peers that depend on it.
    Keep,
}

impl MacRule {
    pub fn is_any(&self) -> bool {
        *self == MacRule::Any
    }
}

/// The serialised form of a network.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NetworkDocument {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    vlan: Option<u16>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    tagged: BTreeSet<u16>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    mac: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    vif: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a network needs either `vlan` (with optional `tagged` and `mac`) or only `vif`")]
pub struct BadNetwork;

impl TryFrom<NetworkDocument> for Network {
    type Error = BadNetwork;
    fn try_from(document: NetworkDocument) -> Result<Self, BadNetwork> {
        match document {
            NetworkDocument { vlan: Some(vlan), tagged, mac, vif: None } => {
                Ok(Network::Vlans(Vlans { vlan, tagged, mac }))
            }
            NetworkDocument { vlan: None, tagged, mac: None, vif: Some(vif) } if tagged.is_empty() => {
                Ok(Network::Vif(vif))
            }
            NetworkDocument { .. } => Err(BadNetwork),
        }
    }
}

impl From<Network> for NetworkDocument {
    fn from(network: Network) -> Self {
        match network {
            Network::Vlans(Vlans { vlan, tagged, mac }) => {
                NetworkDocument { vlan: Some(vlan), tagged, mac, vif: None }
            }
            Network::Vif(vif) => {
                NetworkDocument { vlan: None, tagged: BTreeSet::new(), mac: None, vif: Some(vif) }
            }
        }
    }
}

impl Network {
    pub fn vlans(&self) -> Option<&Vlans> {
        match self {
            Network::Vlans(vlans) => Some(vlans),
            Network::Vif(_) => None,
        }
    }

    /// The id of the Neutron port, if this network is one.
    pub fn vif(&self) -> Option<&str> {
        match self {
            Network::Vif(vif) => Some(vif),
            Network::Vlans(_) => None,
        }
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Network::Vlans(Vlans { vlan, tagged, mac }) => {
                write!(f, "VLAN {}", vlans(*vlan, tagged))?;
                mac.as_ref().map_or(Ok(()), |mac| write!(f, ", MAC {mac}"))
            }
            Network::Vif(vif) => write!(f, "VIF {vif}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_is_written_as_before_there_were_vifs_and_is_one_of_both() {
        for text in
            [r#"{"vlan":10}"#, r#"{"vlan":10,"tagged":[20],"mac":"02:00:00:00:00:01"}"#, r#"{"vif":"a-b"}"#]
        {
            let network: Network = serde_json::from_str(text).unwrap();
            assert_eq!(serde_json::to_string(&network).unwrap(), text);
        }
        for text in
            [r#"{}"#, r#"{"vlan":10,"vif":"a"}"#, r#"{"vif":"a","mac":"m"}"#, r#"{"vif":"a","tagged":[1]}"#]
        {
            let error = serde_json::from_str::<Network>(text).unwrap_err();
            assert!(error.to_string().contains("either `vlan`"), "{error}");
        }
    }
}
