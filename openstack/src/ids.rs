//! A distinct type for each kind of id.
//!
//! Ids become part of URL paths, so each is validated: an invalid one (`..`) could name another object. Distinct types keep a volume's
//! id from being sent in place of a port's.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a valid {kind}")]
pub struct BadId {
    text: String,
    kind: &'static str,
}

macro_rules! id {
    ($(#[$doc:meta])* $type:ident, $kind:literal, $fits:path) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        pub struct $type(String);

        impl $type {
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }
        impl TryFrom<String> for $type {
            type Error = BadId;
            fn try_from(text: String) -> Result<Self, BadId> {
                if $fits(&text) {
                    return Ok($type(text));
                }
                Err(BadId { text: text.chars().take(80).collect(), kind: $kind })
            }
        }
        impl FromStr for $type {
            type Err = BadId;
            fn from_str(text: &str) -> Result<Self, BadId> {
                text.to_owned().try_into()
            }
        }
        impl From<$type> for String {
            fn from(id: $type) -> String {
                id.0
            }
        }
        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.0)
            }
        }
        impl fmt::Debug for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.0)
            }
        }
    };
}

id!(
    /// An Ironic node.
    NodeUuid,
    "node UUID",
    is_uuid
);
id!(
    /// A physical NIC of an Ironic node.
    PortUuid,
    "bare-metal port UUID",
    is_uuid
);
id!(
    /// A volume target of an Ironic node: a volume that is assigned to it.
    TargetUuid,
    "volume target UUID",
    is_uuid
);
id!(
    /// A volume connector of an Ironic node: the name that identifies it to the storage.
    ConnectorUuid,
    "volume connector UUID",
    is_uuid
);
id!(
    /// A Neutron port. Ironic calls a port that is attached to a node a VIF.
    PortId,
    "port id",
    is_uuid
);
id!(
    /// A Neutron network.
    NetworkId,
    "network id",
    is_uuid
);
id!(
    /// A subnet of a Neutron network.
    SubnetId,
    "subnet id",
    is_uuid
);
id!(
    /// A Cinder volume.
    VolumeId,
    "volume id",
    is_uuid
);
id!(
    /// A Cinder attachment: one node's access to one volume.
    AttachmentId,
    "attachment id",
    is_uuid
);
id!(
    /// A snapshot of a Cinder volume.
    SnapshotId,
    "snapshot id",
    is_uuid
);
id!(
    /// The name of an Ironic allocation; for reading an allocation, its UUID also works. Ironic keeps names unique, so the name also serves
    /// as a fencing token (R8).
    AllocationName,
    "allocation name (1 to 255 of a-z, A-Z, 0-9, '-', '_', '.', starting with a letter or digit)",
    is_name
);
id!(
    /// An Ironic allocation: a claim of a node.
    AllocationUuid,
    "allocation UUID",
    is_uuid
);
id!(
    /// A Keystone project: the owner or lessee of an object.
    ProjectId,
    "project id",
    is_project
);

/// True for 8-4-4-4-12 hexadecimal digits, the UUID format of all these services.
fn is_uuid(text: &str) -> bool {
    text.len() == 36
        && text.bytes().enumerate().all(|(at, byte)| match at {
            8 | 13 | 18 | 23 => byte == b'-',
            _ => byte.is_ascii_hexdigit(),
        })
}

fn is_name(text: &str) -> bool {
    (1..=255).contains(&text.len())
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// Ids of projects come from Keystone's back end and are mostly 32 hexadecimal digits; LDAP may have others.
fn is_project(text: &str) -> bool {
    (1..=255).contains(&text.len()) && !text.chars().any(char::is_control)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_could_name_something_else_is_no_id() {
        let uuid = "1be26c0b-03f2-4d2e-ae87-c02d7f33c123";
        assert_eq!(uuid.parse::<NodeUuid>().unwrap().to_string(), uuid);
        for bad in [
            "",
            "..",
            "node-1",
            "1be26c0b-03f2-4d2e-ae87-c02d7f33c12/",
            "1be26c0b003f2-4d2e-ae87-c02d7f33c123",
        ] {
            let error = bad.parse::<NodeUuid>().unwrap_err();
            assert_eq!(error.to_string(), format!("{bad:?} is not a valid node UUID"));
        }
        assert!("failover-7.n4_b".parse::<AllocationName>().is_ok());
        for bad in ["", "..", ".a", "a/b", "a b", &"a".repeat(256)] {
            assert!(bad.parse::<AllocationName>().is_err(), "{bad}");
        }
    }
}
