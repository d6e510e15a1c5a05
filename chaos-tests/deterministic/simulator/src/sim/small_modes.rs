//! Script generation for the modes `copies`, `inside` and `disks`. Times count from the moment at which the cluster is formed.
//!
//! Why it exists: these faults need tens of thousands of seeds, so a seed has few nodes, few seconds, and only troubles that meet.

use super::fault::{Fault, OperatorAction};
use super::machine::BmcFaultMode;
use super::script::{
    Mode, Script, death, member, node, node_names, policy, random_bmc_mode, random_provider_mode,
};
use operator::Dice;
use policies::{MemberId, Millis, NodeId};

/// No node fails before this, in ms, so that snapshots can come first.
const CALM: u64 = 600;
/// A hang that does not end, in ms.
pub(super) const FOR_EVER: u64 = 1_000_000;

pub(super) fn rack(dice: &mut Dice, seed: u64, mode: Mode, members: u64, instances: u64) -> Script {
    let spares = 2;
    let mut policy = policy(dice, Mode::Liveness);
    policy.fencing.power_effect_max = Millis(2_000);
    policy.fencing.provider_effect_max = Millis(1_000);
    let node = |dice: &mut Dice| (dice.between(200, 1_500), *dice.one_of(&[0, 50, 300]), false);
    Script {
        seed,
        mode,
        members,
        instances,
        spares,
        hot: 0,
        policy,
        exclusive: dice.chance(500),
        tokens: dice.chance(300),
        proves_no_revoke: false,
        snapshot_after: *dice.one_of(&[15, 40, 5_000]),
        loss: *dice.one_of(&[0, 0, 0, 1]),
        rates: (0..members).map(|_| dice.between(995_000, 1_005_000)).collect(),
        nodes: (0..instances + spares).map(|_| node(dice)).collect(),
        faults: vec![],
        end: 0,
        has_outages: false,
        site: Default::default(),
        proof_site: Default::default(),
    }
}

fn serving(dice: &mut Dice, script: &Script) -> NodeId {
    dice.one_of(&node_names(script.instances, 0)).clone()
}

/// Snapshots are taken, a node fails, and some snapshots are put back or started as clones, while the others come and go.
pub(super) fn with_copies(seed: u64) -> Script {
    let dice = &mut Dice::of(seed, "copies");
    let mut script = rack(dice, seed, Mode::Copies, 3, 2);
    let taken = dice.between(0, CALM);
    // Too short for the others to be sure to notice, or long enough.
    let back = taken + if dice.chance(550) { dice.between(50, 2_500) } else { dice.between(3_600, 4_000) };
    let fails = back.saturating_sub(dice.between(300, 3_000)).max(CALM);
    let mut faults = vec![(fails, Fault::Hang { node: serving(dice, &script), length: FOR_EVER })];
    let first = dice.between(0, 2);
    let nth = |number: u64| MemberId((first + number) % 3 + 1);
    let (rolled_back, as_file) = (*dice.one_of(&[0, 1, 1, 1, 2, 2, 3, 3]), dice.chance(300));
    let is_staggered = dice.chance(300);
    for member in (0..rolled_back).map(nth) {
        let taken = if is_staggered { dice.between(0, back - 1) } else { taken };
        faults.push((taken, Fault::Snapshot { member }));
        faults.push((back, Fault::RollBack { member, as_file, down: dice.between(20, 500) }));
    }
    if rolled_back == 0 || rolled_back == 1 && dice.chance(150) {
        let member = nth(rolled_back);
        faults.push((taken, Fault::Snapshot { member }));
        faults.push((back, Fault::Clone { member, as_file, takes_address: dice.chance(300) }));
    }
    // The last one lags, and so lacks what the others confirm; since before the snapshot, it has not seen their progress either.
    if dice.chance(500) {
        let from = if dice.chance(300) { taken } else { back.saturating_sub(dice.between(300, 1_500)) };
        faults.push((from, Fault::Isolate { member: nth(2), length: back - from }));
    }
    // One that is away cannot warn the others, and one that restarts forgets what it has applied last.
    for _ in 0..dice.between(0, 2) {
        let member = if dice.chance(500) { nth(rolled_back) } else { member(dice, &script) };
        let length = dice.between(100, 2_000);
        let at = (back + dice.between(0, 600)).saturating_sub(300);
        faults.push(match dice.between(0, 3) {
            0 => (at, Fault::Isolate { member, length }),
            1 => (at, Fault::Pause { member, length }),
            _ => (at, Fault::Die { member, death: death(dice), down: length }),
        });
    }
    faults.sort_by_key(|(at, _)| *at);
    // A spare that is still booting when the members return cannot tell them of the failover that they have forgotten.
    if dice.chance(200) {
        script.nodes.iter_mut().for_each(|(boot_time, ..)| *boot_time = 5_500);
    }
    (script.faults, script.end) = (faults, back + 1_500);
    script
}

/// Every member has an instance. Nodes fail, operators move them, and in a third of all seeds the power fails.
pub(super) fn inside(seed: u64) -> Script {
    let dice = &mut Dice::of(seed, "inside");
    let members = if dice.chance(100) { 5 } else { 3 };
    let mut script = rack(dice, seed, Mode::Inside, members, members);
    script.end = 15_000;
    let mut faults = vec![];
    for _ in 0..dice.between(1, 5) {
        faults.push((dice.between(CALM, script.end - 2_000), trouble_inside(dice, &script)));
    }
    if dice.chance(330) {
        let blackout = Fault::Blackout { length: dice.between(200, 2_000), starts_all: dice.chance(300) };
        faults.push((dice.between(CALM, script.end - 3_000), blackout));
    }
    faults.sort_by_key(|(at, _)| *at);
    script.faults = faults;
    script
}

fn trouble_inside(dice: &mut Dice, script: &Script) -> Fault {
    let (carrier, length) = (serving(dice, script), dice.between(300, 12_000));
    match dice.between(0, 12) {
        0 => Fault::Hang { node: carrier, length: FOR_EVER },
        1 => Fault::Hang { node: carrier, length },
        2 => Fault::PowerLoss { node: carrier, with_bmc: dice.chance(300) },
        3 => Fault::Panic { node: carrier },
        4 => Fault::Nic { node: carrier, length },
        5 => Fault::AgentDies { node: carrier, length },
        6 => Fault::Die { member: member(dice, script), death: death(dice), down: length },
        7 => Fault::Bmc { node: node(dice, script), fault_mode: random_bmc_mode(dice), length },
        8 => Fault::Provider {
            device: usize::from(dice.byte() % 3),
            fault_mode: random_provider_mode(dice),
            length,
        },
        9 => Fault::Order(OperatorAction::Fence(carrier)),
        10 => Fault::Order(OperatorAction::Drain {
            node: carrier,
            shutdown: Millis(dice.between(1_000, 4_000)),
        }),
        _ => Fault::Order(OperatorAction::Evacuate(dice.between(0, script.instances - 1))),
    }
}

/// Two instances on local disks, in a third of all seeds with rounds. Storage stalls, disks drop out, nodes fail and restart,
/// operators move, back up, restore and read old disks.
pub(super) fn with_disks(seed: u64) -> Script {
    let dice = &mut Dice::of(seed, "disks");
    let mut script = rack(dice, seed, Mode::Disks, 3, 2);
    // Only `ha-storage` makes volumes, and it does both.
    (script.hot, script.exclusive, script.tokens, script.end) = (1, true, true, 22_000);
    script.policy.disks.loss_max = Some(Millis(if dice.chance(330) { 10_000 } else { 0 }));
    (script.policy.takeover.kexec_max, script.policy.backups.kept) = (Millis(3_000), 5);
    let mut faults =
        Vec::from_iter((1..8).map(|round| (round * 2_500, Fault::Order(OperatorAction::ApproveAll))));
    faults.extend([11_000, 17_000].map(|at| (at, Fault::Order(OperatorAction::OfferAll))));
    for _ in 0..dice.between(2, 7) {
        let (at, node) = (dice.between(2_000, script.end - 6_000), serving(dice, &script));
        let (soon, length) = (at + dice.between(0, 2_500), dice.between(200, 4_000));
        let instance = dice.between(0, script.instances - 1);
        let stall = (at, Fault::Stall { node: self::node(dice, &script), length });
        faults.extend(match dice.between(0, 10) {
            0 => vec![stall],
            1 => vec![
                (at, Fault::Stall { node: node.clone(), length }),
                (soon, Fault::Hang { node, length: FOR_EVER }),
            ],
            2 => vec![(at, Fault::Hang { node, length })],
            3 => vec![
                (at, Fault::PowerLoss { node: node.clone(), with_bmc: false }),
                (soon, Fault::SelfBoot { node }),
            ],
            4 => vec![(at, Fault::Nic { node, length })],
            5 => vec![(at, Fault::AgentDies { node, length })],
            6 => vec![
                (at, Fault::Bmc { node, fault_mode: BmcFaultMode::Dead, length: 8_000 }),
                (soon, Fault::Order(OperatorAction::Evacuate(instance))),
            ],
            7 => vec![
                (at, Fault::Order(OperatorAction::Backup(instance))),
                (soon, Fault::Order(OperatorAction::Restore { instance, in_place: dice.chance(500) })),
            ],
            8 => vec![stall, (at, Fault::Isolate { member: member(dice, &script), length })],
            9 => vec![
                stall,
                (soon, Fault::Die { member: member(dice, &script), death: death(dice), down: length }),
            ],
            _ => vec![(at, Fault::Provider { device: 0, fault_mode: random_provider_mode(dice), length })],
        });
    }
    if dice.chance(250) {
        faults.extend(disk_drops_out(dice, &script));
    }
    if dice.chance(150) {
        faults.extend(restore_with_late_commands(dice, &script));
    }
    faults.sort_by_key(|(at, _)| *at);
    script.faults = faults;
    script
}

/// The devices answer the commands of the fence, and carry them out again when the same node could have its volumes back. A command
/// without an answer would not do: it has landed by the time that the leader stops waiting for it.
fn restore_with_late_commands(dice: &mut Dice, script: &Script) -> [(u64, Fault); 3] {
    let (at, instance) = (dice.between(7_000, script.end - 8_000), dice.between(0, script.instances - 1));
    [
        (at - 1_000, Fault::Order(OperatorAction::Backup(instance))),
        (at, Fault::Echo { in_thousand: 1_000, length: dice.between(100, 600) }),
        (at, Fault::Order(OperatorAction::Restore { instance, in_place: true })),
    ]
}

/// The node restarts before a failover can begin, and finds the storage slow.
fn disk_drops_out(dice: &mut Dice, script: &Script) -> [(u64, Fault); 4] {
    let (at, node) = (dice.between(4_000, script.end - 8_000), serving(dice, script));
    let restart = at + dice.between(200, 1_000);
    [
        (at, Fault::DiskDropsOut { node: node.clone() }),
        (restart, Fault::Stall { node: node.clone(), length: dice.between(200, 4_000) }),
        (restart, Fault::PowerLoss { node: node.clone(), with_bmc: false }),
        (restart + 10, Fault::SelfBoot { node }),
    ]
}
