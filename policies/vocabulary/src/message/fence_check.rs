//! The result of testing a fence device without switching it, and how to fix each fault.

use crate::{BootDevice, HardwareHealth, Millis, Power};
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;

/// Maximum length of stored device text, in characters. Leaves room for a URL and a certificate fingerprint.
const DETAIL_MAX: usize = 400;

/// What a check found at one fencing level.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeviceCheck {
    /// The identifier from [`crate::FenceDevice::place`].
    pub device: String,
    /// The power state; `None` if the login or the power reading failed.
    pub power: Option<Power>,
    /// The power comes from Ironic's database; the BMC was not contacted.
    pub power_cached: bool,
    /// The system GUID that the device reports.
    pub guid: Option<String>,
    /// The address and port that the device's name resolved to, if they identify one machine.
    pub peer: Option<String>,
    pub permission: Permission,
    /// The deadline that a fence needs at the device's present speed, in whole seconds; 0 if the device was not read.
    pub fence_needs: Millis,
    /// Like `fence_needs`, but for a power-on.
    pub start_needs: Millis,
    /// The boot override that a power-on would set. Only a real power-on shows whether the device accepts the override.
    pub boot_device: Option<BootDevice>,
    /// The device does not list its boot targets, so it may not accept the boot override.
    pub boot_unlisted: bool,
    pub findings: Vec<FenceFinding>,
    /// Absent if the device reports none. It has no bearing on a fence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<HardwareHealth>,
    /// Some sensors were not read, so `health` may lack a fault.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub health_incomplete: bool,
    /// The SHA-256 of the certificate that a BMC shows, if the check was given none to trust.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
}

impl DeviceCheck {
    /// The fault that would make a fence at this level fail.
    pub fn blocker(&self) -> Option<FenceFault> {
        self.findings.iter().find(|finding| finding.blocks).map(|finding| finding.fault)
    }
}

/// Whether our user may switch the power.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Permission {
    Granted,
    Denied,
    /// The device does not report permissions. Only switching the power would show them.
    #[default]
    Unverified,
}

/// One thing to fix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FenceFinding {
    pub fault: FenceFault,
    /// The message from the driver or the device.
    pub detail: String,
    /// True: a fence would fail. False: it would work at present, but is at risk.
    pub blocks: bool,
}

impl FenceFinding {
    pub fn blocking(fault: FenceFault, detail: &str) -> Self {
        let detail = detail.chars().take(DETAIL_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect();
        FenceFinding { fault, detail, blocks: true }
    }

    pub fn warning(fault: FenceFault, detail: &str) -> Self {
        FenceFinding { blocks: false, ..Self::blocking(fault, detail) }
    }
}

/// The kinds of fault, by what the operator has to do about them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum FenceFault {
    Settings,
    Unreachable,
    Certificate,
    /// No TLS version or cipher in common.
    Tls,
    Password,
    SessionsFull,
    /// The login was refused for any other reason.
    Login,
    Unreadable,
    Permission,
    Identity,
    SharedAddress,
    SharedGuid,
    /// A fence agent's "off" would not be trusted.
    Wiring,
    Slow,
    BootOverride,
    /// Ironic cannot switch the node, or has stopped polling its BMC.
    Ironic,
}

impl FenceFault {
    /// The operator's next step.
    pub fn fix(self) -> &'static str {
        match self {
            Self::Settings => "correct the named key in the node's document and run `hactl apply`",
            Self::Unreachable => {
                "check the address, the route and firewall from the leader, and that the device has power; reset it if it answers only after seconds"
            }
            Self::Certificate => {
                "if the certificate was renewed, verify it on the BMC and apply its `fingerprint` or `ca`"
            }
            Self::Tls => "enable TLS 1.2 with ECDHE and AES-GCM, update the firmware, or use the ipmi driver",
            Self::Slow => {
                "raise the named deadline with `hactl policy set`, or reset the device if it used to be faster"
            }
            Self::BootOverride => "set the boot order in the firmware and remove `boot_device`",
            Self::Ironic => {
                "run `openstack baremetal node show`; repair the BMC or the node's driver settings, then end its maintenance in Ironic"
            }
            Self::Password => {
                "apply the current user and password, or restore them on the device and unlock the account"
            }
            Self::SessionsFull => {
                "try the other cipher suite, 17 or 3; if the BMC is really full, close other tools' sessions (`ipmitool session info all` on the node), or reset it"
            }
            Self::Login => "compare the login settings (cipher suite, K_g) with those of the device",
            Self::Unreadable => {
                "check that the document names the right system or outlet, then reset the device"
            }
            Self::Permission => "give the user the Operator role or higher, and allow forced power-off",
            Self::Identity => {
                "look for swapped BMC addresses; if the mainboard was replaced, apply the new `identity.guid`; remove it if the BMC reports none"
            }
            Self::Wiring => "every outlet must read on while the node runs; see docs/devices/fence-agents.md",
            Self::SharedAddress => "correct the address of one node, or delete the duplicate node",
            Self::SharedGuid => {
                "if both are one machine, correct the address or delete the duplicate; if not, give each its own GUID"
            }
        }
    }
}

impl fmt::Display for FenceFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Settings => "unusable device settings",
            Self::Unreachable => "device unreachable",
            Self::Certificate => "certificate not accepted",
            Self::Tls => "no usable TLS version or cipher",
            Self::Slow => "device too slow for the policy",
            Self::BootOverride => "boot override not supported",
            Self::Ironic => "Ironic has no contact with the BMC",
            Self::Password => "wrong password or user",
            Self::SessionsFull => "BMC session table full",
            Self::Login => "login refused",
            Self::Unreadable => "power state unreadable",
            Self::Permission => "no permission to control power",
            Self::Identity => "BMC belongs to another machine",
            Self::Wiring => "outlets not confirmed",
            Self::SharedAddress => "BMC shared with another node",
            Self::SharedGuid => "same GUID as another node",
        })
    }
}
