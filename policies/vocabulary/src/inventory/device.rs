//! The configuration of the devices that switch a node's power: its fencing topology.
//!
//! Why it exists: sealing, display, validation and the drivers share one definition of a device. What it never does: contact a device.

use crate::base::primitives::*;
use crate::inventory::agent::AgentDevice;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use utoipa::ToSchema;

/// One level of a node's fencing topology.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "driver", rename_all = "kebab-case", deny_unknown_fields)]
pub enum FenceDevice {
    /// An IPMI 2.0 BMC.
    Ipmi {
        /// `host:port`; the usual port is 623.
        address: String,
        user: String,
        password: Sealed,
        /// Cipher suite: 17 (default) or 3. Never changed silently.
        #[serde(default = "suite_17")]
        cipher_suite: u8,
        /// The boot override that is set before each power-on. Absent: the firmware's boot order applies.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        boot_device: Option<BootDevice>,
        /// Record the node's serial console (Serial over LAN); first level only. Most BMCs allow only one console session.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        console: bool,
    },
    /// A BMC that speaks DMTF Redfish (DSP0266).
    Redfish {
        /// `https://host`, or `http://host` in a trusted network.
        url: String,
        user: String,
        password: Sealed,
        /// The CA that signed its certificate, PEM.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ca: Option<String>,
        /// Alternative to `ca`: the certificate's SHA-256, as openssl prints it. Most BMC certificates are self-signed.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        fingerprint: Option<String>,
        /// The last segment of the system's path, if the BMC manages several systems.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        system: Option<String>,
        /// The boot override that is set before each power-on. Absent: the firmware's boot order applies.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        boot_device: Option<BootDevice>,
        /// Trust the system's power state alone. Only for a BMC whose chassis fails to report the power, or reports it wrongly.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        ignore_chassis: bool,
    },
    /// OpenStack Ironic, for nodes that it manages: Ironic reverts changes that bypass it.
    Ironic {
        /// The cloud: a provider of the kind `openstack`.
        provider: ProviderId,
        /// The node's UUID in Ironic.
        node: String,
        /// The BMC from which the power state is read, because Ironic only reports its database. Absent: "off" is trusted only after
        /// Ironic was observed to complete a power-off.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schema(no_recursion)]
        bmc: Option<Box<FenceDevice>>,
    },
    /// Fence agents: PDUs, hypervisors, other BMCs (`docs/devices/fence-agents.md`).
    Agent {
        /// One device for each power supply. The node is off when all of these devices report "off".
        devices: Vec<AgentDevice>,
    },
}

impl FenceDevice {
    pub fn is_agent(&self) -> bool {
        matches!(self, FenceDevice::Agent { .. })
    }

    /// Its outlets, if fence agents switch them.
    pub fn agents(&self) -> &[AgentDevice] {
        if let FenceDevice::Agent { devices } = self { devices } else { &[] }
    }

    /// The BMC that is contacted directly, if any.
    pub fn bmc(&self) -> Option<&FenceDevice> {
        match self {
            FenceDevice::Ipmi { .. } | FenceDevice::Redfish { .. } => Some(self),
            FenceDevice::Ironic { bmc, .. } => bmc.as_deref(),
            FenceDevice::Agent { .. } => None,
        }
    }

    /// The cloud that the device belongs to, if any.
    pub fn cloud(&self) -> Option<&ProviderId> {
        match self {
            FenceDevice::Ironic { provider, .. } => Some(provider),
            FenceDevice::Ipmi { .. } | FenceDevice::Redfish { .. } | FenceDevice::Agent { .. } => None,
        }
    }

    /// The node's UUID at that cloud.
    pub fn node_at(&self, cloud: &ProviderId) -> Option<&str> {
        match self {
            FenceDevice::Ironic { provider, node, .. } if provider == cloud => Some(node),
            FenceDevice::Ironic { .. }
            | FenceDevice::Ipmi { .. }
            | FenceDevice::Redfish { .. }
            | FenceDevice::Agent { .. } => None,
        }
    }

    /// The BMC's password. (A cloud's secret is stored with its provider.)
    pub fn password(&self) -> Option<&Sealed> {
        match self {
            FenceDevice::Ipmi { password, .. } | FenceDevice::Redfish { password, .. } => Some(password),
            FenceDevice::Ironic { bmc, .. } => bmc.as_ref()?.password(),
            FenceDevice::Agent { .. } => None,
        }
    }

    /// Mutable access to the password, to seal or redact it.
    pub fn password_mut(&mut self) -> Option<&mut Sealed> {
        match self {
            FenceDevice::Ipmi { password, .. } | FenceDevice::Redfish { password, .. } => Some(password),
            FenceDevice::Ironic { bmc, .. } => bmc.as_mut()?.password_mut(),
            FenceDevice::Agent { .. } => None,
        }
    }

    /// A driver-specific identifier, unique among all nodes: `ipmi:10.1.0.1:623`, `redfish:https://10.1.0.1/1`, `ironic:cloud/UUID`.
    pub fn place(&self) -> String {
        match self {
            FenceDevice::Ipmi { address, .. } => format!("ipmi:{address}"),
            FenceDevice::Redfish { url, system, .. } => {
                let url = url.trim_end_matches('/');
                system.as_ref().map_or(format!("redfish:{url}"), |system| format!("redfish:{url}/{system}"))
            }
            FenceDevice::Ironic { provider, node, .. } => format!("ironic:{provider}/{node}"),
            FenceDevice::Agent { devices } => {
                format!("agent:{}", devices.iter().map(AgentDevice::place).collect::<Vec<_>>().join("+"))
            }
        }
    }

    /// Validates the configuration without contacting the device.
    pub fn check(&self) -> Result<(), String> {
        match self {
            FenceDevice::Ipmi { cipher_suite: 3 | 17, .. } => Ok(()),
            FenceDevice::Ipmi { cipher_suite, .. } => Err(format!(
                "cipher suite {cipher_suite} is not supported; use 17 (the default), or 3 for old BMCs"
            )),
            FenceDevice::Redfish { url, ca, fingerprint, .. } => {
                let is_https = url.starts_with("https://");
                if !is_https && !url.starts_with("http://") {
                    return Err(format!("Redfish url {url:?} must have the form https://host"));
                }
                match (is_https, ca, fingerprint) {
                    (true, Some(_), None) | (true, None, Some(_)) | (false, None, None) => Ok(()),
                    (true, None, None) => {
                        Err(format!("{url} needs `ca` or `fingerprint` to verify its certificate"))
                    }
                    (true, Some(_), Some(_)) => {
                        Err(format!("{url} has both `ca` and `fingerprint`; remove one"))
                    }
                    (false, ..) => {
                        Err(format!("{url} is plain http; remove `ca` and `fingerprint`, or use https"))
                    }
                }
            }
            FenceDevice::Ironic { node, .. } if !is_uuid(node) => Err(format!(
                "{node:?} is not a UUID (Ironic names can be reassigned); see `openstack baremetal node show NAME -c uuid`"
            )),
            FenceDevice::Ironic { bmc: Some(bmc), .. } => match **bmc {
                FenceDevice::Ironic { .. } | FenceDevice::Agent { .. } => {
                    Err("bmc must use the driver ipmi or redfish".to_owned())
                }
                FenceDevice::Ipmi { .. } | FenceDevice::Redfish { .. } => bmc.check(),
            },
            FenceDevice::Ironic { bmc: None, .. } => Ok(()),
            FenceDevice::Agent { devices } => AgentDevice::check_level(devices),
        }
    }
}

/// A node's boot device, and whether it boots in UEFI or legacy BIOS mode (IPMI 2.0 table 28-14).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum BootDevice {
    /// The network, BIOS.
    Pxe,
    /// The network, UEFI.
    PxeUefi,
    /// The first disk, BIOS.
    Disk,
    /// The first disk, UEFI.
    DiskUefi,
}

/// Whether the text is a UUID (RFC 9562, section 4) in lower case, as OpenStack writes it.
pub fn is_uuid(text: &str) -> bool {
    let is_part = |part: &str| part.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && text.split('-').all(is_part)
}

fn suite_17() -> u8 {
    17
}

impl fmt::Display for BootDevice {
    /// Writes the value as it is spelled in inventory documents.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            BootDevice::Pxe => "pxe",
            BootDevice::PxeUefi => "pxe-uefi",
            BootDevice::Disk => "disk",
            BootDevice::DiskUefi => "disk-uefi",
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("write pxe, pxe-uefi, disk or disk-uefi")]
pub struct BadBootDevice;

impl FromStr for BootDevice {
    type Err = BadBootDevice;
    fn from_str(text: &str) -> Result<Self, BadBootDevice> {
        let all = [BootDevice::Pxe, BootDevice::PxeUefi, BootDevice::Disk, BootDevice::DiskUefi];
        all.into_iter().find(|device| device.to_string() == text).ok_or(BadBootDevice)
    }
}
