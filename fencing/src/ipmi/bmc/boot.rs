//! Sets the boot device for the next start, with the selector that the BMC's vendor expects.

use super::super::commands::{self, GetBootDevice, SetBootDevice};
use super::{Bmc, SESSION_TIMEOUT};
use crate::check::DeviceAccess;
use crate::power::DriverError;
use ipmi_rs_core::app::GetDeviceId;
use tokio::time::Instant;
use vocabulary::{BootDevice, FenceFault, FenceFinding, Permit};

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
            command.device = commands::BootSelector::SupermicroUefiDisk;
        }
        match self.execute(command, permit, deadline).await {
            Err(DriverError::Refused(reason) | DriverError::Unclear(reason)) => {
                Err(DriverError::boot_refused(&reason))
            }
            ended => ended,
        }
    }

    /// Checks the boot override by reading the boot flags. A BMC that refuses to read them is unlikely to set them.
    pub(super) async fn check_boot(&self, access: &mut DeviceAccess, deadline: Instant) {
        let Some(device) = self.0.settings.boot_device else { return };
        access.boot = Some((device, 1 + u32::from(device == BootDevice::DiskUefi)));
        // Shorter than the session timeout: a BMC that ignores the command must not cost us the session or delay a fence.
        let wait = SESSION_TIMEOUT / 2 + access.request_time.unwrap_or_default() * 3 / 2;
        match self.query(GetBootDevice, deadline.min(Instant::now() + wait)).await {
            Ok(_) => {}
            Err(DriverError::Refused(reason)) => {
                let detail = format!("cannot read the boot options: {reason}");
                access.findings.push(FenceFinding::warning(FenceFault::BootOverride, &detail));
            }
            Err(error) => {
                tracing::debug!(%error, "cannot read the boot options; the override stays unverified");
            }
        }
    }

    /// Checks the manufacturer id from Get Device ID (IPMI 2.0 table 20-2).
    async fn is_supermicro(&self, deadline: Instant) -> Result<bool, DriverError> {
        let response = self.0.run(&GetDeviceId.into(), None, true, deadline).await?.response;
        let (0, Some(&[low, middle, high])) = (response.completion, response.data.get(6..9)) else {
            return Ok(false);
        };
        Ok(SUPERMICRO.contains(&u32::from_le_bytes([low, middle, high & 0x0f, 0])))
    }
}
