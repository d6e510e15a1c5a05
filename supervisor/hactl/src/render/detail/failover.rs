//! A failover, with its phases and steps.

use super::view::DetailView;
use crate::render::{Screen, Tone, or_dash};
use ha_api::base::time;
use ha_api::progress::{self, outcome_text};
use ha_api::types::FailoverDetail;
use policies::query::problems::ABORT_EFFECT;
use policies::{Action, Intent, Outcome, Phase};

pub(crate) fn failover(detail: &FailoverDetail, screen: &Screen) -> String {
    let plan = &detail.plan;
    let decision = &plan.decision;
    let mut view = DetailView::new();
    view.line("Failover", screen.tint(Tone::Strong, &plan.id.to_string()));
    view.line("Began", screen.at(plan.at));
    view.line("Instance", or_dash(decision.instance.as_ref().map(ToString::to_string)));
    view.line("From", format!("{}: {}", decision.from, decision.cause_text()));
    view.line("To", or_dash(decision.spare.as_ref().map(ToString::to_string)));
    view.lines("Data", decision.rollback.iter().map(ToString::to_string));
    view.line("Phase", plan.phase.to_string());
    if let Some(stuck) = &plan.stuck {
        view.line("Stuck", screen.tint(Tone::Bad, stuck));
    }
    let is_shown = |reason: &String| plan.stuck.as_ref().is_some_and(|stuck| reason.starts_with(stuck));
    view.lines("Waiting", detail.waiting.iter().filter(|it| !is_shown(it)).cloned());
    view.lines("Next steps", remedies(detail));
    view.line("Epoch", plan.epoch.0.to_string());
    view.line("Policy", format!("{} at version {}", decision.policy.0, decision.policy.1));
    view.lines("Proof", plan.proof.iter().map(ToString::to_string));
    let phases = progress::timeline(plan).into_iter().map(|(at, stage)| {
        format!("{}  {:>8}  {stage}", time::clock(at, &screen.zone), after(at.since(plan.at)))
    });
    view.lines("Phases", phases);
    let steps = plan.intents.iter().map(|intent| {
        let end = match &intent.end {
            Some((outcome, at)) => {
                format!("{} (took {})", outcome_text(outcome), time::length(at.since(intent.at)))
            }
            None => "in progress".to_owned(),
        };
        let begun = after(intent.at.since(plan.at));
        format!("{}  {begun:>8}  {} - {end}", time::clock(intent.at, &screen.zone), intent.action)
    });
    view.lines("Steps", steps);
    view.lines("Snapshots", plan.intents.iter().filter_map(snapshot));
    view.lines("BMC report", plan.intents.iter().flat_map(Intent::diagnosis).cloned());
    screen.fit(&view.text)
}

/// Lists the remedies for a failover that is stuck or has a failing step, safest first.
fn remedies(FailoverDetail { plan, confirmable, can_abort, .. }: &FailoverDetail) -> Vec<String> {
    if !can_abort || plan.stuck.is_none() && confirmable.is_empty() {
        return vec![];
    }

    let (id, from) = (plan.id, &plan.decision.from);
    let give_up = if plan.phase == Phase::Reserved {
        format!("cancel it: hactl failover cancel {id} --reason TEXT")
    } else {
        format!("end it ({ABORT_EFFECT}): hactl failover abort {id} --reason TEXT")
    };

    // No device takes part in a holder's stop, and a confirmation does not end it.
    let awaits_holder = plan.service_stop().is_some_and(|stop| stop.end.is_none());
    if awaits_holder {
        return vec!["fix the cause, and it continues".to_owned(), give_up];
    }

    let mut ways =
        vec!["repair the device, or correct the inventory: hactl apply, node set or instance set".to_owned()];
    let is_off = |it: &Intent| matches!(it.action, Action::PowerOff { .. }) && it.is_done();
    if plan.proof.is_none() && !plan.intents.iter().any(is_off) {
        ways.push(format!("if you have seen that {from} is off: hactl confirm-off {from} --reason TEXT"));
    }
    ways.extend(confirmable.iter().map(|it| {
        format!("{} yourself, then: hactl failover confirm {id} {} --reason TEXT", it.action, it.step)
    }));
    ways.push(give_up);
    ways
}

/// Formats a volume's snapshot, or the reason why there is none.
pub(super) fn snapshot(intent: &Intent) -> Option<String> {
    let Action::Snapshot { provider, volume, name, .. } = &intent.action else { return None };
    let what = match &intent.end {
        Some((Outcome::Done(_), _)) => name.to_string(),
        Some((Outcome::Refused(refusal), _)) => format!("none, {refusal}"),
        Some((Outcome::Unknown(reason), _)) => format!("{name} may exist, {reason}"),
        None => format!("{name} is in progress"),
    };
    Some(format!("{volume} at {provider}: {what}"))
}

fn after(length: policies::Millis) -> String {
    format!("+{}.{:03}", length.0 / 1000, length.0 % 1000)
}
