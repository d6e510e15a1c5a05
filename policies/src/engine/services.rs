//! What the leader learns about services, and commits when it changes: the reports of the nodes' holder processes, a holder's silence, and
//! the `probe.http` results of nodes that have an agent.

mod boots;

use super::report::pace::ReportPace;
use super::*;
use crate::model::command::status_at_level_3;
use crate::state::HolderIdentity;
use crate::util::schedule::spread;
use boots::{HolderBoots, Listening};
use vocabulary::HOLDER_POLL;

/// A holder process counts as silent after five poll intervals. Lower: an upgrade of the agent raises an alert. Higher: a spare that cannot
/// take over counts as available for longer.
const HOLDER_SILENT_AFTER: Millis = Millis(5 * HOLDER_POLL.0);
/// Maximum number of holders' reports proposed in one pass. Higher: the steps of a failover queue behind more log entries.
const REPORTS_AT_ONCE_MAX: usize = 400;
/// The interval between HTTP probes. No failover depends on them.
const HTTP_EVERY: Millis = Millis(5_000);

/// The leader's service state. It is lost with the leadership.
#[derive(Clone, Debug, Default)]
pub(super) struct ServiceTracker {
    /// The boot id, sequence number and `seen` index of each holder process's newest report.
    newest: BTreeMap<NodeId, (BootId, u64, LogIndex)>,
    /// Reports that the log may not have yet.
    reports: BTreeMap<NodeId, PendingReport>,
    pace: ReportPace,
    boots: HolderBoots,
    /// When each holder process counts as silent, on the lease clock.
    silent_at: Schedule,
    silent: BTreeSet<NodeId>,
    probe_at: Schedule,
    /// Since when a node's probes have disagreed with the log.
    disagrees: BTreeMap<NodeId, Mono>,
    /// Results that the log may not have yet.
    probed: BTreeMap<NodeId, bool>,
}

#[derive(Clone, Debug)]
struct PendingReport {
    report: Box<HolderReport>,
    /// The entry that had bound the node's holder process when the report was admitted.
    bound_at: Option<LogIndex>,
    /// The report shows a placement that the state does not know.
    is_ahead: bool,
    /// When it may be proposed, on the lease clock.
    due_at: Mono,
}

/// The order in which reports are committed that no running failover waits for.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum ReportPriority {
    /// One spare's results can decide for many instances.
    Tests,
    Faults,
    Other,
}

impl PendingReport {
    fn priority(&self, state: &ClusterState, node: &NodeId) -> ReportPriority {
        let HolderStatus { holding, tested, .. } = &self.report.status;
        let committed = state.nodes.get(node).and_then(NodeRecord::holding);

        if !tested.is_empty() {
            ReportPriority::Tests
        } else if holding.iter().chain(committed).any(|it| !it.faults.is_empty()) {
            ReportPriority::Faults
        } else {
            ReportPriority::Other
        }
    }

    /// False if another boot has been bound since the report was admitted. Committing the report would undo that.
    fn is_still_admitted(&self, state: &ClusterState, node: &NodeId) -> bool {
        let binding = state.nodes.get(node).and_then(NodeRecord::binding);
        binding.is_none_or(|it| Some(it.since) == self.bound_at || it.identity.has_sent(&self.report))
    }
}

impl ServiceTracker {
    pub(super) fn pending_reports(&self) -> usize {
        self.reports.len()
    }

    /// When this report may be proposed. One that replaces a waiting report takes its turn.
    fn due_at(&mut self, record: &NodeRecord, report: &HolderReport, now: Mono) -> Mono {
        let node = &record.node.name;
        let is_same = |it: &HolderReport| it.status == report.status && it.machine == report.machine;
        let pending = self.reports.get(node);
        if let Some(pending) = pending.filter(|it| it.due_at > now || is_same(&it.report)) {
            return pending.due_at;
        }

        let is_committed = record.holder.as_ref().is_some_and(|it| it.status == report.status)
            && record.binding().is_none_or(|it| it.identity.machine == report.machine);
        if is_committed { now } else { self.pace.next_turn(node, now) }
    }
}

impl Engine {
    /// Records a holder process's report. Ignores a report that may be a replay or out of date, or that comes from a boot that gets no
    /// orders.
    pub(super) fn holder_reported(&mut self, node: NodeId, mut report: Box<HolderReport>, now: Mono) {
        let Some(record) = self.state.nodes.get(&node) else { return };
        let is_current = self.leads.is_some_and(|leader| report.seen.0 >= leader.0);
        let is_newer =
            self.services.newest.get(&node).is_none_or(|(boot, sequence, seen)| match *boot == report.boot {
                true => report.sequence > *sequence,
                false => report.seen >= *seen,
            });
        self.state.keep_uninspected_strays(record, &mut report);
        let is_valid = report.status.check().is_ok() && report.machine.0.len() <= MachineId::PARTS_MAX;
        // The reports of two boots that run side by side have no order.
        let is_other_boot = record.binding().is_some_and(|it| !it.identity.has_sent(&report));
        if !is_current || !is_valid || !(is_newer || is_other_boot) {
            return;
        }

        let is_ahead = self.state.is_behind(&report.status);
        let lease = &self.leader_state.lease;
        let (heard, now) = (lease.is_running(now).then_some(now), lease.read(now));
        if self.state.level.has(LevelRule::BoundHolders) {
            let reading = self.leader_state.powers.get(&node);
            let listening = Listening {
                now,
                since: lease.read(self.leader_state.took_over),
                power: reading.and_then(|it| Some((it.power?, lease.read(it.requested)))),
            };
            if !self.services.boots.admit(&self.state, record, &report, listening) {
                return;
            }
            self.state.confine_report(record, &mut report.status);
            report.status.signed = None;
            self.leader_state.holders.record(&node, &report.status, heard);
        } else {
            report.status = status_at_level_3(&report.status);
        }

        self.services.newest.insert(node.clone(), (report.boot, report.sequence, report.seen));
        self.services.silent.remove(&node);
        self.services.silent_at.set(&node, Some(now + HOLDER_SILENT_AFTER));
        let bound_at = record.binding().map(|binding| binding.since);
        let due_at = self.services.due_at(record, &report, now);
        self.services.reports.insert(node, PendingReport { report, bound_at, is_ahead, due_at });
    }

    /// Records hellos. There are thousands a second, so a silence timer looks at them only when it runs out.
    pub(super) fn holders_heard(&mut self, holders: Vec<HeardHolder>, now: Mono) {
        if self.leads.is_none() {
            return;
        }

        let lease = &self.leader_state.lease;
        let (heard, lease_time) = (lease.is_running(now).then_some(now), lease.read(now));
        for HeardHolder { node, repeats_log } in holders {
            self.leader_state.holders.record_hello(&self.state, &node, repeats_log, heard);
            self.services.boots.note_hello(node, lease_time);
        }
    }

    /// Restarts the silence timer of the node's holder process, so that a node that has just started gets the full timeout.
    pub(super) fn await_holder(&mut self, node: &NodeId, now: Mono) {
        if self.services.silent_at.contains(node) {
            self.services.silent_at.set(node, Some(self.leader_state.lease.read(now) + HOLDER_SILENT_AFTER));
        }
    }

    /// Records an HTTP probe result. A failure counts once it has lasted for `detection.gray_after`; a success counts at once.
    pub(super) fn http_probed(&mut self, node: NodeId, answers: bool, now: Mono) {
        let record = self.state.nodes.get(&node).filter(|record| self.is_serving(record));
        let Some((record, (_, policy))) = record.zip(self.state.policy_of_node(&node)) else {
            self.services.disagrees.remove(&node);
            return;
        };
        if answers == record.http_failing.is_none() {
            self.services.disagrees.remove(&node);
            return;
        }
        let since = *self.services.disagrees.entry(node.clone()).or_insert(now);
        if answers || now.since(since) >= policy.policy.detection.gray_after {
            self.services.disagrees.remove(&node);
            self.services.probed.insert(node, answers);
        }
    }

    fn is_serving(&self, record: &NodeRecord) -> bool {
        matches!(record.state, NodeState::Active { .. })
            && record.verdict == Verdict::Healthy
            && self.state.plan_of_node(&record.node.name).is_none()
    }

    /// Starts the timers that a node's record needs.
    pub(super) fn sync_services(&mut self, node: &NodeId, now: Mono) {
        let Some(record) = self.state.nodes.get(node) else {
            self.services.newest.remove(node);
            self.services.boots.forget(node);
            self.services.pace.forget(node);
            self.leader_state.holders.forget(node);
            return;
        };
        let under_lease = self.leader_state.lease.read(now);
        if record.binding().is_some_and(|binding| binding.since == self.state.applied) {
            self.services.boots.note_bound(record, under_lease);
        }
        self.services.boots.sync(record, under_lease);
        if record.holder.is_some() && !record.has_silent_holder() && !self.services.silent_at.contains(node) {
            self.services.silent_at.set(node, Some(under_lease + HOLDER_SILENT_AFTER));
        }
        if service_url(record).is_some() && !self.services.probe_at.contains(node) {
            self.services.probe_at.set(node, Some(now + spread(node.as_str(), HTTP_EVERY)));
        }
    }

    /// Starts the probes that are due, and returns the commands for changes that are not in the log yet.
    pub(super) fn service_updates(
        &mut self,
        leader: LeaderEpoch,
        now: Mono,
        outputs: &mut Vec<Output>,
    ) -> Vec<Command> {
        let (state, services) = (&self.state, &mut self.services);
        if !state.level.has(LevelRule::Holders) {
            return vec![];
        }
        for node in services.probe_at.take_due(now) {
            let Some(url) = state.nodes.get(&node).and_then(service_url) else { continue };
            services.probe_at.set(&node, Some(now + HTTP_EVERY));
            outputs.push(Output::ProbeHttp { node, url: url.clone() });
        }
        let lease_time = self.leader_state.lease.read(now);
        for node in services.silent_at.take_due(lease_time) {
            let after_hello = services.boots.last_hello(&node).map(|at| at + HOLDER_SILENT_AFTER);
            if after_hello > Some(lease_time) {
                services.silent_at.set(&node, after_hello);
                continue;
            }

            // Report a silent holder process only if its node is seen alive.
            match (state.nodes.contains_key(&node), self.leader_state.is_seen(&node, now)) {
                (true, true) => drop(services.silent.insert(node)),
                (true, false) => services.silent_at.set(&node, Some(lease_time + HOLDER_SILENT_AFTER)),
                (false, _) => {}
            }
        }
        services.reports.retain(|node, it| it.is_still_admitted(state, node));
        for (node, _) in
            services.reports.extract_if(.., |node, it| !state.is_holder_report_new(node, &it.report))
        {
            self.leader_state.holders.note_committed(&node);
        }
        let record = |node: &NodeId| state.nodes.get(node);
        services
            .silent
            .retain(|node| record(node).is_some_and(|it| it.holder.is_some() && !it.has_silent_holder()));
        services
            .probed
            .retain(|node, answers| record(node).is_some_and(|it| *answers != it.http_failing.is_none()));
        let ahead = services.reports.iter().find(|(_, it)| it.is_ahead);
        if let Some((node, _)) = ahead.filter(|_| state.unverified().is_none()) {
            let reason = format!(
                "{node} runs an instance that was never assigned to it; the members may have been rolled back"
            );
            return vec![Command::MarkUnverified { reason }];
        }
        let second_holders = services.boots.updates(state, self.leader_state.lease.read(now));
        // The reports that a failover waits for go first, so that they do not queue behind those of a site that is starting.
        let (urgent, mut others): (Vec<_>, Vec<_>) = services
            .reports
            .iter()
            .filter(|(_, it)| it.due_at <= lease_time)
            .partition(|(node, _)| state.plan_of_node(node).is_some());
        others.sort_by_cached_key(|(node, it)| it.priority(state, node));
        let next = urgent.into_iter().chain(others.into_iter().take(REPORTS_AT_ONCE_MAX));
        let reports = next.map(|(node, PendingReport { report, .. })| Step::Holder {
            node: node.clone(),
            seen: report.seen,
            status: Box::new(report.status.clone()),
            sender: (state.level.has(LevelRule::BoundHolders)).then(|| HolderIdentity::of(report)),
        });
        let silent = services.silent.iter().filter(|_| self.leader_state.lease.has_lease(now));
        let silent = silent.map(|node| Step::HolderSilent { node: node.clone() });
        let probed = services
            .probed
            .iter()
            .map(|(node, answers)| Step::HttpProbed { node: node.clone(), answers: *answers });
        reports
            .chain(silent)
            .chain(second_holders)
            .chain(probed)
            .map(|step| Command::Lead { leader, step })
            .collect()
    }
}

/// The URL at which the node's service is probed. A node without an agent has none, because `probe.http` serves as its heartbeat.
fn service_url(record: &NodeRecord) -> Option<&HttpUrl> {
    let is_watched = record.node.agent_key.is_some() && matches!(record.state, NodeState::Active { .. });
    record.node.probe.http.as_ref().filter(|_| is_watched)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::inventory::services::tests::{SITE, apply, site};

    #[test]
    fn a_changed_machine_id_takes_a_turn_like_a_changed_status() {
        let (node, now): (NodeId, _) = ("n2".parse().unwrap(), Mono(1_000));
        let with_card = |card: u32| HolderReport {
            boot: BootId(1),
            machine: MachineId([0, card].into()),
            sequence: 1,
            seen: LogIndex(0),
            status: HolderStatus::default(),
        };

        let mut state = site(SITE).unwrap();
        let sender = Some(HolderIdentity::of(&with_card(1)));
        let first = Step::Holder { node: node.clone(), seen: LogIndex(0), status: Box::default(), sender };
        for step in [Step::Raise { level: Level::INSPECTIONS }, first] {
            apply(&mut state, Command::Lead { leader: LeaderEpoch(0), step }).unwrap();
        }

        let mut tracker = ServiceTracker::default();
        let mut waits = |report: HolderReport| {
            let due_at = tracker.due_at(&state.nodes[&node], &report, now);
            let pending = PendingReport { report: report.into(), bound_at: None, is_ahead: false, due_at };
            tracker.reports.insert(node.clone(), pending);
            due_at > now
        };
        assert!(!(0..100).any(|_| waits(with_card(1))));
        assert!((2..100).any(|card| waits(with_card(card))));
    }
}
