//! The Redfish driver: boot device, diagnosis and passwords.

use crate::contract::{CountingPermit, DeviceBehavior};
use crate::redfish_bmc::{Bmc, USER, serve, settings};
use crate::{PATIENCE, within};
use fencing::redfish::{Redfish, Settings};
use fencing::{DriverError, PowerCommand, PowerDriver};
use serde_json::{Value, json};
use vocabulary::{BootDevice, Refusal};

#[tokio::test]
async fn the_boot_source_is_set_before_each_power_on_and_only_then() {
    let bmc = Bmc::new(DeviceBehavior::AlreadyOff);
    let at = serve(bmc.clone()).await;
    let driver = Redfish::new(settings(at).with_boot_device(Some(BootDevice::PxeUefi))).unwrap();
    let permit = CountingPermit::endless();
    driver.act(PowerCommand::Off, &permit, within(PATIENCE)).await.unwrap();
    assert_eq!(bmc.lock().unwrap().boots, [] as [Value; 0]);
    driver.act(PowerCommand::On, &permit, within(PATIENCE)).await.unwrap();
    let boot = json!({ "BootSourceOverrideEnabled": "Once", "BootSourceOverrideTarget": "Pxe",
                       "BootSourceOverrideMode": "UEFI" });
    assert_eq!(bmc.lock().unwrap().boots, [json!({ "Boot": boot })]);
    // One check before each change: the boot source was set, then the lease ended.
    let refused = driver.act(PowerCommand::On, &CountingPermit::of(1), within(PATIENCE)).await;
    assert!(matches!(refused, Err(DriverError::NotPermitted(Refusal::LeaseEnded))), "{refused:?}");
    assert_eq!(bmc.lock().unwrap().commands, [PowerCommand::Off, PowerCommand::On]);
    let lines = driver.diagnose(within(PATIENCE)).await.unwrap();
    assert_eq!(lines, ["system: power On; health Critical"]);
}

#[tokio::test]
async fn a_wrong_password_is_reported_as_such_and_shown_nowhere() {
    let at = serve(Bmc::new(DeviceBehavior::Obeys)).await;
    let wrong = Settings::new(&format!("http://{at}"), USER, b"wrong-secret", None, None).unwrap();
    let driver = Redfish::new(wrong).unwrap();
    let refused = driver.look(within(PATIENCE)).await.unwrap_err();
    assert!(matches!(refused, DriverError::NotAdmitted(..)), "{refused}");
    assert!(refused.to_string().ends_with("401 Unauthorized: who are you?"), "{refused}");
    assert!(!format!("{refused} {refused:?} {driver:?}").contains("wrong-secret"));
}
