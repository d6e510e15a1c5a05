//! Script generation for the mode `proofs`: held instances on Ceph and on reserved SCSI disks, whose servers die with their BMCs.
//!
//! An instance that the coverage says survives a dead BMC must be back within 30 s, and every released node
//! must end up off the blocklist.

use super::fault::{Fault, NodeFault, NodeSelector, OperatorAction, ProofFault, ServiceFault};
use super::machine::BmcFaultMode;
use super::outages;
use super::reservations::Lun;
use super::script::{Mode, Script, node_names, random_provider_mode};
use super::services::{node_fault, own_address};
use super::setup::name;
use super::small_modes::{FOR_EVER, rack};
use super::world::WorldState;
use core::net::IpAddr;
use emulated_node::Fault as MachineFault;
use operator::Dice;
use policies::{
    Documents, GenericProvider, Millis, Mount, NodeId, Provider, ProviderCapability, ProviderKind,
    SharedVolume, UnprovenAddress, Volume, VolumeId,
};
use std::collections::BTreeMap;

/// Where a volume is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Storage {
    Ceph,
    /// A shared disk with reservations. `write_time` is in ms.
    San {
        is_enforced: bool,
        write_time: u64,
    },
}

#[derive(Clone, Debug, Default)]
pub struct ProofSite {
    /// For each instance: its volumes, and whether its address lies behind a port.
    pub instances: Vec<(Vec<Storage>, bool)>,
    pub switch_hides_state: bool,
}

fn volume_name(instance: usize, index: usize) -> VolumeId {
    name(&format!("v{instance:02}-{index}"))
}

fn storage_address(number: u8) -> IpAddr {
    [10, 9, 0, number + 1].into()
}

/// The node that Ceph knows by this address.
pub(super) fn node_at(address: &str) -> Option<NodeId> {
    let address = address.parse::<IpAddr>().ok()?;
    let mut nodes = node_names(2, 2).into_iter().zip(0..);
    nodes.find(|(_, number)| storage_address(*number) == address).map(|(node, _)| node)
}

impl ProofSite {
    /// Turns the usual instances into held ones.
    pub(super) fn describe(&self, documents: &mut Documents) {
        let mut disks = BTreeMap::new();
        for (number, (instance, (storages, has_port))) in
            documents.instances.iter_mut().zip(&self.instances).enumerate()
        {
            (instance.boot, instance.volumes) = (None, vec![]);
            instance.networks.retain(|_| *has_port);
            instance.addresses = vec![own_address(instance, number)];
            instance.units = vec![name("db.service")];
            for (index, storage) in storages.iter().enumerate() {
                let (volume, path) = (volume_name(number, index), name(&format!("/srv/data{index}")));
                if *storage != Storage::Ceph {
                    let url = Some(name(&format!("iscsi://san/iqn.2026-01.sim:{volume}/0")));
                    disks.insert(volume.clone(), SharedVolume { url, wwid: None });
                }
                let provider = name(if *storage == Storage::Ceph { "ceph" } else { "san" });
                instance.volumes.push(Volume { provider, volume: volume.clone() });
                instance.mounts.push(Mount {
                    volume,
                    path,
                    file_system: None,
                    partition: None,
                    lv: None,
                    options: None,
                });
            }
        }
        use ProviderCapability::{Blocklist, Mounts, Restores, Snapshots, Volumes};
        let ceph = GenericProvider {
            kind: "ceph".to_owned(),
            secrets: [].into(),
            capabilities: [Volumes, Mounts, Snapshots, Restores, Blocklist].into(),
            settings: [].into(),
        };
        documents.providers.push(Provider { name: name("ceph"), kind: ProviderKind::Generic(ceph) });
        let kind = ProviderKind::Shared { volumes: disks, reservations: true };
        documents.providers.push(Provider { name: name("san"), kind });
        for (node, number) in documents.nodes.iter_mut().zip(0..) {
            node.storage_addresses = [storage_address(number)].into();
            node.ports.retain(|_| self.instances.iter().any(|(_, has_port)| *has_port));
        }
    }

    pub(super) fn furnish(&self, inner: &mut WorldState) {
        inner.array.switch.hides_state = self.switch_hides_state;
        inner.holders.probe_addresses = true;
        for (number, (storages, _)) in self.instances.iter().enumerate() {
            for (index, storage) in storages.iter().enumerate() {
                let volume = volume_name(number, index);
                match *storage {
                    Storage::Ceph => drop(inner.array.ceph.volumes.insert(volume)),
                    Storage::San { is_enforced, write_time } => {
                        inner.array.luns.insert(volume, Lun::new(is_enforced, write_time * 1000));
                    }
                }
            }
        }
    }
}

pub(super) fn draw(seed: u64) -> Script {
    let dice = &mut Dice::of(seed, "proofs");
    let mut script = rack(dice, seed, Mode::Proofs, 3, 2);
    // Neither Ceph nor a switch compares tokens.
    (script.tokens, script.end) = (false, 18_000);
    let instances = vec![instance(dice), instance(dice)];
    script.proof_site = ProofSite { instances, switch_hides_state: dice.chance(120) };
    let policy = &mut script.policy;
    policy.addresses.unproven =
        if dice.chance(650) { UnprovenAddress::Accept } else { UnprovenAddress::Wait };
    (policy.takeover.shutdown_deadline, policy.backups.kept) = (Millis(dice.between(2_000, 4_000)), 2);
    policy.takeover.snapshot_max = Millis(*dice.one_of(&[0, 0, 500]));
    let mut faults = vec![];
    if dice.chance(800) {
        faults.push((300, Fault::Proof(ProofFault::CheckProviders)));
    }
    if dice.chance(700) {
        faults.extend((2..9).map(|round| (round * 2_000, Fault::Service(ServiceFault::ReturnSpares))));
    }
    for _ in 0..dice.between(1, 3) {
        let at = dice.between(1_500, script.end - 7_000);
        let instance = dice.between(0, script.instances - 1);
        faults.extend(episode(dice, instance, at));
        for _ in 0..dice.between(0, 3) {
            faults.push(complication(dice, instance, at));
        }
    }
    faults.sort_by_key(|(at, _)| *at);
    script.faults = faults;

    let dice = &mut Dice::of(seed, "outage of proofs");
    if dice.chance(200) {
        outages::add_to(&mut script, dice);
    }
    script
}

fn instance(dice: &mut Dice) -> (Vec<Storage>, bool) {
    let count = if dice.chance(250) { 2 } else { 1 };
    let storage = |_| match dice.chance(450) {
        true => Storage::Ceph,
        false => Storage::San { is_enforced: dice.chance(800), write_time: *dice.one_of(&[5, 300, 4_000]) },
    };
    ((0..count).map(storage).collect(), dice.chance(500))
}

fn at_home(instance: u64, fault: NodeFault) -> Fault {
    Fault::Service(ServiceFault::Node(NodeSelector::Home(instance), fault))
}

/// Something that takes an instance from its node.
fn episode(dice: &mut Dice, instance: u64, at: u64) -> Vec<(u64, Fault)> {
    let length = if dice.chance(500) { FOR_EVER } else { dice.between(2_000, 12_000) };
    let now = |fault| (at, at_home(instance, fault));
    let dead_bmc = now(NodeFault::Bmc(BmcFaultMode::Dead, length));
    let moved = |to| Fault::Service(ServiceFault::Move { instance, to });
    match dice.between(0, 12) {
        0 => vec![dead_bmc, now(NodeFault::PowerLoss)],
        1..=3 => vec![dead_bmc, now(NodeFault::Nic(length))],
        4 => vec![dead_bmc, now(NodeFault::Hang(length))],
        5 => {
            vec![dead_bmc, now(NodeFault::Machine(MachineFault::BusyMount, length)), now(NodeFault::Evacuate)]
        }
        6 => vec![dead_bmc, now(NodeFault::HolderPaused(length)), now(NodeFault::Drain)],
        7 | 8 => vec![
            dead_bmc,
            now(NodeFault::HolderPaused(length)),
            (at, Fault::Proof(ProofFault::ForgetReservations { instance })),
            now(NodeFault::Nic(length)),
        ],
        9 => vec![(at, moved(None)), (at + dice.between(500, 3_000), moved(Some(NodeSelector::Vacated)))],
        10 => vec![now(*dice.one_of(&[NodeFault::Drain, NodeFault::Fence, NodeFault::Hang(FOR_EVER)]))],
        _ => {
            let restore = OperatorAction::Restore { instance, in_place: dice.chance(500) };
            let mut faults = vec![
                (at - 1_000, Fault::Order(OperatorAction::Backup(instance))),
                (at, Fault::Order(restore)),
            ];
            faults.extend(dice.chance(400).then_some(dead_bmc));
            faults
        }
    }
}

/// Something that gets in the way of the failover that begins about `at`.
fn complication(dice: &mut Dice, instance: u64, at: u64) -> (u64, Fault) {
    let (near, later) = (at + dice.between(0, 1_500), at + dice.between(1_000, 6_000));
    let length = dice.between(200, 5_000);
    let on = |selector, fault| Fault::Service(ServiceFault::Node(selector, fault));
    match dice.between(0, 14) {
        0 => (near, at_home(instance, node_fault(dice))),
        1 | 2 => (near, on(NodeSelector::Spare, node_fault(dice))),
        3 => (near, on(NodeSelector::Spare, NodeFault::HolderPaused(3 * length))),
        4 => (later, on(NodeSelector::Spare, NodeFault::Nic(FOR_EVER))),
        5 | 6 => (at, Fault::Service(ServiceFault::UnseatLeaders { length: 2 * length })),
        7 => {
            let device = usize::from(dice.byte() % 2);
            (near, Fault::Provider { device, fault_mode: random_provider_mode(dice), length })
        }
        8 => (at, Fault::Echo { in_thousand: 700, length: 3 * length }),
        9 => (at, Fault::Proof(ProofFault::SwitchLags { length: *dice.one_of(&[length, length, FOR_EVER]) })),
        10 => (later, Fault::Proof(ProofFault::ConfirmOff)),
        11 | 12 => (*dice.one_of(&[near, later]), Fault::Proof(ProofFault::Abort)),
        13 => (near, Fault::Proof(ProofFault::CheckProviders)),
        _ => {
            (later + 3_000, Fault::Service(ServiceFault::Move { instance, to: Some(NodeSelector::Vacated) }))
        }
    }
}
