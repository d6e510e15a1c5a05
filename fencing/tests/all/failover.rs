//! The power steps of a failover with every emulated firmware: they succeed, or a check tells beforehand why they would not.

use crate::contract::{CountingPermit, DeviceBehavior, GUID};
use crate::ipmi_bmc::{self, FakeBmc};
use crate::redfish_bmc::{self, Shared};
use crate::{PATIENCE, within};
use fencing::ipmi::Firmware;
use fencing::redfish::Redfish;
use fencing::{PowerCommand, PowerDriver, ipmi};
use futures::future::join_all;
use std::fmt::Debug;
use std::time::Duration;
use vocabulary::{BootDevice, Confirmation, DeviceCheck, FenceFault, Identity, Millis, Outcome, Refusal};

/// The override that takes the most requests.
const BOOT: Option<BootDevice> = Some(BootDevice::DiskUefi);

async fn ipmi(firmware: Firmware, behavior: DeviceBehavior) -> (ipmi::Bmc, FakeBmc) {
    let bmc = FakeBmc::start(behavior).await;
    bmc.state().firmware = firmware;
    (ipmi::Bmc::new(ipmi_bmc::settings(&bmc).with_boot_device(BOOT), &ipmi::Port::new()), bmc)
}

async fn redfish(firmware: redfish_bmc::Firmware, behavior: DeviceBehavior) -> (Redfish, Shared) {
    let bmc = redfish_bmc::Bmc::new(behavior);
    bmc.lock().unwrap().firmware = firmware;
    let settings = redfish_bmc::settings(redfish_bmc::serve(bmc.clone()).await);
    (Redfish::new(settings.with_boot_device(BOOT)).unwrap(), bmc)
}

fn identity() -> Identity {
    Identity { guid: Some(GUID.to_owned()), ..Identity::default() }
}

async fn check(driver: &impl PowerDriver) -> DeviceCheck {
    fencing::check::check(driver, String::new(), &identity(), within(PATIENCE)).await
}

async fn carry_out(driver: &impl PowerDriver, act: PowerCommand) -> Outcome {
    fencing::carry_out(driver, act, &identity(), &CountingPermit::endless(), within(PATIENCE)).await
}

async fn fails_over(old: &impl PowerDriver, spare: &impl PowerDriver, name: impl Debug) {
    let checks = tokio::join!(check(old), check(spare));
    assert_eq!((checks.0.findings, checks.1.findings), (vec![], vec![]), "{name:?}");
    let fenced = carry_out(old, PowerCommand::Off).await;
    assert!(
        matches!(fenced, Outcome::Done(Confirmation::OffTwice { already: false, .. })),
        "{name:?}: {fenced:?}"
    );
    assert_eq!(carry_out(spare, PowerCommand::On).await, Outcome::Done(Confirmation::On), "{name:?}");
}

#[tokio::test]
async fn every_firmware_passes_its_check_and_is_fenced_and_started() {
    let by_ipmi = Firmware::ALL.map(|firmware| async move {
        let (old, spare) =
            (ipmi(firmware, DeviceBehavior::Obeys).await, ipmi(firmware, DeviceBehavior::AlreadyOff).await);
        fails_over(&old.0, &spare.0, firmware).await;
    });
    let by_redfish = redfish_bmc::Firmware::ALL.map(|firmware| async move {
        let (old, spare) = (
            redfish(firmware, DeviceBehavior::Obeys).await,
            redfish(firmware, DeviceBehavior::AlreadyOff).await,
        );
        fails_over(&old.0, &spare.0, firmware).await;
    });
    tokio::join!(join_all(by_ipmi), join_all(by_redfish));
}

#[tokio::test]
async fn a_check_asks_for_time_for_every_request_of_a_slow_bmc() {
    let (weak, _bmc) = ipmi(Firmware::Weak, DeviceBehavior::Obeys).await;
    let (slow, bmc) = redfish(redfish_bmc::Firmware::Idrac10, DeviceBehavior::Obeys).await;
    bmc.lock().unwrap().delay = |_| Firmware::Weak.command_time();
    let (weak, slow) = tokio::join!(check(&weak), check(&slow));
    assert!(weak.fence_needs >= Millis::secs(2) && weak.start_needs >= Millis::secs(3), "{weak:?}");
    assert!(slow.fence_needs >= Millis::secs(2) && slow.start_needs >= Millis::secs(4), "{slow:?}");
}

#[tokio::test]
async fn a_slow_login_does_not_count_as_a_slow_bmc() {
    let (loaded, _bmc) = ipmi(Firmware::OpenbmcLoaded, DeviceBehavior::Obeys).await;
    let (searched, bmc) = redfish(redfish_bmc::Firmware::Plain, DeviceBehavior::Obeys).await;
    bmc.lock().unwrap().delay =
        |request| Duration::from_millis(1200) * u32::from(request.ends_with("/Systems"));
    let (loaded, searched) = tokio::join!(check(&loaded), check(&searched));
    assert!(loaded.fence_needs.max(searched.fence_needs) <= Millis::secs(6), "{loaded:?} {searched:?}");
}

async fn warns_and_stays_off(spare: &impl PowerDriver) {
    let found: Vec<_> = check(spare).await.findings.iter().map(|it| (it.fault, it.blocks)).collect();
    assert_eq!(found, [(FenceFault::BootOverride, false)]);
    let outcome = carry_out(spare, PowerCommand::On).await;
    let Outcome::Refused(Refusal::DeviceRefused(why)) = outcome else { panic!("{outcome:?}") };
    assert!(why.starts_with("boot override refused") && why.ends_with("remove `boot_device`"), "{why}");
}

#[tokio::test]
async fn a_bmc_that_shows_it_lacks_the_boot_override_is_reported_beforehand() {
    let (spare, bmc) = ipmi(Firmware::Plain, DeviceBehavior::AlreadyOff).await;
    bmc.state().boot_completion = Some(0xc1);
    warns_and_stays_off(&spare).await;
    for firmware in [redfish_bmc::Firmware::Plain, redfish_bmc::Firmware::Idrac10] {
        let (spare, bmc) = redfish(firmware, DeviceBehavior::AlreadyOff).await;
        bmc.lock().unwrap().boot_targets = &["Pxe"];
        warns_and_stays_off(&spare).await;
    }
}

#[tokio::test]
async fn a_check_notes_a_bmc_that_lists_no_boot_targets() {
    for firmware in redfish_bmc::Firmware::ALL {
        let (spare, _bmc) = redfish(firmware, DeviceBehavior::AlreadyOff).await;
        assert_eq!(
            check(&spare).await.boot_unlisted,
            firmware == redfish_bmc::Firmware::Nulls,
            "{firmware:?}"
        );
    }
}
