//! When the IPMI driver reads the health, and what it makes of it.

use crate::contract::{CountingPermit, DeviceBehavior};
use crate::ipmi_bmc::{FakeBmc, driver};
use crate::{PATIENCE, within};
use fencing::ipmi::Bmc;
use fencing::{HealthReading, PowerDriver};
use vocabulary::{Identity, Outcome};

const PRESENT: [u8; 4] = [0, 0xc0, 0b0001, 0];
const WITHOUT_INPUT: [u8; 4] = [0, 0xc0, 0b1001, 0];
const DRIVE_FAULT: [u8; 2] = [0, 0x04];
const CHASSIS_OPEN: [u8; 2] = [0, 0x01];

/// A BMC with one power supply, whose sensor has the number 7 and the name PS2.
async fn with_power_supply() -> (FakeBmc, Bmc) {
    let mut record = vec![0, 0, 0x51, 0x02, 30, 0x20, 0, 7, 10, 1, 0x67, 0x40, 0x08, 0x6f];
    record.resize(31, 0);
    record.extend(b"\xc3PS2");

    let bmc = FakeBmc::start(DeviceBehavior::Obeys).await;
    bmc.state().sdr = vec![record];
    bmc.state().readings = vec![(7, PRESENT)];
    let driver = driver(&bmc);
    (bmc, driver)
}

async fn read(driver: &Bmc) -> (String, bool) {
    driver.look(within(PATIENCE)).await.unwrap();
    let HealthReading { health, is_complete } = driver.health(within(PATIENCE)).await.unwrap();
    (health.to_string(), is_complete)
}

#[tokio::test]
async fn a_poll_notices_a_fault_of_the_chassis_once() {
    let (bmc, driver) = with_power_supply().await;
    let has_changed = async || {
        driver.look(within(PATIENCE)).await.unwrap();
        driver.has_health_changed()
    };
    assert!(!has_changed().await);

    bmc.state().chassis = CHASSIS_OPEN;
    assert!(!has_changed().await);

    bmc.state().chassis = DRIVE_FAULT;
    assert!(has_changed().await);
    assert!(!has_changed().await);
    assert_eq!(read(&driver).await, ("warning: a drive has a fault".to_owned(), false));
}

#[tokio::test]
async fn sensors_that_were_fine_are_read_again_when_the_event_log_changes() {
    let (bmc, driver) = with_power_supply().await;
    driver.learn_sensors(within(PATIENCE)).await.unwrap();
    assert!(driver.has_health_changed());
    assert_eq!(read(&driver).await, ("ok".to_owned(), true));

    bmc.state().readings = vec![(7, WITHOUT_INPUT)];
    assert_eq!(read(&driver).await, ("ok".to_owned(), true));

    bmc.state().log.push([1; 16]);
    assert_eq!(read(&driver).await, ("warning: power supply PS2 has no input".to_owned(), true));

    // The end of a fault needs no event.
    bmc.state().readings = vec![(7, PRESENT)];
    assert_eq!(read(&driver).await, ("ok".to_owned(), true));
}

#[tokio::test]
async fn a_command_does_not_wait_for_a_reading_of_the_health() {
    let (bmc, driver) = with_power_supply().await;
    driver.learn_sensors(within(PATIENCE)).await.unwrap();
    driver.look(within(PATIENCE)).await.unwrap();
    bmc.state().log_answers = 0;
    let before = bmc.state().datagrams;

    let power_off = async {
        bmc.wait_for("the health is being read", |it| it.datagrams > before).await;
        bmc.state().log_answers = usize::MAX;
        fencing::fence(&driver, &Identity::default(), &CountingPermit::endless(), within(PATIENCE)).await
    };
    let (reading, outcome) = tokio::join!(driver.health(within(2 * PATIENCE)), power_off);

    assert!(!reading.unwrap().is_complete);
    assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
}
