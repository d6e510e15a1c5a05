//! Computes a node's verdict from the members' observations. A pure function, one node at a time.

use crate::model::{Cause, Evidence, Verdict, Waiting};
use crate::policy::Detection;
use crate::rules::leader_state::{LeaderState, REPORT_AGE_MAX};
use crate::state::{ClusterState, NodeRecord};
use std::collections::BTreeSet;
use vocabulary::*;

/// True if at least one member sees a sign of life (as defined by `counts`), and the members that see none are too few to judge the node
/// failed. Without the second condition, the node could be abandoned just as it starts to serve. An abstaining member counts only if it sees
/// a sign of life.
pub(crate) fn is_alive_for_enough(
    node: &NodeId,
    counts: impl Fn(&Observation) -> bool,
    rules: &Detection,
    leader_state: &LeaderState,
    now: Mono,
) -> bool {
    let (mut alive, mut blind) = (0, 0);
    for report in leader_state.fresh_reports(now) {
        match (report.observations.get(node).is_some_and(&counts), &report.abstention) {
            (true, _) => alive += 1,
            (false, None) => blind += 1,
            (false, Some(_)) => {}
        }
    }
    alive > 0 && blind < rules.members_min.unwrap_or(leader_state.majority())
}

/// Whether a starting node is up. Its verdict and the members' reports may date from before the power-off, so they count only after the
/// members have had time to report the node silent. For an unwatched node, only the power state is known.
pub(crate) fn has_started(
    state: &ClusterState,
    record: &NodeRecord,
    is_watched: bool,
    leader_state: &LeaderState,
    now: Now,
) -> bool {
    let node = &record.node.name;
    let starting = state.instance_on(node).and_then(|it| state.pause_of(it)).filter(|order| order.is_start());
    let Some(order) = starting.filter(|_| !record.has_open_operation()) else { return false };
    if !is_watched {
        return leader_state.powers.get(node).is_some_and(|reading| reading.power == Some(Power::On));
    }
    let is_news = record.judged > order.at
        || record.holder.as_ref().is_some_and(|it| it.since > order.at) && record.holding().is_some()
        || state.policy_of_node(node).is_some_and(|(_, it)| {
            now.wall.since(order.at).0 > it.policy.detection.suspect_after.0 + REPORT_AGE_MAX.0
        });
    is_news && record.verdict == Verdict::Healthy && leader_state.is_seen(node, now.mono)
}

/// The conclusion from the members' observations of one node.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Judgement {
    /// The new verdict; `None` if the previous verdict stands.
    pub(crate) verdict: Option<Verdict>,
    /// Why the node is not (yet) failed, if something is wrong with it.
    pub(crate) waiting: Option<Waiting>,
    /// True while enough members see the node as degraded, whatever the verdict.
    pub(crate) is_degraded: bool,
    pub(crate) evidence: Evidence,
}

impl Judgement {
    /// Records when the node became degraded; the longer timeout counts from then.
    pub(crate) fn track_degraded(&self, node: &NodeId, leader_state: &mut LeaderState, now: Mono) {
        if self.is_degraded {
            leader_state.degraded_since.entry(node.clone()).or_insert(now);
        } else if self.waiting.is_none() {
            leader_state.degraded_since.remove(node);
        }
    }
}

/// How long a node with a broken probe must be silent before it is judged by heartbeats alone. The node gets the same long timeout as if its
/// kernel had replied, because only its agent may be down. For a node without an agent, the broken probe is the only signal, so silence
/// proves nothing and the result is `None`.
pub(crate) fn without_probe_after(
    record: &NodeRecord,
    rules: &Detection,
    fault: ProbeFault,
) -> Option<Millis> {
    (record.node.agent_key.is_some() && !fault.explains_silence()).then_some(rules.gray_after)
}

/// Why the members that do not see the node cast no vote.
fn unclear_reason(record: &NodeRecord, rules: &Detection, leader_state: &LeaderState, now: Mono) -> Waiting {
    if record.verdict == Verdict::Unknown {
        return Waiting::NeverHeard;
    }
    let faults = leader_state
        .fresh_reports(now)
        .filter_map(|report| report.probe_faults.nodes.get(&record.node.name).copied());
    match faults.max_by_key(|fault| fault.explains_silence()) {
        Some(fault) => Waiting::CannotProbe { fault, after: without_probe_after(record, rules, fault) },
        None => Waiting::Probing,
    }
}

/// True if [`judge`] would change nothing, however much time passes. This covers the two usual cases: a healthy node that every
/// non-abstaining member sees, and a spare that is allowed to be off and that no member sees.
pub(crate) fn is_settled(record: &NodeRecord, leader_state: &LeaderState, now: Mono) -> bool {
    let node = &record.node.name;
    let sees_alive = |report: &Report| {
        report.observations.get(node).is_some_and(|it| it.health(true) == ObservedHealth::Alive)
    };
    let is_seen = leader_state.fresh_reports(now).any(sees_alive);
    if record.may_be_off() {
        return !is_seen;
    }
    record.verdict == Verdict::Healthy
        && is_seen
        && !record.has_silent_holder()
        && leader_state.fresh_reports(now).all(|report| report.abstention.is_some() || sees_alive(report))
        && !leader_state.degraded_since.contains_key(node)
}

/// Judges one node that is expected to be alive. `colocated` is the member that runs on the node. A node that reports any epoch other than
/// `expected` is degraded.
pub(crate) fn judge(
    record: &NodeRecord,
    colocated: Option<MemberId>,
    expected: Option<Epoch>,
    rules: &Detection,
    leader_state: &LeaderState,
    now: Mono,
) -> Judgement {
    let node = &record.node.name;
    // A node that has ever had a verdict counts as known, even to a member that has just started.
    let known = !matches!(record.verdict, Verdict::Unknown);
    let needed = rules.members_min.unwrap_or(leader_state.majority());
    // A member that went silent together with its node cannot vote on that node, so the verdict waits for neither its vote nor its failure
    // domain.
    let is_silent =
        |member: &MemberId| leader_state.fresh_reports(now).all(|report| report.member != *member);
    let lost = colocated.filter(|member| leader_state.voters.contains(member)).filter(is_silent);
    let others = u32::try_from(leader_state.voters.len().saturating_sub(1)).unwrap_or(u32::MAX);
    let needed = if lost.is_some() { needed.min(others.max(leader_state.majority())) } else { needed };
    // A cached power state, read from a database instead of the BMC, is no evidence.
    let power = leader_state.power(node).filter(|_| !record.node.is_power_cached());
    let power =
        power.filter(|power| *power == Power::On || record.is_off_evidence(leader_state.is_seen(node, now)));
    let mut evidence = Evidence { power, needed, ..Evidence::default() };
    let (mut dead, mut degraded, mut lives, mut unclear) = (0, 0, 0, 0);
    let last_report = lost.and_then(|member| leader_state.reports.get(&member));
    let mut domains = BTreeSet::from_iter(last_report.map(|(report, _)| report.domain.as_str()));
    let mut panicked = false;
    for (member, (report, at)) in &leader_state.reports {
        if now.since(*at) > REPORT_AGE_MAX {
            continue;
        }
        if let Some(abstention) = &report.abstention {
            evidence.abstentions.insert(*member, abstention.clone());
            // Count an abstaining member only if it sees the node alive.
            let seen = report
                .observations
                .get(node)
                .filter(|observation| observation.health(known) == ObservedHealth::Alive);
            if let Some(observation) = seen {
                evidence.members.insert(*member, observation.clone());
                lives += 1;
            }
            continue;
        }
        let Some(observation) = report.observations.get(node) else { continue };
        evidence.members.insert(*member, observation.clone());
        // Skip a member that has never heard the node while another member sees it: the node's agent may just not know this member's
        // address.
        if known
            && matches!(observation, Observation::Silent { never: true, .. })
            && leader_state.is_seen(node, now)
        {
            continue;
        }
        let counts_from = leader_state.counts_from(node, observation, rules);
        let mut meaning = observation.health(known);
        // A report is no evidence of death if it was written before the node was last found alive, or too soon afterwards.
        if meaning == ObservedHealth::Dead && *at < counts_from {
            meaning = ObservedHealth::Unclear;
        }
        if matches!(observation, Observation::Alive { epoch, .. } if expected.is_some_and(|expected| expected != *epoch))
        {
            meaning = ObservedHealth::Degraded;
        }
        match meaning {
            ObservedHealth::Dead => {
                dead += 1;
                domains.insert(report.domain.as_str());
                panicked |= *observation == Observation::ReportedDown(DownReport::Panic);
            }
            ObservedHealth::Degraded => degraded += 1,
            ObservedHealth::Alive => lives += 1,
            ObservedHealth::Unclear => unclear += 1,
        }
    }
    evidence.dead = dead;
    let domains = u32::try_from(domains.len()).unwrap_or(u32::MAX);
    let abstaining = u32::try_from(evidence.abstentions.len()).unwrap_or(u32::MAX);
    let abstention =
        evidence.abstentions.iter().next().map(|(member, abstention)| format!("{member}: {abstention}"));
    let is_off =
        evidence.power == Some(Power::Off) && known && lives == 0 && dead + degraded + unclear >= needed;
    let mut is_degraded = false;
    let (verdict, waiting) = if is_off {
        (Some(Verdict::Failed(Cause::PowerOff)), None)
    } else if dead >= needed && domains < rules.domains_min {
        (None, Some(Waiting::DomainsTooFew { domains, needed: rules.domains_min }))
    } else if dead >= needed {
        (Some(Verdict::Failed(if panicked { Cause::ReportedDown } else { Cause::Silent })), None)
    } else if dead + degraded >= needed {
        is_degraded = true;
        let since = leader_state.degraded_since.get(node).copied().unwrap_or(now);
        if now.since(since) >= rules.gray_after {
            (Some(Verdict::Failed(Cause::DegradedTooLong)), None)
        } else {
            (Some(Verdict::Degraded), Some(Waiting::Degraded { after: rules.gray_after }))
        }
    } else if unclear > 0 && dead + degraded + unclear >= needed {
        (None, Some(unclear_reason(record, rules, leader_state, now)))
    } else if let Some(why) = abstention.filter(|_| lives == 0 && dead + degraded + unclear < needed) {
        (None, Some(Waiting::MembersAbstain { abstaining, needed, why }))
    } else if dead + degraded > 0 {
        // Too few members see the node as dead or degraded. If a majority sees it alive, it is healthy, whatever its previous verdict.
        let seen = (lives >= leader_state.majority()).then_some(Verdict::Healthy);
        (seen, Some(Waiting::MembersDisagree { dead: dead + degraded, needed }))
    } else if lives > 0 {
        (Some(Verdict::Healthy), None)
    } else {
        (None, (unclear > 0).then(|| unclear_reason(record, rules, leader_state, now)))
    };
    // A failed node keeps the cause that was found first, because power readings come and go.
    let is_change = |verdict: &Verdict| match (&record.verdict, verdict) {
        (Verdict::Failed(_), Verdict::Failed(_)) => false,
        // Stay failed. This case arises only on a new leader, whose timers for degraded nodes start again.
        (Verdict::Failed(Cause::DegradedTooLong), Verdict::Degraded) => false,
        // Stay failed if the only evidence is the node's down report. That report is older than the power reading "off", which has merely
        // expired.
        (Verdict::Failed(Cause::PowerOff), Verdict::Degraded) => {
            !evidence.members.values().all(|observation| matches!(observation, Observation::ReportedDown(_)))
        }
        (old, new) => old != new,
    };
    Judgement { verdict: verdict.filter(is_change), waiting, is_degraded, evidence }
}
