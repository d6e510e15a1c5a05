//! Waits for a spare's holder process to take an instance over, and decides what follows if it does not.
//!
//! A power cut helps only against a spare that cannot be heard. One that is heard hands the instance back if the fault is its own, and
//! otherwise keeps the instance: every other spare would find the same.

use super::{PlanContext, PlanOutput};
use crate::model::{Plan, Step, Subject, Verdict, Waiting};
use crate::policy::Policy;
use crate::rules::leader_state::deadlines::Excuse;
use crate::state::dependencies::Comparison;
use crate::state::steps::failover::{POWER_ON, START_SERVICE};
use crate::state::{InstanceRecord, NodeRecord};
use vocabulary::{Holding, LevelRule, Milestone, Obstacle, ServiceState};

/// What follows for a take-over whose units are not started yet.
enum NextStep {
    Wait,
    /// Take the next spare. This one hands the instance back if it can, and is fenced otherwise.
    GiveUp,
    /// End the failover. The spare keeps the instance, and its holder goes on trying.
    Fail {
        why: String,
    },
}

impl PlanContext<'_> {
    /// Powers on a cold spare, instructs its holder process, and waits for the service's units.
    pub(super) fn start_service(
        &self,
        plan: &Plan,
        policy: &Policy,
        spare: &NodeRecord,
        output: &mut PlanOutput,
    ) {
        let Some(record) = self.state.moved_by(plan) else { return };
        let start = plan.service_start();
        if start.is_some_and(|start| start.is_done()) {
            let seen = format!("its units are started on {}", spare.node.name);
            return output.propose(self.leader, Step::Finish { plan: plan.id, seen });
        }

        if start.is_none() {
            let ready = START_SERVICE.ready(self.state, plan).pop();
            if let Some(action) = ready.or_else(|| POWER_ON.ready(self.state, plan).pop()) {
                self.run_step(plan, policy, &action, output);
            }
        }

        let is_late = self.is_start_late(plan, policy);
        let comparison = self.state.compare_faults(record);
        let is_spares_fault = matches!(comparison, Some(Comparison::NodeFault(_)));
        let next_step = match is_spares_fault && policy.services.moves_on_node_fault() {
            true => NextStep::GiveUp,
            false => self.next_step(plan, record, spare, is_late),
        };
        match next_step {
            NextStep::Wait => {
                if let Some(Err(reason)) = comparison.map(|it| it.into_node_fault(&record.node)) {
                    output.wait(Subject::Plan(plan.id), reason);
                }
            }
            NextStep::GiveUp => self.give_up(plan, output),
            NextStep::Fail { why } => return output.propose(self.leader, Step::Fail { plan: plan.id, why }),
        }

        // Last, so that the holder's own words are what a stuck failover names.
        if start.is_some() {
            output.wait(Subject::Plan(plan.id), self.start_progress(plan, record, spare, is_late));
        }
    }

    fn next_step(&self, plan: &Plan, record: &InstanceRecord, spare: &NodeRecord, is_late: bool) -> NextStep {
        let holding = spare.holding_of(record);
        let has_addresses = plan.reached() >= Some(Milestone::AddressesAdded);
        let starts_units_first = record.instance.addresses_after.is_some() && plan.reached().is_some();
        if (has_addresses || starts_units_first)
            && let Some(ServiceState::Failed { why }) = holding.map(|it| &it.state)
        {
            return NextStep::Fail { why: why.clone() };
        }

        let has_failed = spare.has_come_up_for(plan) && matches!(spare.verdict, Verdict::Failed(_));
        if has_failed {
            let has_recovered = self.rejudged.contains(&spare.node.name);
            return if has_recovered { NextStep::Wait } else { NextStep::GiveUp };
        }
        if spare.is_checking_file_system(record) {
            return NextStep::Wait;
        }
        if self.offers_release(record, spare) {
            return NextStep::GiveUp;
        }
        if !self.can_be_asked(plan, spare) {
            return if is_late { NextStep::GiveUp } else { NextStep::Wait };
        }

        // With the addresses added, the time to start depends on the service's log, and would be the same on any other spare.
        match holding {
            Some(holding) if !has_addresses => self.next_step_at_obstacle(spare, holding, is_late),
            Some(_) | None => NextStep::Wait,
        }
    }

    /// What follows for a spare that is heard, and lacks its mounts or addresses.
    fn next_step_at_obstacle(&self, spare: &NodeRecord, holding: &Holding, is_late: bool) -> NextStep {
        let fail =
            || holding.state.trouble().map_or(NextStep::Wait, |why| NextStep::Fail { why: why.to_owned() });
        let fail_if_late = || if is_late { fail() } else { NextStep::Wait };

        // A machine that answers on an address may be about to go down, so it gets until the deadline.
        if holding.is_address_taken {
            return fail_if_late();
        }

        // A holder of release 0.3 reports no inspections and no obstacles. A newer one names an obstacle as soon as an error has lasted.
        let names_obstacles = !spare.may_have_old_holder();
        match holding.obstacle {
            Some(Obstacle::FileSystemCheck | Obstacle::InUse) => NextStep::Wait,
            Some(Obstacle::Volume) => fail(),
            Some(Obstacle::Node) if self.state.level.has(LevelRule::Giveback) => {
                // The log's report may be that of a boot that has ended, and the obstacle with it.
                let is_repeated = self.leader_state.holders.is_fresh(&spare.node.name, self.now);
                if is_repeated { NextStep::GiveUp } else { NextStep::Wait }
            }
            None if names_obstacles => NextStep::Wait,
            Some(Obstacle::Node) | None => fail_if_late(),
        }
    }

    /// True if the spare runs, and its holder process reports what it sees now.
    fn can_be_asked(&self, plan: &Plan, spare: &NodeRecord) -> bool {
        // A cold spare has no verdict until it has come up.
        let runs = match spare.has_come_up_for(plan) {
            true => !matches!(spare.verdict, Verdict::Failed(_)),
            false => self.leader_state.shows_life(spare, self.now),
        };
        let is_stale =
            self.state.moved_by(plan).is_some_and(|record| spare.stale_reason_for(record).is_some());
        runs && spare.is_in_service() && spare.has_current_report() && !is_stale
    }

    /// True if a spare that is given up can release the instance as in a planned move, and so keeps its power.
    pub(super) fn can_give_back(&self, record: &InstanceRecord, spare: &NodeRecord) -> bool {
        let plan = self.state.plan_of_instance(&record.instance.name);
        self.state.level.has(LevelRule::Giveback)
            && record.instance.is_held()
            && plan.is_some_and(|plan| self.can_be_asked(plan, spare))
    }

    fn start_progress(
        &self,
        plan: &Plan,
        record: &InstanceRecord,
        spare: &NodeRecord,
        is_late: bool,
    ) -> Waiting {
        let node = spare.node.name.clone();
        if spare.is_checking_file_system(record) {
            return Waiting::FileSystemCheck { node };
        }

        let trouble = match (spare.holder_fault_for(record), spare.holding_of(record)) {
            (Some(fault), _) if self.elapsed_in(plan).excuse == Some(Excuse::HoldersCutOff) => Some(format!(
                "{fault}, and no holder reaches the leader over the network; check its TCP connection to the members"
            )),
            (Some(fault), _) => Some(fault),
            (None, Some(holding)) => holding.state.trouble().map(str::to_owned),
            (None, None) => self.state.held_elsewhere(record).map(|reason| reason.to_string()),
        };

        let is_overdue = is_late && plan.reached().is_none();
        let trouble = trouble.or_else(|| is_overdue.then(|| "takeover.start_deadline has passed".to_owned()));
        Waiting::ServiceStarting { node, reached: plan.reached(), trouble }
    }
}
