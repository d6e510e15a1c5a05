//! How soon the leader acts on an input, and how much it plans again.
//!
//! Each tick asks for a pass, and a pass depends on nothing in this file. So an input that is ranked too low is acted on late, but never
//! lost.

use super::*;
use crate::util::records::Indexed;

pub(super) enum Urgency {
    /// The input can wait for the next tick. These are the ones whose number grows with the cluster.
    Routine,
    /// It needs a pass, as soon as the pace allows one (`util/pace.rs`).
    News,
    /// Like `News`, but these failovers go on at once.
    Steps(Vec<PlanId>),
    /// It needs a pass at once. The fencing limits and the number of operators' orders bound the rate of such inputs.
    Urgent,
}

/// What the leader does next.
pub(super) enum Work {
    Pass,
    Steps(BTreeSet<PlanId>),
    Nothing,
}

/// What the inputs since the last decision ask for.
#[derive(Clone, Debug, Default)]
pub(super) struct Agenda {
    /// The most pressing request for a pass.
    pass: Option<PassRequest>,
    plans: BTreeSet<PlanId>,
    /// After an expensive pass, only an urgent input gets another before this time.
    pub(super) next_pass: Mono,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PassRequest {
    Paced,
    AtOnce,
}

impl Agenda {
    pub(super) fn note(&mut self, urgency: Urgency) {
        let request = match urgency {
            Urgency::Routine => return,
            Urgency::News => PassRequest::Paced,
            Urgency::Steps(plans) => {
                self.plans.extend(plans);
                PassRequest::Paced
            }
            Urgency::Urgent => PassRequest::AtOnce,
        };
        self.pass = self.pass.max(Some(request));
    }

    pub(super) fn take(&mut self, now: Mono) -> Work {
        let plans = std::mem::take(&mut self.plans);
        let is_due = |request: &mut PassRequest| *request == PassRequest::AtOnce || now >= self.next_pass;

        if self.pass.take_if(is_due).is_some() {
            Work::Pass
        } else if plans.is_empty() {
            Work::Nothing
        } else {
            Work::Steps(plans)
        }
    }
}

impl Engine {
    /// Ranks an input that is not recorded yet.
    #[expect(clippy::wildcard_enum_match_arm, reason = "a paced pass is right for any input")]
    pub(super) fn urgency(&self, input: &Input) -> Urgency {
        match input {
            Input::Installed(_) | Input::Leader { .. } => Urgency::Urgent,
            Input::Applied { proposal, .. } => self.urgency_of_entry(&proposal.command),
            Input::Ended { token, .. } => {
                self.plan_of_token(*token).map_or(Urgency::Urgent, |plan| Urgency::Steps(vec![plan]))
            }
            Input::Holder { report, .. } if self.reveals_rollback(&report.status) => Urgency::Urgent,
            Input::PowerRead { node, power, .. } if self.is_routine_reading(node, *power) => Urgency::Routine,
            Input::Report(report) if report.series.partial && report.observations.is_empty() => {
                Urgency::Routine
            }
            // A failover waits for the reading of a blocklist. The other checks only prepare one.
            Input::ProviderChecked { check: Check::Blocked(_), .. } => Urgency::News,
            Input::ProviderChecked { .. }
            | Input::BatchChecked { .. }
            | Input::HoldersHeard(_)
            | Input::FenceChecked { .. }
            | Input::HealthChanged { .. }
            | Input::HttpProbed { .. }
            | Input::HardwareReported { .. }
            | Input::Contact { .. }
            | Input::Lease { .. } => Urgency::Routine,
            _ => Urgency::News,
        }
    }

    fn urgency_of_entry(&self, command: &Command) -> Urgency {
        if topics(command).next().is_some() {
            return Urgency::News;
        }
        let Command::Lead { step, .. } = command else { return Urgency::Urgent };

        let plan_of = |step: &Step| {
            if let Step::Operate { owner: OperationOwner::Failover(plan), .. } = step {
                return Some(*plan);
            }
            self.plan_of_token(step.resolves()?)
        };
        let plans: Option<Vec<PlanId>> = step.each().iter().map(plan_of).collect();
        plans.map_or(Urgency::Urgent, Urgency::Steps)
    }

    /// Only a pass marks the state as unverified, and failovers must not go on alone until then.
    fn reveals_rollback(&self, status: &HolderStatus) -> bool {
        self.state.unverified().is_none() && self.state.is_behind(status)
    }

    fn plan_of_token(&self, token: LogIndex) -> Option<PlanId> {
        self.state.plans.owner_of(token).map(|plan| plan.id)
    }

    /// True if the reading repeats the last one, and no verdict or operation may be waiting for a fresh one.
    fn is_routine_reading(&self, node: &NodeId, power: Option<Power>) -> bool {
        let is_repeated = self.leader_state.powers.get(node).is_some_and(|last| last.power == power);
        let is_awaited = self.leader_state.unjudged.contains(node)
            || self.state.nodes.get(node).is_some_and(Indexed::needs_reconcile);
        is_repeated && !is_awaited
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::inventory::services::tests::{SITE, site};

    #[test]
    fn a_repeated_reading_causes_a_pass_only_while_its_node_awaits_a_verdict() {
        let mut engine = Engine::new(MemberId(1), BootId(1), "room").assuming(site(SITE).unwrap());
        let node: NodeId = "n2".parse().unwrap();
        let causes_pass = |engine: &mut Engine, power| {
            let reading = Input::PowerRead { node: node.clone(), power: Some(power), took: Millis(0) };
            engine.observe(Now::default(), reading);
            engine.observe(Now::default(), Input::Lease { until: Some(Mono(1_000)) });
            matches!(engine.agenda.take(Mono(0)), Work::Pass)
        };

        assert!(causes_pass(&mut engine, Power::On));
        assert!(!causes_pass(&mut engine, Power::On));
        assert!(causes_pass(&mut engine, Power::Off));

        engine.leader_state.unjudged.insert(node.clone());
        assert!(causes_pass(&mut engine, Power::Off));
    }

    #[test]
    fn a_failover_goes_on_during_the_pause_and_the_pass_follows() {
        let mut agenda = Agenda { next_pass: Mono(100), ..Agenda::default() };
        agenda.note(Urgency::Steps(vec![PlanId(7)]));

        assert!(matches!(agenda.take(Mono(50)), Work::Steps(plans) if plans == [PlanId(7)].into()));
        assert!(matches!(agenda.take(Mono(99)), Work::Nothing));
        assert!(matches!(agenda.take(Mono(100)), Work::Pass));
        assert!(matches!(agenda.take(Mono(200)), Work::Nothing));
    }
}
