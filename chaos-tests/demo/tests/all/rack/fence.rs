//! The product's fencing against the rack's machines: what counts is whether the machine is off, not what it says.

use super::*;
use demo::rack::{BehaviorChange, Fault, JournalEvent, MachineState, Rack, RackSpec};
use fencing::ipmi::Firmware;
use fencing::ipmi::Port;
use fencing::ipmi::commands::{ResetWatchdog, SetWatchdog, WatchdogAction, WatchdogUse};
use fencing::{Bmc, PowerDriver, fence, interrupt, power_on, shut_down};
use policies::{Confirmation, Identity, Millis, Outcome, Permit, Refusal, UnknownReason};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

struct AlwaysPermit;

impl Permit for AlwaysPermit {
    fn check(&self) -> Result<(), Refusal> {
        Ok(())
    }

    fn token(&self) -> policies::LogIndex {
        policies::LogIndex(7)
    }
}

/// Driver and identity of a machine, from the same inventory that the supervisor gets.
fn driver(rack: &Rack, number: usize, port: &Arc<Port>) -> (Bmc, Identity) {
    let documents = rack.description().inventory().unwrap();
    let described = documents.nodes.iter().find(|described| described.name == node(number)).unwrap();
    let device = &described.fencing[0];
    let password = rack.description().machine(&node(number)).unwrap().password.0.clone();
    (Bmc::from(device, password.as_bytes(), port).unwrap(), described.identity.clone())
}

#[tokio::test]
async fn a_hung_machine_is_seen_off_and_its_processes_are_gone() {
    for suite in [3, 17] {
        let (rack, _dir) = start(&RackSpec { suite, ..spec(1, 0) }).await;
        let port = Port::new();
        let (driver, identity) = driver(&rack, 1, &port);
        assert!(rack.fault(&node(1), Fault::Hang).await);
        let outcome = fence(&driver, &identity, &AlwaysPermit, Instant::now() + PATIENCE).await;
        assert!(
            matches!(outcome, Outcome::Done(Confirmation::OffTwice { already: false, .. })),
            "{outcome:?}"
        );
        assert_eq!(rack.status().machines[&node(1)].life, MachineState::Off);
        let outcome = fence(&driver, &identity, &AlwaysPermit, Instant::now() + PATIENCE).await;
        assert!(
            matches!(outcome, Outcome::Done(Confirmation::OffTwice { already: true, .. })),
            "{outcome:?}"
        );
        let outcome = power_on(&driver, &identity, &AlwaysPermit, Instant::now() + PATIENCE).await;
        assert_eq!(outcome, Outcome::Done(Confirmation::On));
        assert!(rack.reaches(&node(1), MachineState::Running, Instant::now() + PATIENCE).await);
        rack.stop().await;
    }
}

#[tokio::test]
async fn a_hung_machine_loses_its_power_although_its_bmc_reads_off() {
    let (rack, _dir) = start(&spec(1, 0)).await;
    let (driver, identity) = driver(&rack, 1, &Port::new());
    assert!(rack.fault(&node(1), Fault::Hang).await);
    assert!(rack.fault(&node(1), Fault::BmcBehavior { change: BehaviorChange::ReadsOff }).await);

    let outcome = fence(&driver, &identity, &AlwaysPermit, Instant::now() + PATIENCE).await;
    assert!(matches!(outcome, Outcome::Done(Confirmation::OffTwice { .. })), "{outcome:?}");
    assert!(rack.reaches(&node(1), MachineState::Off, Instant::now() + PATIENCE).await);
    rack.stop().await;
}

#[tokio::test]
async fn a_machine_is_fenced_whatever_the_firmware_of_its_bmc() {
    let (rack, _dir) = start(&spec(5, 0)).await;
    let port = Port::new();
    let mut fences = tokio::task::JoinSet::new();
    for (number, firmware) in (1..).zip(Firmware::ALL) {
        assert!(
            rack.fault(&node(number), Fault::BmcBehavior { change: BehaviorChange::Firmware(firmware) })
                .await
        );
        let (driver, identity) = driver(&rack, number, &port);
        fences.spawn(async move {
            let began = Instant::now();
            let outcome = fence(&driver, &identity, &AlwaysPermit, began + PATIENCE).await;
            assert!(
                matches!(outcome, Outcome::Done(Confirmation::OffTwice { .. })),
                "{firmware:?}: {outcome:?}"
            );
            assert!(began.elapsed() >= firmware.rakp1_time() + firmware.command_time(), "{firmware:?}");
        });
    }
    fences.join_all().await;
    assert!(rack.status().machines.values().all(|machine| machine.life == MachineState::Off));
    rack.stop().await;
}

/// The node's system arms and feeds it over the same commands, from its own side.
#[tokio::test]
async fn a_watchdog_reports_when_it_was_fed() {
    let (rack, _dir) = start(&spec(1, 0)).await;
    let port = Port::new();
    let (driver, _) = driver(&rack, 1, &port);
    let Bmc::Ipmi(bmc) = &driver else { panic!("not IPMI") };
    let end = Instant::now() + PATIENCE;
    let fed = async || driver.watchdog_age(end).await.unwrap();
    assert_eq!(fed().await, None);
    let set = SetWatchdog { used_for: WatchdogUse::Os, action: WatchdogAction::Off, initial: 6000 };
    bmc.execute(set, &AlwaysPermit, end).await.unwrap();
    assert_eq!(fed().await, None, "it stands still until it is fed");
    let start = Instant::now();
    bmc.execute(ResetWatchdog, &AlwaysPermit, end).await.unwrap();
    let mut last = fed().await.unwrap();
    while last < Millis(500) {
        assert!(Instant::now() < end, "it does not count");
        tokio::task::yield_now().await;
        last = fed().await.unwrap();
    }
    // Read after it was told, to a tenth of a second.
    assert!(u128::from(last.0) <= start.elapsed().as_millis() + 100, "{last}");
    let again = Instant::now();
    bmc.execute(ResetWatchdog, &AlwaysPermit, end).await.unwrap();
    let last = fed().await.unwrap();
    assert!(u128::from(last.0) <= again.elapsed().as_millis() + 100, "{last}");
    rack.stop().await;
}

#[tokio::test]
async fn a_machine_that_is_asked_shuts_down_in_order_and_loses_no_write() {
    let (rack, _dir) = start(&spec(1, 0)).await;
    let port = Port::new();
    let (driver, identity) = driver(&rack, 1, &port);
    let delay = Millis(300);
    assert!(rack.fault(&node(1), Fault::BmcBehavior { change: BehaviorChange::OffDelay(delay) }).await);
    let outcome = shut_down(&driver, &identity, &AlwaysPermit, Instant::now() + PATIENCE).await;
    let Outcome::Done(Confirmation::OffTwice { already: false, took }) = outcome else {
        panic!("{outcome:?}")
    };
    assert!(took >= delay, "{took}");
    assert_eq!(rack.status().machines[&node(1)].life, MachineState::Off);
    assert_eq!(rack.report().lost_writes, 0);
    let outcome = shut_down(&driver, &identity, &AlwaysPermit, Instant::now() + PATIENCE).await;
    assert!(matches!(outcome, Outcome::Done(Confirmation::OffTwice { already: true, .. })), "{outcome:?}");
    rack.stop().await;
}

#[tokio::test]
async fn a_machine_that_does_not_listen_or_hangs_stays_on_until_it_is_fenced() {
    let (rack, _dir) = start(&spec(1, 0)).await;
    let port = Port::new();
    let (driver, identity) = driver(&rack, 1, &port);
    let short = || Instant::now() + Duration::from_millis(500);
    for fault in [Fault::BmcBehavior { change: BehaviorChange::IgnoreSoft }, Fault::Hang] {
        assert!(rack.fault(&node(1), fault.clone()).await);
        let outcome = shut_down(&driver, &identity, &AlwaysPermit, short()).await;
        let Outcome::Unknown(UnknownReason::NotSeen { last, .. }) = outcome else {
            panic!("{fault:?}: {outcome:?}")
        };
        assert_eq!(last, "on", "{fault:?}");
        // In the first case only the soft-off is ignored.
        let outcome = fence(&driver, &identity, &AlwaysPermit, Instant::now() + PATIENCE).await;
        assert!(
            matches!(outcome, Outcome::Done(Confirmation::OffTwice { already: false, .. })),
            "{outcome:?}"
        );
        assert!(rack.fault(&node(1), Fault::BmcBehavior { change: BehaviorChange::Ok }).await);
        assert_eq!(
            power_on(&driver, &identity, &AlwaysPermit, Instant::now() + PATIENCE).await,
            Outcome::Done(Confirmation::On)
        );
        assert!(rack.reaches(&node(1), MachineState::Running, Instant::now() + PATIENCE).await);
    }
    rack.stop().await;
}

/// What its BMC tells of a machine once the newest event is as wished.
async fn diagnosis(driver: &Bmc, newest: &str) -> Vec<String> {
    let mut lines = Vec::new();
    eventually(newest, async || {
        lines = driver.diagnose(Instant::now() + PATIENCE).await.unwrap();
        lines.get(3).is_some_and(|line| line.ends_with(newest))
    })
    .await;
    lines
}

#[tokio::test]
async fn a_machines_events_are_listed_newest_first() {
    let (rack, _dir) = start(&spec(1, 0)).await;
    let port = Port::new();
    let (driver, identity) = driver(&rack, 1, &port);
    assert!(rack.fault(&node(1), Fault::Panic { gasp: false }).await);
    let panicked = diagnosis(&driver, "OS Stop/Shutdown sensor 0x02: Run-time Critical Stop").await;
    assert!(panicked[0].starts_with("chassis: power on; "), "{panicked:#?}");
    for _ in 0..2 {
        assert!(matches!(
            fence(&driver, &identity, &AlwaysPermit, Instant::now() + PATIENCE).await,
            Outcome::Done(Confirmation::OffTwice { .. })
        ));
        let on = power_on(&driver, &identity, &AlwaysPermit, Instant::now() + PATIENCE).await;
        assert_eq!(on, Outcome::Done(Confirmation::On));
        assert!(rack.reaches(&node(1), MachineState::Running, Instant::now() + PATIENCE).await);
    }
    let outcome = shut_down(&driver, &identity, &AlwaysPermit, Instant::now() + PATIENCE).await;
    assert!(matches!(outcome, Outcome::Done(Confirmation::OffTwice { already: false, .. })), "{outcome:?}");
    let Bmc::Ipmi(bmc) = &driver else { panic!("the rack's BMCs speak IPMI") };
    assert_eq!(bmc.learn_sensors(Instant::now() + PATIENCE).await.unwrap(), 3);
    let lines = diagnosis(&driver, "Power Off / Power Down").await;
    assert_eq!(
        lines[11..],
        [
            "sensors: 3 read; none abnormal",
            "temperatures: Cpu Temp 45 °C",
            "power supplies: Psu 1 Presence detected, Psu 2 Presence detected",
        ]
    );
    let events = lines.iter().skip(3).take(8).map(|line| line.split_once("Z: ").unwrap().1);
    let off = "Power Unit sensor 0x01: Power Off / Power Down";
    let on = "Power Unit sensor 0x01: Power Off / Power Down, deasserted";
    let ended = "OS Stop/Shutdown sensor 0x02: OS Graceful Shutdown";
    let stopped = "OS Stop/Shutdown sensor 0x02: Run-time Critical Stop";
    assert_eq!(events.collect::<Vec<_>>(), [off, ended, on, off, on, off, stopped, on]);
    assert_eq!(
        lines[..3],
        [
            "chassis: power off; no fault reported",
            "chassis: last power event: on by an IPMI command",
            "event log: 8 entries, newest first",
        ]
    );
    rack.stop().await;
}

#[tokio::test]
async fn a_kernel_is_interrupted_once_and_dies() {
    let (rack, _dir) = start(&spec(1, 0)).await;
    let port = Port::new();
    let (driver, identity) = driver(&rack, 1, &port);
    let interrupted = async || interrupt(&driver, &identity, &AlwaysPermit, Instant::now() + PATIENCE).await;
    assert_eq!(interrupted().await, Outcome::Done(Confirmation::Accepted));
    assert!(rack.reaches(&node(1), MachineState::Panicked, Instant::now() + PATIENCE).await);
    let outcome = fence(&driver, &identity, &AlwaysPermit, Instant::now() + PATIENCE).await;
    assert!(matches!(outcome, Outcome::Done(Confirmation::OffTwice { .. })), "{outcome:?}");
    let refused = interrupted().await;
    assert!(matches!(refused, Outcome::Refused(Refusal::DeviceRefused(_))), "{refused:?}");
    rack.stop().await;
}

#[tokio::test]
async fn the_journal_records_commands_power_changes_and_readings_in_order() {
    let (rack, _dir) = start(&spec(1, 0)).await;
    let port = Port::new();
    let (driver, identity) = driver(&rack, 1, &port);
    let begun = rack.journal().changes.len();
    let outcome = fence(&driver, &identity, &AlwaysPermit, Instant::now() + PATIENCE).await;
    assert!(matches!(outcome, Outcome::Done(Confirmation::OffTwice { already: false, .. })), "{outcome:?}");
    let changes: Vec<JournalEvent> =
        rack.journal().changes.into_iter().skip(begun).map(|noted| noted.change).collect();
    let reported = |on| JournalEvent::ReportedPower { node: node(1), on };
    let place = |wanted: JournalEvent| changes.iter().position(|change| *change == wanted).unwrap();
    let commanded = place(JournalEvent::Commanded { node: node(1), on: false });
    let off = place(JournalEvent::Power { node: node(1), on: false });
    assert!(place(reported(true)) < commanded && commanded < off, "{changes:?}");
    assert!(off < place(reported(false)), "{changes:?}");
    assert_eq!(changes.iter().filter(|change| **change == reported(false)).count(), 2, "{changes:?}");
    rack.stop().await;
}

#[tokio::test]
async fn an_ignored_power_off_is_unknown_and_a_dead_bmc_is_unreachable() {
    let (rack, _dir) = start(&spec(1, 0)).await;
    let port = Port::new();
    let (driver, identity) = driver(&rack, 1, &port);
    let short = || Instant::now() + Duration::from_millis(500);
    assert!(rack.fault(&node(1), Fault::BmcBehavior { change: BehaviorChange::IgnoreOff }).await);
    let outcome = fence(&driver, &identity, &AlwaysPermit, short()).await;
    assert!(matches!(outcome, Outcome::Unknown(UnknownReason::NotSeen { .. })), "{outcome:?}");
    assert!(rack.fault(&node(1), Fault::PowerLoss).await);
    let outcome = fence(&driver, &identity, &AlwaysPermit, short()).await;
    assert!(matches!(outcome, Outcome::Refused(Refusal::Unreachable(_))), "{outcome:?}");
    assert!(rack.fault(&node(1), Fault::Heal).await);
    // The BMC has forgotten the session; the driver has to notice and open a new one.
    let outcome = fence(&driver, &identity, &AlwaysPermit, Instant::now() + PATIENCE).await;
    assert!(matches!(outcome, Outcome::Done(Confirmation::OffTwice { already: true, .. })), "{outcome:?}");
    rack.stop().await;
}

#[tokio::test]
async fn a_slow_board_is_waited_for_and_another_machines_bmc_is_left_alone() {
    let (rack, _dir) = start(&spec(2, 0)).await;
    let port = Port::new();
    let (first, identity) = driver(&rack, 1, &port);
    let (second, _) = driver(&rack, 2, &port);
    let outcome = fence(&second, &identity, &AlwaysPermit, Instant::now() + PATIENCE).await;
    assert!(matches!(outcome, Outcome::Refused(Refusal::WrongIdentity { .. })), "{outcome:?}");
    assert_eq!(rack.status().machines[&node(2)].life, MachineState::Running);

    let delay = Millis(600);
    assert!(rack.fault(&node(1), Fault::BmcBehavior { change: BehaviorChange::OffDelay(delay) }).await);
    let outcome = fence(&first, &identity, &AlwaysPermit, Instant::now() + PATIENCE).await;
    let Outcome::Done(Confirmation::OffTwice { already: false, took }) = outcome else {
        panic!("{outcome:?}")
    };
    assert!(took >= delay, "{took}");
    rack.stop().await;
}
