//! The move for a fault of an instance's node: when it may begin, and when its stop gives way to a fence.
//!
//! `state/dependencies.rs` says whose fault it is. This module adds what only the leader knows: whether the reports are fresh, and whether
//! the limits on fencing leave room.

use super::{PlanContext, PlanOutput};
use crate::model::{Command, Plan, Step, Waiting};
use crate::policy::{Mode, Policy};
use crate::rules::gates;
use crate::rules::gates::{GateInput, Trigger};
use crate::state::NodeRecord;
use crate::state::dependencies::Comparison;
use vocabulary::*;

/// How long a holder gets to release a volume that returns errors. Lower: a node that could stop cleanly loses its power. Higher: a longer
/// outage if it cannot.
const STOP_WITH_ERRORS_MAX: Millis = Millis::secs(5);

impl PlanContext<'_> {
    /// Checks that the node and one of the spares have just repeated to this leader what the log says.
    pub(super) fn check_reports_fresh<'n>(
        &self,
        node: &NodeId,
        spares: impl IntoIterator<Item = &'n NodeId>,
    ) -> Result<(), Waiting> {
        let is_fresh = |node: &NodeId| self.leader_state.holders.is_fresh(node, self.now);
        let awaited = if is_fresh(node) { spares.into_iter().max_by_key(|it| is_fresh(it)) } else { None };

        match awaited {
            Some(spare) if is_fresh(spare) => Ok(()),
            Some(spare) => Err(Waiting::HolderReport { node: spare.clone() }),
            None => Err(Waiting::HolderReport { node: node.clone() }),
        }
    }

    /// Checks the first step of a move for a fault, which an earlier leader may have decided.
    pub(super) fn check_first_step(&self, plan: &Plan) -> Result<(), Waiting> {
        if plan.decision.fault.is_none() {
            return Ok(());
        }

        match self.state.carried(plan).and_then(|record| self.state.compare_faults(record)) {
            Some(Comparison::NodeFault(_)) => {
                self.check_reports_fresh(&plan.decision.from, &plan.decision.spare)
            }
            Some(_) | None => Ok(()),
        }
    }

    /// The fault of the old node's volume that makes it useless to wait for its stop, which has lasted for `stopping_for`.
    pub(super) fn fault_that_blocks_stop<'a>(
        &self,
        plan: &Plan,
        policy: &Policy,
        from: &'a NodeRecord,
        stopping_for: Millis,
    ) -> Option<&'a DependencyFault> {
        if !policy.services.moves_on_node_fault() {
            return None;
        }

        let record = self.state.carried(plan)?;
        let blocks = |fault: &&DependencyFault| {
            let is_hopeless = fault.symptom.is_hang() || stopping_for >= STOP_WITH_ERRORS_MAX;
            matches!(fault.dependency, Dependency::Volume { .. }) && fault.is_confirmed && is_hopeless
        };
        let fault = from.faults_of(record).iter().find(blocks)?;
        let is_nodes = matches!(self.state.compare_storage_faults(record), Some(Comparison::NodeFault(_)));

        // A move for another reason loses its time to stop only if the fault alone would have led to a fence.
        let is_automatic = policy.acting.mode_in(&policy.acting.hour(self.wall)) == Mode::Automatic;
        let would_fence = || is_automatic && self.pass_gates_of_fence(plan, policy, from).is_ok();
        (is_nodes && (plan.decision.fault.is_some() || would_fence())).then_some(fault)
    }

    /// Checks that an old node whose storage fails is fenced only while a spare reaches that storage.
    pub(super) fn check_storage_allows_fence(&self, plan: &Plan) -> Result<(), Waiting> {
        let Some(record) = self.state.carried(plan) else { return Ok(()) };
        if let Some(reason) = self.state.storage_outage(record) {
            return Err(reason);
        }

        match self.state.compare_storage_faults(record) {
            Some(Comparison::NodeFault(spares)) => self.check_reports_fresh(&record.node, spares.into_keys()),
            Some(_) | None => Ok(()),
        }
    }

    /// Checks the gates of a failure again, now that the move for one turns into a fence.
    pub(super) fn pass_gates_of_fence(
        &self,
        plan: &Plan,
        policy: &Policy,
        from: &NodeRecord,
    ) -> Result<(), Waiting> {
        // The move has counted as a fence since it began, and must not stand in its own way.
        let mut counts = self.count_failures();
        let is_counted = plan.intents.first().is_some_and(|it| self.is_recent(it));
        counts.begun = counts.begun.saturating_sub(is_counted.into());

        let (state, trigger, brakes) = (self.state, Trigger::Failure, &policy.brakes);
        let input =
            GateInput { state, counts: &counts, trigger, instance: None, from, brakes, is_forecast: false };
        gates::pass(&input).map(drop)
    }

    /// True if another stop is being given up, and the limits do not count its fence yet. A stop that is given up cannot succeed any more,
    /// so only one at a time may take that step.
    pub(super) fn is_another_stop_ending(&self, output: &PlanOutput) -> bool {
        let ends_stop = |it: &Command| matches!(it, Command::Lead { step: Step::Resolve { .. }, .. });
        self.state.running().any(Plan::has_failed_stop) || output.commands.iter().any(ends_stop)
    }
}
