//! What the leader learns about services, and commits when it changes: the reports of the nodes' holder processes, a holder's silence, and
//! the `probe.http` results of nodes that have an agent.

mod boots;
mod reports;
mod silence;

use super::*;
use crate::model::command::status_at_level_3;
use crate::rules::holder_contacts::{Arrival, HeardHolder};
use crate::util::schedule::spread;
use boots::{HolderBoots, Listening};
use reports::PendingReports;
use silence::SilenceTimers;

/// The interval between HTTP probes. No failover depends on them.
const HTTP_EVERY: Millis = Millis(5_000);

/// The leader's service state. It is lost with the leadership.
#[derive(Clone, Debug, Default)]
pub(super) struct ServiceTracker {
    /// The boot id, sequence number and `seen` index of each holder process's newest report.
    newest: BTreeMap<NodeId, (BootId, u64, LogIndex)>,
    reports: PendingReports,
    boots: HolderBoots,
    silence: SilenceTimers,
    probe_at: Schedule,
    /// Since when a node's probes have disagreed with the log.
    disagrees: BTreeMap<NodeId, Mono>,
    /// Results that the log may not have yet.
    probed: BTreeMap<NodeId, bool>,
}

impl ServiceTracker {
    /// The number of reports that add to the cost of a pass.
    pub(super) fn pending_reports(&self) -> usize {
        self.reports.per_pass()
    }

    fn start_probes(&mut self, state: &ClusterState, now: Mono, outputs: &mut Vec<Output>) {
        for node in self.probe_at.take_due(now) {
            let Some(url) = state.nodes.get(&node).and_then(service_url) else { continue };
            self.probe_at.set(&node, Some(now + HTTP_EVERY));
            outputs.push(Output::ProbeHttp { node, url: url.clone() });
        }
    }

    /// The steps that commit the probe results that differ from the log.
    fn probe_updates(&mut self, state: &ClusterState) -> impl Iterator<Item = Step> {
        self.probed.retain(|node, answers| {
            state.nodes.get(node).is_some_and(|it| *answers != it.http_failing.is_none())
        });
        self.probed.iter().map(|(node, answers)| Step::HttpProbed { node: node.clone(), answers: *answers })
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
        let (arrival, lease_time) = (Arrival::at(now, lease), lease.read(now));
        if self.state.level.has(LevelRule::BoundHolders) {
            let reading = self.leader_state.powers.get(&node);
            let listening = Listening {
                now: lease_time,
                since: lease.read(self.leader_state.took_over),
                rest: self.leader_state.holders.rest_state(&node),
                power: reading.and_then(|it| Some((it.power?, lease.read(it.requested)))),
            };
            if !self.services.boots.admit(&self.state, record, &report, listening) {
                return;
            }
            self.state.confine_report(record, &mut report.status);
            report.status = self.state.status_for_log(report.status);
            self.leader_state.holders.record(&node, &report.status, arrival);
        } else {
            report.status = status_at_level_3(&report.status);
        }

        self.leader_state.holders.note_poll(&node, arrival);
        if !self.runs_on(&node) {
            self.leader_state.holders.note_remote_poll(lease_time);
        }

        self.services.silence.reset(&node, lease_time);
        self.services.newest.insert(node, (report.boot, report.sequence, report.seen));
        self.services.reports.insert(record, report, is_ahead, now);
    }

    /// Records hellos. There are thousands a second, so a silence timer looks at them only when it runs out.
    pub(super) fn holders_heard(&mut self, holders: Vec<HeardHolder>, now: Mono) {
        if self.leads.is_none() {
            return;
        }

        let arrival = Arrival::at(now, &self.leader_state.lease);
        for heard in holders {
            self.leader_state.holders.record_hello(&self.state, heard, arrival);
        }
    }

    /// Restarts the silence timer of the node's holder process, so that a node that has just started gets the full timeout.
    pub(super) fn await_holder(&mut self, node: &NodeId, now: Mono) {
        self.services.silence.restart(node, self.leader_state.lease.read(now));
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
            self.services.reports.forget(node);
            self.leader_state.holders.forget(node);
            return;
        };
        let lease_time = self.leader_state.lease.read(now);
        if record.binding().is_some_and(|binding| binding.since == self.state.applied) {
            self.services.boots.note_bound(record, lease_time);
        }
        self.services.boots.sync(record, lease_time);
        self.services.silence.sync(record, lease_time);
        self.services.reports.note_change(node);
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
        services.start_probes(state, now, outputs);

        services.reports.review_changed(state, &mut self.leader_state.holders);
        if let Some(node) = services.reports.first_ahead()
            && state.unverified().is_none()
        {
            let reason = format!(
                "{node} runs an instance that was never assigned to it; the members may have been rolled back"
            );
            return vec![Command::MarkUnverified { reason }];
        }

        let mut steps = services.reports.updates(state, &mut self.leader_state.holders, now);
        steps.extend(services.silence.updates(state, &self.leader_state, now));
        steps.extend(services.boots.updates(state, self.leader_state.lease.read(now)));
        steps.extend(services.probe_updates(state));

        steps.into_iter().map(|step| Command::Lead { leader, step }).collect()
    }
}

/// The URL at which the node's service is probed. A node without an agent has none, because `probe.http` serves as its heartbeat.
fn service_url(record: &NodeRecord) -> Option<&HttpUrl> {
    let is_watched = record.node.agent_key.is_some() && matches!(record.state, NodeState::Active { .. });
    record.node.probe.http.as_ref().filter(|_| is_watched)
}
