//! The Redfish driver against the habits of real firmware.

use crate::contract::{self, CountingPermit, DeviceBehavior, Rig};
use crate::redfish_bmc::{Bmc, Firmware, Shared, serve, settings};
use crate::{PATIENCE, within};
use fencing::redfish::Redfish;
use fencing::{Driver, PowerCommand, PowerDriver};
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use vocabulary::{BootDevice, Confirmation, Identity, Outcome, Refusal, UnknownReason};

/// The driver as the executor has it, with a boot device.
async fn start(firmware: Firmware, behavior: DeviceBehavior) -> (Driver, Shared) {
    let bmc = Bmc::new(behavior);
    bmc.lock().unwrap().firmware = firmware;
    let settings = settings(serve(bmc.clone()).await).with_boot_device(Some(BootDevice::PxeUefi));
    (Driver::Bmc(Arc::new(fencing::Bmc::Redfish(Redfish::new(settings).unwrap()))), bmc)
}

async fn carry_out(driver: &Driver, act: PowerCommand, time: Duration) -> Outcome {
    fencing::carry_out(driver, act, &Identity::default(), &CountingPermit::endless(), within(time)).await
}

impl Rig for Firmware {
    async fn device(&self, behavior: DeviceBehavior) -> (impl PowerDriver, impl Fn() -> Vec<PowerCommand>) {
        let (driver, bmc) = start(*self, behavior).await;
        (driver, move || bmc.lock().unwrap().commands.clone())
    }

    /// Dozens of rows share one thread.
    fn extra_time(&self) -> Duration {
        Duration::from_secs(3) + self.delay() * 10
    }
}

#[tokio::test]
async fn the_driver_keeps_the_contract_with_every_firmware() {
    // Three sockets a row: all at once would pass the usual limit of 1024 open files.
    for some in Firmware::ALL.chunks(2) {
        join_all(some.iter().map(|firmware| async move {
            contract::check(firmware).await.unwrap_or_else(|broken| panic!("{firmware:?}: {broken}"));
        }))
        .await;
    }
}

#[tokio::test]
async fn every_firmware_starts_from_the_boot_device() {
    for firmware in Firmware::ALL {
        let (driver, bmc) = start(firmware, DeviceBehavior::AlreadyOff).await;
        assert_eq!(
            carry_out(&driver, PowerCommand::On, PATIENCE).await,
            Outcome::Done(Confirmation::On),
            "{firmware:?}"
        );
        let boots = bmc.lock().unwrap().boots.clone();
        let [boot] = &boots[..] else { panic!("{firmware:?}: {boots:?}") };
        assert_eq!(boot["Boot"]["BootSourceOverrideTarget"], "Pxe");
        assert_eq!(
            boot["Boot"]["BootSourceOverrideMode"] == "UEFI",
            firmware != Firmware::Ilo5,
            "{firmware:?}"
        );
    }
}

#[tokio::test]
async fn a_bmc_that_takes_over_a_second_for_each_request_is_read_and_switched_on() {
    let polled = async {
        let (driver, bmc) = start(Firmware::Plain, DeviceBehavior::Obeys).await;
        bmc.lock().unwrap().delay = |_| Duration::from_millis(1100);
        driver.look(within(driver.look_max())).await.unwrap();
    };
    let started = async {
        let (driver, bmc) = start(Firmware::Ilo5, DeviceBehavior::AlreadyOff).await;
        bmc.lock().unwrap().delay =
            |request| Duration::from_millis(if request.starts_with("PATCH") { 1600 } else { 0 });
        assert_eq!(carry_out(&driver, PowerCommand::On, PATIENCE).await, Outcome::Done(Confirmation::On));
    };
    tokio::join!(polled, started);
}

#[tokio::test]
async fn a_fence_passes_a_poll_that_hangs_and_uses_what_it_has_found() {
    let (driver, bmc) = start(Firmware::Plain, DeviceBehavior::Obeys).await;
    bmc.lock().unwrap().delay = |request| PATIENCE * u32::from(request.ends_with("/1"));
    let fenced = async {
        let deadline = within(PATIENCE);
        while bmc.lock().unwrap().requests < 3 {
            assert!(Instant::now() < deadline, "the poll never reached the system");
            tokio::task::yield_now().await;
        }
        bmc.lock().unwrap().delay = |_| Duration::ZERO;
        carry_out(&driver, PowerCommand::Off, PATIENCE).await
    };
    tokio::select! {
        polled = driver.look(within(PATIENCE)) => panic!("the poll ended first: {polled:?}"),
        fenced = fenced => assert!(matches!(fenced, Outcome::Done(Confirmation::OffTwice { .. })), "{fenced:?}"),
    }
    assert_eq!(bmc.lock().unwrap().requests, 3 + 4, "a fence is a look, the command and two looks");
}

#[tokio::test]
async fn a_command_that_was_not_sent_or_not_answered_is_not_called_accepted() {
    let on = async |delay: fn(&str) -> Duration| {
        let (driver, bmc) = start(Firmware::Plain, DeviceBehavior::AlreadyOff).await;
        bmc.lock().unwrap().delay = delay;
        let outcome = carry_out(&driver, PowerCommand::On, Duration::from_millis(1500)).await;
        assert_eq!(bmc.lock().unwrap().commands, []);
        outcome
    };
    let (unsent, lost) = tokio::join!(
        on(|request| PATIENCE * u32::from(request.starts_with("PATCH"))),
        on(|request| PATIENCE * u32::from(request.starts_with("POST"))),
    );
    assert!(matches!(unsent, Outcome::Refused(Refusal::Unreachable(_))), "{unsent:?}");
    assert!(matches!(lost, Outcome::Unknown(UnknownReason::NoAnswer { .. })), "{lost:?}");
}

#[tokio::test]
async fn a_node_whose_boot_device_is_refused_everywhere_stays_off() {
    let (driver, bmc) = start(Firmware::Idrac10, DeviceBehavior::AlreadyOff).await;
    bmc.lock().unwrap().behavior = DeviceBehavior::Refuses;
    let outcome = carry_out(&driver, PowerCommand::On, PATIENCE).await;
    let Outcome::Refused(Refusal::DeviceRefused(why)) = outcome else { panic!("{outcome:?}") };
    assert!(why.contains("/Settings: 400") && why.ends_with("remove `boot_device`"), "{why}");
    assert_eq!(bmc.lock().unwrap().commands, []);
}
