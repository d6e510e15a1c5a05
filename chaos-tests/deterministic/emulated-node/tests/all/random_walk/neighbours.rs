//! The same for three instances on one node. Two get orders and faults of their own, and the third must never notice.

use super::*;

/// One instance cannot have these.
const NODE_FAULTS: [Fault; 3] = [Fault::RunIsFull, Fault::SlowDevices, Fault::UnreadableDevices];
const WEB_TOKEN: LogIndex = LogIndex(78);

fn bystander() -> Service {
    let mut service = service("mail", "192.0.2.52");
    service.checks.of_service = Some(check_of(json!({ "tcp": 25 })));
    service
}

/// `None` drops the instance.
fn draw_entry(dice: &mut Dice, forms: &[Service], token: LogIndex, now: Millis) -> Option<Entry> {
    let service = dice.one_of(forms);
    match dice.below(8) {
        0 => None,
        1 => Some(to_wait(&service)),
        2 | 3 => Some(to_hand_over(&forms[0], token)),
        _ => {
            let epoch = Epoch(dice.one_of(&[1, 1, 1, 2]));
            let restart = (dice.below(5) == 0).then_some(Restart { token: LogIndex(now.0), unit: None });
            Some(to_hold(ServiceAssignment { epoch, restart, ..assignment(&service) }))
        }
    }
}

/// Changes one thing, and says which.
fn draw_step(rig: &mut Rig, order: &mut NodeOrder, dice: &mut Dice) -> String {
    let forms_of_db = vec![db(), reserved_db(), large_db(), db_on_lvm(), db_with_late_address()];
    let (forms, token) = dice.one_of(&[(forms_of_db, TOKEN), (vec![web()], WEB_TOKEN)]);
    let (service, name) = (&forms[0], &forms[0].instance);

    match dice.below(16) {
        0..6 => {
            order.instances.remove(name);
            order.instances.extend(draw_entry(dice, &forms, token, rig.now));
            format!("{name}: {}", json!(order.instances.get(name)))
        }
        6..9 => {
            let fault =
                dice.one_of(&Vec::from_iter(FAULTS.into_iter().filter(|it| !NODE_FAULTS.contains(it))));
            rig.add_fault_of(service, fault);
            format!("{name}: {fault:?}")
        }
        9..12 => {
            end_faults(rig);
            rig.machine().reset_failed();
            "the faults end".to_owned()
        }
        12 => {
            let has_effect = dice.one_of(&[false, true]);
            rig.restart_holder(has_effect);
            format!("the holder restarts; effects: {has_effect}")
        }
        13 => {
            rig.outside.duration = Millis(dice.one_of(&[1, 10, 300, 2_000]));
            format!("actions take {}", rig.outside.duration)
        }
        14 => {
            rig.machine().mounts.remove(&service.mounts[0].mount.path);
            format!("{name} is unmounted")
        }
        _ => {
            rig.machine().units.entry(unit(service)).and_modify(|it| *it = UnitState::Crashed);
            format!("{name} crashes")
        }
    }
}

#[test]
fn a_bystander_notices_nothing_of_its_neighbours() {
    let (mail, mut holdings_max) = (bystander(), 0);

    for seed in 1..=SEEDS / 4 {
        let (mut rig, mut dice) = (Rig::running(assignment(&mail)), Dice(seed));
        let (mut order, mut trace) =
            (each([to_hold(assignment(&mail))]), Trace(vec![format!("seed {seed}")]));

        let (holding, process) = (rig.holding().clone(), rig.node.machine.units[&unit(&mail)]);
        let check_all = |rig: &Rig| {
            check_everything_is_listed(rig);
            assert_eq!(rig.status().check(), Ok(()));
            for token in rig.status().releases() {
                check_is_gone(rig, &if token == TOKEN { db() } else { web() });
            }

            let machine = &rig.node.machine;
            assert_eq!((rig.holding(), machine.units[&unit(&mail)]), (&holding, process));
            assert!(machine.permits.contains(&unit(&mail)) && machine.has_mounted(&volume(&mail)));
        };

        for _ in 0..STEPS {
            let step = draw_step(&mut rig, &mut order, &mut dice);
            trace.0.push(format!("{:>7} {step}", rig.now.0));

            rig.order = Some(order.clone().into());
            rig.run_checking(Millis(dice.one_of(&[1, 15, 45, 120, 700, 4_000, 12_000])), check_all);
            holdings_max = holdings_max.max(rig.status().holdings().count());
        }

        heal(&mut rig);
        order.instances.extend([to_hand_over(&db(), TOKEN), to_hand_over(&web(), WEB_TOKEN)]);
        rig.order = Some(order.into());
        rig.run_checking(RETRIED, check_all);
        assert_eq!(Vec::from_iter(rig.status().releases()), [TOKEN, WEB_TOKEN]);

        rig.follow(hold_all(&[db(), web(), mail.clone()]));
        [db(), web()].iter().for_each(|it| rig.expect_running_among_others(it));
    }

    assert_eq!(holdings_max, 3);
}
