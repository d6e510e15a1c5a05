//! Script generation for the mode `large`: hundreds of held instances, whose holders rest.
//!
//! Only a fault loses or delays a poll, so that `rest_audit.rs` can demand prompt orders.

use super::fault::{Fault, NodeFault, NodeSelector, OperatorAction, ServiceFault};
use super::script::{Mode, Script, death, member};
use super::services::{Site, lost_traffic};
use super::small_modes::{FOR_EVER, rack};
use operator::Dice;
use policies::Millis;

/// With fewer than 335 nodes no rest lasts 10 s, and polls alone would keep every holder from counting as silent.
const INSTANCES: u64 = 388;
/// Enough for every move and failover of a script.
const SPARES: u64 = 12;
/// So many instances have a port. The VLAN must fit into a byte of the address.
const WITH_PORTS: u64 = 150;
/// No node or member fails before this time, in ms, so that whole rests pass under one leader.
const CALM: u64 = 18_000;
/// In ms.
const END: u64 = 32_000;

pub(super) fn draw(seed: u64) -> Script {
    let dice = &mut Dice::of(seed, "large");
    let mut script = rack(dice, seed, Mode::Large, 3, INSTANCES);
    (script.spares, script.end, script.loss, script.snapshot_after) = (SPARES, END, 0, 1_000);
    script.nodes.resize((INSTANCES + SPARES) as usize, script.nodes[0]);

    let instances = (0..INSTANCES).map(|number| (dice.chance(900), number < WITH_PORTS)).collect();
    script.site = Site { instances, ..Site::default() };
    script.policy.takeover.shutdown_deadline = Millis::secs(4);
    script.policy.brakes.fences_in_flight_max = 8;
    script.policy.services.restarts_max = Some(2);

    let mut faults = [orders(dice), failures(dice, &script)].concat();
    faults.sort_by_key(|(at, _)| *at);
    script.faults = faults;
    script
}

fn at_home(instance: u64, fault: NodeFault) -> Fault {
    Fault::Service(ServiceFault::Node(NodeSelector::Home(instance), fault))
}

/// Orders for single holders, some of which lose traffic at that time, and one order for all.
fn orders(dice: &mut Dice) -> Vec<(u64, Fault)> {
    let mut faults = vec![];
    for number in 0..24 {
        let (at, instance) = (dice.between(3_000, END - 3_000), dice.between(0, INSTANCES - 1));
        let order = match number {
            0..4 => Fault::Service(ServiceFault::Move { instance, to: None }),
            4..14 => Fault::Service(ServiceFault::Restart { instance }),
            _ => at_home(instance, NodeFault::Maintain(dice.between(1_000, 8_000))),
        };
        faults.push((at, order));

        if dice.chance(400) {
            faults.push((at - dice.between(0, 3_000), at_home(instance, lost_traffic(dice))));
        }
    }

    faults.push((dice.between(CALM - 6_000, END - 5_000), Fault::Service(ServiceFault::RaiseRestartLimit)));
    faults
}

/// Neighbouring nodes hang at once, and the members have faults at about that time.
fn failures(dice: &mut Dice, script: &Script) -> Vec<(u64, Fault)> {
    let (at, count) = (dice.between(CALM + 2_000, CALM + 5_000), dice.between(3, 6));
    let first = dice.between(0, INSTANCES - count);
    let hang = |instance| (at, at_home(instance, NodeFault::Hang(FOR_EVER)));
    let mut faults = Vec::from_iter((first..first + count).map(hang));

    for _ in 0..dice.between(1, 3) {
        let (member, length) = (member(dice, script), dice.between(500, 3_000));
        let fault = match dice.between(0, 3) {
            0 => Fault::Order(OperatorAction::Transfer(member)),
            1 => Fault::Die { member, death: death(dice), down: length },
            2 => Fault::Service(ServiceFault::UnseatLeaders { length }),
            _ => Fault::Lossy { in_thousand: dice.between(20, 200), delay: 2_000, length },
        };
        faults.push((dice.between(at - 2_000, at + 3_000), fault));
    }
    faults
}
