//! No two machines run an instance with its volume or its network, and no holder mounts a volume that a person has mounted elsewhere.

use crate::site::NODES;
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
    if let Some(other) = (0..NODES).find(has_known_stray) {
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
        b.runs() == Some(name)
            && (!world.site.attaches() || reaches.iter().any(|has| has(a, name) && has(b, name)))
    };
    let mut machines = world.machines.iter().enumerate();
    while let Some((first, a)) = machines.next() {
        let Some(name) = a.runs() else { continue };
        if let Some((second, _)) = machines.clone().find(|(_, b)| share((a, b), name)) {
            return world.report("writers", format!("machines {first} and {second} both run {name}"));
        }
    }
}
