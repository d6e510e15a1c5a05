//! The leader's volatile state: members' reports, power readings, and timestamps on the leader's own clock. All of it may be lost. A new
//! leader starts empty and must wait for older commands again (R5), so it is slower but never less safe.

mod cut_off;
pub(crate) mod deadlines;
mod lease_refusals;
mod signs_of_life;

pub use lease_refusals::LeaseRefusals;

use crate::model::{Intent, Phase, Step, Verdict};
use crate::policy::{Detection, Policy};
use crate::preflight::fence_readiness::{FenceChecks, start_blocker};
use crate::preflight::readiness::Checks;
use crate::preflight::risk::Risk;
use crate::rules::holder_contacts::HolderContacts;
use crate::rules::lease_clock::LeaseClock;
use crate::state::{ClusterState, NodeOperation, NodeRecord};
use crate::util::count;
use deadlines::{Deadline, Stopwatches, Task};
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::*;

/// A report older than this is ignored. Members report once a second and on each change.
pub const REPORT_AGE_MAX: Millis = Millis(3000);
/// A BMC reading older than this is no evidence.
pub(crate) const POWER_AGE_MAX: Millis = Millis(2000);
/// The window of the fencing limit `fences_per_10min_max`. A fenced node also counts as failed for this long.
pub(crate) const BRAKE_WINDOW: Millis = Millis(600_000);

/// Minimum time between two commits of one node's hardware. Lower: a flapping link or a faulty agent fills the log. Higher: a repaired
/// node becomes a usable spare later. Agents report every five minutes.
pub(crate) const DISCOVER_PAUSE: Millis = Millis(60_000);

/// The result of the latest power read from a BMC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LastPower {
    NeverRead,
    NoReply,
    Read(Power),
}

/// One response of a BMC. It was true at some time between `requested` and `received`, which may be many seconds apart.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PowerReading {
    /// `None` if the BMC did not respond.
    pub(crate) power: Option<Power>,
    pub(crate) requested: Mono,
    pub(crate) received: Mono,
}

impl PowerReading {
    /// The power state, if it is fresh enough to act on. "Off" helps to judge a node failed, so its age counts from the request. "On" only
    /// causes a fenced node to be powered off again. That must work with a slow BMC too, so the age of "on" counts from the response.
    fn fresh(&self, now: Mono) -> Option<Power> {
        let since = match self.power? {
            Power::Off => self.requested,
            Power::On => self.received,
        };
        if now.since(since) <= POWER_AGE_MAX { self.power } else { None }
    }
}

/// The current observations of a potential spare.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Presence {
    pub(crate) power: LastPower,
    /// Whether some member sees the node waiting as a hot spare. One member is enough: if that member is wrong, the spare is started cold.
    pub(crate) waits_hot: bool,
    /// Whether some member sees the node alive.
    pub(crate) is_seen: bool,
    /// Why the node's fence device could not power it on.
    pub(crate) fence_fault: Option<FenceFault>,
    pub(crate) boot_risk: Option<Risk>,
}

impl Presence {
    /// True if anything suggests that the node runs, even an old power reading.
    pub(crate) fn may_be_on(&self) -> bool {
        self.is_seen || self.power == LastPower::Read(Power::On)
    }
}

impl LastPower {
    /// Converts a reading; `None` means that the BMC did not respond.
    pub(crate) fn of(reading: Option<Power>) -> Self {
        reading.map_or(LastPower::NoReply, LastPower::Read)
    }
}

/// Observations and timestamps that are not replicated.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaderState {
    pub(crate) voters: BTreeSet<MemberId>,
    /// Members that report, but whose data is out of date. They do not count toward any quorum.
    pub(crate) unfit: BTreeSet<MemberId>,
    /// The highest cluster level that every member supports.
    pub(crate) supported: Level,
    /// The newest report of each member, including this member, with a lower bound (on the local clock) for when the report was written.
    pub(crate) reports: BTreeMap<MemberId, (Report, Mono)>,
    /// The timestamp of each other member's newest report, which is echoed back to that member.
    pub(crate) last_received: BTreeMap<MemberId, Stamp>,
    /// Members that send deltas against a full report that this member does not have.
    pub(crate) missed: BTreeSet<MemberId>,
    /// Nodes to judge in the next pass: those that have changed, and those whose judgement can change as time passes. All other nodes are
    /// settled.
    pub(crate) unjudged: BTreeSet<NodeId>,
    /// The members whose reports counted at the last pass, each with whether it abstained.
    pub(crate) last_reporters: Vec<(MemberId, bool)>,
    /// Since when the home of each instance that may return there has been fit for it. A new leader counts anew.
    pub(crate) home_fit_since: BTreeMap<InstanceId, Mono>,
    /// The newest reading from each BMC.
    pub(crate) powers: BTreeMap<NodeId, PowerReading>,
    /// The nodes whose latest power reading under this leadership was "off".
    pub(crate) off: BTreeSet<NodeId>,
    /// The moment of the last pass, from which [`LeaderState::power`] counts the age of a reading.
    pub(crate) judged_at: Mono,
    /// When each node was last found to be alive: judged healthy, or seen to have taken over.
    pub(crate) alive_since: BTreeMap<NodeId, Mono>,
    /// When this member first learned of each failed node's verdict.
    pub(crate) failed_since: BTreeMap<NodeId, Mono>,
    /// Since when enough members have seen each node as degraded.
    pub(crate) degraded_since: BTreeMap<NodeId, Mono>,
    /// For each intent: when this member applied it, and when this member applied its outcome.
    pub(crate) intents: BTreeMap<LogIndex, (Mono, Option<Mono>)>,
    /// Operations that the log may not yet have marked final (no longer able to take effect). `finalize_at` is the time of the next check.
    pub(crate) not_final: BTreeSet<LogIndex>,
    pub(crate) finalize_at: Mono,
    /// Shutdown commands that were not sent, each with the time of its next attempt. Until then they count as in flight.
    pub(crate) unsent: BTreeMap<LogIndex, Mono>,
    /// Power-ons that this process has ended without sending them, because the node was on.
    pub(crate) skipped: BTreeSet<LogIndex>,
    /// The current phase of each plan, and when this member applied the entry that began the phase.
    pub(crate) phases: BTreeMap<PlanId, (Phase, Mono)>,
    /// The plans that have waited since the stopwatches were advanced, because their old node could write again.
    pub(crate) paused: BTreeSet<PlanId>,
    /// Effects that this process is executing (`None`), or whose outcome is not in the log yet. They are kept across leader changes: a
    /// re-elected leader must not resend an effect that still runs.
    pub(crate) in_flight: BTreeMap<LogIndex, Option<Outcome>>,
    /// The health that BMCs have reported and that may not be in the log yet.
    pub(crate) health: BTreeMap<NodeId, HardwareHealth>,
    /// Hardware that agents have reported and that may not be in the log yet.
    pub(crate) found: BTreeMap<NodeId, Box<Capabilities>>,
    /// When this member last applied an entry that recorded each node's hardware.
    pub(crate) discovered: BTreeMap<NodeId, Mono>,
    /// Results of the advance checks of providers. Lost with the leadership.
    pub(crate) checks: Checks,
    /// Results of the advance checks of fence devices. Also lost with the leadership.
    pub(crate) fences: FenceChecks,
    /// The last time at which this leader could not act because too many failed nodes had suspended fencing.
    pub(crate) held: Option<Mono>,
    /// When this member last tried to hand its leadership over, and to whom.
    pub(crate) handed_over: Option<(Mono, MemberId)>,
    /// When this member became leader. Intents of earlier leaders may be in flight until this time, and for a while afterwards.
    pub(crate) took_over: Mono,
    /// This member, once it has led.
    pub(crate) leader: Option<MemberId>,
    pub(crate) holders: HolderContacts,
    pub(crate) lease: LeaseClock,
    pub(crate) stopwatches: Stopwatches,
    /// By the token of the step that has ended a node's lease.
    pub(crate) lease_refusals: BTreeMap<LogIndex, LeaseRefusals>,
}

impl LeaderState {
    pub(crate) fn majority(&self) -> u32 {
        count(self.voters.len() / 2 + 1)
    }

    /// True if the member's report counts, and it can be part of a quorum.
    pub(crate) fn takes_part(&self, member: MemberId, now: Mono) -> bool {
        !self.unfit.contains(&member) && self.fresh_reports(now).any(|report| report.member == member)
    }

    /// Expires the report of a member whose node has gone silent. If the member is alive, its next report counts again.
    pub(crate) fn expire_report(&mut self, member: MemberId, now: Mono) {
        if let Some((_, at)) = self.reports.get_mut(&member) {
            *at = Mono(now.0.saturating_sub(REPORT_AGE_MAX.0 + 1)).min(*at);
        }
    }

    /// Records another member's report. The report echoes a timestamp from this member, which is the only bound on the report's age. A
    /// report without that echo may be arbitrarily old, and is ignored.
    pub(crate) fn record_report(&mut self, report: Report, me: MemberId, boot: BootId, now: Mono) {
        let (member, written) = (report.member, report.written);
        let overtaken = |known: &Stamp| known.boot == written.boot && known.moment > written.moment;
        if self.last_received.get(&member).is_some_and(overtaken) {
            return;
        }
        self.last_received.insert(member, written);
        let ours = report.heard.get(&me).filter(|ours| ours.boot == boot && ours.moment <= now.0);
        match ours.map(|ours| Mono(ours.moment)) {
            Some(after) if report.series.partial => self.record_partial(report, after),
            Some(after) => self.record_full(report, after),
            None => drop(self.reports.remove(&member)),
        }
    }

    fn record_full(&mut self, report: Report, after: Mono) {
        match self.reports.get(&report.member).map(|(old, _)| &old.observations) {
            Some(old) if old.keys().eq(report.observations.keys()) => {
                let changed =
                    old.iter().zip(report.observations.values()).filter(|((_, old), new)| old != new);
                self.unjudged.extend(changed.map(|((node, _), _)| node.clone()));
            }
            // Clearing this list makes the next pass judge every node.
            Some(_) | None => self.last_reporters.clear(),
        }
        self.missed.remove(&report.member);
        self.reports.insert(report.member, (report, after));
    }

    /// Applies a delta report. The delta is dropped if this member does not have the full report that it builds on.
    fn record_partial(&mut self, mut report: Report, after: Mono) {
        let series = |it: &Report| (it.written.boot, it.series.number);
        let known = self.reports.get_mut(&report.member).filter(|(old, _)| series(old) == series(&report));
        let Some(known) = known else {
            self.missed.insert(report.member);
            return;
        };
        for (node, observation) in
            std::mem::replace(&mut report.observations, std::mem::take(&mut known.0.observations))
        {
            if report.observations.insert(node.clone(), observation.clone()) != Some(observation) {
                self.unjudged.insert(node);
            }
        }
        *known = (report, after);
    }

    /// Begins a pass and takes the nodes to judge: all of them if the set of reporting members has changed since the last pass.
    pub(crate) fn take_unjudged(&mut self, state: &ClusterState, now: Mono) -> BTreeSet<NodeId> {
        self.judged_at = now;
        let reporters = || self.fresh_reports(now).map(|report| (report.member, report.abstention.is_some()));
        if !reporters().eq(self.last_reporters.iter().copied()) {
            self.last_reporters = reporters().collect();
            self.unjudged = state.nodes.keys().cloned().collect();
        }
        std::mem::take(&mut self.unjudged)
    }

    /// Drops the data of nodes that `keep` rejects. Their `alive_since` entries stay, because old reports may still arrive.
    pub(crate) fn retain_nodes(&mut self, keep: impl Fn(&NodeId) -> bool) {
        for (report, _) in self.reports.values_mut() {
            report.observations.retain(|node, _| keep(node));
        }
        self.powers.retain(|node, _| keep(node));
        self.off.retain(&keep);
        self.unjudged.retain(&keep);
        self.failed_since.retain(|node, _| keep(node));
        self.degraded_since.retain(|node, _| keep(node));
        self.found.retain(|node, _| keep(node));
        self.discovered.retain(|node, _| keep(node));
    }

    pub(crate) fn judged(&mut self, node: &NodeId, verdict: &Verdict, now: Mono) {
        match verdict {
            Verdict::Failed(_) => drop(self.failed_since.entry(node.clone()).or_insert(now)),
            Verdict::Healthy => {
                self.alive_since.insert(node.clone(), now);
                self.failed_since.remove(node);
            }
            Verdict::Unknown | Verdict::Degraded => drop(self.failed_since.remove(node)),
        }
    }

    /// How long ago this member learned that the node was judged failed.
    pub(crate) fn failed_for(&self, node: &NodeId, now: Mono) -> Millis {
        self.failed_since.get(node).map_or(Millis(0), |since| now.since(*since))
    }

    /// True if this member learned less than `length` ago that the node was judged failed.
    pub(crate) fn failed_within(&self, node: &NodeId, length: Millis, now: Mono) -> bool {
        self.failed_since.get(node).is_some_and(|since| now.since(*since) < length)
    }

    /// The steps that record hardware that agents have reported and the state does not have yet.
    pub(crate) fn hardware_updates(&self, state: &ClusterState, now: Mono) -> Vec<Step> {
        let is_news = |node: &NodeId, found: &Capabilities| {
            let record = state.nodes.get(node);
            let paused = self.discovered.get(node).is_some_and(|at| now.since(*at) < DISCOVER_PAUSE);
            record.is_some_and(|record| record.found.as_deref() != Some(found)) && !paused
        };
        let news = self.found.iter().filter(|(node, found)| is_news(node, found));
        news.map(|(node, found)| Step::Discover { node: node.clone(), found: found.clone() }).collect()
    }

    /// Records a BMC's reading, unless a reading that was requested later has already arrived.
    pub(crate) fn record_power(&mut self, node: NodeId, power: Option<Power>, took: Millis, now: Mono) {
        // The BMC has become unreachable or reachable again: check why.
        if self.powers.get(&node).is_some_and(|known| known.power.is_some() != power.is_some()) {
            self.fences.schedule(&node, now);
        }
        let requested = Mono(now.0.saturating_sub(took.0));
        if self.powers.get(&node).is_none_or(|known| known.requested <= requested) {
            match power {
                Some(Power::Off) => self.off.insert(node.clone()),
                Some(Power::On) | None => self.off.remove(&node),
            };
            self.powers.insert(node, PowerReading { power, requested, received: now });
        }
    }

    pub(crate) fn power(&self, node: &NodeId) -> Option<Power> {
        self.powers.get(node)?.fresh(self.judged_at)
    }

    /// The time from which a report with this observation is evidence of death. Reports from before the node was last found alive do not
    /// count, and a silence must have lasted the full `suspect_after` since the node was found alive.
    pub(crate) fn counts_from(&self, node: &NodeId, observation: &Observation, rules: &Detection) -> Mono {
        match (self.alive_since.get(node), observation) {
            (None, _) => Mono(0),
            (Some(since), Observation::ReportedDown(_)) => *since,
            (Some(since), Observation::Alive { .. } | Observation::Silent { .. }) => {
                *since + rules.suspect_after
            }
        }
    }

    /// The observations of a potential spare: its BMC's last reading, however old, and whether it waits as a hot spare.
    pub(crate) fn presence(&self, node: &NodeId, now: Mono) -> Presence {
        let power = self.powers.get(node).map_or(LastPower::NeverRead, |last| LastPower::of(last.power));
        let waits_hot = self.fresh_observations(node, now).any(Observation::is_hot_spare);
        let boot_risk = Risk::of_boot(self.fences.levels(node));
        Presence {
            power,
            waits_hot,
            is_seen: self.is_seen(node, now),
            boot_risk,
            fence_fault: start_blocker(self.fences.levels(node)),
        }
    }

    /// True while a node that an operator has powered on outside maintenance does not fail over. It gets as long to start as a spare does.
    pub(crate) fn awaits_start(&self, record: &NodeRecord, now: Wall) -> bool {
        let Some(NodeOperation { order, intent }) = self.unanswered_power_on(record) else { return false };
        let Some(until) = order.until else { return false };

        // The stopwatch lags behind the order's own time if the node has had an excuse.
        let counted = self.stopwatches.counted(&Deadline::of(Task::Return, intent));
        now < until || counted.is_some_and(|counted| counted < until.since(order.at))
    }

    /// An operator's power-on that gives the node time to start, unless the node has been found alive since.
    pub(crate) fn unanswered_power_on<'r>(&self, record: &'r NodeRecord) -> Option<&'r NodeOperation> {
        let operation = record.operations.last().filter(|it| it.order.until.is_some())?;
        let ordered_at = self.intents.get(&operation.intent.token).map(|(began, _)| began);

        let is_refused = matches!(operation.intent.end, Some((Outcome::Refused(_), _)));
        let has_come_up = self.alive_since.get(&record.node.name) > ordered_at;
        (!is_refused && !has_come_up).then_some(operation)
    }

    /// True if some member's fresh report says that the node is alive.
    pub(crate) fn is_seen(&self, node: &NodeId, now: Mono) -> bool {
        self.fresh_observations(node, now).any(|observation| matches!(observation, Observation::Alive { .. }))
    }

    /// The number of members that give the node time to return from an outage.
    pub(crate) fn members_expecting(&self, node: &NodeId, now: Mono) -> usize {
        self.fresh_reports(now).filter(|report| report.expected_back.contains(node)).count()
    }

    /// True if a member expects the node back, and others may have had the same outage. A member that has only just started has seen no
    /// outage. A majority that has listened all the time outweighs it, or a member that keeps restarting would delay a failover for ever.
    pub(crate) fn may_be_in_outage(&self, node: &NodeId, now: Mono) -> bool {
        let has_heard_it = |report: &&Report| {
            !matches!(report.observations.get(node), Some(Observation::Silent { never: true, .. }))
        };
        let listeners = || self.fresh_reports(now).filter(has_heard_it);

        let has_lost_it = listeners().any(|report| report.expected_back.contains(node));
        let lacks_listeners = count(listeners().count()) < self.majority();
        has_lost_it || (lacks_listeners && self.members_expecting(node, now) > 0)
    }

    /// True if an operator has confirmed that the node is off, and no sign of life contradicts that.
    pub(crate) fn is_confirmed_off(&self, record: &NodeRecord, now: Mono) -> bool {
        record.confirmed_off.is_some() && !self.shows_life(record, now)
    }

    /// The reports that are recent enough to count.
    pub(crate) fn fresh_reports(&self, now: Mono) -> impl Iterator<Item = &Report> {
        self.reports
            .values()
            .filter(move |(_, at)| now.since(*at) <= REPORT_AGE_MAX)
            .map(|(report, _)| report)
    }

    pub(crate) fn fresh_observations(&self, node: &NodeId, now: Mono) -> impl Iterator<Item = &Observation> {
        self.fresh_reports(now).filter_map(|report| report.observations.get(node))
    }

    /// True if no duplicate of this intent's command can still take effect, so that later steps need not wait for it (R5). This takes the
    /// device class's `effect_max`, counted from the intent's end or from when its leader lost the right to send. Even a command that was
    /// confirmed, or that the device refused, may have a late duplicate in flight.
    pub(crate) fn is_drained(
        &self,
        intent: &Intent,
        leader: LeaderEpoch,
        policy: &Policy,
        now: Mono,
    ) -> bool {
        if self.in_flight.contains_key(&intent.token) {
            return false;
        }
        // Trust "not sent" only for intents of this leadership: an earlier leader may already have sent an older intent's command.
        let unsent = matches!(&intent.end, Some((Outcome::Refused(refusal), _)) if refusal.is_unsent());
        if intent.is_final || intent.leader == leader && unsent {
            return true;
        }
        if self.skipped.contains(&intent.token) {
            return true;
        }
        let Some((began, ended)) = self.intents.get(&intent.token) else { return false };
        let sent_until = match (ended, intent.leader == leader) {
            (Some(ended), true) => *ended,
            (Some(ended), false) => (*ended).max(self.took_over),
            // This leader's intent is not in flight and has no outcome, so its command was not sent and will not be.
            (None, true) => *began,
            (None, false) => (*began).max(self.took_over),
        };
        now.since(sent_until) >= effect_max(&intent.action, policy)
    }

    /// Whether a step is within the time window of the fencing limits. This member may have applied a step of an earlier leadership long
    /// after it happened, so the wall-clock timestamp of such a step is checked too.
    pub(crate) fn is_recent(&self, intent: &Intent, leader: LeaderEpoch, now: Now) -> bool {
        self.age(intent.token, now.mono) < BRAKE_WINDOW
            && (intent.leader == leader || now.wall.since(intent.at) < BRAKE_WINDOW)
    }

    /// How long ago this member applied the intent.
    pub(crate) fn age(&self, token: LogIndex, now: Mono) -> Millis {
        self.intents.get(&token).map_or(Millis(0), |(began, _)| now.since(*began))
    }

    /// How long ago this member applied the intent's outcome.
    pub(crate) fn ended_ago(&self, token: LogIndex, now: Mono) -> Millis {
        let ended = self.intents.get(&token).and_then(|(_, ended)| *ended);
        ended.map_or(Millis(0), |ended| now.since(ended))
    }

    /// True if this member applied the intent's outcome less than `length` ago.
    pub(crate) fn ended_within(&self, token: LogIndex, length: Millis, now: Mono) -> bool {
        let ended = self.intents.get(&token).and_then(|(_, ended)| *ended);
        ended.is_some_and(|ended| now.since(ended) < length)
    }

    /// How long ago this member applied the entry that began the plan's current phase.
    pub(crate) fn in_phase(&self, plan: PlanId, now: Mono) -> Millis {
        self.phases.get(&plan).map_or(Millis(0), |(_, since)| now.since(*since))
    }

    /// Records that the plan is in this phase, and the time if the phase is new.
    pub(crate) fn enter(&mut self, plan: PlanId, phase: Phase, now: Mono) {
        let entered = self.phases.entry(plan).or_insert((phase, now));
        if entered.0 != phase {
            *entered = (phase, now);
        }
    }
}

/// The longest time after sending at which an action may still take effect, by device class.
pub(crate) fn effect_max(action: &Action, policy: &Policy) -> Millis {
    match action {
        Action::Diagnose { .. } | Action::Snapshot { .. } => Millis(0),
        // These cannot take effect late: a node's holder process ignores a superseded order, and a node whose holder has not received the
        // newer order is fenced.
        Action::StopService { .. } | Action::StartService { .. } => Millis(0),
        // A late preemption finds a newer key, and does nothing.
        Action::Preempt { .. } => Millis(0),
        // Each member grants a lease by its own state, and sends nothing to end one.
        Action::EndLease { .. } => Millis(0),
        Action::ShutDown { .. }
        | Action::PowerOff { .. }
        | Action::PowerOn { .. }
        | Action::Interrupt { .. } => policy.fencing.power_effect_max,
        Action::Revoke { .. }
        | Action::ClosePort { .. }
        | Action::Attach { .. }
        | Action::OpenPort { .. }
        | Action::AttachVif { .. }
        | Action::Claim { .. }
        | Action::Clean { .. }
        | Action::MakeVolume { .. }
        | Action::Restore { .. }
        | Action::Block { .. }
        | Action::Unblock { .. }
        | Action::SetBoot { .. } => policy.fencing.provider_effect_max,
    }
}
