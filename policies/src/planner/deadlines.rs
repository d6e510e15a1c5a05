//! Which deadlines are open, and the words for one that does not run. `rules/leader_state/deadlines.rs` has their stopwatches.

use super::PlanContext;
use crate::model::{Phase, Plan, Waiting};
use crate::rules::holder_contacts::ARRIVING_FOR;
use crate::rules::leader_state::deadlines::{Deadline, Elapsed, Excuse, Task};
use crate::state::{DrillStage, NodeRecord};
use vocabulary::{Action, LogIndex, NodeId};

impl PlanContext<'_> {
    pub(crate) fn open_deadlines(&self) -> Vec<Deadline> {
        let mut open = Vec::from_iter(self.state.running().filter_map(|plan| self.deadline_of(plan)));
        for record in self.state.nodes.to_reconcile() {
            open.extend(deadline_of_drill(record));
            open.extend(self.deadline_of_ordered_power_on(record));
            open.extend(self.deadline_after_power_cut(record));
        }
        open
    }

    pub(super) fn elapsed(&self, deadline: &Deadline) -> Elapsed {
        self.leader_state.elapsed(self.state, deadline, self.now)
    }

    /// The stopwatch of the plan's phase. It shows zero in a phase without a deadline.
    pub(super) fn elapsed_in(&self, plan: &Plan) -> Elapsed {
        self.deadline_of(plan).map(|deadline| self.elapsed(&deadline)).unwrap_or_default()
    }

    pub(super) fn deadline_of(&self, plan: &Plan) -> Option<Deadline> {
        let of_spare = |task, given_by| Some(Deadline { node: plan.decision.spare.clone()?, task, given_by });

        match plan.phase {
            Phase::Stopping => self.deadline_of_stop(plan),
            Phase::Moving => of_spare(Task::Attach, LogIndex(plan.id.0)),
            Phase::Starting => {
                let is_held = self.state.carried(plan).is_some_and(|it| it.instance.is_held());
                let task = if is_held && !plan.decision.stays_stopped { Task::TakeOver } else { Task::Boot };

                // A spare that is power-cycled gets its whole time from then.
                of_spare(task, plan.restarted_first().map_or(LogIndex(plan.id.0), |off| off.token))
            }
            Phase::Reserved
            | Phase::Fencing
            | Phase::Done
            | Phase::Replaced
            | Phase::Cancelled
            | Phase::Failed
            | Phase::Aborted => None,
        }
    }

    fn deadline_of_stop(&self, plan: &Plan) -> Option<Deadline> {
        let mut open = plan.intents.iter().filter(|intent| intent.end.is_none());
        if let Some(shutdown) = open.find(|intent| matches!(intent.action, Action::ShutDown { .. })) {
            return Some(Deadline::of(Task::ShutDown, shutdown));
        }

        let stop = plan.open_service_stop()?;
        let lease_time = self.leader_state.lease.read(self.now);
        let contact = self.leader_state.holders.contact(self.state.old_node_of(plan)?, lease_time);

        // A node that cannot run the service is left by a fence if need be.
        let is_service_down = plan.decision.fault.is_some() || plan.decision.is_giveback();
        let task = if contact.may_rest() && !is_service_down { Task::WakeUp } else { Task::Stop };
        Some(Deadline::of(task, stop))
    }

    /// Says that the node's deadline does not run because members abstain.
    pub(super) fn abstention_reason(&self, node: &NodeId) -> Waiting {
        let turnout = self.leader_state.turnout(self.state, node, self.now);
        let why = match turnout.silent {
            0 => "no deadline runs meanwhile".to_owned(),
            silent => format!("{silent} more not reporting; no deadline runs meanwhile"),
        };
        Waiting::MembersAbstain { abstaining: turnout.abstaining, needed: turnout.needed, why }
    }

    /// What a holder's stop waits for while it has this excuse. `None` if the excuse has nothing to do with the holder.
    pub(super) fn excused_stop_reason(
        &self,
        excuse: Excuse,
        stop: &Action,
        from: &NodeRecord,
    ) -> Option<Waiting> {
        let node = &from.node.name;
        let retrying = |last| Waiting::Retrying { step: stop.to_string(), last };

        // The holders have yet to find a leader that has just taken over.
        let is_unheard = from.has_silent_holder() || !self.leader_state.is_seen(node, self.now);
        let is_lasting = is_unheard && self.now.since(self.leader_state.took_over) >= ARRIVING_FOR;

        match excuse {
            Excuse::MembersAbstain => Some(self.abstention_reason(node)),
            Excuse::OnlyHellos => Some(retrying(format!(
                "the holder of {node} runs, but its polls do not reach the leader; check its TCP connection to the members"
            ))),
            Excuse::HoldersCutOff | Excuse::NoPolls if is_lasting => Some(retrying(format!(
                "the holder of {node} is silent, and no holder reaches the leader over the network; check `ha-agent-hold` on {node} and its TCP connection to the members"
            ))),
            Excuse::HoldersCutOff
            | Excuse::NoPolls
            | Excuse::Resting
            | Excuse::ExpectedBack
            | Excuse::Queued
            | Excuse::Reconnecting
            | Excuse::JustSilent => Some(Waiting::HolderReport { node: node.clone() }),
            Excuse::Unverified | Excuse::OldNodeMayWrite | Excuse::Restoring | Excuse::NoLease => None,
        }
    }
}

fn deadline_of_drill(record: &NodeRecord) -> Option<Deadline> {
    if !matches!(record.drilling()?.stage, DrillStage::Starting) {
        return None;
    }
    record.drill_intents().next_back().map(|on| Deadline::of(Task::Drill, on))
}
