//! Script generation for the outages of links, gateways and storage, in a part of the seeds of the modes `services` and `proofs`.
//!
//! The nodes lose them alone or all together. One outage may outlast the script, and its service must then come to run on another node.

use super::fault::{Fault, NodeFault, NodeSelector, ProofFault, ServiceFault};
use super::script::Script;
use super::services::node_fault;
use checkers::Outage;
use emulated_node::Fault as MachineFault;
use operator::Dice;
use policies::Millis;

/// Each outage, as the machine has it and as the checkers know it.
pub(super) const OUTAGES: [(MachineFault, Outage); 4] = [
    (MachineFault::NoCarrier, Outage::NoCarrier),
    (MachineFault::SilentGateway, Outage::SilentGateway),
    (MachineFault::VolumeErrors, Outage::VolumeErrors),
    (MachineFault::VolumeHangs, Outage::VolumeHangs),
];

/// An outage begins at least this long before the script ends, in ms.
const ROOM: u64 = 13_000;
/// Between two outages that follow an instance from node to node, in ms: enough to confirm one and to move.
const NEXT_NODE_AFTER: u64 = 4_500;

/// What all faults of one episode have in common.
#[derive(Clone, Copy)]
struct Episode {
    at: u64,
    instance: u64,
    fault: MachineFault,
}

pub(super) fn add_to(script: &mut Script, dice: &mut Dice) {
    script.has_outages = true;
    shorten_limits(script, dice);

    // Among the mode's other faults, few outages would run their course.
    if dice.chance(600) {
        script.faults.retain(|(_, fault)| is_routine(fault));
    }

    let episode = Episode::draw(dice, script);
    let is_lasting = dice.chance(250);
    if is_lasting {
        let fault = NodeFault::UntilRepaired(episode.fault);
        script.faults.push((episode.at, episode.at_home(fault)));
    } else {
        script.policy.services.move_on_node_fault = dice.chance(100).then_some(false);
        script.faults.extend(episode.passing_faults(dice));
    }

    for _ in 0..dice.between(0, 3) {
        script.faults.push(episode.complication(dice));
    }
    script.faults.sort_by_key(|(at, _)| *at);
}

fn shorten_limits(script: &mut Script, dice: &mut Dice) {
    let policy = &mut script.policy;
    policy.detection.gray_after = Millis(dice.between(2_000, 3_000));
    policy.services.fault_after = dice.chance(500).then(|| Millis(dice.between(500, 1_500)));
    // A hang must be reported before a stop that it holds up runs out of time.
    policy.takeover.shutdown_deadline = Millis(dice.between(4_000, 7_000));
}

fn is_routine(fault: &Fault) -> bool {
    matches!(fault, Fault::Service(ServiceFault::ReturnSpares) | Fault::Proof(ProofFault::CheckProviders))
}

impl Episode {
    fn draw(dice: &mut Dice, script: &Script) -> Episode {
        Episode {
            at: dice.between(2_000, script.end - ROOM),
            instance: dice.between(0, script.instances - 1),
            fault: dice.one_of(&OUTAGES).0,
        }
    }

    fn at_home(self, fault: NodeFault) -> Fault {
        Fault::Service(ServiceFault::Node(NodeSelector::Home(self.instance), fault))
    }

    fn passing_faults(self, dice: &mut Dice) -> Vec<(u64, Fault)> {
        let Episode { at, instance, fault } = self;
        let (length, long) = (dice.between(200, 9_000), dice.between(8_500, 11_000));
        let own = |length| self.at_home(NodeFault::Machine(fault, length));
        let of_spare = on_spare(NodeFault::Machine(fault, length));
        let everywhere = |length| Fault::Service(ServiceFault::SharedOutage { fault, length });
        let moved = Fault::Service(ServiceFault::Move { instance, to: None });

        match dice.between(0, 11) {
            0 | 1 => vec![(at, own(length))],
            2 => vec![(at, own(length)), (at, of_spare)],
            3 => vec![(at, of_spare), (at + dice.between(0, 1_000), moved)],
            4 => vec![(at, everywhere(length))],
            // The outage finds the instance stopping, between its nodes, or starting.
            5 | 6 => vec![(at, moved), (at + dice.between(0, 1_500), everywhere(length))],
            // The instance's node is the last to recover.
            7..=9 => vec![(at, everywhere(long)), (at, own(long + dice.between(200, 5_000)))],
            10 => Vec::from_iter((0..4).map(|n| (at + n * NEXT_NODE_AFTER, own(NEXT_NODE_AFTER)))),
            _ => vec![(at, Fault::Service(ServiceFault::AbortFileSystem { instance }))],
        }
    }

    /// Something that happens while the outage is reported, tested or acted on.
    fn complication(self, dice: &mut Dice) -> (u64, Fault) {
        let instance = self.instance;
        let at = (self.at + dice.between(0, 4_000)).saturating_sub(500);
        let length = dice.between(200, 5_000);

        let fault = match dice.between(0, 12) {
            0 | 1 => self.at_home(node_fault(dice)),
            2 | 3 => on_spare(node_fault(dice)),
            4 => on_spare(NodeFault::Machine(dice.one_of(&OUTAGES).0, length)),
            5 => Fault::Service(ServiceFault::Move { instance, to: None }),
            6 => self.at_home(NodeFault::Drain),
            7 | 8 => Fault::Service(ServiceFault::UnseatLeaders { length }),
            9 => Fault::Service(ServiceFault::StallFollowers { length }),
            10 => self.at_home(NodeFault::Machine(MachineFault::BusyMount, 3 * length)),
            _ => Fault::Service(ServiceFault::AbortFileSystem { instance }),
        };
        (at, fault)
    }
}

fn on_spare(fault: NodeFault) -> Fault {
    Fault::Service(ServiceFault::Node(NodeSelector::Spare, fault))
}
