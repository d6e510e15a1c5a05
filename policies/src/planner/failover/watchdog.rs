//! The last fencing level: ends the old node's lease, and waits until the node has let go or its watchdog has reset it.

use crate::model::{Plan, Step, Subject, Waiting};
use crate::planner::{PlanContext, PlanOutput};
use crate::policy::Policy;
use crate::rules::holder_contacts::REPORT_GAP_MAX;
use crate::state::NodeRecord;
use crate::state::steps::failover::END_LEASE;
use vocabulary::{Confirmation, Epoch, LeaseTimes, LogIndex, Observation, Outcome};

impl PlanContext<'_> {
    /// Runs beside the power-off, which completes the fence sooner if the BMC works.
    pub(super) fn end_lease(&self, plan: &Plan, policy: &Policy, from: &NodeRecord, output: &mut PlanOutput) {
        let Some(action) = END_LEASE.ready(self.state, plan).pop() else { return };
        let Some(intent) = plan.lease_end() else { return self.run_step(plan, policy, &action, output) };
        let Some(times) = self.state.watchdog_times(from).filter(|_| intent.end.is_none()) else { return };

        match self.check_lease_is_over(intent.token, from, times) {
            Ok(()) => {
                let outcome = Outcome::Done(Confirmation::Assumed(times));
                output.propose(self.leader, Step::Resolve { token: intent.token, outcome });
            }
            Err(reason) => output.wait(Subject::Plan(plan.id), reason),
        }
    }

    fn check_lease_is_over(
        &self,
        token: LogIndex,
        from: &NodeRecord,
        times: LeaseTimes,
    ) -> Result<(), Waiting> {
        let (node, all_terms) = (from.node.name.clone(), self.state.fencing_terms(from));
        let refusals = self.leader_state.lease_refusals.get(&token);

        if refusals.is_some_and(|it| all_terms.iter().any(|terms| it.lack_majority(terms))) {
            return Err(Waiting::LeaseStillGranted { node });
        }
        if !refusals.is_some_and(|it| all_terms.iter().all(|terms| it.have_outlasted(terms))) {
            return Err(Waiting::Watchdog { node, wait: times.wait() });
        }

        // A node that says that it holds something disproves the assumption. Heartbeats carry an epoch only while the units may run.
        let runs_service =
            |it: &Observation| matches!(it, Observation::Alive { epoch, .. } if *epoch != Epoch(0));
        let is_holder_heard =
            self.leader_state.holders.alive_at(&node).is_some_and(|at| self.now.since(at) <= REPORT_GAP_MAX);
        let reports_holding = is_holder_heard && from.holds_anything();
        if reports_holding || self.leader_state.fresh_observations(&node, self.now).any(runs_service) {
            return Err(Waiting::WatchdogFailed { node });
        }
        Ok(())
    }
}
