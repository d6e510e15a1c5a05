//! Gives the machines, their processes and the network the state that the present faults call for.

use super::{Hit, Player};
use crate::sim::machine::{BmcFaultMode, SystemState};
use crate::sim::service_faults::instance_name;
use crate::sim::sites::draw::{Role, SiteMachine};
use crate::sim::sites::kind::Kind;
use crate::sim::sites::script::{self, ROUTER};
use crate::sim::world::{ExitCause, WorldState};
use core::net::IpAddr;
use emulated_node::{Fault as MachineFault, Lan};
use policies::{Mac, MemberId};

/// The end of what lasts until a later tick ends it, in µs.
const UNTIL_ENDED: u64 = u64::MAX;
/// The first service's neighbours do not have these.
const OF_ONE_SERVICE: [MachineFault; 4] = [
    MachineFault::LacksUnit,
    MachineFault::BrokenService,
    MachineFault::ShellInMount,
    MachineFault::FailingStop,
];
const FOREIGN_MAC: [u8; 6] = [2, 0, 0, 0, 1, 0];

#[derive(Clone, Debug)]
pub(super) struct MachineNotes {
    /// `None` while it is off.
    pub(super) system: Option<SystemState>,
    /// It was on when it lost its feed.
    returns_with_feed: bool,
    /// When a machine that is no node has booted, in ms.
    booted_at: u64,
    /// From when the port of its clients' link forwards, in ms.
    forwards_from: u64,
    /// It is off on purpose, or is starting after that.
    pub(super) is_cold: bool,
    pub(super) has_other_id: bool,
}

impl MachineNotes {
    pub(super) fn of(machine: &SiteMachine) -> MachineNotes {
        let is_cold = machine.role == Role::ColdSpare;
        let system = (!is_cold).then_some(SystemState::Works);
        MachineNotes {
            system,
            returns_with_feed: false,
            booted_at: 0,
            forwards_from: 0,
            is_cold,
            has_other_id: false,
        }
    }

    pub(super) fn has_booted(&self) -> bool {
        self.system.is_some_and(|it| it != SystemState::Boots)
    }

    pub(super) fn kernel_runs(&self) -> bool {
        matches!(self.system, Some(SystemState::Works | SystemState::KernelOnly))
    }
}

fn until(is_present: bool) -> u64 {
    if is_present { UNTIL_ENDED } else { 0 }
}

impl Player {
    pub(super) fn set_machines(&mut self, world: &mut WorldState) {
        for number in 0..self.machines.len() {
            self.set_power(world, number);
            self.set_system(world, number);
            self.set_member(world, number);
        }
        for number in 0..self.nodes.len() {
            self.set_holder(world, number);
        }
        self.set_network(world);
        self.set_clients_network(world);
    }

    /// Each node has an address of its own there, and the members have none.
    fn set_clients_network(&mut self, world: &mut WorldState) {
        let own_address = |number: usize| IpAddr::from([10, 0, 0, 10 + number as u8]);
        let mac = |number: usize| Mac::from([2, 0, 0, 0, 0, number as u8]);
        let (mut answering, mut unserved) = (vec![], vec![]);
        for (number, node) in self.nodes.iter().enumerate() {
            if self.machines[number].kernel_runs() && self.forwards(number) {
                let machine = &world.holder(node).node.machine;
                unserved.extend(machine.unserved_addresses());

                let held = machine.addresses.iter().copied();
                answering.extend(held.chain([own_address(number)]).map(|ip| (number, ip)));
            }
        }

        let with_service = answering.iter().find(|(number, ip)| *ip != own_address(*number));
        self.last_seen_node = with_service.map_or(self.last_seen_node, |(number, _)| *number);
        let claimed_by = self.faults.instance_has(Kind::AddressClaimed).then(|| FOREIGN_MAC.into());
        let cached = self.faults.instance_has(Kind::SwitchCaches).then_some(self.last_seen_node);

        for (number, node) in self.nodes.iter().enumerate() {
            let of_others = answering.iter().filter(|(owner, _)| *owner != number).map(|(_, ip)| *ip);
            let machine = &mut world.holder(node).node.machine;

            machine.default_router = self.site.has_default_router.then_some(ROUTER);
            machine.lan = Some(Lan {
                own_address: Some(own_address(number)),
                mac: Some(mac(number)),
                claimed_by: claimed_by.filter(|_| self.forwards(number)),
                cached: cached.filter(|it| *it != number && self.forwards(number)).map(mac),
                answering: of_others.chain([ROUTER]).collect(),
                unserved: unserved.iter().copied().collect(),
                ..Lan::default()
            });
        }
    }

    fn set_power(&mut self, world: &mut WorldState, number: usize) {
        let (faults, notes) = (&self.faults, &mut self.machines[number]);
        let ends = |kind| faults.ended.contains(&Hit { kind, machine: Some(number) });
        let has_feed = !faults.has(Kind::FeedLoss, number);

        if faults.begins(Kind::FeedLoss, number) {
            notes.returns_with_feed = notes.system.is_some();
        }
        notes.returns_with_feed |= ends(Kind::PowerLoss) && !has_feed;

        let goes_off = faults.begins(Kind::PowerLoss, number) || !has_feed;
        let comes_on = has_feed && (ends(Kind::PowerLoss) || std::mem::take(&mut notes.returns_with_feed));

        match self.nodes.get(number) {
            Some(node) if goes_off => world.lose_power(node),
            Some(node) if comes_on => world.gain_power(node),
            None if goes_off => notes.system = None,
            None if comes_on && notes.system.is_none() => {
                (notes.system, notes.booted_at) = (Some(SystemState::Boots), self.now + self.site.boot_ms);
            }
            Some(_) | None => {}
        }
    }

    fn set_system(&mut self, world: &mut WorldState, number: usize) {
        let notes = &mut self.machines[number];
        if let Some(node) = self.nodes.get(number) {
            let machine = world.machine(node);
            notes.system = machine.power.then_some(machine.life);
        } else if notes.system == Some(SystemState::Boots) && self.now >= notes.booted_at {
            notes.system = Some(SystemState::Works);
        }

        if !notes.has_booted() {
            self.faults.lose_power(number);
        } else if self.faults.has(Kind::Hang, number) {
            notes.system = Some(SystemState::Hangs);
        } else if self.faults.has(Kind::AgentDown, number) {
            notes.system = Some(SystemState::KernelOnly);
        } else {
            notes.system = Some(SystemState::Works);
        }

        let Some(node) = self.nodes.get(number) else { return };
        let now = world.now;
        let machine = world.machine(node);
        machine.life = notes.system.unwrap_or(machine.life);
        machine.last_write = now;

        let is_bmc_down = self.faults.has_any(&[Kind::BmcDown, Kind::FeedLoss], number);
        machine.fault_mode = if is_bmc_down { BmcFaultMode::Dead } else { BmcFaultMode::Honest };
    }

    fn set_member(&self, world: &mut WorldState, number: usize) {
        let Some(member) = self.site.machines[number].member.map(MemberId) else { return };
        let notes = &self.machines[number];
        let is_killed = self.faults.has(Kind::MemberDown, number);

        if !notes.has_booted() {
            world.doom(member, Some(ExitCause::Power));
        } else if is_killed && notes.kernel_runs() {
            world.doom(member, Some(ExitCause::Killed));
        }

        let process = world.process(member);
        process.homeless = is_killed || !notes.kernel_runs();
        process.paused_until = until(!notes.kernel_runs() || self.faults.has(Kind::MemberPaused, number));
    }

    pub(super) fn has_carrier(&self, number: usize) -> bool {
        !self.faults.has_any(&[Kind::PortsDown, Kind::ClientLinkDown], number)
    }

    pub(super) fn forwards(&self, number: usize) -> bool {
        let is_up = self.has_carrier(number) && self.now >= self.machines[number].forwards_from;
        is_up && !self.faults.has(Kind::ClientPortDead, number)
    }

    fn set_holder(&mut self, world: &mut WorldState, number: usize) {
        if !self.has_carrier(number) {
            self.machines[number].forwards_from = self.now + self.site.port_delay_ms;
        }

        let (faults, now) = (&self.faults, world.now);
        let holder = world.holder(&self.nodes[number]);
        if faults.begins(Kind::HolderDown, number) {
            holder.end_process(now);
        }
        holder.faults.stopped = until(faults.has_any(&[Kind::HolderDown, Kind::HolderPaused], number));

        let notes = &mut self.machines[number];
        let has_volume = (0..2).any(|it| holder.node.machine.has_mounted(&script::volume(it)));
        notes.has_other_id |= faults.begins(Kind::IdDiffers, number) && !has_volume;
        notes.has_other_id &= faults.has(Kind::IdDiffers, number);

        let machine = &mut holder.node.machine;
        machine.has_killed_shell &= faults.has(Kind::BusyMount, number);
        let has_shell = faults.has(Kind::BusyMount, number) && !machine.has_killed_shell;

        let of_machine = [
            (MachineFault::LacksUnit, notes.has_other_id),
            (MachineFault::NoCarrier, !self.has_carrier(number)),
            (MachineFault::SilentGateway, !self.forwards(number)),
            (MachineFault::VolumeErrors, faults.has(Kind::StorageErrors, number)),
            (MachineFault::VolumeHangs, faults.has(Kind::StorageHangs, number)),
            (MachineFault::BrokenService, faults.has(Kind::ServiceBroken, number)),
            (MachineFault::ShellInMount, has_shell),
            (MachineFault::FailingStop, faults.has(Kind::FailingStop, number)),
            (MachineFault::StalledSystemd, faults.has(Kind::SystemdStalls, number)),
        ];
        let present = of_machine.into_iter().filter(|(_, is_present)| *is_present).map(|(fault, _)| fault);

        let has_neighbours = self.observer.services() > 1;
        let (of_service, of_all): (Vec<_>, Vec<_>) =
            present.partition(|it| has_neighbours && OF_ONE_SERVICE.contains(it));
        holder.faults.machine = of_all.into_iter().map(|fault| (fault, UNTIL_ENDED)).collect();

        let of_service = of_service.into_iter().map(|fault| (instance_name(0), fault)).collect();
        if holder.node.machine.instance_faults != of_service {
            (holder.node.machine.instance_faults, holder.next_round) = (of_service, 0);
        }
    }

    /// Machines reach each other if they are in the same segment. `None`: its link is down.
    pub(super) fn segment(&self, number: usize) -> Option<usize> {
        let is_down = self.faults.has_any(&[Kind::PortsDown, Kind::ClusterLinkDown], number);
        let is_split = self.faults.has(Kind::UplinkDown, number);
        (!is_down).then_some(if is_split { self.site.machines[number].switch } else { 0 })
    }

    fn set_network(&self, world: &mut WorldState) {
        let segment =
            |number: usize| if self.machines[number].has_booted() { self.segment(number) } else { None };
        let reaches =
            |from: usize, to: usize| from == to || (segment(from).is_some() && segment(from) == segment(to));
        let members = self.site.machines.iter().enumerate();
        let members = members.filter_map(|(number, it)| Some((number, MemberId(it.member?))));

        world.net.cut.clear();
        world.cut_nodes.clear();
        for (host, member) in members.clone() {
            for (_, other) in members.clone().filter(|(number, _)| !reaches(host, *number)) {
                world.net.cut.insert((member, other), UNTIL_ENDED);
            }
            for (_, node) in self.nodes.iter().enumerate().filter(|(number, _)| !reaches(host, *number)) {
                world.cut_nodes.insert((node.clone(), member), UNTIL_ENDED);
            }
        }
    }
}
