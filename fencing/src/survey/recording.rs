//! The file that `hactl bmc test --record` writes, and that the tests replay.

use super::anonymous::Anonymiser;
use super::{Examination, Interface, Switch};
use crate::transcript::Exchange;
use serde::{Deserialize, Serialize};
use vocabulary::{BootDevice, FenceDevice, FenceFault, HealthSeverity, Permission, Power};

const FORMAT: u32 = 1;

#[derive(Debug, Serialize, Deserialize)]
pub struct Recording {
    pub format: u32,
    pub interfaces: Vec<RecordedInterface>,
}

/// The exchanges with one interface, and what the driver has made of them.
#[derive(Debug, Serialize, Deserialize)]
pub struct RecordedInterface {
    pub model: Option<String>,
    pub firmware: Option<String>,

    /// Absent for Redfish.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cipher_suite: Option<u8>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub system: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_device: Option<BootDevice>,

    pub power: Option<Power>,
    pub permission: Permission,
    pub health: Option<HealthSeverity>,
    pub faults: Vec<FenceFault>,
    /// The states to which the server was switched, each with whether that worked.
    pub switches: Vec<(Power, bool)>,

    pub exchanges: Vec<Exchange>,
}

impl Recording {
    pub fn of(interfaces: Vec<RecordedInterface>) -> Recording {
        Recording { format: FORMAT, interfaces }
    }
}

impl Interface {
    /// All exchanges so far, without anything that identifies the machine or its users.
    pub fn record(&self, found: &Examination, switches: &[Switch]) -> RecordedInterface {
        let (user, cipher_suite, system, boot_device) = match &self.device {
            FenceDevice::Ipmi { user, cipher_suite, boot_device, .. } => {
                (user.as_str(), Some(*cipher_suite), None, *boot_device)
            }
            FenceDevice::Redfish { user, system, boot_device, .. } => {
                (user.as_str(), None, system.as_deref(), *boot_device)
            }
            FenceDevice::Ironic { .. } | FenceDevice::Agent { .. } => ("", None, None, None),
        };
        let mut anonymiser = Anonymiser::new(user, self.serial());

        RecordedInterface {
            model: found.model.as_deref().map(|it| anonymiser.text(it)),
            firmware: found.firmware.as_deref().map(|it| anonymiser.text(it)),
            cipher_suite,
            system: system.map(|it| anonymiser.segment(it)),
            boot_device,
            power: found.check.power,
            permission: found.check.permission,
            health: found.check.health.as_ref().map(|it| it.severity),
            faults: found.check.findings.iter().map(|it| it.fault).collect(),
            switches: switches.iter().map(|it| (it.to, it.failure.is_none())).collect(),
            exchanges: anonymiser.exchanges(self.bmc.transcript().exchanges()),
        }
    }
}
