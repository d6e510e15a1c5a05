//! **The decision record of a failover is complete.** It names its policy version and the gates that were passed; a
//! failover that was not ordered names its evidence; one whose instance was placed keeps its proof, and the proof rests
//! on intents that ended as done.

use super::{CheckContext, Checker, Fact};
use policies::{Cause, LastTakeover, Phase, Plan, StartMethod};

#[derive(Debug, Default)]
pub(super) struct RecordChecker;

impl Checker for RecordChecker {
    fn name(&self) -> &'static str {
        "record"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        let Some((index, _)) = context.entry(fact) else { return Ok(()) };
        let mut began = context.state.plans.values().filter(|plan| plan.id.0 == index.0);
        began.try_for_each(begins)?;
        context.state.running().try_for_each(goes_on)?;
        for plan in
            context.state.plans.values().filter(|plan| matches!(plan.phase, Phase::Done | Phase::Failed))
        {
            goes_on(plan)?;
            if plan.phase == Phase::Done && plan.decision.instance.is_some() {
                context.sometimes("a failover is done");
            }
            if LastTakeover::of(plan).is_some_and(|takeover| takeover.start == StartMethod::Kexec) {
                context.sometimes("a hot spare starts the instance");
            }
        }
        Ok(())
    }
}

fn begins(plan: &Plan) -> Result<(), String> {
    let decision = &plan.decision;
    let seen = decision.evidence.members.len() + usize::from(decision.evidence.power.is_some());
    match decision.cause {
        _ if decision.gates.is_empty() => Err(format!("{} names no gate", plan.id)),
        Cause::Silent | Cause::PowerOff | Cause::ReportedDown | Cause::DegradedTooLong | Cause::Hung
            if seen == 0 =>
        {
            Err(format!("{} rests on no evidence", plan.id))
        }
        _ => Ok(()),
    }
}

fn goes_on(plan: &Plan) -> Result<(), String> {
    let placed = matches!(plan.phase, Phase::Moving | Phase::Starting | Phase::Done | Phase::Failed);
    let Some(proof) = &plan.proof else {
        return if placed { Err(format!("{} is {} without proof", plan.id, plan.phase)) } else { Ok(()) };
    };
    for token in proof.rests_on() {
        if !plan.intents.iter().any(|intent| intent.token == token && intent.is_done()) {
            return Err(format!("the proof of {} rests on {token}, which did not end as done", plan.id));
        }
    }
    Ok(())
}
