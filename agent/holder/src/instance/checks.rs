//! Runs a service's checks when the life cycle's plans make them due, and keeps their answers for its next step.

use crate::action::Action;
use crate::check::CheckError;
use crate::lifecycle::{CheckAnswer, CheckPlan};
use crate::tasks::Tasks;
use crate::time::{TICK, after, has_lasted};
use core::net::IpAddr;
use std::collections::BTreeMap;
use vocabulary::{INSPECTION_AGE_MAX, Millis, UnitName};

/// By the unit that a check is for. The check of the whole service has none.
#[derive(Clone, Debug, Default)]
pub(super) struct CheckRuns {
    runs: BTreeMap<Option<UnitName>, CheckRun>,
    answers: Vec<CheckAnswer>,
}

/// The newest run of one check.
#[derive(Clone, Debug, Default)]
struct CheckRun {
    began: Millis,
    ended_at: Option<Millis>,
    /// Since when and why the holder cannot carry the check out.
    unknown: Option<(Millis, String)>,
}

fn is_run_of<Target>(action: &Action<Target>, wanted: Option<&UnitName>) -> bool {
    matches!(action, Action::CheckService { unit, .. } if unit.as_ref() == wanted)
}

impl CheckRuns {
    pub(super) fn note_result(
        &mut self,
        unit: Option<UnitName>,
        result: Result<(), CheckError>,
        now: Millis,
    ) {
        let Some(run) = self.runs.get_mut(&unit) else { return };
        run.ended_at = Some(now);
        run.unknown = match &result {
            Err(CheckError::Unknown(why)) => run.unknown.take().or_else(|| Some((now, why.clone()))),
            Ok(()) | Err(CheckError::Starting(_) | CheckError::NeedsRepair(_) | CheckError::Failed(_)) => {
                None
            }
        };
        self.answers.push(CheckAnswer { unit, began: run.began, result });
    }

    pub(super) fn take_answers(&mut self) -> Vec<CheckAnswer> {
        std::mem::take(&mut self.answers)
    }

    /// Why the check could not be carried out, once that has lasted.
    pub(super) fn why_unknown(&self, unit: Option<&UnitName>, now: Millis) -> Option<&str> {
        let (since, why) = self.runs.get(&unit.cloned())?.unknown.as_ref()?;
        has_lasted(*since, INSPECTION_AGE_MAX, now).then_some(why)
    }

    pub(super) fn warnings(&self, now: Millis) -> impl Iterator<Item = String> {
        self.runs.keys().filter_map(move |unit| {
            let why = self.why_unknown(unit.as_ref(), now)?;
            Some(format!(
                "cannot tell whether {} answers: {why}",
                unit.as_ref().map_or("the service", UnitName::as_str)
            ))
        })
    }

    /// Starts the checks that are due, and abandons those that no plan has a use for. Returns when the next is due.
    pub(super) fn follow<Target: Clone>(
        &mut self,
        plans: &[CheckPlan<'_>],
        addresses: &[IpAddr],
        now: Millis,
        tasks: &mut Tasks<Target>,
    ) -> Option<Millis> {
        self.runs.retain(|unit, run| {
            let is_of_use = plans.iter().any(|it| it.unit == unit.as_ref() && run.began >= it.since);
            if !is_of_use {
                tasks.abandon(|it| is_run_of(it, unit.as_ref()));
            }
            is_of_use
        });

        let mut times = Vec::new();
        for plan in plans {
            if tasks.has(|it| is_run_of(it, plan.unit)) {
                continue;
            }

            let run = self.runs.entry(plan.unit.cloned()).or_default();
            let pause = if run.unknown.is_some() { plan.pause.max(TICK) } else { plan.pause };
            match run.ended_at.map(|at| after(at, pause)) {
                Some(due) if due > now => times.push(due),
                Some(_) | None => {
                    run.began = now;
                    let (unit, check) = (plan.unit.cloned(), plan.check.clone());
                    tasks.start(
                        now,
                        Action::CheckService { unit, check, addresses: addresses.to_vec(), pace: plan.pace },
                    );
                }
            }
        }
        times.into_iter().min()
    }
}
