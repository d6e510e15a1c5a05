//! Events, as an owner reads them. An event is shown as it is, or written anew from its values; one of any other kind is hidden.

use super::{DETAILS_HIDDEN, holder, steps};
use policies::*;

/// The events whose text and values quote no device and no holder.
const SHOWN: &[EventCode] = &[
    EventCode::Adopted,
    EventCode::ApprovalEnded,
    EventCode::Approved,
    EventCode::BackupFinished,
    EventCode::BackupRequested,
    EventCode::Changed,
    EventCode::Created,
    EventCode::Deleted,
    EventCode::DependenciesRecovered,
    EventCode::DiskCopyChanged,
    EventCode::DiskMountsChanged,
    EventCode::DiskVerified,
    EventCode::DiskVerifyRequested,
    EventCode::DrainRequested,
    EventCode::EvacuationRequested,
    EventCode::FailoverAborted,
    EventCode::FailoverBegun,
    EventCode::FailoverCancelled,
    EventCode::FailoverDone,
    EventCode::FailoverReplaced,
    EventCode::FailoverUnstuck,
    EventCode::HttpProbed,
    EventCode::InstanceAssigned,
    EventCode::MaintenanceExpired,
    EventCode::MilestoneReached,
    EventCode::MoveRequested,
    EventCode::NodeAbandoned,
    EventCode::NodeFenced,
    EventCode::NodeFreed,
    EventCode::NodeJudged,
    EventCode::NodeVacated,
    EventCode::NodesInspected,
    EventCode::OrderCancelled,
    EventCode::ProtectionChanged,
    EventCode::ReplicaChanged,
    EventCode::ProtectionPaused,
    EventCode::RestartRequested,
    EventCode::RestoreRequested,
    EventCode::Started,
    EventCode::StepBegun,
    EventCode::StepConfirmed,
    EventCode::StillCordoned,
];

/// Returns `None` if owners do not read this kind of event. Whose event it is, is the caller's question.
pub(crate) fn event(event: &Event) -> Option<Event> {
    if SHOWN.contains(&event.code()?) {
        return Some(event.clone());
    }

    let mut kind = event.kind()?;
    let text = hide_details(&mut kind, event)?;
    Some(Event::new(event.index, event.at, event.about.clone(), &kind, text))
}

/// Replaces what devices and holders have said, and returns a text without it.
#[expect(clippy::wildcard_enum_match_arm, reason = "a kind is hidden until it is listed")]
fn hide_details(kind: &mut EventKind, event: &Event) -> Option<String> {
    Some(match kind {
        EventKind::StepEnded { action, token, outcome } => step_ended(event, action, *token, outcome),
        EventKind::FailoverStuck { failover, why } => {
            format!("failover {failover} is stuck: {}", why.insert("it needs an operator".to_owned()))
        }
        EventKind::FailoverFailed { failover, why, .. } => {
            "the service does not start on the spare".clone_into(why);
            format!("failover {failover} has failed: {why}")
        }
        EventKind::ServiceChanged { instance, node, state, why: None, .. } => {
            format!("{instance} on {node} is {state}")
        }
        EventKind::ServiceChanged { instance, node, state, why: Some(why), .. } => {
            *why = format!("its node reports a fault; {DETAILS_HIDDEN}");
            format!("{instance} on {node} is {state}: {why}")
        }
        EventKind::DependencyFailed { instance, node, faults } => {
            *faults = faults.iter().map(holder::fault).collect();
            let lost = Vec::from_iter(faults.iter().map(|it| format!("{} ({})", it.dependency, it.why)));
            format!("{instance} on {node} has lost {}", lost.join(", "))
        }
        EventKind::RestartEnded { instance, failure, why, .. } => {
            *why = failure.map(|it| it.text().to_owned());
            match why {
                None => format!("the restart of {instance} is done"),
                Some(why) => format!("the restart of {instance} has ended: {why}"),
            }
        }
        EventKind::StraysChanged { instance, node, parts: None } => {
            format!("{node} has no stray part of {instance} any more")
        }
        EventKind::StraysChanged { instance, node, parts: Some(parts) } => {
            "volumes, addresses or units".clone_into(parts);
            format!("{node} does not hold {instance}, but uses its {parts}")
        }
        EventKind::VolumeClaimed { instance, volume, wwid, .. } => {
            *wwid = None;
            format!("the disk of volume {volume} is now reserved for {instance}")
        }
        // The gaps name other tenants' instances, and say what each spare lacks.
        EventKind::Forced { by, gaps } => {
            *gaps = None;
            format!("{by} forced this change, although it reduces coverage")
        }
        _ => return None,
    })
}

fn step_ended(event: &Event, action: &Action, token: LogIndex, outcome: &mut Outcome) -> String {
    *outcome = steps::outcome(outcome);

    // An event does not say whose the instance was at the time. The failover's record does, and shows the console's lines.
    if let Outcome::Done(Confirmation::Diagnosed(lines)) = outcome {
        *lines = Vec::new().into();
    }

    let (at, leader) = (event.at, LeaderEpoch::default());
    let ended = Intent {
        token,
        leader,
        at,
        action: action.clone(),
        end: Some((outcome.clone(), at)),
        is_final: false,
    };
    let how = match ended.trouble() {
        Some(trouble) => format!("failed: {trouble}"),
        None if ended.is_unproven() => "requested, but cannot be verified".to_owned(),
        None => "done".to_owned(),
    };

    let prefix = event.failover().map(|id| format!("failover {id}: ")).unwrap_or_default();
    format!("{prefix}{action} {how} ({token})")
}
