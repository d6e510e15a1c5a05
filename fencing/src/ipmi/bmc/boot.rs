//! Sets the boot device for the next start, with the selector that the BMC's vendor expects.

use super::super::commands::{self, SetBootDevice};
use super::Bmc;
use crate::power::DriverError;
use ipmi_rs_core::app::GetDeviceId;
use tokio::time::Instant;
use vocabulary::{BootDevice, Permit};

/// The manufacturer ids of Supermicro boards (ipmitool, `IPMI_OEM_SUPERMICRO` and `IPMI_OEM_SUPERMICRO_47488`).
const SUPERMICRO: [u32; 2] = [10876, 47488];

impl Bmc {
    pub(super) async fn set_boot(
        &self,
        device: BootDevice,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), DriverError> {
        let mut command = SetBootDevice::from(device);
        if device == BootDevice::DiskUefi && self.is_supermicro(deadline).await? {
            command.device = commands::BootDevice::SupermicroUefiDisk;
        }
        self.tell(command, permit, deadline).await
    }

    /// By the manufacturer id of Get Device ID (IPMI 2.0 table 20-2).
    async fn is_supermicro(&self, deadline: Instant) -> Result<bool, DriverError> {
        let answer = self.0.run(&GetDeviceId.into(), None, true, deadline).await?.answer;
        let (0, Some(&[low, middle, high])) = (answer.completion, answer.data.get(6..9)) else {
            return Ok(false);
        };
        Ok(SUPERMICRO.contains(&u32::from_le_bytes([low, middle, high & 0x0f, 0])))
    }
}
