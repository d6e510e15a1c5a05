//! Checks that a reason given by a leader was recently true, for the checker `explained`. Fences are timed by the global clock, and
//! silence by the heartbeats that actually arrived.

use super::CheckContext;
use policies::{Brakes, LeaderEpoch, Node, NodeId, NodeRecord, NodeState, Phase, PlanId, Verdict, Waiting};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// From a change to the last reason that does not know of it, in µs: longer than any pause of a member.
const KNOWN_AFTER: u64 = 7_000_000;
/// How long a fence may count, in µs: ten minutes of a clock that is 2 % slow.
const WINDOW: u64 = 612_000_000;
/// How long situations are kept, in µs: longer than a hold settles and an entry is on its way.
const KEPT_FOR: u64 = 90_000_000;

#[derive(Debug, Default)]
pub(super) struct ReasonValidator {
    /// Each with the time at which it began, oldest first.
    situations: VecDeque<(u64, BrakeSituation)>,
    /// When each failover took its first step or was cancelled.
    fenced: BTreeMap<PlanId, u64>,
    leader: (Option<LeaderEpoch>, u64),
}

#[derive(Debug, PartialEq)]
struct BrakeSituation {
    is_armed: bool,
    maintained: Vec<NodeId>,
    limits: Vec<Brakes>,
    in_flight: usize,
    nodes: Vec<(Arc<Node>, HoldCounting)>,
}

/// Whether a node counts towards a hold.
#[derive(Debug, PartialEq)]
enum HoldCounting {
    Always,
    IfSilent,
    IfRecent(PlanId),
}

impl HoldCounting {
    fn of(record: &NodeRecord) -> Option<HoldCounting> {
        match (&record.state, &record.verdict) {
            _ if record.maintenance.is_some() => None,
            (NodeState::Quarantined { plan, .. }, _) => Some(HoldCounting::IfRecent(*plan)),
            (NodeState::Cleaning { .. }, _) | (NodeState::Spare, Verdict::Unknown) => None,
            (NodeState::Fencing { .. }, _) | (_, Verdict::Failed(_)) => Some(HoldCounting::Always),
            (NodeState::Spare | NodeState::Active { .. }, _) => Some(HoldCounting::IfSilent),
            (NodeState::Reserved { .. }, _) => None,
        }
    }
}

impl ReasonValidator {
    pub(super) fn record(&mut self, context: &CheckContext) {
        let (state, now) = (&context.state, context.now);
        for plan in state.plans.values().filter(|plan| plan.phase != Phase::Reserved) {
            self.fenced.entry(plan.id).or_insert(now);
        }
        let leader = state.leadership.map(|it| it.epoch);
        if self.leader.0 != leader {
            self.leader = (leader, now);
        }
        let is_paused = |it: &NodeRecord| {
            matches!(it.state, NodeState::Active { .. }) && state.pause_on(&it.node.name).is_some()
        };
        let running = state.nodes.values().filter(|it| !is_paused(it));
        let maintained = state.nodes.values().filter(|it| it.maintenance.is_some());
        let situation = BrakeSituation {
            is_armed: state.armed.armed,
            maintained: maintained.map(|it| it.node.name.clone()).collect(),
            limits: state.policies.values().map(|it| it.policy.brakes.clone()).collect(),
            in_flight: state
                .running()
                .filter(|it| matches!(it.phase, Phase::Reserved | Phase::Fencing))
                .count(),
            nodes: running.filter_map(|it| Some((Arc::clone(&it.node), HoldCounting::of(it)?))).collect(),
        };
        if self.situations.back().is_none_or(|(_, last)| *last != situation) {
            self.situations.push_back((now, situation));
        }
        while self.situations.get(1).is_some_and(|(since, _)| since + KEPT_FOR < now) {
            self.situations.pop_front();
        }
    }

    pub(super) fn check(&self, context: &CheckContext, why: &Waiting) -> Result<(), String> {
        let lag = KNOWN_AFTER + context.on_its_way;
        let was = |is: &dyn Fn(&BrakeSituation) -> bool| self.within(context, lag).any(is);
        let is_limit =
            |max: &u32, of: fn(&Brakes) -> u32| was(&|it| it.limits.iter().any(|it| of(it) == *max));
        let is_true = match why {
            Waiting::Disarmed { .. } => was(&|it| !it.is_armed),
            Waiting::Maintenance { node, .. } => was(&|it| it.maintained.contains(node)),
            Waiting::FencesInFlight { now, max } => {
                now >= max
                    && is_limit(max, |it| it.fences_in_flight_max)
                    && was(&|it| it.in_flight >= *now as usize)
            }
            Waiting::FencesPer10Min { now, max } => {
                context.sometimes("the limit of fences is given as a reason");
                now >= max
                    && is_limit(max, |it| it.fences_per_10min_max)
                    && self.begun(context, lag) >= *now as usize
            }
            Waiting::Hold { place, failed, max, .. } => {
                let is_there =
                    |node: &Node| node.domains.iter().any(|(kind, name)| format!("{kind} {name}") == *place);
                let is_cluster = place == "the cluster";
                let limit: fn(&Brakes) -> u32 =
                    if is_cluster { |it| it.hold_above_failed } else { |it| it.hold_above_failed_per_domain };
                let count = |it: &BrakeSituation| {
                    self.failed(context, it, lag).filter(|it| is_cluster || is_there(it)).count()
                };
                failed > max && is_limit(max, limit) && was(&|it| count(it) >= *failed as usize)
            }
            // A new leader waits again.
            Waiting::HoldSettles { after } => {
                let lag = lag + after.0 * 1020;
                let held = |it: &BrakeSituation| {
                    let limits =
                        it.limits.iter().map(|it| it.hold_above_failed.min(it.hold_above_failed_per_domain));
                    limits.min().is_some_and(|max| self.failed(context, it, lag).count() > max as usize)
                };
                context.now < self.leader.1 + lag || self.within(context, lag).any(held)
            }
            _ => true,
        };
        if is_true { Ok(()) } else { Err(format!("this reason is false: {why}")) }
    }

    /// The situations of the last `lag` µs.
    fn within(&self, context: &CheckContext, lag: u64) -> impl Iterator<Item = &BrakeSituation> {
        let first = self.situations.iter().rposition(|(since, _)| since + lag < context.now);
        self.situations.iter().skip(first.unwrap_or(0)).map(|(_, it)| it)
    }

    fn is_recent(&self, context: &CheckContext, plan: PlanId, window: u64) -> bool {
        self.fenced.get(&plan).is_none_or(|at| context.now < at + window)
    }

    /// The nodes that may have counted towards the limit of ten minutes.
    fn begun(&self, context: &CheckContext, lag: u64) -> usize {
        let window = |phase| if phase == Phase::Cancelled { lag } else { WINDOW + lag };
        let plans =
            context.state.plans.values().filter(|it| self.is_recent(context, it.id, window(it.phase)));
        std::collections::BTreeSet::from_iter(plans.map(|it| &it.decision.from)).len()
    }

    /// The nodes that may have counted as failed.
    fn failed<'a>(
        &'a self,
        context: &'a CheckContext,
        situation: &'a BrakeSituation,
        lag: u64,
    ) -> impl Iterator<Item = &'a Node> {
        let leader = context.state.leadership.map(|it| it.member);
        let counts = move |(node, counts): &&(Arc<Node>, HoldCounting)| match counts {
            HoldCounting::Always => true,
            HoldCounting::IfSilent => {
                leader.and_then(|it| context.truth.hears_for(&node.name, it, context.now)) < Some(lag)
            }
            HoldCounting::IfRecent(plan) => self.is_recent(context, *plan, WINDOW + lag),
        };
        situation.nodes.iter().filter(counts).map(|(node, _)| &**node)
    }
}
