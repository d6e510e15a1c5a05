//! Compares two runs of one timeline, incident by incident: which fences occur in only one run, and which occur sooner in one run.

use super::simulation::SimulationResult;
use super::timeline::Timeline;
use super::{Replay, ReplayDifference, ReplayDifferenceKind, ReplayFence, ReplayParams};
use crate::detect::flight::NodeRole;
use crate::policy::{Acting, Policy};
use crate::util::count;
use std::collections::BTreeMap;

/// The fences of one run, by node and incident number.
type Fences<'a> = BTreeMap<(u32, u32), &'a ReplayFence>;

pub(super) fn compare(
    params: &ReplayParams,
    current: &Policy,
    timeline: &Timeline,
    in_force: SimulationResult,
    candidate: SimulationResult,
) -> Replay {
    let (old, new) = (fences(&in_force), fences(&candidate));
    let keys = old.keys().chain(new.keys().filter(|key| !old.contains_key(key)));
    let mut differences: Vec<ReplayDifference> =
        keys.filter_map(|key| row(old.get(key).copied(), new.get(key).copied(), params)).collect();
    differences.sort_by(|a, b| (a.trouble_since, &a.node).cmp(&(b.trouble_since, &b.node)));
    let downtime_ms = differences.iter().filter_map(|row| row.downtime_ms).sum();
    let mut downtime_by_node_ms = BTreeMap::new();
    for row in &differences {
        if let Some(downtime) = row.downtime_ms {
            *downtime_by_node_ms.entry(row.node.clone()).or_insert(0) += downtime;
        }
    }
    let found = in_force.actual_fences.iter().filter(|key| old.contains_key(key)).count();
    let really_fenced = (count(in_force.actual_fences.len()), count(found));
    let until = timeline.coverage.iter().map(|coverage| coverage.until).max().unwrap_or(params.since);
    let begin = timeline.coverage.iter().map(|coverage| coverage.from).min().unwrap_or(params.since);
    Replay {
        policy: params.name.clone(),
        since: params.since.max(begin),
        until,
        members: timeline.coverage.clone(),
        differences,
        downtime_ms,
        downtime_by_node_ms,
        really_fenced,
        notes: notes(params, current, timeline, &candidate),
        in_force: in_force.actions,
        candidate: candidate.actions,
    }
}

fn fences(run: &SimulationResult) -> Fences<'_> {
    run.keys.iter().copied().zip(&run.actions.fences).collect()
}

fn row(
    old: Option<&ReplayFence>,
    new: Option<&ReplayFence>,
    params: &ReplayParams,
) -> Option<ReplayDifference> {
    let either = old.or(new)?;
    let difference = match (old, new) {
        (None, _) => ReplayDifferenceKind::Added,
        (Some(_), None) => ReplayDifferenceKind::Avoided,
        (Some(old), Some(new)) if new.at > old.at => ReplayDifferenceKind::Later,
        (Some(old), Some(new)) if new.at < old.at => ReplayDifferenceKind::Sooner,
        (Some(_), Some(_)) => return None,
    };
    // An incident ends with the failover or the node's return. If the record ends first, the downtime is unknown.
    let back = either.back_after.map(|after| signed(either.at.0.saturating_add(after.0)));
    let end = |fence: Option<&ReplayFence>| match fence {
        Some(fence) => Some(signed(fence.at.0.saturating_add(params.failover_takes.0))),
        None => back,
    };
    let downtime_ms = end(new).zip(end(old)).map(|(new, old)| new.saturating_sub(old));
    Some(ReplayDifference {
        node: either.node.clone(),
        trouble_since: either.trouble_since,
        difference,
        in_force: old.cloned(),
        candidate: new.cloned(),
        downtime_ms,
    })
}

fn signed(at: u64) -> i64 {
    i64::try_from(at).unwrap_or(i64::MAX)
}

/// Describes the limits of this replay.
fn notes(
    params: &ReplayParams,
    current: &Policy,
    timeline: &Timeline,
    candidate: &SimulationResult,
) -> Vec<String> {
    let mut notes = vec![];
    let (old, new) = (&current.detection, &params.candidate.detection);
    let assumed = candidate.actions.fences.iter().filter(|fence| fence.assumed).count();
    if assumed > 0 {
        notes.push(format!(
            "fences by the candidate that assume an unreachable node, because it was not probed at the time: {assumed}"
        ));
    }
    let agentless = |profile: &crate::detect::flight::NodeProfile| {
        !profile.has_agent && profile.role == NodeRole::Protected(params.name.clone())
    };
    if new.suspect_after < old.suspect_after && timeline.profiles.iter().any(agentless) {
        let pace = old.suspect_after;
        notes.push(format!(
            "nodes without an agent were probed to detect silences of {pace}; shorter ones were not recorded"
        ));
    }
    if new.write_stale_after < old.write_stale_after {
        let limit = old.write_stale_after;
        notes.push(format!("write delays shorter than {limit} were not recorded"));
    }
    if new.paths_min.is_some() || old.paths_min.is_some() {
        notes.push("detection.paths_min is ignored: heartbeat paths are not recorded".to_owned());
    }
    if params.candidate.acting != Acting::default() || current.acting != Acting::default() {
        notes.push("acting.mode is ignored: both policies are replayed as `automatic`".to_owned());
    }
    if params.candidate.applies != current.applies {
        notes.push("[applies] is ignored: each node keeps the policy it had at the time".to_owned());
    }
    let missing = u64::from(params.voters).saturating_sub(timeline.members.len() as u64);
    if missing > 0 {
        notes.push(format!(
            "members with no record, which therefore cast no vote: {missing} of {}",
            params.voters
        ));
    }
    let fenced =
        candidate.actions.fences.iter().filter(|fence| !fence.really && fence.back_after.is_none()).count();
    if fenced > 0 {
        notes.push(format!(
            "nodes that the candidate would fence and that stayed silent to the end of the record: {fenced}"
        ));
    }
    notes
}
