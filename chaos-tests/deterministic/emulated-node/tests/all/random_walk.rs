//! Seeded sequences of orders, faults, restarts and durations. After every round, the machine must bear out the status.

mod neighbours;

use crate::rig::*;
use emulated_node::{Fault, UnitState};
use holder::CheckError;
use serde_json::json;
use vocabulary::*;

const SEEDS: u64 = 200;
const STEPS: usize = 60;

const FAULTS: [Fault; 20] = [
    Fault::LacksUnit,
    Fault::RunIsFull,
    Fault::CannotConnect,
    Fault::DamagedVolume,
    Fault::SlowCheck,
    Fault::BusyMount,
    Fault::AddressTaken,
    Fault::SlowStart,
    Fault::BrokenService,
    Fault::FailingStop,
    Fault::SurvivingProcesses,
    Fault::StalledSystemd,
    Fault::SlowDevices,
    Fault::UnreadableDevices,
    Fault::NoCarrier,
    Fault::SilentGateway,
    Fault::VolumeErrors,
    Fault::VolumeHangs,
    Fault::FailingProbes,
    Fault::RareProbes,
];

/// The linear congruential generator of Knuth's MMIX.
struct Dice(u64);

impl Dice {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.0 >> 33).unwrap() % limit
    }

    fn one_of<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }
}

/// Prints the steps of a walk that fails.
struct Trace(Vec<String>);

impl Drop for Trace {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.0.join("\n"));
        }
    }
}

/// [`db`] with a gateway, a second mount and a check for each unit.
fn large_db() -> Service {
    let mut service = checked_db();
    service.addresses[0].gateway = Some("192.0.2.1".parse().unwrap());
    service.checks.of_units = db().units.into_iter().map(|it| (it, check_of(json!({ "tcp": 1 })))).collect();

    let mut logs = service.mounts[0].clone();
    (logs.mount.volume, logs.mount.path) = ("logs".parse().unwrap(), "/srv/db/logs".parse().unwrap());
    service.mounts.push(logs);
    service
}

fn draw_order(dice: &mut Dice, now: Millis) -> (String, HolderOrder) {
    let services = [
        ("db", db()),
        ("db with a reservation", reserved_db()),
        ("db with one unit and no address", Service { units: vec![unit(&db())], addresses: vec![], ..db() }),
        ("db without a mount", Service { mounts: vec![], ..db() }),
        ("db with a check", checked_db()),
        ("large db", large_db()),
        ("db on LVM", db_on_lvm()),
        ("db with a late address", db_with_late_address()),
        ("web", web()),
    ];
    let (name, service) = dice.one_of(&services);

    match dice.below(8) {
        0 => ("wait".to_owned(), wait()),
        1 => ("release".to_owned(), release()),
        2 | 3 => ("hand over db".to_owned(), hand_over(&db())),
        _ => {
            let epoch = Epoch(dice.one_of(&[1, 1, 1, 2]));
            let supervision = (dice.below(5) > 0).then_some(SUPERVISION);
            let restart = (dice.below(5) == 0).then_some(Restart { token: LogIndex(now.0), unit: None });
            let text = format!(
                "hold {name} in epoch {}, supervised: {}, {restart:?}",
                epoch.0,
                supervision.is_some()
            );
            (text, hold(ServiceAssignment { epoch, supervision, restart, ..assignment(&service) }))
        }
    }
}

/// Changes one thing, and says which.
fn draw_step(rig: &mut Rig, dice: &mut Dice) -> String {
    match dice.below(24) {
        0..7 => {
            let (text, order) = draw_order(dice, rig.now);
            rig.order = Some(order);
            text
        }
        7..10 => {
            let fault = dice.one_of(&FAULTS);
            rig.add_fault(fault);
            format!("{fault:?}")
        }
        10..13 => {
            end_faults(rig);
            "the faults end".to_owned()
        }
        13 | 14 => {
            let has_effect = dice.one_of(&[false, true]);
            rig.restart_holder(has_effect);
            rig.order.take_if(|_| dice.one_of(&[false, true]));
            format!("the holder restarts; effects: {has_effect}, order: {}", rig.order.is_some())
        }
        15 => {
            rig.has_leader = dice.below(3) > 0;
            rig.outside.is_preempted = dice.below(3) == 0;
            format!("leader: {}, preempted: {}", rig.has_leader, rig.outside.is_preempted)
        }
        16 => {
            rig.outside.duration = Millis(dice.one_of(&[1, 10, 300, 2_000]));
            format!("actions take {}", rig.outside.duration)
        }
        17..20 => act_by_hand(rig, dice).to_owned(),
        _ => disturb_service(rig, dice),
    }
}

fn end_faults(rig: &mut Rig) {
    let machine = rig.machine();
    machine.faults.clear();
    machine.instance_faults.clear();
    machine.check_errors.clear();
    machine.is_changing_packages = false;
}

fn disturb_service(rig: &mut Rig, dice: &mut Dice) -> String {
    let (machine, unit) = (rig.machine(), dice.one_of(&db().units));
    match dice.below(7) {
        0 => {
            machine.restart_by_systemd(&unit);
            format!("systemd restarts {unit}")
        }
        1 => {
            machine.stop_unit(&unit);
            format!("{unit} is stopped")
        }
        2 => {
            machine.is_changing_packages = true;
            "packages are being changed".to_owned()
        }
        3 => {
            machine.aborted.extend(machine.mounts.keys().cloned());
            "the file systems abort".to_owned()
        }
        4 => {
            machine.lose_devices();
            "the devices are removed".to_owned()
        }
        _ => {
            let error = dice.one_of(&[CheckError::Failed, CheckError::Starting, CheckError::Unknown]);
            let (unit, error) = (dice.one_of(&[None, Some(unit)]), error("no answer".to_owned()));
            let text = format!("the check of {unit:?}: {error:?}");
            machine.check_errors.insert(unit, error);
            text
        }
    }
}

fn act_by_hand(rig: &mut Rig, dice: &mut Dice) -> &'static str {
    match dice.below(6) {
        0 => {
            rig.mount_by_hand(&db());
            "db is mounted by hand"
        }
        1 | 2 => {
            rig.unmount_by_hand();
            rig.machine().reset_failed();
            "/mnt is unmounted, and failures are reset"
        }
        3 => {
            rig.machine().mounts.clear();
            "everything is unmounted"
        }
        4 => {
            rig.machine().addresses.clear();
            "the addresses are deleted"
        }
        _ => {
            rig.machine().units.entry(unit(&db())).and_modify(|it| *it = UnitState::Crashed);
            "db.service crashes"
        }
    }
}

fn check_release_is_true(rig: &Rig) {
    if rig.status().released.is_some() {
        rig.expect_released();
        check_is_gone(rig, &db());
    }
}

fn check_is_gone(rig: &Rig, service: &Service) {
    let has_failed_stop =
        |unit| matches!(rig.node.machine.units.get(unit), Some(UnitState::StopFailed { .. }));

    assert_eq!(rig.status().holding_of(&service.instance), None);
    assert!(!rig.uses_part_of(service));
    assert!(!service.units.iter().any(has_failed_stop), "released after a failed stop");
}

/// Only `/mnt` is not the holder's work.
fn check_everything_is_listed(rig: &Rig) {
    let (machine, holdings) = (&rig.node.machine, Vec::from_iter(rig.status().holdings()));

    let mounted = machine.mounts.iter().filter(|(path, _)| path.as_str() != "/mnt").map(|(_, volume)| volume);
    for volume in mounted.chain(&machine.connected) {
        assert!(holdings.iter().any(|it| it.volumes.contains(volume)), "{volume:?} is not in {holdings:?}");
    }
    for ip in &machine.addresses {
        assert!(holdings.iter().any(|it| it.addresses.contains(ip)), "{ip} is not in {holdings:?}");
    }
    for unit in machine.units.keys().filter(|it| machine.runs(it)) {
        let is_of = |it: &&Holding| unit.as_str().starts_with(it.instance.as_str());
        assert!(holdings.iter().any(is_of), "{unit} is not of {holdings:?}");
    }
}

fn check(rig: &Rig) {
    check_release_is_true(rig);
    check_everything_is_listed(rig);
    assert!(rig.status().holdings().count() <= 1, "members of release 0.4 would not see the second");
    assert_eq!(rig.status().check(), Ok(()));
}

fn heal(rig: &mut Rig) {
    (rig.has_leader, rig.outside.is_preempted, rig.outside.duration) = (true, false, Millis(10));
    end_faults(rig);
    rig.machine().reset_failed();
    rig.unmount_by_hand();
}

/// Once the faults are gone, a service that is to be held runs again, and nobody has to help.
fn check_return(mut rig: Rig) {
    let Some(HolderOrder::Hold(assignment)) = &mut rig.order else { return };
    assignment.supervision = Some(SUPERVISION);
    let service = assignment.service.clone();

    heal(&mut rig);
    let deadline = rig.now.0 + 2 * SUPERVISION.restarts_within.0;
    loop {
        rig.run_checking(Millis::secs(45), check);
        if rig.holding().state == ServiceState::Running || rig.now.0 > deadline {
            return rig.expect_running(&service);
        }
    }
}

/// Once the faults are gone, the holder gives everything up and can take over again.
fn check_way_out(rig: &mut Rig) {
    heal(rig);
    rig.order = Some(hand_over(&db()));
    rig.run_checking(RETRIED, check);
    rig.expect_released();

    rig.follow(hold(assignment(&db())));
    rig.expect_running(&db());
}

#[test]
fn the_machine_bears_out_every_status() {
    let mut states = std::collections::BTreeSet::new();

    for seed in 1..=SEEDS {
        let (mut rig, mut dice) = (Rig::spare(), Dice(seed));
        let mut trace = Trace(vec![format!("seed {seed}")]);

        for _ in 0..STEPS {
            let step = draw_step(&mut rig, &mut dice);
            trace.0.push(format!("{:>7} {step}", rig.now.0));
            rig.run_checking(Millis(dice.one_of(&[1, 15, 45, 120, 700, 4_000, 12_000])), check);
            states.extend(rig.status().holding.as_ref().map(|it| it.state.name()));
        }
        check_return(rig.clone());
        check_way_out(&mut rig);
    }

    assert_eq!(states, ["failed", "restarting", "running", "starting", "stopping"].into());
}
