//! Chooses the failovers that are proposed together, as one *round*.
//!
//! The planner decides each failover against the committed state, so two may count on the same spare, or on the last fence that a limit
//! allows. Here each is decided again on a copy of the state in which the earlier ones have begun. A failover that begins only uses up
//! spares, fences and voters, so the others stay valid if its entry is lost or rejected.
//!
//! `apply` checks the spare and the fences in flight again. It cannot check the other limits or the quorum, which need the leader's clock and
//! reports. So no round is proposed until each entry of the last one has been applied or has failed.

use super::PlanContext;
use crate::model::{Actor, Command, Decision, Proposal, Rejected, Step};
use crate::state::ClusterState;
use std::cell::{Cell, OnceCell};
use vocabulary::LogIndex;

/// Maximum number of failovers in a round. Lower: a rack needs several rounds. Higher: a pass takes longer, and decides more in vain
/// when a limit is reached.
const ROUND_MAX: usize = 64;
/// While a round is open, a decision only shows whether an instance has a reason to wait. Lower: it gets that reason later.
const WHILE_OPEN_MAX: usize = 3;

/// The value for [`PlanContext::begins_max`].
pub(crate) fn begins_max(is_round_open: bool) -> usize {
    if is_round_open { WHILE_OPEN_MAX } else { ROUND_MAX }
}

/// Returns the planner's commands without the failovers that must wait for a later round.
pub(crate) fn select(context: &PlanContext, mut commands: Vec<Command>, is_round_open: bool) -> Vec<Command> {
    let mut round = if is_round_open { Round::Closed } else { Round::Empty };
    let marks_unverified = commands.iter().any(|it| matches!(it, Command::MarkUnverified { .. }));

    commands.retain_mut(|command| {
        let Command::Lead { step, .. } = command else { return true };
        if let Step::Begin(decision) = step
            && !marks_unverified
        {
            return round.join(context, decision);
        }

        if !step.creates_plan() {
            return true;
        }

        // A replacement also ends a failover. Others must not count on what that frees.
        let is_first = matches!(round, Round::Empty);
        round = Round::Closed;
        is_first
    });
    commands
}

enum Round {
    Empty,
    /// `before` is the state in which all failovers before `last` have begun. A round of one never writes to it, and so copies no records.
    Growing {
        before: Box<ClusterState>,
        last: Option<Box<Decision>>,
    },
    Closed,
}

impl Round {
    /// Adds the failover, with another spare if need be. False if the earlier ones leave no room for it.
    fn join(&mut self, context: &PlanContext, decision: &mut Decision) -> bool {
        match self {
            Round::Closed => false,
            Round::Empty => {
                let (before, last) = (Box::new(context.state.clone()), Some(Box::new(decision.clone())));
                *self = Round::Growing { before, last };
                true
            }
            Round::Growing { before, last } => {
                // The log will reject that entry too, and report why.
                if last.take().is_some_and(|last| context.assume_begun(before, last).is_err()) {
                    *self = Round::Closed;
                    return false;
                }

                let Some(again) = context.with_state(before).decide_again(decision) else { return false };
                decision.clone_from(&again);
                *last = Some(Box::new(again));
                true
            }
        }
    }
}

impl PlanContext<'_> {
    fn assume_begun(&self, state: &mut ClusterState, decision: Box<Decision>) -> Result<(), Rejected> {
        let command = Command::Lead { leader: self.leader, step: Step::Begin(decision) };
        let proposal = Proposal { at: self.wall, by: Actor::Cluster, command };
        state.apply(LogIndex(state.applied.0 + 1), &proposal).map(drop)
    }

    fn with_state<'s>(&'s self, state: &'s ClusterState) -> PlanContext<'s> {
        let PlanContext { leader_state, observations, leader, now, wall, begins_max, .. } = *self;
        PlanContext {
            state,
            leader_state,
            observations,
            rejudged: self.rejudged.clone(),
            leader,
            now,
            wall,
            failure_counts: OnceCell::new(),
            candidates: OnceCell::new(),
            // A round is not paced: its entries cause the next pass at once. `ROUND_MAX` bounds its work.
            work: Cell::default(),
            begins_max,
        }
    }

    /// A refusal is not kept: it rests on failovers that may never begin. If they do, the next pass finds it.
    fn decide_again(&self, decision: &Decision) -> Option<Decision> {
        let from = self.state.nodes.get(&decision.from)?;
        let Some(name) = &decision.instance else { return self.decide_fence(from).ok() };

        let record = self.state.instances.get(name).filter(|it| self.state.plan_in_the_way(it).is_none())?;
        self.decide(record, from, decision.cause.clone()).ok()
    }
}
