//! **Idle holders rest, and that costs nothing.** No healthy holder counts as silent. While nothing is lost, each gets its orders promptly,
//! and together they rest most of the time. (`docs/development/architecture.md`, "Resting holders".)
//!
//! This is no checker of facts: it samples the holders themselves, in the mode `large`.

use super::holder::SimHolder;
use super::world::WorldState;
use checkers::Impairment;
use policies::{HolderOrder, LeaderEpoch, NodeId, Policy};
use std::collections::BTreeMap;

/// Between two samples. All times are in µs.
const SAMPLE_EVERY: u64 = 100_000;
/// The longest wait for an order. It is far below the 2 s between hellos, so only a wake-up at the log entry meets it.
const ORDER_WITHIN: u64 = 600_000;
/// The same for a new policy: the next hello, which may be late, and the holder's turn among all the others.
const POLICY_WITHIN: u64 = 4_000_000;
/// A fault may delay orders for this long after its end: a lost poll takes 4 s.
const AFTERMATH: u64 = 5_000_000;
/// Undisturbed holders must rest in at least this share of the samples.
const RESTING_PERCENT_MIN: u64 = 85;

#[derive(Default)]
struct RestAudit {
    leader: Option<LeaderEpoch>,
    /// The last time at which the leader changed, or a member or their network had a fault.
    disturbed_at: u64,
    policies: Vec<Policy>,
    policy_changed_at: u64,
    /// When each holder that lacks its current order must have it.
    deadlines: BTreeMap<NodeId, u64>,
    samples: u64,
    resting_samples: u64,
}

impl WorldState {
    pub(super) fn audit_rests(&mut self, until: u64) {
        RestAudit::default().run(self, until);
    }

    fn has_member_fault(&self) -> bool {
        let is_any_away = self.processes.values().any(|it| !it.is_up() || self.now < it.paused_until);
        let is_any_cut = self.net.cut.values().any(|until| self.now < *until);
        is_any_away || is_any_cut || self.net.loss > 0
    }
}

impl RestAudit {
    fn run(mut self, world: &mut WorldState, until: u64) {
        let is_over = world.now >= until;
        let result = if is_over { self.check_resting_share() } else { self.sample(world) };

        match result {
            Err(what) => world.checkers.accuse(world.now, "resting", what),
            Ok(()) if is_over => {}
            Ok(()) => world.after(SAMPLE_EVERY, move |world| self.run(world, until)),
        }
    }

    fn sample(&mut self, world: &WorldState) -> Result<(), String> {
        self.follow_cluster(world);

        let (scene, recently) = (&world.checkers.scene, world.now.saturating_sub(AFTERMATH));
        for (node, holder) in &world.holders.nodes {
            let is_healthy = !scene.truth.may_seem_impaired(node, Impairment::Unheard, world.now);
            if is_healthy && scene.state.nodes[node].has_silent_holder() {
                return Err(format!("the holder of {node} is healthy, but counts as silent"));
            }

            let disturbed_at = self.disturbed_at.max(holder.faults.datagrams_lost());
            if is_healthy && disturbed_at < recently {
                self.samples += 1;
                self.resting_samples += u64::from(holder.link.is_resting(world.now));
                self.check_order(world, node, holder)?;
            } else {
                self.deadlines.remove(node);
            }
        }
        Ok(())
    }

    fn follow_cluster(&mut self, world: &WorldState) {
        let state = &world.checkers.scene.state;

        let leader = state.leadership.map(|it| it.epoch);
        if leader != self.leader || world.has_member_fault() {
            (self.leader, self.disturbed_at) = (leader, world.now);
        }

        let policies = Vec::from_iter(state.policies.values().map(|it| it.policy.clone()));
        if policies != self.policies {
            (self.policies, self.policy_changed_at) = (policies, world.now);
        }
    }

    fn check_order(&mut self, world: &WorldState, node: &NodeId, holder: &SimHolder) -> Result<(), String> {
        let scene = &world.checkers.scene;
        let current = holder.link.core.status().map(|it| scene.state.holder_order_without_list(node, it));
        let has_order =
            holder.link.order().zip(current).is_some_and(|(has, current)| asks_the_same(has, &current));
        if has_order {
            if self.deadlines.remove(node).is_some() {
                scene.sometimes("an undisturbed holder gets an order in time");
            }
            return Ok(());
        }

        let deadline = (world.now + ORDER_WITHIN).max(self.policy_changed_at + POLICY_WITHIN);
        if world.now >= *self.deadlines.entry(node.clone()).or_insert(deadline) {
            return Err(format!("the order for {node} is late, although nothing is lost"));
        }
        Ok(())
    }

    fn check_resting_share(&self) -> Result<(), String> {
        let percent =
            (100 * self.resting_samples).checked_div(self.samples).ok_or("no holder is ever undisturbed")?;
        if percent < RESTING_PERCENT_MIN {
            return Err(format!("undisturbed holders rest only {percent} % of the time"));
        }
        Ok(())
    }
}

/// Ignores signatures, and a spare's list of services.
fn asks_the_same(one: &HolderOrder, other: &HolderOrder) -> bool {
    if let (HolderOrder::Hold(one), HolderOrder::Hold(other)) = (one, other) {
        return one.epoch == other.epoch
            && one.supervision == other.supervision
            && one.restart == other.restart;
    }
    let tokens = |order: &HolderOrder| Vec::from_iter(order.handovers().map(|it| it.token));
    std::mem::discriminant(one) == std::mem::discriminant(other) && tokens(one) == tokens(other)
}
