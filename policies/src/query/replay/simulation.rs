//! One replay run: a discrete-event simulation of the timeline under one set of policies. Each event or timer evaluates only its own node.
//! The decisions use production code: [`LocalObservation::change`], [`MassSilence`], [`judge`], and the fencing limits in `gates.rs`.

pub(crate) mod gates;

use super::run_state::{Observer, ReplayMember, ReplayNode};
use super::timeline::{Timeline, TimelineEvent, TimelineEventKind};
use super::{Actions, ReplayParams};
use crate::detect::abstention::{Liveness, MassSilence};
use crate::detect::flight::{NodeProfile, NodeRole};
use crate::detect::observations::LocalObservation;
use crate::detect::watch::WatchChange;
use crate::model::{RETURN_TIME, Verdict};
use crate::policy::{Detection, Policy};
use crate::rules::judge::{Circumstances, judge};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use vocabulary::*;

/// Assumed duration of a fence. BMCs power off in 1 s to 10 s; policies differ only in when the fence begins.
pub(super) const FENCE_DURATION: Millis = Millis(5000);
/// Pause between retries of a fence that a fencing limit blocks: (during the first minute, afterwards).
pub(super) const RETRY: (Millis, Millis) = (Millis(1000), Millis(10_000));

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// `suspect_after` has passed since the node was last seen. Ignored if the observer's generation has changed.
    Suspect(u32, u8, u32),
    /// The probing period is over.
    ProbesDone(u32, u8, u32),
    /// The node's disk writes have become stale.
    Stale(u32, u8, u32),
    /// A deadline of the verdict has passed.
    Judge(u32),
    /// A fenced node no longer counts as recently failed.
    Forget(u32),
    /// A member's abstention may have ended.
    Settle(u8),
    Fenced,
    /// The fencing limits may allow a fence again.
    Retry,
}

/// The result of a run: its actions, each with its node and incident number.
#[derive(Default)]
pub(super) struct SimulationResult {
    pub(super) actions: Actions,
    /// Node and incident of each fence.
    pub(super) keys: Vec<(u32, u32)>,
    /// Node and incident of each blocked fence.
    pub(super) braked: Vec<(u32, u32)>,
    /// Node and incident of each actual fence during an incident.
    pub(super) actual_fences: Vec<(u32, u32)>,
}

pub(super) struct Simulation<'a> {
    pub(super) timeline: &'a Timeline,
    pub(super) policies: &'a BTreeMap<PolicyId, Policy>,
    pub(super) majority: u32,
    pub(super) since: Mono,
    pub(super) now: Mono,
    pub(super) nodes: Vec<ReplayNode>,
    pub(super) members: Vec<ReplayMember>,
    pub(super) timers: BinaryHeap<Reverse<(Mono, u64, Timer)>>,
    pub(super) timer_sequence: u64,
    pub(super) troubled: BTreeSet<u32>,
    /// The nodes that have failed and are not yet fenced.
    pub(super) pending: BTreeSet<u32>,
    pub(super) pending_since: Mono,
    pub(super) retries: bool,
    pub(super) failing: u32,
    pub(super) domains: BTreeMap<(&'a str, &'a str), u32>,
    pub(super) held: Option<Mono>,
    pub(super) in_flight: u32,
    pub(super) begun: VecDeque<Mono>,
    pub(super) result: SimulationResult,
}

/// Runs the timeline under these policies.
pub(super) fn play(
    timeline: &Timeline,
    policies: &BTreeMap<PolicyId, Policy>,
    params: &ReplayParams,
) -> SimulationResult {
    let mut simulation = Simulation::new(timeline, policies, params);
    for event in &timeline.events {
        simulation.run_until(event.at);
        simulation.take(*event);
    }
    simulation.run_until(timeline.end);
    simulation.result
}

impl<'a> Simulation<'a> {
    fn new(timeline: &'a Timeline, policies: &'a BTreeMap<PolicyId, Policy>, params: &ReplayParams) -> Self {
        // Only the number of voters matters; some may have no records.
        let voters = (1..=u64::from(params.voters)).map(MemberId).collect();
        let replay_node = |name| ReplayNode::new(name, &timeline.members, &timeline.domains, &voters);
        Simulation {
            timeline,
            policies,
            majority: params.voters / 2 + 1,
            since: Mono(params.since.0),
            now: Mono(0),
            nodes: timeline.nodes.iter().map(replay_node).collect(),
            members: timeline.members.iter().map(|_| ReplayMember::default()).collect(),
            timers: BinaryHeap::new(),
            timer_sequence: 0,
            troubled: BTreeSet::new(),
            pending: BTreeSet::new(),
            pending_since: Mono(0),
            retries: false,
            failing: 0,
            domains: BTreeMap::new(),
            held: None,
            in_flight: 0,
            begun: VecDeque::new(),
            result: SimulationResult::default(),
        }
    }

    // ---- time ----------------------------------------------------------------------------------------------------

    pub(super) fn schedule(&mut self, at: Mono, timer: Timer) {
        self.timer_sequence += 1;
        self.timers.push(Reverse((at.max(self.now), self.timer_sequence, timer)));
    }

    fn run_until(&mut self, end: Mono) {
        while let Some(Reverse((at, _, timer))) = self.timers.peek().copied() {
            if at > end {
                break;
            }
            self.timers.pop();
            self.now = at;
            self.fire(timer);
        }
        self.now = end;
    }

    fn fire(&mut self, timer: Timer) {
        match timer {
            Timer::Suspect(node, member, generation) => self.suspect(node, member, generation),
            Timer::ProbesDone(node, member, generation) => self.finish_probes(node, member, generation),
            Timer::Stale(node, member, generation) => {
                let (now, Some(observer)) = (self.now, self.observer(node, member)) else { return };
                if let (Some(since), Some(local)) =
                    (observer.stale.filter(|_| observer.generation == generation), &mut observer.local)
                {
                    local.change(&WatchChange::WriteStale { age: now.since(since) }, false);
                    self.judge(node);
                }
            }
            Timer::Judge(node) => self.judge(node),
            Timer::Forget(node) => self.recount(node),
            Timer::Settle(member) => {
                if let Some(replay_member) = self.members.get_mut(usize::from(member)) {
                    replay_member.has_settle_timer = false;
                }
                self.update_abstention(member);
            }
            Timer::Fenced => {
                self.in_flight = self.in_flight.saturating_sub(1);
                self.retry();
            }
            Timer::Retry => {
                self.retries = false;
                self.retry();
            }
        }
    }

    fn suspect(&mut self, node: u32, member: u8, generation: u32) {
        let (now, has_probe) = (self.now, self.profile(node).is_some_and(|profile| profile.has_probe));
        let probe_time = self.rules(node).map_or(Millis(0), |rules| {
            Millis(u64::from(rules.reprobe_count).saturating_mul(rules.reprobe_interval.0))
        });
        let Some(observer) = self.observer(node, member) else { return };
        let Some((since, never)) = observer.silence.filter(|_| observer.generation == generation) else {
            return;
        };
        let change = if never { WatchChange::NeverSeen { since } } else { WatchChange::Silent { since } };
        let local = observer.local.get_or_insert_with(|| LocalObservation::new(has_probe, now));
        if local.change(&change, has_probe) {
            self.schedule(now + probe_time, Timer::ProbesDone(node, member, generation));
        }
        self.recount_observer(node, member);
        self.recount(node);
        self.judge(node);
    }

    fn finish_probes(&mut self, node: u32, member: u8, generation: u32) {
        let Some(observer) = self.observer(node, member) else { return };
        if observer.generation != generation {
            return;
        }
        observer.probes_done = true;
        observer.assumed = observer.probe_result.is_none();
        let replies = observer.probe_result.unwrap_or(Some(false));
        if let Some(local) = &mut observer.local {
            local.record_probe(replies);
        }
        self.judge(node);
    }

    // ---- observations --------------------------------------------------------------------------------------------

    fn take(&mut self, event: TimelineEvent) {
        let TimelineEvent { node, member, kind, .. } = event;
        match kind {
            TimelineEventKind::RecordingStarted => return self.set_recording(member, true),
            TimelineEventKind::RecordingStopped => return self.set_recording(member, false),
            TimelineEventKind::Profile(profile) => return self.set_profile(node, profile),
            TimelineEventKind::Silent { .. }
            | TimelineEventKind::Alive
            | TimelineEventKind::ReportedDown(_)
            | TimelineEventKind::WriteStopped { .. }
            | TimelineEventKind::WriteFresh
            | TimelineEventKind::Probed(_)
            | TimelineEventKind::Power(_)
            | TimelineEventKind::Unwatched => {}
        }
        if self.node_mut(node).is_none_or(|replay_node| replay_node.cut) {
            return;
        }
        match kind {
            TimelineEventKind::Silent { since, never } => self.on_silent(node, member, since, never),
            TimelineEventKind::Alive => self.on_alive(node, member),
            TimelineEventKind::ReportedDown(report) => {
                let now = self.now;
                self.change(node, member, &WatchChange::DownReport(report), |observer| {
                    observer.silence = Some((now, false));
                });
            }
            TimelineEventKind::WriteStopped { since } => {
                let limit = self.rules(node).map_or(Millis(u64::MAX), |rules| rules.write_stale_after);
                self.change_observer(node, member, |observer| observer.stale = Some(since));
                let generation = self.observer(node, member).map_or(0, |observer| observer.generation);
                self.schedule(since + limit, Timer::Stale(node, member, generation));
            }
            TimelineEventKind::WriteFresh => {
                self.change(node, member, &WatchChange::WriteFresh, |observer| observer.stale = None);
            }
            TimelineEventKind::Probed(replies) => {
                let Some(observer) = self.observer(node, member) else { return };
                observer.probe_result = Some(replies);
                if let (true, Some(local)) = (observer.probes_done, &mut observer.local) {
                    observer.assumed = false;
                    local.record_probe(replies);
                    self.judge(node);
                }
            }
            TimelineEventKind::Power(power) => {
                if let Some(replay_node) = self.node_mut(node).filter(|replay_node| replay_node.troubled > 0)
                {
                    replay_node.power = power;
                    self.judge(node);
                }
            }
            TimelineEventKind::Unwatched => {
                self.change_observer(node, member, |observer| {
                    *observer = Observer {
                        generation: observer.generation,
                        witness: observer.witness,
                        ..Observer::default()
                    }
                });
                self.recount(node);
            }
            TimelineEventKind::RecordingStarted
            | TimelineEventKind::RecordingStopped
            | TimelineEventKind::Profile(_) => {}
        }
    }

    fn on_silent(&mut self, node: u32, member: u8, since: Mono, never: bool) {
        let Some(after) = self.rules(node).map(|rules| rules.suspect_after) else { return };
        self.change_observer(node, member, |observer| {
            (observer.silence, observer.probe_result, observer.probes_done, observer.assumed) =
                (Some((since, never)), None, false, false);
        });
        let generation = self.observer(node, member).map_or(0, |observer| observer.generation);
        self.schedule(since + after, Timer::Suspect(node, member, generation));
    }

    fn on_alive(&mut self, node: u32, member: u8) {
        let change = WatchChange::Alive { boot: BootId(0), epoch: Epoch(0) };
        self.change(node, member, &change, |observer| {
            (
                observer.silence,
                observer.stale,
                observer.probe_result,
                observer.probes_done,
                observer.assumed,
            ) = (None, None, None, false, false);
        });
    }

    /// Applies a change that takes effect without a timer.
    fn change(&mut self, node: u32, member: u8, change: &WatchChange, mut edit: impl FnMut(&mut Observer)) {
        let (now, has_probe) = (self.now, self.profile(node).is_some_and(|profile| profile.has_probe));
        self.change_observer(node, member, |observer| {
            edit(observer);
            observer
                .local
                .get_or_insert_with(|| LocalObservation::new(has_probe, now))
                .change(change, has_probe);
        });
        if self.observer(node, member).is_some_and(|observer| !observer.is_troubled()) {
            self.come_back(node);
        }
        self.recount(node);
        self.judge(node);
    }

    /// Edits an observer and updates the count of observers that see trouble. An incident begins when the first observer sees trouble.
    fn change_observer(&mut self, node: u32, member: u8, edit: impl FnOnce(&mut Observer)) {
        let now = self.now;
        let Some(replay_node) = self.nodes.get_mut(node as usize) else { return };
        let Some(observer) = replay_node.observers.get_mut(usize::from(member)) else { return };
        let before = observer.is_troubled();
        edit(observer);
        observer.generation = observer.generation.wrapping_add(1);
        match (before, observer.is_troubled()) {
            (false, true) => {
                if replay_node.troubled == 0 {
                    let since = observer.silence.map(|(since, _)| since).or(observer.stale).unwrap_or(now);
                    replay_node.incident += 1;
                    (replay_node.incident_since, replay_node.power) = (since, None);
                    (replay_node.fence, replay_node.braked) = (None, None);
                    self.troubled.insert(node);
                }
                replay_node.troubled += 1;
            }
            (true, false) => {
                replay_node.troubled = replay_node.troubled.saturating_sub(1);
                if replay_node.troubled == 0 {
                    replay_node.power = None;
                    self.troubled.remove(&node);
                }
            }
            (true, true) | (false, false) => {}
        }
        self.recount_observer(node, member);
    }

    /// Marks the node as back once less than a majority of the members sees trouble with it.
    fn come_back(&mut self, node: u32) {
        let (now, majority) = (self.now, self.majority);
        let Some(replay_node) = self.nodes.get_mut(node as usize) else { return };
        if replay_node.troubled >= majority {
            return;
        }
        if let Some(fence) = replay_node.fence.and_then(|fence| self.result.actions.fences.get_mut(fence))
            && fence.back_after.is_none()
        {
            fence.back_after = Some(now.since(Mono(fence.at.0)));
        }
        if replay_node.fenced {
            replay_node.fenced = false;
            replay_node.record.verdict = Verdict::Healthy;
            self.mark_alive(node);
            self.update_expected(node);
        }
    }

    fn set_recording(&mut self, member: u8, is_recording: bool) {
        for node in 0..u32::try_from(self.nodes.len()).unwrap_or(u32::MAX) {
            let has_state = |observer: &Observer| observer.local.is_some() || observer.is_troubled();
            let clear = self.node_mut(node).is_some_and(|replay_node| {
                !replay_node.cut && replay_node.observers.get(usize::from(member)).is_some_and(has_state)
            });
            if clear {
                self.change_observer(node, member, |observer| {
                    *observer = Observer {
                        generation: observer.generation,
                        witness: observer.witness,
                        ..Observer::default()
                    }
                });
            }
        }
        if let Some(replay_member) = self.members.get_mut(usize::from(member)) {
            (replay_member.is_recording, replay_member.mass_silence, replay_member.abstention) =
                (is_recording, MassSilence::default(), None);
        }
        // Recount the troubled nodes, because the leader may have changed. The suspension of fencing depends on which nodes the leader sees
        // as silent.
        for node in self.troubled.clone() {
            self.recount(node);
        }
    }

    fn set_profile(&mut self, node: u32, number: u32) {
        let cut = self.timeline.is_cut(number);
        // The node's failure domains may have changed, so it is recounted below unless it is fenced.
        if let Some(replay_node) = self.node_mut(node) {
            replay_node.recent_until = if cut { replay_node.recent_until } else { Mono(0) };
            let (was_cut, troubled) = (replay_node.cut, replay_node.troubled > 0);
            if cut && !was_cut {
                replay_node.cut = true;
                let key = (node, replay_node.incident);
                if troubled && self.now >= self.since {
                    self.result.actual_fences.push(key);
                }
                return self.cut(node);
            }
            if cut {
                return;
            }
            if was_cut {
                self.reset_node(node);
            }
        }
        self.uncount(node);
        if let Some(replay_node) = self.node_mut(node) {
            replay_node.profile = Some(number);
        }
        self.update_expected(node);
        self.recount(node);
    }

    /// Handles a fence from the recorded history. This run's remaining decisions about the node use the observations made until now.
    fn cut(&mut self, node: u32) {
        let Some(replay_node) = self.nodes.get_mut(node as usize) else { return };
        if let Some(fence) = replay_node.fence.and_then(|fence| self.result.actions.fences.get_mut(fence)) {
            fence.really = true;
        } else if replay_node.troubled == 0 {
            self.update_expected(node);
        }
    }

    /// Resets a node that returns after an actual fence.
    fn reset_node(&mut self, node: u32) {
        for member in 0..u8::try_from(self.members.len()).unwrap_or(u8::MAX) {
            self.change_observer(node, member, |observer| {
                *observer = Observer {
                    generation: observer.generation,
                    witness: observer.witness,
                    ..Observer::default()
                }
            });
        }
        self.pending.remove(&node);
        if let Some(replay_node) = self.node_mut(node) {
            (replay_node.cut, replay_node.fenced, replay_node.fence, replay_node.braked) =
                (false, false, None, None);
            replay_node.record.verdict = Verdict::Unknown;
            replay_node.leader_state.degraded_since.clear();
            replay_node.leader_state.alive_since.clear();
        }
    }

    // ---- abstention and verdicts -----------------------------------------------------------------------------------

    /// Updates whether the node is expected to be up, and with that the members' tallies.
    pub(super) fn update_expected(&mut self, node: u32) {
        let on_duty = self.profile(node).is_some_and(|profile| match profile.role {
            NodeRole::Protected(_) | NodeRole::Spare => true,
            NodeRole::Fenced | NodeRole::Inactive => false,
        });
        let Some(replay_node) = self.node_mut(node) else { return };
        let expected = on_duty && !replay_node.fenced && !(replay_node.cut && replay_node.troubled == 0);
        replay_node.expected = expected;
        self.recount_observers(node);
        if !expected {
            self.pending.remove(&node);
        }
    }

    /// Updates how the node counts in the member's tally of silent nodes.
    fn recount_observer(&mut self, node: u32, member: u8) {
        let is_spare = self.profile(node).is_some_and(|profile| profile.role == NodeRole::Spare);
        let Some(replay_node) = self.nodes.get_mut(node as usize) else { return };
        let Some(observer) = replay_node.observers.get_mut(usize::from(member)) else { return };
        let witness = Liveness::of(is_spare, &replay_node.record.verdict, |known| observer.is_silent(known));
        let witness = witness.filter(|_| replay_node.expected);
        let before = std::mem::replace(&mut observer.witness, witness);
        if before == witness {
            return;
        }
        self.update_abstention(member);
        if let Some(replay_member) = self.members.get_mut(usize::from(member)) {
            before.into_iter().for_each(|witness| *replay_member.tally.count_mut(witness) -= 1);
            witness.into_iter().for_each(|witness| *replay_member.tally.count_mut(witness) += 1);
        }
        self.update_abstention(member);
    }

    /// Updates a member's abstention. Call this both before and after the member's tally of silent nodes changes. The first call records how
    /// long the old tally lasted.
    fn update_abstention(&mut self, member: u8) {
        let now = self.now;
        let Some(replay_member) =
            self.members.get_mut(usize::from(member)).filter(|replay_member| replay_member.is_recording)
        else {
            return;
        };
        let before = replay_member.abstention.is_some();
        replay_member.abstention = replay_member.mass_silence.abstention(replay_member.tally, now);
        let ended = before && replay_member.abstention.is_none();
        if replay_member.abstention.is_some() && !std::mem::replace(&mut replay_member.has_settle_timer, true)
        {
            self.schedule(now + RETURN_TIME, Timer::Settle(member));
        }
        if ended {
            for node in self.troubled.clone() {
                self.schedule(now, Timer::Judge(node));
            }
        }
    }

    fn judge(&mut self, node: u32) {
        let now = self.now;
        let Some(rules) = self.rules(node) else { return };
        let Some(replay_node) = self.nodes.get_mut(node as usize).filter(|replay_node| replay_node.expected)
        else {
            return;
        };
        if replay_node.troubled == 0 && replay_node.record.verdict == Verdict::Healthy {
            return;
        }
        replay_node.refresh(&self.timeline.members, &self.members, now);
        let judgement =
            judge(&replay_node.record, Circumstances::default(), rules, &replay_node.leader_state, now);
        let name = replay_node.record.node.name.clone();
        judgement.track_degraded(&name, &mut replay_node.leader_state, now);
        let due = replay_node.leader_state.degraded_since.get(&name).map(|since| *since + rules.gray_after);
        if let Some(due) = due.filter(|due| judgement.is_degraded && *due > now) {
            self.schedule(due, Timer::Judge(node));
        }
        if let Some(verdict) = judgement.verdict {
            self.set_verdict(node, verdict);
        }
    }

    fn set_verdict(&mut self, node: u32, verdict: Verdict) {
        let (fails, lives) = (matches!(verdict, Verdict::Failed(_)), verdict == Verdict::Healthy);
        if let Some(replay_node) = self.node_mut(node) {
            replay_node.record.verdict = verdict;
        }
        if lives {
            self.mark_alive(node);
        }
        if !fails {
            self.pending.remove(&node);
        }
        self.recount_observers(node);
        self.recount(node);
        if fails {
            self.fail(node);
        }
    }

    /// Records that the node is alive. Earlier silence is then no evidence, so the node is judged again after `suspect_after`.
    fn mark_alive(&mut self, node: u32) {
        let (now, after) = (self.now, self.rules(node).map_or(Millis(0), |rules| rules.suspect_after));
        if let Some(replay_node) = self.node_mut(node) {
            replay_node.leader_state.alive_since.insert(replay_node.record.node.name.clone(), now);
        }
        self.schedule(now + after, Timer::Judge(node));
    }

    fn recount_observers(&mut self, node: u32) {
        for member in 0..u8::try_from(self.members.len()).unwrap_or(u8::MAX) {
            self.recount_observer(node, member);
        }
    }

    // ---- accessors ---------------------------------------------------------------------------------------------------

    fn node_mut(&mut self, node: u32) -> Option<&mut ReplayNode> {
        self.nodes.get_mut(node as usize)
    }

    fn observer(&mut self, node: u32, member: u8) -> Option<&mut Observer> {
        self.nodes.get_mut(node as usize)?.observers.get_mut(usize::from(member))
    }

    pub(super) fn profile(&self, node: u32) -> Option<&'a NodeProfile> {
        self.timeline.profiles.get(self.nodes.get(node as usize)?.profile? as usize)
    }

    pub(super) fn policy_name(&self, node: u32) -> Option<&'a PolicyId> {
        match self.profile(node).map(|profile| &profile.role) {
            Some(NodeRole::Protected(name)) => self.policies.get_key_value(name).map(|(name, _)| name),
            Some(NodeRole::Spare | NodeRole::Fenced | NodeRole::Inactive) | None => {
                self.policies.keys().find(|name| name.as_str() == DEFAULT_POLICY)
            }
        }
    }

    pub(super) fn policy(&self, node: u32) -> Option<&'a Policy> {
        self.policies.get(self.policy_name(node)?)
    }

    fn rules(&self, node: u32) -> Option<&'a Detection> {
        self.policy(node).map(|policy| &policy.detection)
    }
}
