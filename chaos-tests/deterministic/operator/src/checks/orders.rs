//! Each accepted order ends as done or with a reason, and what `--wait` reports of it is true.

use crate::world::{MINUTE, World};
use crate::{Kind, OrderPairs};
use policies::*;

#[derive(Clone, Default)]
pub(crate) struct OrdersChecker {
    open: Vec<OpenOrder>,
    pub(crate) pairs: Option<OrderPairs>,
}

#[derive(Clone)]
struct OpenOrder {
    tracker: OrderTracker,
    command: Command,
    /// Of its instance, when it was accepted.
    epoch: Option<Epoch>,
    /// When it was last repeated.
    at: u64,
}

impl OrdersChecker {
    /// An older state does not have them.
    pub(crate) fn forget(&mut self) {
        self.open.clear();
    }

    pub(crate) fn count(&mut self, proposal: &Proposal, before: Option<&ClusterState>, is_accepted: bool) {
        if let (Some(pairs), Some(before), Some(kind)) =
            (&mut self.pairs, before, Kind::of(&proposal.command))
        {
            pairs.count(kind, &proposal.command, before, is_accepted);
        }
    }

    pub(crate) fn first_open(&self) -> Option<&Command> {
        self.open.first().map(|it| &it.command)
    }
}

pub(crate) fn after_entry(world: &mut World, proposal: &Proposal, events: &[Event]) {
    let mut open = std::mem::take(&mut world.orders.open);
    for order in &mut open {
        events.iter().for_each(|event| order.tracker.observe(event));
    }
    if Kind::of(&proposal.command).is_some() && world.cluster.state.level >= Level::SERVICES {
        let tracker = OrderTracker::new(world.cluster.state.applied, events);
        let epoch =
            tracker.instance().and_then(|it| world.cluster.state.instances.get(it)).map(|it| it.epoch);
        for same in open.iter_mut().filter(|it| it.tracker.request() == tracker.request()) {
            same.at = world.cluster.now;
        }
        open.push(OpenOrder {
            tracker,
            command: proposal.command.unforced().clone(),
            epoch,
            at: world.cluster.now,
        });
    }
    open.retain(|order| {
        let (status, index) = (order.tracker.status(&world.cluster.state), order.tracker.index());
        let fault = match &status {
            OrderStatus::Lost => Some("is gone without an end".to_owned()),
            OrderStatus::Done => untrue(world, order).map(|why| format!("is reported as done, but {why}")),
            OrderStatus::Waiting | OrderStatus::Running | OrderStatus::Ended(_) => None,
        };
        fault.into_iter().for_each(|it| world.report("orders", format!("order {index} {it}")));
        matches!(status, OrderStatus::Waiting | OrderStatus::Running)
    });
    world.orders.open = open;
}

/// Why the order is not done in the world.
fn untrue(world: &World, OpenOrder { tracker, command, epoch, .. }: &OpenOrder) -> Option<String> {
    let record = world.cluster.state.instances.get(tracker.instance()?)?;
    let (name, home) = (&record.instance.name, &record.node);
    let is_moved = Some(record.epoch) > *epoch;
    match command {
        Command::Restore { backup, .. } => {
            let mut volumes = record.instance.volumes.iter().take(1).map(|it| &it.volume);
            let stale = volumes.find(|it| world.restored.get(*it) != Some(&SnapshotName::Backup(*backup)));
            stale.map(|it| format!("{it} was not put back"))
        }
        Command::Evacuate { .. } | Command::Move { .. } | Command::Drain { .. } | Command::Approve { .. } => {
            (!is_moved).then(|| format!("{name} has not moved"))
        }
        Command::Stop { .. } => {
            // A holder whose first report is on its way stops again at its next poll.
            let is_known = |it: &NodeRecord| {
                it.proof().is_none()
                    && (!record.instance.is_held() || it.holdings().any(|it| it.instance == *name))
            };
            (world.cluster.state.nodes.get(home).is_some_and(is_known)
                && world.machine(home).serves(name, world.site))
            .then(|| format!("{home} serves {name}"))
        }
        Command::Restart { .. } => {
            let restarted =
                world.cluster.state.nodes.get(home)?.holding_of(record).and_then(|it| it.restarted);
            (restarted < Some(tracker.index())).then(|| format!("{home} has not restarted {name}"))
        }
        _ => None,
    }
}

/// An order that would cut power expires.
pub(crate) fn after_tick(world: &mut World) {
    let is_overdue = |order: &&OpenOrder| {
        matches!(
            order.tracker.request(),
            Some(Request::Evacuate(_) | Request::Move(_) | Request::Drain(_) | Request::Fence(_))
        ) && world.cluster.now > order.at + ORDER_WAIT_MAX.0 + MINUTE
            && order.tracker.status(&world.cluster.state) == OrderStatus::Waiting
    };
    let Some(index) = world.orders.open.iter().find(is_overdue).map(|it| it.tracker.index()) else { return };
    let mut copy = world.copy(|| "time for the leader to let orders expire".to_owned());
    copy.orders.open.iter_mut().for_each(|it| it.at = world.cluster.now);
    let is_over = |it: &World| {
        !it.orders.open.iter().any(|open| {
            open.tracker.index() == index && open.tracker.status(&it.cluster.state) == OrderStatus::Waiting
        })
    };
    if !copy.run_until(MINUTE, is_over) {
        copy.report("orders", format!("order {index} still waits after {ORDER_WAIT_MAX}"));
    }
    world.learn_from(copy);
}
