//! Sets the boot override for the next start (DSP2046, ComputerSystem, Boot).
//!
//! Why it exists: no single request suits all vendors. Supermicro wants the boot mode (Ironic,
//! `VENDORS_REQUIRING_FULL_BOOT_REQUEST`), HPE rejects it (community.general, issue 3509), and iDRAC10 and AMI take the override
//! only at the settings resource (community.general, issue 11297; DMTF/Redfish-Tacklebox, issue 111).
//! What it never does: go on after a request that was not answered.

use super::client::{Change, Client};
use super::model::System;
use crate::check::DeviceAccess;
use crate::power::DriverError;
use serde_json::json;
use tokio::time::Instant;
use vocabulary::{BootDevice, FenceFault, FenceFinding, Permit};

/// Sets the boot override. Tries the system at `path` and then its settings resource, each first with the boot mode and then without.
pub(super) async fn set(
    client: &Client,
    path: &str,
    system: &System,
    device: BootDevice,
    permit: &dyn Permit,
    deadline: Instant,
) -> Result<(), DriverError> {
    let (target, mode) = target_and_mode(device);
    let with_mode = json!({ "Boot": {
        "BootSourceOverrideEnabled": "Once",
        "BootSourceOverrideTarget": target,
        "BootSourceOverrideMode": mode,
    } });
    let without =
        json!({ "Boot": { "BootSourceOverrideEnabled": "Once", "BootSourceOverrideTarget": target } });
    let what = format!("set boot device {device}");
    let mut refusals = vec![];
    for path in std::iter::once(path.to_owned()).chain(system.settings()) {
        for body in [&with_mode, &without] {
            let change = Change { doing: &what, path: &path, body, permit };
            match client.patch(change, deadline).await.and_then(|it| it.check_accepted()) {
                Err(
                    DriverError::Forbidden(reason)
                    | DriverError::Refused(reason)
                    | DriverError::Unclear(reason),
                ) => {
                    refusals.push(reason);
                }
                ended => return ended,
            }
        }
    }
    refusals.dedup();
    Err(DriverError::boot_refused(&refusals.join("; ")))
}

/// Records in `access` whether the system's document lists `device` as a target for the boot override.
pub(super) async fn check(
    client: &Client,
    system: &System,
    device: BootDevice,
    access: &mut DeviceAccess,
    deadline: Instant,
) {
    access.boot = Some((device, if system.settings().is_some() { 4 } else { 2 }));
    let (target, _) = target_and_mode(device);
    let mut offered = system.offers_boot_target(target);
    // iDRAC10 lists the targets only at the settings resource (sushy, commit 0865ce5; dell/iDRAC-Redfish-Scripting, issue 324).
    if let (None, Some(path)) = (offered, system.settings()) {
        match client.read::<System>(&path, deadline).await {
            Ok(settings) => offered = settings.offers_boot_target(target),
            Err(error) => {
                tracing::debug!(%error, "cannot read the boot targets; the override stays unverified");
            }
        }
    }
    access.boot_unlisted = offered.is_none();
    if offered == Some(false) {
        let detail = format!("{target} is not among the system's values for BootSourceOverrideTarget");
        access.findings.push(FenceFinding::warning(FenceFault::BootOverride, &detail));
    }
}

/// The Redfish boot target and mode for `device`.
fn target_and_mode(device: BootDevice) -> (&'static str, &'static str) {
    match device {
        BootDevice::Pxe => ("Pxe", "Legacy"),
        BootDevice::PxeUefi => ("Pxe", "UEFI"),
        BootDevice::Disk => ("Hdd", "Legacy"),
        BootDevice::DiskUefi => ("Hdd", "UEFI"),
    }
}
