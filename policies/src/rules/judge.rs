//! Computes a node's verdict from the members' observations. A pure function, one node at a time.

use crate::model::{Cause, Evidence, Verdict, Waiting};
use crate::policy::Detection;
use crate::rules::holder_contacts::REPORT_GAP_MAX;
use crate::rules::leader_state::{LeaderState, REPORT_AGE_MAX};
use crate::state::InstanceRecord;
use crate::state::{ClusterState, NodeRecord};
use crate::util::count;
use std::collections::BTreeSet;
use vocabulary::*;

/// A holder's message shows for this long that a node without heartbeats lives. Lower: a restart of that holder costs the node its power.
/// Higher: if such a node hangs, it is replaced later.
const HOLDER_VOUCHES_FOR: Millis = Millis(5 * HOLDER_POLL.0);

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
    instance: &InstanceRecord,
    is_watched: bool,
    leader_state: &LeaderState,
    now: Now,
) -> bool {
    let node = &record.node.name;
    let Some(order) = state.pause_of(instance).filter(|order| order.is_start()) else { return false };
    if record.has_open_operation() || record.proof().is_some() {
        return false;
    }
    if !is_watched {
        return leader_state.powers.get(node).is_some_and(|reading| reading.power == Some(Power::On));
    }

    let has_new_verdict = record.judged > order.at;
    let has_new_holding = record.holding_for(instance).is_some()
        && record.holding_since(instance).is_some_and(|it| it > order.at);
    let would_be_missed = state.policy_for(node).is_some_and(|(_, it)| {
        now.wall.since(order.at).0 > it.policy.detection.suspect_after.0 + REPORT_AGE_MAX.0
    });
    let is_current = has_new_verdict || has_new_holding || would_be_missed;

    let is_seen = is_current && record.verdict == Verdict::Healthy && leader_state.is_seen(node, now.mono);
    let is_holder_heard = has_new_holding && record.verdict == Verdict::Degraded && record.is_reporting();
    is_seen || is_holder_heard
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
    /// The time for which the node has been degraded does not count against it.
    pub(crate) is_excused: bool,
    pub(crate) evidence: Evidence,
}

impl Judgement {
    /// Records when the node became degraded; the longer timeout counts from then.
    pub(crate) fn track_degraded(&self, node: &NodeId, leader_state: &mut LeaderState, now: Mono) {
        if self.is_degraded && !self.is_excused {
            leader_state.degraded_since.entry(node.clone()).or_insert(now);
        } else if self.is_excused || self.waiting.is_none() {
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

/// What the rest of the state says about a node.
#[derive(Clone, Copy, Default)]
pub(crate) struct Circumstances {
    /// The member that runs on the node.
    pub(crate) colocated: Option<MemberId>,
    /// If set, a node that reports no epoch is degraded.
    pub(crate) expected: Option<Epoch>,
    /// A spare that used to get answers from the node's service has just reported that it gets none.
    pub(crate) is_service_lost: bool,
}

/// Judges one node that is expected to be alive.
pub(crate) fn judge(
    record: &NodeRecord,
    Circumstances { colocated, expected, is_service_lost }: Circumstances,
    rules: &Detection,
    leader_state: &LeaderState,
    now: Mono,
) -> Judgement {
    let case = Case { record, expected, rules, leader_state, now };
    let votes = case.count_votes(colocated);

    let (verdict, waiting) = match case.conclude(&votes) {
        (_, Some(Waiting::Degraded { .. }))
            if is_service_lost && case.are_all_processes_silent(&votes, colocated) =>
        {
            (Some(Verdict::Failed(Cause::Hung)), None)
        }
        conclusion => conclusion,
    };
    let is_degraded = votes.is_degraded();

    let is_away = matches!(waiting, Some(Waiting::ExpectedBack { .. })) && !votes.is_holder_heard();
    // An outage can stop heartbeats, but cannot make a node report a shutdown.
    let is_outage_to_blame = is_away && !votes.has_shutdown_notice();
    let is_excused =
        is_outage_to_blame || waiting == Some(Waiting::HolderHeard) || case.may_miss_holder(&votes);

    let verdict = verdict
        .filter(|new| replaces(new, &record.verdict, &votes) || case.has_outdated_evidence(new, &votes));

    Judgement { verdict, waiting, is_degraded, is_excused, evidence: votes.evidence }
}

/// Whether a node that was judged failed may still be fenced for that. A verdict stands until a majority hears the node, and the failover
/// may begin long after it.
///
/// # Errors
/// Too many members hear the node, or expect it back, or do not report; or its holder is heard.
pub(crate) fn check_still_failed(
    state: &ClusterState,
    node: &NodeId,
    leader_state: &LeaderState,
    now: Mono,
) -> Result<(), Waiting> {
    let Some((record, (_, policy))) = state.nodes.get(node).zip(state.policy_of_node(node)) else {
        return Ok(());
    };
    let (expected, rules) = (state.expected_epoch(record), &policy.policy.detection);
    let case = Case { record, expected, rules, leader_state, now };
    let votes = case.count_votes(state.member_on(node));

    if votes.is_holder_heard() {
        return Err(Waiting::HolderHeard);
    }
    if votes.alive == 0 && case.was_last_read_off() {
        return Ok(());
    }

    let expecting = count(leader_state.members_expecting(node, now));
    // A member that has just started has no observation yet.
    let observers = count(leader_state.fresh_observations(node, now).count());
    let witnesses = observers.saturating_sub(votes.alive + expecting);
    let has_enough_witnesses = witnesses >= votes.evidence.needed;
    // A member of an older release may have had the same outage, and not say so.
    let may_lack_reports =
        !state.level.has(LevelRule::ReturnTimes) && leader_state.may_be_in_outage(node, now);

    if may_lack_reports || (expecting > 0 && !has_enough_witnesses) {
        return Err(Waiting::ExpectedBack { node: node.clone() });
    }
    if !has_enough_witnesses {
        return Err(Waiting::MembersDisagree { dead: votes.against(), needed: votes.evidence.needed });
    }
    Ok(())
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
    /// Members that miss the node's heartbeats, but expect it back or have no result of a probe that counts.
    unclear: u32,
    /// Members whose last heartbeat is clearly older than the holder's last message. They are counted above too.
    outlived: u32,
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

    fn has_shutdown_notice(&self) -> bool {
        self.evidence.members.values().any(|it| *it == Observation::ReportedDown(DownReport::Shutdown))
    }

    /// True if the holder has been heard since enough members lost the heartbeats.
    fn is_holder_heard(&self) -> bool {
        self.outlived >= self.evidence.needed
    }

    fn is_degraded(&self) -> bool {
        let is_reachable = !self.is_off() && !self.is_dead();
        self.is_holder_heard() || (is_reachable && self.against() >= self.evidence.needed)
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
        self.leader_state.voters.contains(&member) && !self.has_reported(member)
    }

    fn has_reported(&self, member: MemberId) -> bool {
        self.leader_state.fresh_reports(self.now).any(|report| report.member == member)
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

    /// True if the last reading is evidence that the node is off, however old it is.
    fn was_last_read_off(&self) -> bool {
        let is_evidence = !self.record.node.is_power_cached() && self.record.is_off_evidence(false);
        is_evidence && self.leader_state.off.contains(self.node())
    }

    /// True if the holder is still heard, although the heartbeats have stopped on all paths or on some.
    fn does_holder_outlive(&self, observation: &Observation) -> bool {
        let Some(heard_at) = self.leader_state.holder_heard_at(self.record) else { return false };
        let is_recent = self.leader_state.listened_since(heard_at, self.now) < HOLDER_VOUCHES_FOR;

        let silent_for = match observation {
            Observation::Alive { few_paths: Some(_), write_stale: None, .. } => return is_recent,
            Observation::Silent { lasting, .. } => *lasting,
            // A node that shuts down is heard for a while. One that is still heard at the limit has only stopped its agent.
            Observation::ReportedDown(DownReport::Shutdown) if self.has_reached_degraded_limit() => {
                self.degraded_for().max(self.rules.gray_after)
            }
            Observation::ReportedDown(_) | Observation::Alive { .. } => return false,
        };

        // A machine that hangs may send its holder's last message up to one interval after its last heartbeat, and `suspect_after` covers
        // at least two. A long silence is reported too coarsely for this comparison.
        let is_after_heartbeats = self.now.since(heard_at).0 + self.rules.suspect_after.0 / 2 < silent_for.0;
        let has_long_lived_without =
            self.record.verdict == Verdict::Degraded && silent_for > HOLDER_VOUCHES_FOR;

        is_recent && (is_after_heartbeats || has_long_lived_without)
    }

    /// True if no probe can tell a dead agent from a dead machine, and the holder's next message is not overdue yet.
    fn awaits_holder(&self, observation: &Observation) -> bool {
        let has_no_probe = matches!(observation, Observation::Silent { probe: ProbeResult::NoProbe, .. });
        has_no_probe && self.record.has_current_report() && !self.is_holder_silent()
    }

    /// True if the node answers the other members' probes, but not the leader's. Its holder's silence then says nothing.
    fn may_miss_holder(&self, votes: &Votes) -> bool {
        let own = self.leader_state.leader.and_then(|member| votes.evidence.members.get(&member));
        let is_out_of_reach = matches!(own, Some(Observation::Silent { probe: ProbeResult::NoReply, .. }));
        votes.is_degraded() && !votes.is_holder_heard() && is_out_of_reach && self.record.holder.is_some()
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

        if votes.is_known && self.does_holder_outlive(observation) {
            votes.outlived += 1;
        }
        let is_known_off = matches!(self.record.verdict, Verdict::Failed(_)) && self.was_last_read_off();
        let is_expected_back = report.expected_back.contains(self.node()) && !is_known_off;
        if is_expected_back || self.awaits_holder(observation) {
            votes.unclear += 1;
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

        if votes.is_holder_heard() {
            return self.conclude_holder_heard();
        }
        if votes.is_off() {
            return (Some(Verdict::Failed(Cause::PowerOff)), None);
        }
        if votes.is_dead() {
            return self.conclude_dead(votes);
        }
        if votes.is_degraded() {
            return self.conclude_degraded(votes);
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

    fn conclude_degraded(&self, votes: &Votes) -> (Option<Verdict>, Option<Waiting>) {
        if self.may_miss_holder(votes) {
            let Evidence { dead, needed, .. } = votes.evidence;
            return (Some(Verdict::Degraded), Some(Waiting::MembersDisagree { dead, needed }));
        }
        if self.has_been_degraded_too_long() {
            return (Some(Verdict::Failed(Cause::DegradedTooLong)), None);
        }

        (Some(Verdict::Degraded), Some(Waiting::Degraded { after: self.rules.gray_after }))
    }

    /// True if the node's agent, its holder and its member have all stopped, for as long as its service has had to answer a spare.
    fn are_all_processes_silent(&self, votes: &Votes, colocated: Option<MemberId>) -> bool {
        let is_agent_silent =
            votes.evidence.members.values().all(|it| matches!(it, Observation::Silent { .. }));

        let is_member_silent = colocated.is_none_or(|member| !self.has_reported(member));

        is_agent_silent
            && self.is_holder_silent()
            && is_member_silent
            && self.degraded_for() >= URGENT_CHECK_MAX
    }

    fn is_holder_silent(&self) -> bool {
        let heard_at = self.leader_state.holder_heard_at(self.record).unwrap_or(self.leader_state.took_over);
        self.leader_state.listened_since(heard_at, self.now) > REPORT_GAP_MAX
    }

    /// True if a failed node that answers probes has fallen silent since its verdict, or is heard again. Only the evidence tells the log
    /// whether its holder's last report still counts.
    fn has_outdated_evidence(&self, new: &Verdict, votes: &Votes) -> bool {
        if !self.record.verdict.is_failed_but_reachable() || !new.is_failed_but_reachable() {
            return false;
        }

        match (self.record.evidence.has_heartbeats(), votes.evidence.has_heartbeats()) {
            (true, false) => self.is_holder_silent(),
            // A node that some member finds healthy is about to get another verdict.
            (false, true) => votes.alive == 0,
            (true, true) | (false, false) => false,
        }
    }

    /// The holder of a node that returns may be heard just before its heartbeats, so those get the usual time.
    fn conclude_holder_heard(&self) -> (Option<Verdict>, Option<Waiting>) {
        if self.record.verdict != Verdict::Degraded && self.degraded_for() < self.rules.suspect_after {
            return (None, Some(self.unclear_reason()));
        }

        (Some(Verdict::Degraded), Some(Waiting::HolderHeard))
    }

    fn has_been_degraded_too_long(&self) -> bool {
        self.degraded_for() >= self.rules.gray_after
    }

    /// Also true on a new leader, whose timer has started again.
    fn has_reached_degraded_limit(&self) -> bool {
        self.has_been_degraded_too_long() || self.record.verdict == Verdict::Failed(Cause::DegradedTooLong)
    }

    fn degraded_for(&self) -> Millis {
        self.leader_state.degraded_since.get(self.node()).map_or(Millis(0), |since| self.now.since(*since))
    }

    /// Why the members that do not see the node cast no vote.
    fn unclear_reason(&self) -> Waiting {
        if self.record.verdict == Verdict::Unknown {
            return Waiting::NeverHeard;
        }
        if self.leader_state.members_expecting(self.node(), self.now) > 0 {
            return Waiting::ExpectedBack { node: self.node().clone() };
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

/// A heartbeat has room for the epoch of one instance, so that of any will do.
fn has_wrong_epoch(observation: &Observation, expected: Option<Epoch>) -> bool {
    expected.is_some() && matches!(observation, Observation::Alive { epoch: Epoch(0) | Epoch::STANDBY, .. })
}

/// Whether the new verdict takes the old one's place.
fn replaces(new: &Verdict, old: &Verdict, votes: &Votes) -> bool {
    match (old, new) {
        (Verdict::Failed(_), Verdict::Degraded) if votes.is_holder_heard() => true,
        // A failed node keeps the cause that was found first, because power readings come and go. But one that was reachable can still die.
        (Verdict::Failed(old), Verdict::Failed(new)) => old.is_reachable() && !new.is_reachable(),
        // This arises only on a new leader, whose timers for degraded nodes start again.
        (Verdict::Failed(Cause::DegradedTooLong), Verdict::Degraded) => false,
        // The node's own down report is older than the power reading "off", which has merely expired.
        (Verdict::Failed(Cause::PowerOff), Verdict::Degraded) => {
            !votes.evidence.members.values().all(|it| matches!(it, Observation::ReportedDown(_)))
        }
        (old, new) => old != new,
    }
}
