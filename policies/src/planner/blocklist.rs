//! Keeps a fenced node on the blocklist that stops its writes.
//!
//! An administrator of the storage may clear the blocklist, and an entry may expire. The leader reads it with its other checks
//! (`preflight/readiness/blocklists.rs`). This module puts a lost entry back, and holds the instance's failovers until then. It never
//! removes an entry.

use super::quarantine::has_run_another_instance;
use super::{PlanContext, PlanOutput};
use crate::model::{Intent, OperationOwner, Plan, Subject, Waiting};
use crate::planner::steps::backoff;
use crate::preflight::readiness::blocklist_check;
use crate::state::steps::contradicts;
use crate::state::{ClusterState, NodeRecord};
use vocabulary::{Action, Finding, InstanceId, ProviderId};

impl PlanContext<'_> {
    pub(super) fn keep_blocked(&self, record: &NodeRecord, output: &mut PlanOutput) {
        for provider in self.lost_entries(record) {
            let node = &record.node.name;
            let reason = Waiting::NotBlocklisted { node: node.clone(), provider: provider.clone() };
            output.wait(Subject::Node(node.clone()), reason);
            self.block_again(record, provider, output);
        }
    }

    /// Makes the plan wait while a former node of its instance has lost its entry.
    pub(super) fn unblocked_writer(&self, plan: &Plan) -> Option<Waiting> {
        let former = self.plans_of_same_instance(plan).filter_map(|it| blocked_node(self.state, it));
        former.map(|(_, record)| record).find_map(|record| {
            let provider = self.lost_entries(record).next()?.clone();
            Some(Waiting::NotBlocklisted { node: record.node.name.clone(), provider })
        })
    }

    /// Makes the plan wait until a reading shows each entry that its fence rests on. The revocation's own reading is as old as the wait for
    /// the rest of the proof, which has no limit, and entries are watched only from the proof on.
    pub(super) fn unread_entry(&self, plan: &Plan) -> Option<Waiting> {
        let record = self.state.old_node_of(plan)?;
        let is_unread = |provider: &&ProviderId| {
            let check = blocklist_check(self.state, record, provider);
            check.is_some_and(|it| !self.leader_state.checks.has_passed(&it))
        };

        let provider = self.state.watched_blocklists(record).find(is_unread)?;
        Some(Waiting::BlocklistUnread { node: record.node.name.clone(), provider: provider.clone() })
    }

    /// The providers at which the node has lost an entry that its fence rests on.
    fn lost_entries<'r>(&'r self, record: &'r NodeRecord) -> impl Iterator<Item = &'r ProviderId> {
        self.state.watched_blocklists(record).filter(move |provider| self.is_lost(record, provider))
    }

    /// An entry is lost from the check that misses it until an attempt to put it back is done. The attempts are in the log, so neither a new
    /// leader nor a storage that stops answering ends that.
    fn is_lost(&self, record: &NodeRecord, provider: &ProviderId) -> bool {
        let last = record.blocks(provider).next();
        if last.is_some_and(|it| !it.is_done()) {
            return true;
        }

        let check = blocklist_check(self.state, record, provider);
        let Some(result) = check.and_then(|it| self.leader_state.checks.trouble(&it, self.now)) else {
            return false;
        };
        let is_newer = last.is_none_or(|it| result.age < self.leader_state.ended_ago(it.token, self.now));
        matches!(result.finding, Finding::Absent(_)) && is_newer
    }

    fn block_again(&self, record: &NodeRecord, provider: &ProviderId, output: &mut PlanOutput) {
        let node = &record.node.name;
        let action = Action::Block { node: node.clone(), provider: provider.clone() };
        if record.open_before_block(&action).is_some() {
            return;
        }

        // A late copy of an older command would take the entry off again (R5).
        let undoes = |intent: &Intent| contradicts(&action, &intent.action, false);
        let older =
            self.undrained(|_, intent| undoes(intent)).or_else(|| self.undrained_operation(record, undoes));
        match older.or_else(|| self.pause_before_block(record, provider)) {
            Some(reason) => output.wait(Subject::Node(node.clone()), reason),
            None => self.propose_operation(OperationOwner::Node(node.clone()), &action, output),
        }
    }

    /// The pause after the last attempt, while it lasts. It grows with the attempts that have failed in a row.
    fn pause_before_block(&self, record: &NodeRecord, provider: &ProviderId) -> Option<Waiting> {
        let last = record.blocks(provider).next()?;
        let (_, policy) = self.state.policy_for(&record.node.name)?;
        let failures = record.blocks(provider).take_while(|it| !it.is_done()).count();
        let pause = backoff(policy.policy.fencing.retry_after, failures.max(1) as u64);

        (self.leader_state.ended_ago(last.token, self.now) < pause).then(|| Waiting::Retrying {
            step: last.action.to_string(),
            last: last.trouble().unwrap_or_else(|| "the entry is gone again".to_owned()),
        })
    }
}

/// The fenced nodes that only a blocklist stops, each with the instance that has left it.
pub(crate) fn blocked_nodes(state: &ClusterState) -> impl Iterator<Item = (&InstanceId, &NodeRecord)> {
    state.plans.values().filter_map(move |plan| blocked_node(state, plan))
}

fn blocked_node<'a>(state: &'a ClusterState, plan: &'a Plan) -> Option<(&'a InstanceId, &'a NodeRecord)> {
    let (Some(instance), Some(_)) = (&plan.decision.instance, &plan.proof) else { return None };
    let record = state.old_node_of(plan)?;
    let is_watched = state.watched_blocklists(record).next().is_some();
    (is_watched && !has_run_another_instance(state, plan)).then_some((instance, record))
}
