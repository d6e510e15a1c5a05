//! One sentence for each phase that a failover enters.

use crate::webhook::{Notice, NoticeStatus};
use ha_api::base::time::length;
use policies::query::problems::Severity;
use policies::{ClusterState, Milestone, Phase, Plan, PlanId, Wall};
use std::collections::BTreeMap;

/// How many phases of each failover have been reported.
#[derive(Default)]
pub(super) struct ReportedPhases(BTreeMap<PlanId, usize>);

pub(super) struct PhaseEntered {
    pub(super) plan: PlanId,
    pub(super) phase: Phase,
    pub(super) text: String,
    at: Wall,
}

impl ReportedPhases {
    /// Marks all phases in `state` as reported, so that a restart does not report old failovers again.
    pub(super) fn after(state: &ClusterState) -> ReportedPhases {
        ReportedPhases(state.plans.values().map(|plan| (plan.id, plan.entered.len())).collect())
    }

    pub(super) fn take_new(&mut self, state: &ClusterState) -> Vec<PhaseEntered> {
        let reported = std::mem::replace(self, ReportedPhases::after(state)).0;
        let mut news = vec![];
        for plan in state.plans.values() {
            for &(phase, at) in plan.entered.iter().skip(reported.get(&plan.id).copied().unwrap_or(0)) {
                let text = format!("failover {}: {}", plan.id, sentence(plan, phase, at));
                news.push(PhaseEntered { plan: plan.id, phase, text, at });
            }
        }
        news
    }
}

impl PhaseEntered {
    /// Returns a notice only for the start and the end of a failover.
    pub(super) fn notice(self) -> Option<Notice> {
        let (name, severity) = match self.phase {
            Phase::Reserved => ("HaFailoverStarted", Severity::Warning),
            Phase::Done => ("HaFailoverDone", Severity::Info),
            Phase::Replaced => ("HaFailoverReplaced", Severity::Warning),
            Phase::Failed => ("HaFailoverFailed", Severity::Critical),
            Phase::Aborted => ("HaFailoverAborted", Severity::Warning),
            Phase::Cancelled => ("HaFailoverCancelled", Severity::Info),
            Phase::Stopping | Phase::Fencing | Phase::Moving | Phase::Starting => return None,
        };
        let about = format!("failover/{}", self.plan);
        Some(Notice { name, status: NoticeStatus::Event, about, at: self.at, text: self.text, severity })
    }
}

fn sentence(plan: &Plan, phase: Phase, at: Wall) -> String {
    let (from, cause, took) = (&plan.decision.from, plan.decision.cause_text(), length(at.since(plan.at)));
    let awaits_check = plan.service_start().is_some() && plan.reached() < Some(Milestone::CheckPassed);
    match (phase, plan.decision.instance.as_ref().zip(plan.decision.spare.as_ref())) {
        (Phase::Reserved, Some((instance, spare))) => {
            format!("{instance} will move from {from} to {spare} ({cause})")
        }
        (Phase::Reserved, None) => format!("{from} will be fenced ({cause})"),
        (Phase::Stopping, Some((instance, _))) if plan.service_stop().is_some() => {
            format!("stopping {instance} on {from}")
        }
        (Phase::Fencing, _) if plan.is_released() => format!("taking volumes and ports from {from}"),
        (Phase::Moving, Some((instance, spare))) if plan.is_released() => {
            format!("{instance} has stopped on {from} after {took}; moving it to {spare}")
        }
        (Phase::Done, Some((instance, spare))) if awaits_check => {
            format!("{instance} is started on {spare} after {took}; its check has not passed yet")
        }
        (Phase::Failed, Some((instance, spare))) => {
            format!("{instance} does not start on {spare}; run `hactl explain instance/{instance}`")
        }
        (Phase::Stopping, _) => format!("shutting down {from}"),
        (Phase::Fencing, _) => format!("fencing {from}"),
        (Phase::Moving, Some((instance, spare))) => {
            format!("{from} is fenced after {took}; moving {instance} to {spare}")
        }
        (Phase::Starting, Some((instance, spare))) => format!("starting {instance} on {spare}"),
        (Phase::Done, Some((instance, spare))) => format!("{instance} runs on {spare} after {took}"),
        (Phase::Moving | Phase::Starting | Phase::Done, None) => format!("{from} is fenced after {took}"),
        (Phase::Replaced, _) => format!("abandoned after {took}; another failover takes over"),
        (Phase::Failed, None) => format!("the service does not start on the spare, after {took}"),
        (Phase::Aborted, _) => format!("aborted by an operator after {took}"),
        (Phase::Cancelled, _) => format!("cancelled; {from} was not fenced"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clean_move_is_no_fence_and_does_not_run_before_its_check() {
        let mut fixture = crate::fixture::moved();
        fixture.finish_move();
        let reported_text =
            Vec::from_iter(ReportedPhases::default().take_new(&fixture.state).into_iter().map(|it| it.text))
                .join("\n");
        assert!(
            reported_text.contains("stopping orders on n1") && reported_text.ends_with("has not passed yet"),
            "{reported_text}"
        );
        assert!(
            ["fenc", "shut", "runs on"].iter().all(|word| !reported_text.contains(word)),
            "{reported_text}"
        );
    }

    #[test]
    fn each_phase_is_reported_once_and_not_again_after_a_restart() {
        let mut state = crate::fixture::mid_failover().state;
        let (mut phases, mut restarted) = (ReportedPhases::default(), ReportedPhases::after(&state));
        let names = |news: Vec<PhaseEntered>| news.iter().map(|it| it.phase).collect::<Vec<_>>();
        assert_eq!(names(phases.take_new(&state)), [Phase::Reserved, Phase::Fencing]);
        assert_eq!(names(phases.take_new(&state)), []);
        let plan = state.plans.values_mut().next().unwrap();
        let (rest, at) = ([Phase::Moving, Phase::Starting, Phase::Done], Wall(plan.at.0 + 2000));
        plan.entered.extend(rest.map(|phase| (phase, at)));
        assert_eq!(names(restarted.take_new(&state)), rest);
        let sent: Vec<_> =
            phases.take_new(&state).into_iter().filter_map(|it| Some(it.notice()?.text)).collect();
        assert_eq!(sent, ["failover f9: web runs on n2 after 2s"]);
    }
}
