//! Answers the gates for an instance whose node would die now (`rules/gates.rs`).

use super::{BestSpare, CoverageBuilder};
use crate::model::{Cause, Gate, GateName, Verdict, Waiting};
use crate::policy::{Mode, Policy};
use crate::preflight::failing_step::failing_step;
use crate::rules::gates::checks::FailoverChecks;
use crate::rules::gates::{self, GateInput, Passage, Trigger, closed_by};
use crate::state::{InstanceRecord, NodeRecord};
use std::cell::OnceCell;
use vocabulary::Check;

struct Forecast<'b, 'a> {
    builder: &'b CoverageBuilder<'a>,
    record: &'a InstanceRecord,
    from: &'a NodeRecord,
    policy: &'a Policy,
    /// Choosing is expensive, so it waits until a gate asks.
    spare: OnceCell<Result<BestSpare<'a>, Waiting>>,
}

/// The spare that would take the instance over, or the reason that the planner would give for waiting.
pub(super) fn forecast<'a>(
    builder: &CoverageBuilder<'a>,
    record: &'a InstanceRecord,
    from: &'a NodeRecord,
) -> Result<BestSpare<'a>, Waiting> {
    let Some(policy) = builder.state.policies.get(&record.policy).map(|it| &it.policy) else {
        return Err(Waiting::NoFittingSpare { missing: [].into() });
    };

    // A restore in place or a release has the node to itself.
    if from.is_shared()
        && let Some(plan) = builder.state.plan_in_the_way(record)
    {
        return Err(Waiting::PlanRunning { plan: plan.id });
    }

    let forecast = Forecast { builder, record, from, policy, spare: OnceCell::new() };
    let input = GateInput {
        state: builder.state,
        now: builder.view.at,
        trigger: Trigger::Forecast,
        cause: &Cause::Silent,
        instance: Some(record),
        from,
        brakes: &policy.brakes,
        limits: &|| builder.counts.limits_if_failed(from, &policy.brakes),
    };
    match gates::forecast(&input, &forecast) {
        Some(reason) => Err(reason),
        None => forecast.spare(),
    }
}

impl<'a> Forecast<'_, 'a> {
    fn spare(&self) -> Result<BestSpare<'a>, Waiting> {
        self.spare.get_or_init(|| self.builder.places.choose(self.record, self.from)).clone()
    }
}

impl FailoverChecks for Forecast<'_, '_> {
    /// The short wait after a power-on is left to `uncover_delayed`, because the domains' losses ignore it.
    fn check_has_started(&self) -> Passage {
        let InstanceRecord { node, epoch, pause, .. } = self.record;
        closed_by(pause.is_some().then(|| Waiting::FirstHeartbeat { node: node.clone(), epoch: *epoch }))
    }

    fn check_data(&self) -> Passage {
        closed_by(self.builder.state.disk_obstacle(self.record, self.builder.view.at))
    }

    fn check_would_finish(&self) -> Passage {
        let Forecast { builder, record, from, .. } = *self;
        if let Some(reason) = builder.paused.get(&record.instance.name) {
            return Err(reason.clone());
        }

        let levels = builder.fences.get(&record.node).map_or(&[][..], |it| &it.levels);
        let trouble = |check: &Check| builder.troubles.get(check);
        closed_by(failing_step(builder.state, record, from, Some(levels), &trouble))
    }

    /// A forecast records nothing.
    fn describe_instance(&self) -> Vec<Gate> {
        vec![]
    }

    fn check_spare(&self) -> Passage {
        closed_by(self.spare().err())
    }

    fn check_failed_alone(&self) -> Passage {
        let mut reasons =
            self.builder.view.nodes.get(&self.record.node).into_iter().flat_map(|it| &it.waiting);
        if let Some(reason) = reasons.find(|it| matches!(it, Waiting::ExpectedBack { .. })) {
            return Err(reason.clone());
        }

        match self.builder.state.withheld(self.record) {
            // This ends when the verdict changes, so it applies only to a node that has failed or is fenced.
            Some(reason)
                if reason.properties().gate == Some(GateName::Partner)
                    && self.from.verdict != Verdict::Healthy =>
            {
                Err(reason.clone())
            }
            Some(_) | None => closed_by(self.builder.abstention.cloned()),
        }
    }

    /// An instance that needs an approval counts as covered: its policy asks for that wait.
    fn check_acting_mode(&self) -> Passage {
        let hour = self.policy.acting.hour(self.builder.view.at);
        match self.policy.acting.mode_in(&hour) {
            Mode::Automatic | Mode::Approval => Ok(vec![]),
            Mode::Shadow => {
                let (node, spare) = (self.record.node.clone(), self.spare()?.preference.node.clone());
                Err(Waiting::Shadow { node, spare }.during(&hour))
            }
        }
    }

    fn check_quorum(&self) -> Passage {
        closed_by(self.builder.view.needed.get(&self.record.node).cloned())
    }

    /// A node that dies is not left for a fault.
    fn check_fault_reports(&self) -> Passage {
        Ok(vec![])
    }
}
