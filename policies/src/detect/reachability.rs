//! Finds the devices that this member cannot reach although another member can.
//!
//! Only the leader uses devices, so only the leader notices when they fail. It reports a few failing devices, and the other members try to
//! reach them. A member that is cut off from a device keeps trying it, even as a follower, and so notices when the device is reachable
//! again.

use crate::model::{Plan, Verdict, Waiting};
use crate::state::{ClusterState, NodeRecord, NodeState};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::*;

/// Maximum number of failures that a member reports. Lower: dead devices hide a partition longer. Higher: more logins by followers.
const REPORTED_MAX: usize = 8;

/// Pauses between attempts through a fence agent, which may lock an account or take a PDU's only session. `AGENT_PAUSE` applies across all
/// devices, `AGENT_RETRY_NEEDED` to a device that a failover needs, and `AGENT_RETRY` to any other device.
const AGENT_PAUSE: Millis = Millis(3000);
const AGENT_RETRY_NEEDED: Millis = Millis(5000);
const AGENT_RETRY: Millis = Millis(300_000);

/// Timing of the comparison of reachability between members.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CheckTiming {
    /// Pause between two attempts on one target.
    retry: Millis,
    /// How long a target must keep failing for this member after another member has reached it, before this member counts as cut off. Lower:
    /// a BMC restart moves the leadership.
    confirm: Millis,
}

const NORMAL: CheckTiming = CheckTiming { retry: Millis(10_000), confirm: Millis(10_000) };
/// The timing while a failover runs or is due.
const URGENT: CheckTiming = CheckTiming { retry: Millis(1000), confirm: Millis(2000) };

impl CheckTiming {
    pub(crate) fn of(state: &ClusterState) -> CheckTiming {
        let is_due = state.armed.armed && state.nodes.to_reconcile().any(|it| is_down(state, it));
        if is_due || state.running().next().is_some() { URGENT } else { NORMAL }
    }
}

fn is_down(state: &ClusterState, record: &NodeRecord) -> bool {
    matches!((&record.state, &record.verdict), (NodeState::Active { .. }, Verdict::Failed(_)))
        && !state.may_be_silent(record)
}

fn is_needed(state: &ClusterState, node: &NodeId) -> bool {
    state.plan_of_node(node).is_some() || state.nodes.get(node).is_some_and(|it| is_down(state, it))
}

/// True if a failover runs, or if another leader might begin one. None would while fencing is suspended.
pub(crate) fn is_failover_pending(state: &ClusterState) -> bool {
    let is_due = |record: &NodeRecord| {
        let is_suspended = matches!(record.withheld, Some(Waiting::Hold { .. }));
        !is_suspended && (is_down(state, record) || record.has_any_failed_service())
    };
    state.running().next().is_some() || (state.armed.armed && state.nodes.to_reconcile().any(is_due))
}

/// True if a failover that runs or is due may need the target.
pub(crate) fn is_needed_now(state: &ClusterState, target: &ReachTarget) -> bool {
    match target {
        ReachTarget::FenceDevice(node) => is_needed(state, node),
        ReachTarget::Heartbeats | ReachTarget::Holders | ReachTarget::Provider(_) => {
            state.running().next().is_some()
        }
    }
}

#[derive(Clone, Debug)]
struct TargetState {
    /// The result and time of the last attempt; `None` if the target has not been tried yet.
    contact: Option<(Contact, Mono)>,
    since: Mono,
    tried: Option<Mono>,
    awaits_result: bool,
    /// Since when another member has been reaching the target while this member cannot.
    contradicted: Option<Mono>,
    is_cut_off: bool,
}

impl TargetState {
    /// Compares this member's contact with the target with that of the other members.
    fn compare(&mut self, is_reached_by_others: bool, timing: CheckTiming, now: Mono) -> Reachability {
        let is_contradicted = self.fails() && is_reached_by_others;
        self.contradicted = is_contradicted.then(|| self.contradicted.unwrap_or(now));

        let failed_at = self.contact.map(|(contact, at)| if contact == Contact::Overdue { now } else { at });
        let is_confirmed = |since: Mono| self.is_cut_off || failed_at >= Some(since + timing.confirm);
        self.is_cut_off = self.contradicted.is_some_and(is_confirmed);

        match (self.fails(), self.is_cut_off) {
            (true, true) => Reachability::CutOff,
            (true, false) => Reachability::Unreached,
            (false, _) => Reachability::Reached,
        }
    }

    fn new(now: Mono) -> TargetState {
        TargetState {
            contact: None,
            since: now,
            tried: None,
            awaits_result: false,
            contradicted: None,
            is_cut_off: false,
        }
    }

    fn fails(&self) -> bool {
        matches!(self.contact, Some((Contact::Failed | Contact::Overdue, _)))
    }

    /// A working device is tried less often, so that it stays free for the leader. So is a provider that fails for every member, or whose
    /// last check is still running: it may be overloaded, and checks that come faster than they time out would keep it so.
    fn needs_quick_retry(&self, target: &ReachTarget) -> bool {
        match target {
            ReachTarget::Provider(_) => self.contradicted.is_some() && !self.awaits_result,
            ReachTarget::FenceDevice(_) | ReachTarget::Heartbeats | ReachTarget::Holders => self.fails(),
        }
    }
}

/// The targets that fail for this member, or that another member reports as failing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Targets {
    entries: BTreeMap<ReachTarget, TargetState>,
    agent_tried: Option<Mono>,
}

impl Targets {
    pub(crate) fn record(&mut self, target: ReachTarget, contact: Contact, now: Mono) {
        let entry = self
            .entries
            .entry(target)
            .or_insert_with(|| TargetState { tried: Some(now), ..TargetState::new(now) });
        if contact == Contact::Answered || !entry.fails() {
            *entry = TargetState { tried: entry.tried, ..TargetState::new(now) };
        }
        entry.contact = Some((contact, now));
        entry.awaits_result = false;
    }

    /// Records a success only if the target is already tracked; most are not.
    pub(crate) fn record_success(&mut self, target: ReachTarget, now: Mono) {
        if self.entries.contains_key(&target) {
            self.record(target, Contact::Answered, now);
        }
    }

    pub(crate) fn forget(&mut self, target: &ReachTarget) {
        self.entries.remove(target);
    }

    /// Compares with what the other members report. Returns this member's report, and the targets to try now.
    pub(crate) fn compare<'a>(
        &mut self,
        state: &ClusterState,
        others: impl Iterator<Item = &'a (ReachTarget, Reachability)>,
        leads: bool,
        now: Mono,
    ) -> (Vec<(ReachTarget, Reachability)>, Vec<ReachTarget>) {
        let (reached, queried): (Vec<_>, Vec<_>) =
            others.partition(|(_, reach)| *reach == Reachability::Reached);
        let [reached, queried] =
            [reached, queried].map(|it| BTreeSet::from_iter(it.into_iter().map(|(target, _)| target)));
        for target in queried.iter().filter(|target| target.is_device()) {
            self.entries.entry((*target).clone()).or_insert_with(|| TargetState::new(now));
        }
        let timing = CheckTiming::of(state);
        let own = self.own_failures(state, timing);
        let always = [ReachTarget::Heartbeats, ReachTarget::Holders];
        let shown = BTreeSet::from_iter(own.iter().chain(queried.iter().copied()).chain(&always));

        // Looking every failing device up would be slow. Entries of deleted devices go when they are shown, or when there are too many.
        let is_crowded = self.entries.len() > state.nodes.len() + state.providers.len() + 2;
        self.entries.retain(|target, entry| {
            let is_remembered = leads && entry.fails() && (!is_crowded || exists(state, target));
            is_remembered || shown.contains(target)
        });

        let (mut report, mut due) = (vec![], vec![]);
        for target in shown {
            if !exists(state, target) {
                self.entries.remove(target);
            }
            let Some(entry) = self.entries.get_mut(target) else { continue };

            let reach = entry.compare(reached.contains(target), timing, now);
            // Report a failing device only if `own_failures` selected it. Otherwise the members would make each other check ever more
            // devices.
            if entry.contact.is_some() && (!entry.fails() || own.contains(target) || !target.is_device()) {
                report.push((target.clone(), reach));
            }
            let has_agent = has_agent(state, target);
            let pause = match has_agent {
                true if is_needed_now(state, target) => AGENT_RETRY_NEEDED,
                true => AGENT_RETRY,
                false => timing.retry,
            };
            let waits = has_agent && self.agent_tried.is_some_and(|at| now.since(at) < AGENT_PAUSE);
            let pause = if entry.needs_quick_retry(target) { pause } else { pause.max(NORMAL.retry) };
            if target.is_device() && !waits && entry.tried.is_none_or(|at| now.since(at) >= pause) {
                entry.tried = Some(now);
                entry.awaits_result = true;
                self.agent_tried = if has_agent { Some(now) } else { self.agent_tried };
                due.push(target.clone());
            }
        }
        (report, due)
    }

    /// The failures that this member reports. Slow BMCs are common, so a late response counts only while a failover waits for it.
    fn own_failures(&self, state: &ClusterState, timing: CheckTiming) -> BTreeSet<ReachTarget> {
        let counts = |target: &ReachTarget, entry: &TargetState| match entry.contact {
            Some((Contact::Failed, _)) => true,
            Some((Contact::Overdue, at)) => {
                at > entry.since || timing.confirm == URGENT.confirm && is_needed_now(state, target)
            }
            Some((Contact::Answered, _)) | None => false,
        };
        let failing =
            Vec::from_iter(self.entries.iter().filter(|(it, entry)| it.is_device() && counts(it, entry)));
        if failing.len() <= REPORTED_MAX {
            return failing.into_iter().map(|(target, _)| target.clone()).collect();
        }

        let involved = state.nodes.to_reconcile().map(|it| &it.node.name);
        let involved = BTreeSet::from_iter(involved.chain(state.running().flat_map(Plan::nodes)));
        let urgency = |target: &ReachTarget, entry: &TargetState| {
            let is_idle = matches!(target, ReachTarget::FenceDevice(node) if !involved.contains(node));
            (!is_idle && is_needed_now(state, target), entry.contradicted.is_some(), entry.since)
        };

        let mut ranked =
            Vec::from_iter(failing.into_iter().map(|(it, entry)| (Reverse(urgency(it, entry)), it)));
        ranked.select_nth_unstable(REPORTED_MAX);
        ranked.into_iter().take(REPORTED_MAX).map(|(_, target)| target.clone()).collect()
    }
}

fn has_agent(state: &ClusterState, target: &ReachTarget) -> bool {
    match target {
        ReachTarget::FenceDevice(node) => {
            state.nodes.get(node).and_then(|it| it.node.fencing.first()).is_some_and(|it| it.is_agent())
        }
        ReachTarget::Provider(name) => {
            state.providers.get(name).is_some_and(|it| it.kind.agent_switch().is_some())
        }
        ReachTarget::Heartbeats | ReachTarget::Holders => false,
    }
}

fn exists(state: &ClusterState, target: &ReachTarget) -> bool {
    match target {
        ReachTarget::FenceDevice(node) => state.nodes.get(node).is_some_and(|it| !it.node.fencing.is_empty()),
        ReachTarget::Provider(name) => state.providers.contains_key(name),
        ReachTarget::Heartbeats | ReachTarget::Holders => true,
    }
}
