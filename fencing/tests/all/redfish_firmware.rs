//! The Redfish driver against the habits of real firmware.

use crate::contract::{self, CountingPermit, DeviceBehavior, Rig};
use crate::redfish_bmc::{Bmc, Firmware, Shared, serve, settings};
use crate::{PATIENCE, within};
use axum::http::StatusCode;
use fencing::redfish::Redfish;
use fencing::{Driver, PowerCommand, PowerDriver};
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use test_support::wait::until_every;
use tokio::time::Instant;
use vocabulary::{
    BootDevice, Confirmation, DeviceCheck, FenceFault, Identity, Outcome, Power, Refusal, UnknownReason,
};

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

async fn check(driver: &Driver) -> DeviceCheck {
    fencing::check::check(driver, String::new(), &Identity::default(), within(PATIENCE)).await
}

#[tokio::test]
async fn a_system_that_reads_off_while_its_chassis_has_power_is_on() {
    let (driver, bmc) = start(Firmware::OpenBmc, DeviceBehavior::ObeysLate).await;
    bmc.lock().unwrap().is_system_stale = true;
    assert_eq!(driver.look(within(PATIENCE)).await.unwrap().power, Power::On);
    assert!(check(&driver).await.findings[0].detail.starts_with("the system reads off, but its chassis on"));

    let outcome = carry_out(&driver, PowerCommand::Off, PATIENCE).await;

    let Outcome::Done(Confirmation::OffTwice { already: false, took }) = outcome else {
        panic!("{outcome:?}")
    };
    assert!(took.0 >= 200, "confirmed after {took}, before the power was gone");
    assert_eq!(bmc.lock().unwrap().commands, [PowerCommand::Off]);
}

#[tokio::test]
async fn a_chassis_costs_a_fence_no_further_request() {
    let (driver, bmc) = start(Firmware::OpenBmc, DeviceBehavior::Obeys).await;
    driver.look(within(PATIENCE)).await.unwrap();
    bmc.lock().unwrap().requests = 0;

    let outcome = carry_out(&driver, PowerCommand::Off, PATIENCE).await;

    assert!(matches!(outcome, Outcome::Done(Confirmation::OffTwice { already: false, .. })), "{outcome:?}");
    assert_eq!(bmc.lock().unwrap().requests, 4);
}

#[tokio::test]
async fn a_chassis_that_fails_confirms_nothing_and_the_check_says_so() {
    let (driver, bmc) = start(Firmware::OpenBmc, DeviceBehavior::Obeys).await;
    bmc.lock().unwrap().chassis_status = StatusCode::INTERNAL_SERVER_ERROR;

    let findings = check(&driver).await.findings;
    assert_eq!(Vec::from_iter(findings.iter().map(|it| it.fault)), [FenceFault::Unreadable]);

    let outcome = carry_out(&driver, PowerCommand::Off, Duration::from_secs(3)).await;
    assert!(matches!(outcome, Outcome::Unknown(_)), "{outcome:?}");
}

#[tokio::test]
async fn a_node_that_reads_off_gets_its_power_off_even_if_its_chassis_fails() {
    let (driver, bmc) = start(Firmware::OpenBmc, DeviceBehavior::Obeys).await;
    bmc.lock().unwrap().chassis_status = StatusCode::INTERNAL_SERVER_ERROR;
    bmc.lock().unwrap().is_system_stale = true;

    let outcome = carry_out(&driver, PowerCommand::Off, Duration::from_secs(3)).await;

    assert!(matches!(outcome, Outcome::Unknown(_)), "{outcome:?}");
    assert_eq!(bmc.lock().unwrap().commands, [PowerCommand::Off]);
}

#[tokio::test]
async fn a_chassis_that_was_a_witness_is_missed() {
    let (driver, bmc) = start(Firmware::OpenBmc, DeviceBehavior::Obeys).await;
    assert_eq!(check(&driver).await.findings, []);

    bmc.lock().unwrap().chassis_status = StatusCode::NOT_FOUND;
    assert_eq!(check(&driver).await.blocker(), Some(FenceFault::Unreadable));
    let outcome = carry_out(&driver, PowerCommand::Off, Duration::from_secs(3)).await;
    assert!(matches!(outcome, Outcome::Unknown(_)), "{outcome:?}");
}

#[tokio::test]
async fn a_system_that_is_down_is_switched_on_although_its_chassis_has_power() {
    let (driver, bmc) = start(Firmware::OpenBmc, DeviceBehavior::Obeys).await;
    bmc.lock().unwrap().is_system_stale = true;

    let outcome = carry_out(&driver, PowerCommand::On, Duration::from_secs(3)).await;

    assert!(matches!(outcome, Outcome::Unknown(_)), "{outcome:?}");
    assert_eq!(bmc.lock().unwrap().commands, [PowerCommand::On]);
}

#[tokio::test]
async fn every_firmware_passes_its_check_while_the_node_is_off() {
    for firmware in Firmware::ALL {
        let (driver, _bmc) = start(firmware, DeviceBehavior::AlreadyOff).await;
        assert_eq!(check(&driver).await.findings, [], "{firmware:?}");
    }
}

#[tokio::test]
async fn a_power_on_that_conflicts_is_repeated() {
    let (driver, bmc) = start(Firmware::Idrac10, DeviceBehavior::AlreadyOff).await;
    bmc.lock().unwrap().conflicts = 2;

    assert_eq!(carry_out(&driver, PowerCommand::On, PATIENCE).await, Outcome::Done(Confirmation::On));
    assert_eq!(bmc.lock().unwrap().commands, [PowerCommand::On]);
}

async fn logins_of_a_poll(driver: &Driver, bmc: &Shared) -> u32 {
    let before = bmc.lock().unwrap().logins;
    driver.look(within(PATIENCE)).await.unwrap();
    driver.stay_logged_in();
    bmc.lock().unwrap().logins - before
}

async fn let_pass(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

async fn open_session_after(time: Duration, driver: &Driver, bmc: &Shared) {
    let_pass(time).await;

    let look = async || (logins_of_a_poll(driver, bmc).await == 0).then_some(()).ok_or("it still logs in");
    until_every(Duration::from_millis(10), PATIENCE, look).await.unwrap();
}

#[tokio::test]
async fn polls_share_a_session_on_which_nothing_depends() {
    let (driver, bmc) = start(Firmware::Plain, DeviceBehavior::Obeys).await;

    logins_of_a_poll(&driver, &bmc).await;
    let logins = logins_of_a_poll(&driver, &bmc).await;
    assert_eq!(logins, 1, "a member that has just started may be one that keeps crashing");
    open_session_after(Duration::from_secs(60), &driver, &bmc).await;

    bmc.lock().unwrap().has_session = false;
    assert_eq!(logins_of_a_poll(&driver, &bmc).await, 1);
    open_session_after(Duration::from_secs(15 * 60), &driver, &bmc).await;

    drop(driver);
    let look = async || (!bmc.lock().unwrap().has_session).then_some(()).ok_or("the session is still open");
    until_every(Duration::from_millis(10), PATIENCE, look).await.unwrap();
}

async fn in_session() -> (Driver, Shared) {
    let (driver, bmc) = start(Firmware::Plain, DeviceBehavior::Obeys).await;
    logins_of_a_poll(&driver, &bmc).await;
    open_session_after(Duration::from_secs(60), &driver, &bmc).await;
    (driver, bmc)
}

#[tokio::test]
async fn a_session_hides_no_changed_password_from_the_checks() {
    let (driver, bmc) = in_session().await;
    bmc.lock().unwrap().has_new_password = true;
    let before = bmc.lock().unwrap().logins;

    for _ in 0..5 {
        assert_eq!(check(&driver).await.blocker(), Some(FenceFault::Password));
        let_pass(Duration::from_secs(61)).await;
    }

    assert_eq!(bmc.lock().unwrap().logins - before, 2, "the second refusal begins the long pause");
}

#[tokio::test]
async fn a_command_with_a_refused_password_pauses_the_logins() {
    let (driver, bmc) = in_session().await;
    bmc.lock().unwrap().has_new_password = true;
    let before = bmc.lock().unwrap().logins;

    for _ in 0..5 {
        let outcome = carry_out(&driver, PowerCommand::Off, PATIENCE).await;
        assert!(matches!(outcome, Outcome::Refused(Refusal::NotAdmitted(_))), "{outcome:?}");
    }

    assert_eq!(bmc.lock().unwrap().logins - before, 1);
}

#[tokio::test]
async fn an_old_token_stops_no_fence_whatever_its_status() {
    for status in [StatusCode::BAD_REQUEST, StatusCode::NOT_FOUND, StatusCode::INTERNAL_SERVER_ERROR] {
        let (driver, bmc) = in_session().await;
        bmc.lock().unwrap().has_session = false;
        bmc.lock().unwrap().old_token_status = status;

        let outcome = carry_out(&driver, PowerCommand::Off, PATIENCE).await;

        assert!(matches!(outcome, Outcome::Done(_)), "{status}: {outcome:?}");
    }
}

#[tokio::test]
async fn a_chassis_that_fails_can_be_ignored() {
    let bmc = Bmc::new(DeviceBehavior::Obeys);
    bmc.lock().unwrap().firmware = Firmware::OpenBmc;
    bmc.lock().unwrap().chassis_status = StatusCode::INTERNAL_SERVER_ERROR;
    let redfish = Redfish::new(settings(serve(bmc).await).with_chassis_ignored(true)).unwrap();
    let driver = Driver::Bmc(Arc::new(fencing::Bmc::Redfish(redfish)));

    assert_eq!(check(&driver).await.findings, []);
    let outcome = carry_out(&driver, PowerCommand::Off, PATIENCE).await;
    assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
}

#[tokio::test]
async fn a_chassis_that_is_busy_leaves_the_health_incomplete() {
    let (driver, bmc) = start(Firmware::OpenBmc, DeviceBehavior::Obeys).await;
    assert!(!check(&driver).await.health_incomplete);

    bmc.lock().unwrap().chassis_status = StatusCode::TOO_MANY_REQUESTS;
    assert!(check(&driver).await.health_incomplete);
}

#[tokio::test]
async fn a_slow_search_for_the_account_blocks_no_fence() {
    let (driver, bmc) = start(Firmware::OpenBmc, DeviceBehavior::Obeys).await;
    bmc.lock().unwrap().delay = |request| PATIENCE * u32::from(request.contains("Account"));

    let deadline = within(Duration::from_secs(3));
    let check = fencing::check::check(&driver, String::new(), &Identity::default(), deadline).await;

    assert_eq!(check.findings, []);
}
