//! A drawn site as the simulator needs it: its script, its inventory and its machines.

use super::draw::{Draw, MEMBERS, Preset, Role, Site};
use crate::sim::fault::Fault;
use crate::sim::script::{Mode, Script, node_names};
use crate::sim::service_faults::instance_name;
use crate::sim::setup::name;
use crate::sim::small_modes::rack;
use crate::sim::world::WorldState;
use core::net::{IpAddr, Ipv4Addr};
use core::num::NonZeroU16;
use emulated_node::EmulatedWatchdog;
use operator::Dice;
use policies::{
    Address, CheckMethod, CheckTiming, Cidr, ClusterState, Command, Documents, Instance, InstanceRecord,
    MemberId, Mount, NodeId, NodeRecord, Policy, PolicyDocument, PolicyId, PowerAction, Provider,
    ProviderKind, ServiceCheck, SharedVolume, UnitName, Volume, Wwid,
};

/// By the number of the service. The drawn faults of a service, and the orders, are for the first one.
const UNITS: [&str; 4] = ["db.service", "mail.service", "web.service", "dns.service"];
/// The name by which `array.rs` knows a provider of shared volumes.
const PROVIDER: &str = "nas";
/// The first service's volume, the one that it can be given, and those of its neighbours.
pub(super) const VOLUMES: [&str; 5] = ["data", "logs", "mail", "web", "dns"];
const PORT: NonZeroU16 = NonZeroU16::new(5432).unwrap();
/// How often the world looks whether a holder has something to do, in µs. A site lives for minutes.
const HOLDER_TICK: u64 = 60_000;

pub(super) fn nodes(site: &Site) -> Vec<NodeId> {
    node_names(1, site.nodes() as u64 - 1)
}

pub(super) fn policy(site: &Site) -> Policy {
    let position = match site.policy {
        Preset::Cautious => 0,
        Preset::Quick => 1,
    };
    let mut policy = Policy::presets().swap_remove(position).1;

    // As in every new cluster.
    policy.services.moves = true;
    policy
}

pub(super) fn unit(service: usize) -> UnitName {
    name(UNITS[service])
}

/// The number of the service's first volume, and of its first address.
pub(super) fn first_part(service: usize) -> usize {
    if service == 0 { 0 } else { service + 1 }
}

pub(super) fn volume(number: usize) -> Volume {
    Volume { provider: name(PROVIDER), volume: name(VOLUMES[number]) }
}

pub(super) fn mount(number: usize) -> Mount {
    let (volume, path) = (name(VOLUMES[number]), name(&format!("/srv/{}", VOLUMES[number])));
    Mount { volume, path, file_system: None, partition: None, lv: None, options: None }
}

fn wwid(number: usize) -> Wwid {
    name(&format!("naa.6001405a1b2c3d4e5f60718293a4b5c{number}"))
}

pub(super) const ROUTER: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));

pub(super) fn address(site: &Site, number: u8) -> Address {
    let address = Cidr { ip: [10, 0, 0, 50 + number].into(), prefix: 24 };
    Address { address, link: None, vlan: None, gateway: site.has_gateway.then_some(ROUTER) }
}

pub(in crate::sim) fn script(seed: u64) -> Script {
    let Draw { site, faults, .. } = Draw::of(seed);
    Script {
        spares: site.nodes() as u64 - 1,
        policy: policy(&site),
        loss: 0,
        snapshot_after: 5_000,
        nodes: vec![(site.boot_ms, site.bmc_ms, false); site.nodes()],
        faults: faults.into_iter().map(|fault| (fault.begins_ms, Fault::Site(fault))).collect(),
        ..rack(&mut Dice::of(seed, "sites"), seed, Mode::Sites, MEMBERS as u64, 1)
    }
}

/// Turns the usual inventory into the site's: a service on a shared volume, whose only fence is the power.
pub(in crate::sim) fn describe(Draw { site, neighbours, .. }: &Draw, documents: &mut Documents) {
    let volumes = 0..2 + neighbours.len();
    let shared = |number| (volume(number).volume, SharedVolume { url: None, wwid: Some(wwid(number)) });
    let kind = ProviderKind::Shared { volumes: volumes.map(shared).collect(), reservations: false };
    documents.providers = vec![Provider { name: name(PROVIDER), kind }];

    // The spares have the default policy.
    documents.policies.push(PolicyDocument { name: PolicyId::default(), policy: policy(site) });

    let instance = &mut documents.instances[0];
    instance.boot = None;
    instance.networks.clear();
    instance.volumes = vec![volume(0)];
    instance.mounts = vec![mount(0)];
    instance.addresses = vec![address(site, 0)];
    instance.units = vec![unit(0)];
    instance.check = Some(ServiceCheck {
        address: None,
        method: CheckMethod::Postgresql(PORT),
        timing: CheckTiming::default(),
    });

    for (service, place) in (1..).zip(neighbours) {
        let part = first_part(service);
        documents.instances.push(Instance {
            name: instance_name(service as u64),
            node: documents.nodes[*place].name.clone(),
            volumes: vec![volume(part)],
            mounts: vec![mount(part)],
            addresses: vec![address(site, part as u8)],
            units: vec![unit(service)],
            ..documents.instances[0].clone()
        });
    }

    for (number, (node, machine)) in documents.nodes.iter_mut().zip(&site.machines).enumerate() {
        node.member = machine.member.map(MemberId);
        node.watchdog.fence = site.has_watchdogs;
        node.instances_max = (!neighbours.is_empty()).then_some(1 + neighbours.len() as u32);
        node.ports.clear();
        node.domains.clear();
        if site.has_pair && number < 2 {
            node.labels.insert("pair".to_owned(), "db".to_owned());
        }
    }
}

/// Nothing goes wrong in this world but what was drawn.
pub(in crate::sim) fn furnish(site: &Site, world: &mut WorldState) {
    world.net.is_reliable = true;
    (world.echo, world.late_commands) = (0, 0);
    world.holders.tick = Some(HOLDER_TICK);

    for node in &nodes(site) {
        let wwids = (0..VOLUMES.len()).map(|number| (volume(number), wwid(number)));
        let emulated = &mut world.holder(node).node;
        emulated.machine.wwids.extend(wwids);
        emulated.watchdog = site.has_watchdogs.then(|| EmulatedWatchdog::new(emulated.boot()));
    }
}

/// A cold spare fits only once its holder has reported, so it runs at first. These orders switch them off.
pub(in crate::sim) fn orders_for_cold_spares(site: &Site) -> Vec<Command> {
    let cold = nodes(site).into_iter().zip(&site.machines).filter(|(_, it)| it.role == Role::ColdSpare);
    let reason = || "a cold spare".to_owned();
    cold.map(|(node, _)| Command::ManualPower { node, action: PowerAction::PowerOff, reason: reason() })
        .collect()
}

/// The operator's next order on the way to a site whose watchdogs all count. `None` while there is only to wait.
/// A node can be drilled only while its services are elsewhere.
pub(in crate::sim) fn order_for_watchdogs(draw: &Draw, state: &ClusterState) -> Option<Command> {
    let (nodes, reason) = (nodes(&draw.site), "set-up".to_owned());
    let has_order = state.instances.values().any(|it| it.evacuate.is_some());
    let is_drilling = |it: &NodeRecord| it.watchdog_drill.as_ref().is_some_and(|it| it.result.is_none());
    if state.running().next().is_some() || has_order || state.nodes.values().any(is_drilling) {
        return None;
    }

    let undrilled = nodes.iter().rfind(|it| state.nodes[*it].watchdog_drill.is_none());
    let (record, to) = match undrilled {
        Some(node) if let Some(record) = state.any_resident(node) => (record, usize::from(*node == nodes[0])),
        Some(node) => return Some(Command::DrillWatchdog { node: node.clone(), reason }),
        None => first_misplaced(draw, state)?,
    };
    let (instance, to) = (record.instance.name.clone(), Some(nodes[to].clone()));
    Some(Command::Move { instance, to, reason, ends_users: false })
}

/// A service that is not on its first node, and that node.
fn first_misplaced<'a>(draw: &Draw, state: &'a ClusterState) -> Option<(&'a InstanceRecord, usize)> {
    let nodes = nodes(&draw.site);
    state.instances.values().zip(draw.places()).find(|(record, place)| record.node != nodes[*place])
}

pub(in crate::sim) fn do_all_watchdogs_count(draw: &Draw, state: &ClusterState) -> bool {
    let is_home = first_misplaced(draw, state).is_none() && state.running().next().is_none();
    is_home && state.nodes.values().all(|it| state.watchdog_times(it).is_some())
}
