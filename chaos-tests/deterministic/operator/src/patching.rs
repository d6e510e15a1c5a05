//! Patches every node of a cluster with one spare, as `docs/daily-work.md` describes it.

use crate::generate::reason;
use crate::name;
use crate::site::{INSTANCES, NODES, SiteKind, Sites, number_of};
use crate::world::{MINUTE, System, World};
use policies::query::coverage_loss::LossKind;
use policies::*;

/// The spare at the beginning.
const SPARE: usize = 3;

fn node(number: usize) -> NodeId {
    name(&format!("n{number}"))
}

/// So many services, each on its own node, and one spare. The limits allow one failure and one fence.
fn cluster(instances: usize) -> World {
    let mut worlds = (1..).map(|seed| World::new(seed, Sites::Spares, false));
    let mut world = worlds.find(|it| it.site == SiteKind::Held).unwrap();
    let delete = |what| Command::Delete { what, reason: reason() };

    for instance in &INSTANCES[instances..] {
        world.must("admin", delete(Object::Instance(name(instance))));
    }
    world.run_for(5 * MINUTE);
    for number in (instances..NODES).filter(|it| *it != SPARE) {
        world.must("admin", delete(Object::Node(node(number))));
    }

    let mut policy = Box::new(world.cluster.state.policies[&name::<PolicyId>("site")].policy.clone());
    (policy.brakes.fences_in_flight_max, policy.brakes.fences_per_10min_max) = (1, 1);
    (policy.brakes.hold_above_failed, policy.brakes.hold_above_failed_per_domain) = (1, 1);
    world.must("admin", Command::SetPolicy { name: name("site"), policy, check: None, reason: reason() });
    world
}

/// Gives the order if the API would take it without `--force`. Returns how many losses the API would warn of.
fn order(world: &mut World, command: Command) -> usize {
    let proposal = Proposal { at: world.cluster.wall(), by: Actor::from("admin"), command };
    let losses = coverage_losses(&world.cluster.state, &world.view(), &proposal);
    let kind = LossKind::of(&world.cluster.state, &proposal.command);
    assert!(losses.is_empty() || kind == LossKind::Routine, "{proposal:?} needs force: {kind:?}, {losses:?}");

    world.must("admin", proposal.command);
    losses.len()
}

fn wait_until(world: &mut World, what: &str, condition: impl Fn(&World) -> bool) {
    assert!(
        world.run_until(3 * MINUTE, condition),
        "{what}: {:?} {:?}",
        world.violation,
        world.engine.waiting()
    );
}

fn serves_all(world: &World) -> bool {
    world.cluster.state.running().next().is_none()
        && world.cluster.state.instances.keys().all(|it| world.is_served(it))
}

fn is_protected(world: &World) -> bool {
    serves_all(world) && Coverage::of(&world.cluster.state, &world.view()).uncovered().next().is_none()
}

/// Maintenance with a reboot. Returns how many losses the API would warn of.
fn patch(world: &mut World, node: &NodeId) -> usize {
    let losses = order(world, Command::Maintain { node: node.clone(), reason: Some(reason()), until: None });

    world.set_system(number_of(node), System::Off);
    world.run_for(MINUTE);
    world.power_on(number_of(node));
    wait_until(world, "the node is back", |it| {
        it.machine(node).server.system == System::Up
            && it.cluster.state.nodes[node].verdict == Verdict::Healthy
    });

    order(world, Command::Maintain { node: node.clone(), reason: None, until: None });
    losses
}

#[test]
fn all_nodes_are_patched_without_force_and_without_a_failure() {
    for instances in [1, 3] {
        let world = &mut cluster(instances);
        wait_until(world, "protected at first", is_protected);
        assert_eq!(patch(world, &node(SPARE)), instances);

        for node in (0..instances).map(node) {
            wait_until(world, "protected between the nodes", is_protected);
            let drain = Command::Drain {
                node: node.clone(),
                reason: reason(),
                shutdown: Millis::secs(30),
                ends_users: false,
            };
            assert_eq!(order(world, drain), instances);
            wait_until(world, "the drain is done", |it| {
                it.cluster.state.any_resident(&node).is_none() && serves_all(it)
            });

            patch(world, &node);
            order(world, Command::Cordon { node, on: false, reason: Some(reason()) });
        }

        wait_until(world, "protected in the end", is_protected);
        assert_eq!(world.cluster.state.plans.len(), instances);
        assert!(world.cluster.state.plans.values().all(Plan::is_released));
        assert!(world.cluster.state.nodes.values().all(|it| it.strikes.is_empty()));
    }
}
