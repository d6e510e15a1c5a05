//! Script generation for the mode `services`: two held instances, two spares, and a few episodes of overlapping faults.
//!
//! In a third of the seeds the members run on the nodes. No BMC lies, because only power keeps a node from a
//! shared volume. In the end the faults stop, hung nodes stay hung, and every service must run again.

use super::fault::{Fault, NodeFault, NodeSelector, OperatorAction, ServiceFault};
use super::lying_node;
use super::machine::BmcFaultMode;
use super::outages;
use super::script::{Mode, Script, death, member, random_provider_mode};
use super::setup::name;
use super::small_modes::{FOR_EVER, rack};
use core::net::{IpAddr, Ipv4Addr};
use emulated_node::Fault as MachineFault;
use operator::Dice;
use policies::{
    Address, Cidr, Documents, Instance, MemberId, Millis, Mount, Network, Provider, ProviderKind,
    SharedVolume,
};

/// The address that operators move between the instances. It lies behind no port.
pub(super) const FLOATING: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 99));
/// Keeps the instances' own addresses below [`FLOATING`].
const HOSTS_PER_SUBNET: usize = 80;

/// How the instances and members are set up.
#[derive(Clone, Debug, Default)]
pub struct Site {
    /// For each instance: whether its volume can be revoked, and whether its address lies behind a port.
    pub instances: Vec<(bool, bool)>,
    /// The members run on the first three nodes.
    pub has_members: bool,
    /// Each instance has a tenant of its own.
    pub has_tenants: bool,
}

/// The third byte of an address is the VLAN of its instance's network, or 0.
pub(super) fn vlan_of(ip: IpAddr) -> Option<u16> {
    match ip {
        IpAddr::V4(ip) => Some(u16::from(ip.octets()[2])).filter(|vlan| *vlan > 0),
        IpAddr::V6(_) => None,
    }
}

/// An instance's own address, in the network of its port if it has one.
pub(super) fn own_address(instance: &Instance, number: usize) -> Address {
    let (subnet, host) = ((number / HOSTS_PER_SUBNET) as u8, 10 + (number % HOSTS_PER_SUBNET) as u8);
    let vlan = instance.networks.first().and_then(Network::vlans).map_or(0, |it| it.vlan as u8);
    let address = Cidr { ip: [10, subnet, vlan, host].into(), prefix: 24 };
    Address { address, link: None, vlan: None, gateway: Some([10, subnet, vlan, 1].into()) }
}

pub(super) fn floating_address() -> Address {
    Address {
        address: Cidr { ip: FLOATING, prefix: 24 },
        link: Some(name("eth1")),
        vlan: Some(7),
        gateway: None,
    }
}

impl Site {
    /// Turns the usual instances into held ones.
    pub(super) fn describe(&self, documents: &mut Documents) {
        let mut volumes = std::collections::BTreeMap::new();
        for (number, (instance, (is_revocable, has_port))) in
            documents.instances.iter_mut().zip(&self.instances).enumerate()
        {
            instance.boot = None;
            instance.tenant = self.has_tenants.then(|| name(&format!("tenant-of-{}", instance.name)));
            instance.networks.retain(|_| *has_port);
            instance.addresses = vec![own_address(instance, number)];
            let volume = instance.volumes[0].volume.clone();
            if !is_revocable {
                instance.volumes[0].provider = name("nas");
                let url = Some(name(&format!("nfs://nas/{volume}")));
                volumes.insert(volume.clone(), SharedVolume { url, wwid: None });
            }
            let path = name("/srv/data");
            instance.mounts =
                vec![Mount { volume, path, file_system: None, partition: None, lv: None, options: None }];
            instance.units = vec![name("db.service")];
        }
        // The other instance may be one that isolation alone can fence.
        documents.instances[0].addresses.push(floating_address());
        if !volumes.is_empty() {
            documents.providers.push(Provider {
                name: name("nas"),
                kind: ProviderKind::Shared { volumes, reservations: false },
            });
        }
        for (node, number) in documents.nodes.iter_mut().zip(1..) {
            node.member = (self.has_members && number <= 3).then_some(MemberId(number));
            node.ports.retain(|_| self.instances.iter().any(|(_, has_port)| *has_port));
        }
    }
}

pub(super) fn draw(seed: u64) -> Script {
    let dice = &mut Dice::of(seed, "services");
    let mut script = rack(dice, seed, Mode::Services, 3, 2);
    let kinds = [(false, false), (false, false), (true, true), (true, true), (true, false), (false, true)];
    let instances = vec![*dice.one_of(&kinds), *dice.one_of(&kinds)];
    script.site = Site { instances, has_members: dice.chance(350), has_tenants: false };
    script.end = 22_000;
    script.policy.takeover.shutdown_deadline = Millis(dice.between(2_000, 4_000));
    let services = &mut script.policy.services;
    (services.moves, services.power_on) = (dice.chance(600), dice.chance(500));
    // A service fails within seconds, and is tried again soon after its repair.
    (services.restarts_max, services.restarts_within) = (Some(2), Some(Millis::secs(10)));
    let mut faults = vec![];
    let has_cold_spare = dice.chance(350);
    if has_cold_spare {
        faults.push((0, Fault::Order(OperatorAction::Fence(name("s03")))));
        faults.push((1_500, Fault::Order(OperatorAction::ReleaseAll)));
    }
    if dice.chance(700) {
        faults.extend((2..7).map(|round| (round * 3_000, Fault::Service(ServiceFault::ReturnSpares))));
    }
    for _ in 0..dice.between(2, 5) {
        let at = dice.between(if has_cold_spare { 3_000 } else { 1_000 }, script.end - 5_000);
        faults.extend(episode(dice, &script, at));
    }
    faults.sort_by_key(|(at, _)| *at);
    let returns = script.site.instances[1] == (true, true) && Dice::of(seed, "old mount").chance(200);
    script.faults = if returns { return_to_old_mount() } else { faults };

    let dice = &mut Dice::of(seed, "lying node");
    if dice.chance(70) {
        lying_node::rewrite(&mut script, dice);
        return script;
    }

    let dice = &mut Dice::of(seed, "dependency in services");
    if dice.chance(230) {
        outages::add_to(&mut script, dice);
    }

    let dice = &mut Dice::of(seed, "lost message kind in services");
    if dice.chance(200) {
        add_lost_traffic(&mut script, dice);
    }
    script
}

/// Holders lose one kind of traffic, from shortly before another fault or order.
fn add_lost_traffic(script: &mut Script, dice: &mut Dice) {
    for _ in 0..dice.between(1, 4) {
        let Some(other) = dice.pick(script.faults.iter().map(|(at, _)| *at)) else { return };
        let at = other.saturating_sub(dice.between(0, 3_000));
        let node = *dice.one_of(&[NodeSelector::Home(0), NodeSelector::Home(1), NodeSelector::Spare]);
        script.faults.push((at, Fault::Service(ServiceFault::Node(node, lost_traffic(dice)))));
    }
    script.faults.sort_by_key(|(at, _)| *at);
}

/// What a firewall does to a holder. The node's heartbeats pass.
pub(super) fn lost_traffic(dice: &mut Dice) -> NodeFault {
    let length = dice.between(2_000, 25_000);
    *dice.one_of(&[
        NodeFault::HellosLost(length),
        NodeFault::HelloRepliesLost(length),
        NodeFault::TcpLost(length),
    ])
}

/// Too rare by chance: a node is fenced by isolation alone, cannot unmount, is released unseen, and is to get its instance back.
fn return_to_old_mount() -> Vec<(u64, Fault)> {
    let at_home = |fault| (1_000, Fault::Service(ServiceFault::Node(NodeSelector::Home(1), fault)));
    vec![
        at_home(NodeFault::Machine(MachineFault::BusyMount, 15_000)),
        at_home(NodeFault::Bmc(BmcFaultMode::Dead, 5_500)),
        at_home(NodeFault::Evacuate),
        (6_000, Fault::Service(ServiceFault::ReturnSpares)),
        (12_000, Fault::Service(ServiceFault::Move { instance: 1, to: Some(NodeSelector::Vacated) })),
    ]
}

/// Something that needs the holders, and up to two faults around it.
fn episode(dice: &mut Dice, script: &Script, at: u64) -> Vec<(u64, Fault)> {
    let instance = dice.between(0, script.instances - 1);
    let (length, soon) = (dice.between(1_000, 15_000), at + dice.between(200, 2_500));
    let at_home = |fault| Fault::Service(ServiceFault::Node(NodeSelector::Home(instance), fault));
    let now = |fault| vec![(at, Fault::Service(fault))];
    let moved = |to| ServiceFault::Move { instance, to };
    let mut faults = match dice.between(0, 22) {
        0 if length % 2 == 0 => vec![
            (at, at_home(NodeFault::Bmc(BmcFaultMode::ReadsOff, length))),
            (at, at_home(NodeFault::Hang(length))),
        ],
        0 => vec![(at, at_home(NodeFault::Hang(FOR_EVER)))],
        1 => vec![
            (at, at_home(NodeFault::Bmc(BmcFaultMode::Dead, length))),
            (at, at_home(NodeFault::Hang(length))),
        ],
        2 => vec![
            (at, at_home(NodeFault::Bmc(BmcFaultMode::Dead, length))),
            (at, at_home(NodeFault::Evacuate)),
        ],
        3 | 4 => now(moved(None)),
        5 => vec![
            (at, Fault::Service(moved(None))),
            (soon, Fault::Service(moved(Some(NodeSelector::Vacated)))),
        ],
        6 => vec![(at, at_home(*dice.one_of(&[NodeFault::Drain, NodeFault::Evacuate, NodeFault::Fence])))],
        7 => now(ServiceFault::Fails { instance, everywhere: dice.chance(700), length }),
        8 => vec![
            (at, at_home(*dice.one_of(&[NodeFault::Hang(FOR_EVER), NodeFault::Drain]))),
            (at, Fault::Service(ServiceFault::Fails { instance, everywhere: true, length })),
        ],
        9 | 10 => now(ServiceFault::Redescribe),
        11 | 12 => now(ServiceFault::MoveAddress),
        13 => now(ServiceFault::PowerCut { length: dice.between(200, 2_000), starts_all: dice.chance(300) }),
        14 => {
            vec![(at, at_home(NodeFault::Reboot)), (at + dice.between(0, 400), Fault::Service(moved(None)))]
        }
        15 => vec![(at, at_home(node_fault(dice)))],
        _ => machine_episode(dice, instance, at),
    };
    for _ in 0..dice.between(0, 2) {
        let near = (at + dice.between(0, 1_200)).saturating_sub(400);
        let length = dice.between(200, 5_000);
        faults.push(match dice.between(0, 13) {
            0..=4 => (near, at_home(node_fault(dice))),
            5..=8 => (near, Fault::Service(ServiceFault::Node(NodeSelector::Spare, node_fault(dice)))),
            9 | 10 => (at, Fault::Service(ServiceFault::UnseatLeaders { length })),
            11 => (near, Fault::Die { member: member(dice, script), death: death(dice), down: length }),
            12 => (
                near,
                Fault::Provider {
                    device: usize::from(dice.byte() % 2),
                    fault_mode: random_provider_mode(dice),
                    length,
                },
            ),
            _ => (at + dice.between(0, 60), Fault::Order(OperatorAction::CancelAny)),
        });
    }
    faults
}

/// A fault that a power cut does not mend, or that only an inspection of the machine shows, and something that meets it.
fn machine_episode(dice: &mut Dice, instance: u64, at: u64) -> Vec<(u64, Fault)> {
    let (home, spare) = (NodeSelector::Home(instance), NodeSelector::Spare);
    // Longer than the deadlines, as often as not.
    let length = dice.between(3_000, 15_000);
    let on = |node, fault| ServiceFault::Node(node, NodeFault::Machine(fault, length));
    let moved = ServiceFault::Move { instance, to: None };
    let start = *dice.one_of(&[moved, moved, ServiceFault::Node(home, NodeFault::Hang(FOR_EVER))]);

    let faults = match dice.between(0, 8) {
        0 => [(at, moved), (at + dice.between(0, 1_500), ServiceFault::StallFollowers { length })],
        1 => [(at, ServiceFault::DamagedVolume { instance, length }), (at, start)],
        2 => [(at, on(spare, MachineFault::SlowCheck)), (at, start)],
        3 => [
            (at, on(spare, *dice.one_of(&[MachineFault::RunIsFull, MachineFault::CannotConnect]))),
            (at, start),
        ],
        4 => [(at, on(home, MachineFault::RunIsFull)), (at, moved)],
        5 => {
            let fault = *dice.one_of(&[MachineFault::FailingStop, MachineFault::SurvivingProcesses]);
            [(at, on(home, fault)), (at, moved)]
        }
        6 => [(at, on(home, MachineFault::StalledSystemd)), (at + dice.between(0, length), moved)],
        7 => [(at, ServiceFault::StrayMount { instance, on: home, length }), (at, moved)],
        _ => {
            // A spare inspects every 2 s, and its poll takes as long again.
            let stray = ServiceFault::StrayMount { instance, on: spare, length: length + 5_000 };
            [(at.saturating_sub(5_000), stray), (at + dice.between(0, 3_000), start)]
        }
    };
    faults.map(|(at, fault)| (at, Fault::Service(fault))).into()
}

/// No BMC lies: only its word keeps a node from a shared volume.
pub(super) fn node_fault(dice: &mut Dice) -> NodeFault {
    let length = *dice.one_of(&[500, 2_000, 5_000, 14_000]) + dice.between(0, 1_000);
    let fault_mode = *dice.one_of(&[
        BmcFaultMode::Dead,
        BmcFaultMode::Late,
        BmcFaultMode::Refuses,
        BmcFaultMode::Slow(500),
    ]);
    let rare_fault = *dice.one_of(&[
        MachineFault::RunIsFull,
        MachineFault::SlowCheck,
        MachineFault::FailingStop,
        MachineFault::StalledSystemd,
    ]);
    *dice.one_of(&[
        NodeFault::Hang(length),
        NodeFault::Reboot,
        NodeFault::PowerLoss,
        NodeFault::Nic(length),
        NodeFault::AgentDies(length),
        NodeFault::Bmc(fault_mode, length),
        NodeFault::Maintain(length),
        NodeFault::HolderPaused(length),
        NodeFault::HolderPaused(length),
        NodeFault::HolderDies(50),
        NodeFault::HolderDies(length),
        NodeFault::RequestsLost(length),
        NodeFault::AnswersLost(length),
        NodeFault::Erratic(length),
        NodeFault::Erratic(length),
        NodeFault::Machine(MachineFault::CannotConnect, length),
        NodeFault::Machine(MachineFault::BusyMount, length),
        NodeFault::Machine(MachineFault::SlowStart, length),
        NodeFault::Machine(rare_fault, length),
    ])
}
