//! The documents of an inventory, as they stand in a file and in the log.

mod shared;

pub use shared::SharedDocuments;

use crate::policy::addresses::Addresses;
use crate::policy::applies::Applies;
use crate::policy::{
    Acting, Backups, Brakes, Detection, Fencing, LocalDisks, Policy, Services, Spares, Takeover,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use vocabulary::*;

/// The documents of one `hactl apply -f`, applied atomically.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Documents {
    /// `[[provider]]`
    #[serde(default, rename = "provider", skip_serializing_if = "Vec::is_empty")]
    pub providers: Vec<Provider>,
    /// `[[node]]`
    #[serde(default, rename = "node", skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<Node>,
    /// `[[instance]]`
    #[serde(default, rename = "instance", skip_serializing_if = "Vec::is_empty")]
    pub instances: Vec<Instance>,
    /// `[[policy]]`
    #[serde(default, rename = "policy", skip_serializing_if = "Vec::is_empty")]
    pub policies: Vec<PolicyDocument>,
}

/// A named policy in a document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "PolicyTable", into = "PolicyTable")]
pub struct PolicyDocument {
    pub name: PolicyId,
    pub policy: Policy,
}

schema_as!(PolicyDocument, PolicyTable);

/// The serialized form of a policy: its name next to its sections. (Serde cannot reject unknown keys next to a flattened field.)
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct PolicyTable {
    name: PolicyId,
    #[serde(default, skip_serializing_if = "Applies::is_empty")]
    applies: Applies,
    detection: Detection,
    fencing: Fencing,
    takeover: Takeover,
    brakes: Brakes,
    #[serde(default)]
    spares: Spares,
    #[serde(default)]
    acting: Acting,
    #[serde(default, skip_serializing_if = "Backups::is_default")]
    backups: Backups,
    #[serde(default, skip_serializing_if = "LocalDisks::is_unset")]
    disks: LocalDisks,
    #[serde(default, skip_serializing_if = "Services::is_default")]
    services: Services,
    #[serde(default, skip_serializing_if = "Addresses::is_default")]
    addresses: Addresses,
}

impl From<PolicyTable> for PolicyDocument {
    fn from(table: PolicyTable) -> Self {
        let PolicyTable {
            name,
            applies,
            detection,
            fencing,
            takeover,
            brakes,
            spares,
            acting,
            backups,
            disks,
            services,
            addresses,
        } = table;
        let policy = Policy {
            applies,
            detection,
            fencing,
            takeover,
            brakes,
            spares,
            acting,
            backups,
            disks,
            services,
            addresses,
        };
        PolicyDocument { name, policy }
    }
}

impl From<PolicyDocument> for PolicyTable {
    fn from(PolicyDocument { name, policy }: PolicyDocument) -> Self {
        let Policy {
            applies,
            detection,
            fencing,
            takeover,
            brakes,
            spares,
            acting,
            backups,
            disks,
            services,
            addresses,
        } = policy;
        PolicyTable {
            name,
            applies,
            detection,
            fencing,
            takeover,
            brakes,
            spares,
            acting,
            backups,
            disks,
            services,
            addresses,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_section_of_a_policy_is_refused() {
        let good = format!("[[policy]]\nname = \"mine\"\n{}", include_str!("../../../presets/quick.toml"))
            .replace("\n[", "\n[policy.")
            .replace("[policy.[policy]]", "[[policy]]");
        let documents: Documents = toml::from_str(&good).unwrap();
        assert_eq!(toml::from_str::<Documents>(&toml::to_string(&documents).unwrap()), Ok(documents));
        assert!(toml::from_str::<Documents>(&good.replace("[policy.brakes]", "[policy.breaks]")).is_err());
        assert!(toml::from_str::<Documents>(&format!("{good}\n[policy.more]\nx = 1\n")).is_err());
    }
}
