//! Saves data that a failover would destroy: the diagnosis and crash dump before the power-off, and a volume's snapshot before the
//! spare gets the volume.
//!
//! Each of these is requested once, has its own time limit, and delays only the step that would destroy its data. None of them stops a
//! failover or is part of a fence proof.
//!
//! The diagnosis precedes the power-off because some BMCs clear their state then. The wait for a dump lasts
//! the whole `crash_dump_max`, because BMCs do not show when a dump is complete.

use crate::model::{Intent, Plan, Subject, Waiting};
use crate::planner::{PlanContext, PlanOutput};
use crate::policy::Policy;
use crate::state::steps::failover::{CRASH_DUMP, DIAGNOSE, SNAPSHOT};
use vocabulary::{Action, Millis, Outcome};

impl PlanContext<'_> {
    /// Runs the steps that precede the power-off. Returns true if the power-off must still wait.
    pub(super) fn before_power(&self, plan: &Plan, policy: &Policy, output: &mut PlanOutput) -> bool {
        let is_late = plan.intents.iter().any(|intent| matches!(intent.action, Action::PowerOff { .. }));
        !is_late && (self.diagnose(plan, policy, output) || self.dump(plan, policy, output))
    }

    /// Reads why the node died, if the policy enables that. Returns true if the power-off must wait.
    fn diagnose(&self, plan: &Plan, policy: &Policy, output: &mut PlanOutput) -> bool {
        let action = DIAGNOSE.ready(self.state, plan).pop();
        self.run_preliminary(plan, policy, action, (DIAGNOSE.limit)(plan, policy), output)
    }

    /// Sends the node an NMI, if the policy enables crash dumps. Returns true if the power-off must wait for the dump.
    fn dump(&self, plan: &Plan, policy: &Policy, output: &mut PlanOutput) -> bool {
        let max = (CRASH_DUMP.limit)(plan, policy);
        if max == Millis(0) {
            return false;
        }
        let Some(action) = CRASH_DUMP.ready(self.state, plan).pop() else { return false };

        // After an operator's recent NMI the node is already dumping, and a second NMI would disrupt that.
        let counts = |intent: &&Intent| intent.action == action && plan.at.since(intent.at) < max;
        let record = self.state.nodes.get(action.node());
        let manual = || record?.operation_intents().find(counts);
        let own = plan.intents.iter().find(|intent| intent.action == action);
        let is_over = |intent: &Intent| {
            let is_refused = matches!(intent.end, Some((Outcome::Refused(_), _)));
            is_refused || self.leader_state.age(intent.token, self.now) >= max
        };
        match own.or_else(manual) {
            Some(interrupt) if is_over(interrupt) => return false,
            Some(interrupt) if own.is_none() || interrupt.end.is_some() => {
                let reason = Waiting::CrashDump { node: action.node().clone(), max };
                output.wait(Subject::Plan(plan.id), reason);
            }
            Some(_) | None => self.run_step(plan, policy, &action, output),
        }
        true
    }

    /// Snapshots the volume that `attach` gives to the spare, if the policy enables that. Returns true if `attach` must wait.
    pub(super) fn snapshot(
        &self,
        plan: &Plan,
        policy: &Policy,
        attach: &Action,
        output: &mut PlanOutput,
    ) -> bool {
        let action = self.state.snapshot_before(plan, attach);
        self.run_preliminary(plan, policy, action, (SNAPSHOT.limit)(plan, policy), output)
    }

    /// Runs a preliminary action once, for at most `max`. Returns true if the next step must still wait for it. No outcome stops the
    /// failover.
    fn run_preliminary(
        &self,
        plan: &Plan,
        policy: &Policy,
        action: Option<Action>,
        max: Millis,
        output: &mut PlanOutput,
    ) -> bool {
        let wanted = action.filter(|action| max > Millis(0) && !plan.ended(action));
        let Some(action) = wanted else { return false };
        let requested = plan.intents.iter().find(|intent| intent.action == action);
        if requested.is_some_and(|requested| self.leader_state.age(requested.token, self.now) >= max) {
            return false;
        }
        self.run_step(plan, policy, &action, output);
        true
    }
}
