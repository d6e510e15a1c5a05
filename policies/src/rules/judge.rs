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
    let pause = state.instance_on(node).and_then(|it| state.pause_of(it));
    let Some(order) = pause.filter(|order| order.is_start()) else { return false };
    if record.has_open_operation() {
        return false;
    }
    if !is_watched {
        return leader_state.powers.get(node).is_some_and(|reading| reading.power == Some(Power::On));
    }

    let has_new_verdict = record.judged > order.at;
    let has_new_holding =
        record.holding().is_some() && record.holder.as_ref().is_some_and(|it| it.since > order.at);
    let would_be_missed = state.policy_for(node).is_some_and(|(_, it)| {
        now.wall.since(order.at).0 > it.policy.detection.suspect_after.0 + REPORT_AGE_MAX.0
    });
    let is_current = has_new_verdict || has_new_holding || would_be_missed;

    is_current && record.verdict == Verdict::Healthy && leader_state.is_seen(node, now.mono)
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

/// True if [`judge`] would change nothing, however much time passes. This covers the two usual cases: a healthy node that every
/// non-abstaining member sees, and a spare that is allowed to be off and that no member sees.
pub(crate) fn is_settled(
    record: &NodeRecord,
    expected: Option<Epoch>,
    leader_state: &LeaderState,
    now: Mono,
) -> bool {
    let node = &record.node.name;
    let sees_alive = |report: &Report| {
        let observation = report.observations.get(node);
        observation
            .is_some_and(|it| it.health(true) == ObservedHealth::Alive && !has_wrong_epoch(it, expected))
    };
    let is_seen = leader_state.fresh_reports(now).any(sees_alive);
    if record.may_be_off() {
        return !is_seen;
    }

    let is_healthy = record.verdict == Verdict::Healthy;
    let all_agree = leader_state.fresh_reports(now).all(|it| it.abstention.is_some() || sees_alive(it));
    let was_degraded = leader_state.degraded_since.contains_key(node);
    is_healthy && is_seen && all_agree && !was_degraded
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
    let case = Case { record, expected, rules, leader_state, now };
    let votes = case.count_votes(colocated);

    let (verdict, waiting) = case.conclude(&votes);
    let is_degraded = votes.is_degraded();
    let verdict = verdict.filter(|new| replaces(new, &record.verdict, &votes.evidence));

    Judgement { verdict, waiting, is_degraded, evidence: votes.evidence }
}

/// One node to judge, and what is known of it.
struct Case<'a> {
    record: &'a NodeRecord,
    expected: Option<Epoch>,
    rules: &'a Detection,
    leader_state: &'a LeaderState,
    now: Mono,
}

/// How the members see the node. `evidence` has the number of those that see it dead, and the number that a verdict needs.
#[derive(Default)]
struct Votes<'a> {
    evidence: Evidence,
    alive: u32,
    degraded: u32,
    /// Members that miss the node's heartbeats, but have no result of a probe that counts.
    unclear: u32,
    /// The failure domains of the members that see it dead.
    domains: BTreeSet<&'a str>,
    has_panicked: bool,
    /// A node that has ever had a verdict counts as known, even to a member that has just started.
    is_known: bool,
}

impl Votes<'_> {
    fn is_dead(&self) -> bool {
        self.evidence.dead >= self.evidence.needed
    }

    /// The members that see the node dead or degraded.
    fn against(&self) -> u32 {
        self.evidence.dead + self.degraded
    }

    /// True if enough members miss the node, whatever their probes will find.
    fn is_missed(&self) -> bool {
        self.against() + self.unclear >= self.evidence.needed
    }

    /// The BMC's reading replaces the probes, unless a member contradicts it.
    fn is_off(&self) -> bool {
        let reads_off = self.evidence.power == Some(Power::Off);
        reads_off && self.is_known && self.alive == 0 && self.is_missed()
    }

    fn is_degraded(&self) -> bool {
        !self.is_off() && !self.is_dead() && self.against() >= self.evidence.needed
    }
}

impl<'a> Case<'a> {
    fn node(&self) -> &NodeId {
        &self.record.node.name
    }

    fn count_votes(&self, colocated: Option<MemberId>) -> Votes<'a> {
        let leader_state = self.leader_state;
        let mut votes = Votes { is_known: self.record.verdict != Verdict::Unknown, ..Votes::default() };
        votes.evidence.power = self.power();
        votes.evidence.needed = self.rules.members_min.unwrap_or(leader_state.majority());

        // A member that went silent together with its node cannot vote on that node, so the verdict waits for neither its vote nor its
        // failure domain.
        if let Some(lost) = colocated.filter(|member| self.is_silent_voter(*member)) {
            let others = count(leader_state.voters.len().saturating_sub(1));
            votes.evidence.needed = votes.evidence.needed.min(others.max(leader_state.majority()));
            votes.domains.extend(leader_state.reports.get(&lost).map(|(report, _)| report.domain.as_str()));
        }

        for (member, (report, at)) in &leader_state.reports {
            if self.now.since(*at) <= REPORT_AGE_MAX {
                self.count_vote(&mut votes, *member, report, *at);
            }
        }
        votes
    }

    fn is_silent_voter(&self, member: MemberId) -> bool {
        let has_reported = self.leader_state.fresh_reports(self.now).any(|report| report.member == member);
        self.leader_state.voters.contains(&member) && !has_reported
    }

    /// The node's power, if the reading is evidence.
    fn power(&self) -> Option<Power> {
        // A cached power state comes from a database, and not from the BMC.
        if self.record.node.is_power_cached() {
            return None;
        }

        let is_seen = self.leader_state.is_seen(self.node(), self.now);
        let power = self.leader_state.power(self.node())?;
        (power == Power::On || self.record.is_off_evidence(is_seen)).then_some(power)
    }

    fn count_vote(&self, votes: &mut Votes<'a>, member: MemberId, report: &'a Report, written: Mono) {
        let observation = report.observations.get(self.node());

        // An abstaining member counts only if it sees the node alive.
        if let Some(abstention) = &report.abstention {
            votes.evidence.abstentions.insert(member, abstention.clone());
            if let Some(alive) = observation.filter(|it| it.health(votes.is_known) == ObservedHealth::Alive) {
                votes.evidence.members.insert(member, alive.clone());
                votes.alive += 1;
            }
            return;
        }

        let Some(observation) = observation else { return };
        votes.evidence.members.insert(member, observation.clone());

        // While another member sees the node, its agent may just not know this member's address.
        let was_never_heard = matches!(observation, Observation::Silent { never: true, .. });
        if votes.is_known && was_never_heard && self.leader_state.is_seen(self.node(), self.now) {
            return;
        }

        match self.health(observation, votes.is_known, written) {
            ObservedHealth::Dead => {
                votes.evidence.dead += 1;
                votes.domains.insert(report.domain.as_str());
                votes.has_panicked |= *observation == Observation::ReportedDown(DownReport::Panic);
            }
            ObservedHealth::Degraded => votes.degraded += 1,
            ObservedHealth::Alive => votes.alive += 1,
            ObservedHealth::Unclear => votes.unclear += 1,
        }
    }

    fn health(&self, observation: &Observation, is_known: bool, written: Mono) -> ObservedHealth {
        if has_wrong_epoch(observation, self.expected) {
            return ObservedHealth::Degraded;
        }

        // A report is no evidence of death if it was written before the node was last found alive, or too soon afterwards.
        let health = observation.health(is_known);
        let is_outdated = written < self.leader_state.counts_from(self.node(), observation, self.rules);
        if health == ObservedHealth::Dead && is_outdated { ObservedHealth::Unclear } else { health }
    }

    /// The verdict that the votes support, and why the node is not failed if something is wrong with it. The first rule that fits decides.
    fn conclude(&self, votes: &Votes) -> (Option<Verdict>, Option<Waiting>) {
        let needed = votes.evidence.needed;

        if votes.is_off() {
            return (Some(Verdict::Failed(Cause::PowerOff)), None);
        }
        if votes.is_dead() {
            return self.conclude_dead(votes);
        }
        if votes.is_degraded() {
            return self.conclude_degraded();
        }

        if votes.unclear > 0 && votes.is_missed() {
            return (None, Some(self.unclear_reason()));
        }
        if votes.alive == 0
            && let Some((member, abstention)) = votes.evidence.abstentions.first_key_value()
        {
            let (abstaining, why) =
                (count(votes.evidence.abstentions.len()), format!("{member}: {abstention}"));
            return (None, Some(Waiting::MembersAbstain { abstaining, needed, why }));
        }

        // Too few members are against the node. If a majority sees it alive, it is healthy, whatever its previous verdict.
        if votes.against() > 0 {
            let verdict = (votes.alive >= self.leader_state.majority()).then_some(Verdict::Healthy);
            return (verdict, Some(Waiting::MembersDisagree { dead: votes.against(), needed }));
        }
        if votes.alive > 0 {
            return (Some(Verdict::Healthy), None);
        }

        (None, (votes.unclear > 0).then(|| self.unclear_reason()))
    }

    fn conclude_dead(&self, votes: &Votes) -> (Option<Verdict>, Option<Waiting>) {
        let domains = count(votes.domains.len());
        if domains < self.rules.domains_min {
            return (None, Some(Waiting::DomainsTooFew { domains, needed: self.rules.domains_min }));
        }

        let cause = if votes.has_panicked { Cause::ReportedDown } else { Cause::Silent };
        (Some(Verdict::Failed(cause)), None)
    }

    fn conclude_degraded(&self) -> (Option<Verdict>, Option<Waiting>) {
        let since = self.leader_state.degraded_since.get(self.node()).copied().unwrap_or(self.now);
        if self.now.since(since) >= self.rules.gray_after {
            return (Some(Verdict::Failed(Cause::DegradedTooLong)), None);
        }

        (Some(Verdict::Degraded), Some(Waiting::Degraded { after: self.rules.gray_after }))
    }

    /// Why the members that do not see the node cast no vote.
    fn unclear_reason(&self) -> Waiting {
        if self.record.verdict == Verdict::Unknown {
            return Waiting::NeverHeard;
        }

        let reports = self.leader_state.fresh_reports(self.now);
        let faults = reports.filter_map(|report| report.probe_faults.nodes.get(self.node()).copied());
        match faults.max_by_key(|fault| fault.explains_silence()) {
            Some(fault) => {
                Waiting::CannotProbe { fault, after: without_probe_after(self.record, self.rules, fault) }
            }
            None => Waiting::Probing,
        }
    }
}

fn has_wrong_epoch(observation: &Observation, expected: Option<Epoch>) -> bool {
    matches!((observation, expected), (Observation::Alive { epoch, .. }, Some(expected)) if *epoch != expected)
}

/// Whether the new verdict takes the old one's place.
fn replaces(new: &Verdict, old: &Verdict, evidence: &Evidence) -> bool {
    match (old, new) {
        // A failed node keeps the cause that was found first, because power readings come and go.
        (Verdict::Failed(_), Verdict::Failed(_)) => false,
        // This arises only on a new leader, whose timers for degraded nodes start again.
        (Verdict::Failed(Cause::DegradedTooLong), Verdict::Degraded) => false,
        // The node's own down report is older than the power reading "off", which has merely expired.
        (Verdict::Failed(Cause::PowerOff), Verdict::Degraded) => {
            !evidence.members.values().all(|observation| matches!(observation, Observation::ReportedDown(_)))
        }
        (old, new) => old != new,
    }
}

fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}
