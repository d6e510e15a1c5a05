//! Keeps an instance's [`RunHistory`] in step with its holder's reports, and with an operator's word.

use crate::apply::events::{Events, about_instance, about_node};
use crate::event::EventKind;
use crate::model::Rejected;
use crate::state::{ClusterState, FailedStart, Order, RunHistory, RunStage, not_found};
use std::collections::BTreeMap;
use vocabulary::*;

impl ClusterState {
    /// Called after each report of the instance's node.
    pub(super) fn note_run(&mut self, name: &InstanceId, at: Wall) {
        let Some(record) = self.known_instance(name) else { return };
        let (node, Some(host)) = (&record.node, self.host_of(record)) else { return };
        if !self.level.has(LevelRule::RunHistory) {
            return;
        }

        let mut runs = record.runs.clone();
        let holding = host.holding_of(record);
        if holding.is_some_and(|it| it.state == ServiceState::Running) {
            runs.note_running(node, at);
        } else {
            runs.note_end(node, at);
        }

        // After an outage that others had too, a failure says nothing about the node.
        let has_used_up_restarts = host.has_failed_service(record) && host.is_supervised();
        let cannot_start = runs.stage == RunStage::Unstarted || has_used_up_restarts;
        if cannot_start
            && !record.dependencies.is_open()
            && let Some(why) = holding.and_then(failure_of_node)
        {
            runs.failed_starts.entry(node.clone()).or_insert_with(|| FailedStart {
                at,
                why: why.to_owned(),
                has_differed: None,
            });
        }

        runs.last_ran.retain(|it, _| self.nodes.contains_key(it));
        runs.failed_starts.retain(|it, _| self.nodes.contains_key(it));

        let has_returned =
            record.stays_away.is_some() && record.away_from().is_none() && runs.stage == RunStage::Running;
        if (runs != record.runs || has_returned)
            && let Some(record) = self.instances.get_mut(name)
        {
            record.runs = runs;
            record.stays_away.take_if(|_| has_returned);
        }
    }

    pub(in crate::apply) fn note_start_order(&mut self, name: &InstanceId, at: Option<Wall>) {
        if self.level.has(LevelRule::RunHistory)
            && let Some(record) = self.known_instance_mut(name).filter(|it| it.instance.is_held())
        {
            record.runs.start_ordered = at;
        }
    }

    /// Accepts the node's present differences. Forgets that the service has failed to start there, and that the node has ever reached
    /// more of it than now. Also forgets a router that has gone, which no spare may be able to show.
    pub(in crate::apply) fn accept_spare(
        &mut self,
        events: &mut Events,
        (name, node): (&InstanceId, &NodeId),
        Order { by, reason, .. }: &Order,
    ) -> Result<(), Rejected> {
        let spare = self.node(node)?;
        let record = self.instances.get(name).ok_or_else(|| not_found("instance", name))?;

        let best_answers = record.dependencies.network.answers.get(node);
        let answers: BTreeMap<_, _> = spare.client_views(record).map(|it| (it.ip(), it.answer)).collect();
        let has_worse_answers = best_answers.is_some_and(|it| *it != answers);

        let mut routers = record.dependencies.network.routers.clone();
        routers.retain(|address, router| !self.is_router_unused(record, *address, *router));
        let has_unused_router = routers != record.dependencies.network.routers;
        let has_record =
            record.runs.failed_starts.contains_key(node) || has_worse_answers || has_unused_router;

        let differences = Vec::from_iter(self.shown_differences(record, spare).into_iter().cloned());
        let items = Vec::from_iter(differences.iter().map(|it| it.item.to_string())).join(", ");

        if let Some(record) = self.instances.get_mut(name) {
            // An accepted difference is accepted for all spares. One on which the service has failed would then seem to be repaired.
            if !differences.is_empty() {
                record.runs.failed_starts.values_mut().for_each(|it| it.has_differed = Some(false));
            }
            record.differences.accept(differences);
            record.dependencies.network.routers = routers;
            record.runs.failed_starts.remove(node);
            if let Some(best) = record.dependencies.network.answers.get_mut(node) {
                *best = answers;
            }
        }

        let kind = EventKind::SpareAccepted { instance: name.clone(), node: node.clone() };
        let remark = match (items.is_empty(), has_record) {
            (false, _) => format!(", with its differences in {items}"),
            (true, true) => String::new(),
            (true, false) => ", although nothing was on record against it".to_owned(),
        };
        let text = format!("{by} accepted {node} as a spare for {name}{remark}: {reason}");
        events.push(&[about_instance(name), about_node(node)], kind, text);
        Ok(())
    }
}

/// Why the service does not start, unless a volume or another user of its parts is at fault.
fn failure_of_node(holding: &Holding) -> Option<&str> {
    match (&holding.state, holding.obstacle) {
        (ServiceState::Restarting { why } | ServiceState::Failed { why }, None | Some(Obstacle::Node)) => {
            Some(why)
        }
        (ServiceState::Starting { trouble }, Some(Obstacle::Node)) => trouble.as_deref(),
        (_, _) => None,
    }
}

impl RunHistory {
    fn note_running(&mut self, node: &NodeId, at: Wall) {
        if self.stage != RunStage::Running {
            self.stage = RunStage::Running;
            self.last_ran.insert(node.clone(), at);
        }
        self.failed_starts.remove(node);
        self.start_ordered = None;
    }

    fn note_end(&mut self, node: &NodeId, at: Wall) {
        if self.stage == RunStage::Running {
            self.stage = RunStage::HasRun;
            self.last_ran.insert(node.clone(), at);
        }
    }

    pub(in crate::apply) fn note_departure(&mut self, node: &NodeId, at: Wall) {
        self.note_end(node, at);
        self.stage = RunStage::Unstarted;
        self.start_ordered = None;
    }

    pub(in crate::apply) fn rename_node(&mut self, old: &NodeId, new: &NodeId) {
        if let Some(at) = self.last_ran.remove(old) {
            self.last_ran.insert(new.clone(), at);
        }
        if let Some(failure) = self.failed_starts.remove(old) {
            self.failed_starts.insert(new.clone(), failure);
        }
    }
}
