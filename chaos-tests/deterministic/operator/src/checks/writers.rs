//! No two machines run an instance with its volume or its network, or have one address. No holder mounts a volume that a person has
//! mounted elsewhere.

use crate::world::{MINUTE, Machine, System, World};
use policies::InstanceId;

/// By then a holder has reported a mount, also across an election.
const NOTICED_AFTER: u64 = MINUTE;

/// The holder of this machine has just mounted the instance's volume.
pub(crate) fn after_mount(world: &mut World, number: usize, name: &InstanceId) {
    check(world);

    // The cluster cannot know of a machine that is not in its inventory, or that it does not hear.
    let has_known_stray = |other: &usize| {
        let machine = world.record_of(*other).map(|it| world.machine(&it.node.name));
        let since =
            machine.filter(|it| it.server.system == System::Up).and_then(|it| it.holder.stray_since(name));
        since.is_some_and(|since| world.cluster.now > since + NOTICED_AFTER)
    };
    if let Some(other) = world.numbers().find(has_known_stray) {
        world.report("writers", format!("machine {number} mounts {name}, which machine {other} has mounted"));
    }
}

pub(crate) fn check(world: &mut World) {
    // Until the state is verified, the cluster only passes on what operators order, and they are warned.
    if world.cluster.state.unverified().is_some() {
        return;
    }
    let reaches: [fn(&Machine, &InstanceId) -> bool; 2] = [Machine::has_volume, Machine::has_network];
    let share = |(a, b): (&Machine, &Machine), name| {
        b.runs(name) && (!world.site.attaches() || reaches.iter().any(|has| has(a, name) && has(b, name)))
    };

    let machines = world.machines.iter().enumerate();
    let mut running =
        machines.clone().flat_map(|(number, it)| it.instances().map(move |name| (number, it, name)));
    let found = running.find_map(|(first, a, name)| {
        let (second, _) = machines.clone().skip(first + 1).find(|(_, b)| share((a, b), name))?;
        Some(format!("machines {first} and {second} both run {name}"))
    });
    drop(running);

    if let Some(text) = found {
        world.report("writers", text);
    }
}

/// The holder of this machine has just run.
pub(crate) fn check_addresses(world: &mut World, number: usize) {
    let Some(own) = world.machines.get(number).map(|it| it.holder.addresses()) else { return };
    let mut others = world.machines.iter().enumerate().filter(|(other, _)| *other != number);
    let doubled =
        others.find_map(|(other, it)| Some((other, *it.holder.addresses().intersection(own).next()?)));

    if let Some((other, address)) = doubled.filter(|_| world.cluster.state.unverified().is_none()) {
        world.report("writers", format!("machines {number} and {other} both have {address}"));
    }
}
