//! Each next step that the list of problems advises is accepted, and stops no healthy service unannounced.

use crate::world::{MINUTE, World};
use policies::query::problems::{MemberFacts, problems};
use policies::*;

/// Long enough for a shutdown that waits for an older command.
const WATCHED: u64 = 3 * MINUTE;

/// How many were tried.
pub(crate) fn check(world: &mut World) -> u64 {
    let mut before = world.copy(|| "the next steps of `hactl status`".to_owned());
    before.await_log();
    let view = before.view();
    let all = problems(
        &before.cluster.state,
        &view,
        &Coverage::of(&before.cluster.state, &view),
        &MemberFacts::default(),
    );
    let mut tried = 0;
    for (problem, advice) in all.iter().filter_map(|it| Some((it, it.next.as_ref()?))) {
        let Some(command) = advice.command(&before.cluster.state) else { continue };
        let said = format!("`{}: {}. Next: {advice}`", problem.subject, problem.text);
        let mut copy = before.copy(|| said.clone());
        if let Err(why) = copy.commit("admin", command) {
            copy.report("advice", format!("{said} is refused: {why}"));
        } else if !advice.stops_service() && !advice.needs_check() {
            // What would have stopped anyway is not its doing.
            let stopped = stopped_in(&mut copy, &before);
            let anyway = if stopped.is_empty() { vec![] } else { stopped_in(&mut before.clone(), &before) };
            if let Some(name) = stopped.iter().find(|it| !anyway.contains(it)) {
                copy.report("advice", format!("{said} stops {name}"));
            }
        }
        world.learn_from(copy);
        tried += 1;
    }
    world.learn_from(before);
    tried
}

/// The instances that ran `before`, without an order to stop or move, and that are down at some moment from now on.
fn stopped_in(world: &mut World, before: &World) -> Vec<InstanceId> {
    let is_healthy = |it: &&InstanceRecord| {
        // The order for one instance may move its neighbours, and the policy may return it to its home.
        let state = &before.cluster.state;
        let is_ordered = state.residents(&it.node).any(|it| it.evacuate.is_some())
            || state.return_after(it).is_some()
            || before.cluster.state.nodes.get(&it.node).is_some_and(|it| it.fence_order.is_some());
        !is_ordered
            && !before.cluster.state.is_stopped(it)
            && before.machine(&it.node).serves(&it.instance.name, before.site)
    };
    let mut healthy = Vec::from_iter(
        before.cluster.state.instances.values().filter(is_healthy).map(|it| it.instance.name.clone()),
    );
    let mut stopped = vec![];
    world.run_until(WATCHED, |it| {
        stopped.extend(healthy.extract_if(.., |name| !it.is_served(name)));
        healthy.is_empty()
    });
    stopped
}
