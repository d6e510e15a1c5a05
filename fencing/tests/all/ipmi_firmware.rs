//! The IPMI driver against the habits of real firmware, and BMCs that are short of sessions.

use crate::contract::{self, CountingPermit, DeviceBehavior};
use crate::ipmi::IpmiRig;
use crate::ipmi_bmc::{FakeBmc, driver, settings, within};
use fencing::ipmi::codec::Payload;
use fencing::ipmi::crypto::Suite;
use fencing::ipmi::{Bmc, Firmware, Port};
use fencing::{PowerCommand, PowerDriver};
use futures::future::join_all;
use vocabulary::BootDevice;

#[tokio::test]
async fn the_driver_keeps_the_contract_with_every_firmware() {
    join_all(Firmware::ALL.map(|firmware| async move {
        let kept = contract::check(&IpmiRig(Suite::Seventeen, firmware)).await;
        kept.unwrap_or_else(|broken| panic!("{firmware:?}: {broken}"));
    }))
    .await;
}

#[tokio::test]
async fn no_firmware_is_asked_anything_twice() {
    join_all(Firmware::ALL.map(|firmware| async move {
        let bmc = FakeBmc::start(DeviceBehavior::Obeys).await;
        bmc.state().firmware = firmware;
        let driver = fencing::Bmc::Ipmi(driver(&bmc));
        for _ in 0..2 {
            driver.look(crate::within(driver.look_max())).await.unwrap();
        }
        // Three set-up messages, privilege, GUID, two readings.
        assert_eq!(bmc.state().datagrams, 7, "{firmware:?}");
    }))
    .await;
}

#[tokio::test]
async fn a_log_in_that_loses_a_message_frees_its_slot_and_starts_over() {
    let messages = [Payload::OpenRequest, Payload::Rakp1, Payload::Rakp2, Payload::Rakp3, Payload::Rakp4];
    join_all(messages.map(|lost| async move {
        let bmc = FakeBmc::start(DeviceBehavior::Obeys).await;
        bmc.state().sessions_max = 1;
        bmc.state().lose_once = Some(lost);
        driver(&bmc).look(within(30_000)).await.unwrap_or_else(|error| panic!("{lost:?}: {error}"));
        assert_eq!(bmc.state().lose_once, None);
    }))
    .await;
}

#[tokio::test]
async fn a_former_leader_frees_the_only_slot() {
    let bmc = FakeBmc::start(DeviceBehavior::Obeys).await;
    bmc.state().sessions_max = 1;
    let port = Port::new();
    let (former, next) = (Bmc::new(settings(&bmc), &port), driver(&bmc));
    former.look(within(5000)).await.unwrap();
    port.keep_sessions(true);
    assert_eq!(bmc.state().sessions.len(), 1);
    port.keep_sessions(false);
    next.look(within(5000)).await.unwrap();
    next.close().await;
    // What it opens as a follower is closed too.
    former.look(within(5000)).await.unwrap();
    bmc.wait_for("the follower's session is closed", |state| {
        port.keep_sessions(false);
        state.sessions.is_empty()
    })
    .await;
}

#[tokio::test]
async fn the_console_does_not_take_the_only_slot() {
    let bmc = FakeBmc::start(DeviceBehavior::Obeys).await;
    bmc.state().sessions_max = 1;
    let driver = driver(&bmc);
    driver.listen(true);
    let console = driver.console().unwrap();
    bmc.wait_for("the console is turned away", |_| {
        console.connection_status().contains("sessions are taken")
    })
    .await;
    driver.look(within(5000)).await.unwrap();
}

#[tokio::test]
async fn a_console_is_listened_to_whatever_port_the_bmc_names() {
    let bmc = FakeBmc::start(DeviceBehavior::Obeys).await;
    let driver = driver(&bmc);
    driver.listen(true);
    let console = driver.console().unwrap();
    bmc.wait_for("the console is open", |_| console.connection_status().contains("since")).await;
    assert!(console.last_lines(1).concat().contains("console port 0"));
}

#[tokio::test]
async fn only_supermicro_gets_its_own_selector_and_only_for_the_uefi_disk() {
    for (firmware, device, selector) in [
        (Firmware::SupermicroX9, BootDevice::DiskUefi, 0x24),
        (Firmware::SupermicroX9, BootDevice::Disk, 0x08),
        (Firmware::Plain, BootDevice::DiskUefi, 0x08),
    ] {
        let bmc = FakeBmc::start(DeviceBehavior::AlreadyOff).await;
        bmc.state().firmware = firmware;
        let driver = Bmc::new(settings(&bmc).with_boot_device(Some(device)), &Port::new());
        driver.act(PowerCommand::On, &CountingPermit::endless(), within(5000)).await.unwrap();
        assert_eq!(bmc.state().boots[0].1[2], selector, "{firmware:?} {device}");
    }
}
