//! The volumes of a provider of kind `drbd` (`docs/devices/drbd.md`).

use crate::inventory::service::{checked_text, invalid, is_plain};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use utoipa::ToSchema;

/// A volume of a DRBD resource that the site has set up on two nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DrbdVolume {
    pub resource: DrbdResource,
    /// Its number within the resource.
    #[serde(default, skip_serializing_if = "is_first")]
    pub volume: u16,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's skip_serializing_if wants a reference")]
fn is_first(volume: &u16) -> bool {
    *volume == 0
}

checked_text!(
    /// The name of a DRBD resource.
    DrbdResource,
    |text| match is_plain(text, "._-", 127) && !is_other_object(text) {
        true => Ok(()),
        false => Err("is not the name of a DRBD resource; copy it from `drbdadm status`"),
    }
);

/// True if `drbdadm` would take the name for all resources, or for a device.
fn is_other_object(name: &str) -> bool {
    name == "all" || name.starts_with("minor-")
}

/// `RESOURCE` or `RESOURCE/VOLUME`, as `drbdadm` takes it.
impl FromStr for DrbdVolume {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (resource, number) = text.split_once('/').unwrap_or((text, "0"));
        let volume = number.parse().map_err(|_| invalid(text, "is neither RESOURCE nor RESOURCE/NUMBER"))?;
        Ok(DrbdVolume { resource: resource.parse()?, volume })
    }
}

impl fmt::Display for DrbdVolume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.resource, self.volume)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_one_resource_and_no_option() {
        for (text, shown) in [("r0", "r0/0"), ("nfs-data_1.a/12", "nfs-data_1.a/12")] {
            assert_eq!(text.parse::<DrbdVolume>().unwrap().to_string(), shown);
        }
        for bad in ["", "all", "minor-0", "--force", "a b", "r0/", "r0/x", "r0/-1", "/dev/drbd0", "r0/70000"]
        {
            assert!(bad.parse::<DrbdVolume>().is_err(), "{bad}");
        }
    }
}
