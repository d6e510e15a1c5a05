//! The holders' reports that the log may not have yet, and the order in which they are proposed.
//!
//! Thousands can wait. A pass compares with the state only those that it proposes, and those whose report or node has changed.

use crate::engine::ReportPace;
use crate::model::{Plan, Step};
use crate::rules::holder_contacts::HolderContacts;
use crate::state::{ClusterState, HolderIdentity, NodeRecord};
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::{HolderReport, HolderStatus, LevelRule, LogIndex, Mono, NodeId};

/// Maximum number of holders' reports proposed in one pass. Higher: the steps of a failover queue behind more log entries.
const REPORTS_AT_ONCE_MAX: usize = 400;

#[derive(Clone, Debug, Default)]
pub(super) struct PendingReports {
    reports: BTreeMap<NodeId, PendingReport>,
    /// The keys of `reports`, in the order in which they are proposed.
    queue: BTreeSet<(ReportPriority, NodeId)>,
    /// The nodes whose report or record has changed since the last pass.
    changed: BTreeSet<NodeId>,
    /// The nodes whose report shows a placement that the state does not know.
    ahead: BTreeSet<NodeId>,
    pace: ReportPace,
}

#[derive(Clone, Debug)]
struct PendingReport {
    report: Box<HolderReport>,
    /// The entry that had bound the node's holder process when the report was admitted.
    bound_at: Option<LogIndex>,
    priority: ReportPriority,
    /// When it may be proposed.
    due_at: Mono,
}

/// The order in which reports are committed that no running failover waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ReportPriority {
    /// One spare's results can decide for many instances.
    Tests,
    Faults,
    Other,
}

impl PendingReports {
    /// Replaces the node's earlier report.
    pub(super) fn insert(
        &mut self,
        record: &NodeRecord,
        report: Box<HolderReport>,
        is_ahead: bool,
        now: Mono,
    ) {
        let node = &record.node.name;
        let bound_at = record.binding().map(|binding| binding.since);
        let priority = ReportPriority::of(&report.status, record);
        let due_at = self.due_at(record, &report, now);

        self.remove(node);
        self.reports.insert(node.clone(), PendingReport { report, bound_at, priority, due_at });
        self.queue.insert((priority, node.clone()));
        self.changed.insert(node.clone());
        if is_ahead {
            self.ahead.insert(node.clone());
        }
    }

    /// Notes that an entry has changed the node's record.
    pub(super) fn note_change(&mut self, node: &NodeId) {
        if self.reports.contains_key(node) {
            self.changed.insert(node.clone());
        }
    }

    pub(super) fn forget(&mut self, node: &NodeId) {
        self.remove(node);
        self.pace.forget(node);
    }

    pub(super) fn per_pass(&self) -> usize {
        self.reports.len().min(REPORTS_AT_ONCE_MAX)
    }

    pub(super) fn first_ahead(&self) -> Option<&NodeId> {
        self.ahead.first()
    }

    pub(super) fn review_changed(&mut self, state: &ClusterState, contacts: &mut HolderContacts) {
        for node in std::mem::take(&mut self.changed) {
            self.review(state, &node, contacts);
        }
    }

    /// The steps that commit the next reports.
    pub(super) fn updates(
        &mut self,
        state: &ClusterState,
        contacts: &mut HolderContacts,
        now: Mono,
    ) -> Vec<Step> {
        let mut steps = vec![];
        for node in self.next_nodes(state, now) {
            self.review(state, &node, contacts);
            steps.extend(self.reports.get(&node).map(|it| it.step(state, node)));
        }
        steps
    }

    /// The reports that a failover waits for go first, so that they do not queue behind those of a site that is starting.
    fn next_nodes(&self, state: &ClusterState, now: Mono) -> Vec<NodeId> {
        let is_due = |node: &&NodeId| self.reports.get(*node).is_some_and(|it| it.due_at <= now);
        let urgent: BTreeSet<&NodeId> = state.running().flat_map(Plan::nodes).filter(is_due).collect();

        let queued = self.queue.iter().map(|(_, node)| node);
        let others = queued.filter(|node| !urgent.contains(node)).filter(is_due).take(REPORTS_AT_ONCE_MAX);
        urgent.iter().copied().chain(others).cloned().collect()
    }

    /// Drops the node's report if it must not be committed, or need not be.
    fn review(&mut self, state: &ClusterState, node: &NodeId, contacts: &mut HolderContacts) {
        let Some(pending) = self.reports.get(node) else { return };

        if !pending.is_still_admitted(state, node) {
            self.remove(node);
        } else if !state.is_holder_report_new(node, &pending.report) {
            self.remove(node);
            contacts.note_committed(node);
        }
    }

    fn remove(&mut self, node: &NodeId) {
        if let Some((node, pending)) = self.reports.remove_entry(node) {
            self.ahead.remove(&node);
            self.queue.remove(&(pending.priority, node));
        }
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

impl PendingReport {
    fn step(&self, state: &ClusterState, node: NodeId) -> Step {
        Step::Holder {
            node,
            seen: self.report.seen,
            status: Box::new(self.report.status.clone()),
            sender: state.level.has(LevelRule::BoundHolders).then(|| HolderIdentity::of(&self.report)),
        }
    }

    /// False if another boot has been bound since the report was admitted. Committing the report would undo that.
    fn is_still_admitted(&self, state: &ClusterState, node: &NodeId) -> bool {
        let binding = state.nodes.get(node).and_then(NodeRecord::binding);
        binding.is_none_or(|it| Some(it.since) == self.bound_at || it.identity.has_sent(&self.report))
    }
}

impl ReportPriority {
    fn of(status: &HolderStatus, record: &NodeRecord) -> ReportPriority {
        if !status.tested.is_empty() {
            ReportPriority::Tests
        } else if status.holdings().chain(record.holdings()).any(|it| !it.faults.is_empty()) {
            ReportPriority::Faults
        } else {
            ReportPriority::Other
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::inventory::services::tests::{SITE, apply, site};
    use crate::model::Command;
    use std::sync::Arc;
    use vocabulary::{BootId, LeaderEpoch, Level, MachineId};

    #[test]
    fn a_pass_takes_a_limited_number_of_reports_and_the_next_one_the_rest() {
        let (mut pending, mut contacts) = (PendingReports::default(), HolderContacts::default());
        let state = site(SITE).unwrap();
        let mut record = NodeRecord::clone(state.nodes.values().next().unwrap());
        let report = HolderReport {
            boot: BootId(1),
            machine: MachineId::default(),
            sequence: 1,
            seen: LogIndex(0),
            status: HolderStatus::default(),
        };

        // The state lacks these nodes, so each report that a pass looks at is dropped.
        for number in 0..=REPORTS_AT_ONCE_MAX {
            Arc::make_mut(&mut record.node).name = format!("gone{number}").parse().unwrap();
            pending.insert(&record, report.clone().into(), true, Mono(0));
        }

        for left in [1, 0] {
            assert_eq!(pending.updates(&state, &mut contacts, Mono(0)), []);
            assert_eq!([pending.reports.len(), pending.queue.len(), pending.ahead.len()], [left; 3]);
        }
    }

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

        let mut pending = PendingReports::default();
        let mut waits = |report: HolderReport| {
            pending.insert(&state.nodes[&node], report.into(), false, now);
            pending.next_nodes(&state, now).is_empty()
        };
        assert!(!(0..100).any(|_| waits(with_card(1))));
        assert!((2..100).any(|card| waits(with_card(card))));
    }
}
