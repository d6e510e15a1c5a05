//! What the leader records about a node: its verdict, its hardware, its wiring, and why nothing is done about it.

mod agent_key;
mod blocklist;
mod cold_spare;
mod hardware;
mod residents;
mod watchdog;

use crate::apply::events::{Events, about_node};
use crate::event::EventKind;
use crate::model::Plan;
use crate::model::{Rejected, *};
use crate::rules::gates::refusal::gate_statuses;
use crate::state::NodeState;
use crate::state::{ClusterState, NodeRecord, *};
use vocabulary::*;

impl ClusterState {
    pub(super) fn discover(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        found: &Capabilities,
    ) -> Result<(), Rejected> {
        found.check().map_err(|why| Rejected::BadValue { what: node_key(node), why })?;
        let record = self.node_mut(node)?;
        record.found = Some(Box::new(found.clone()));
        let text = match record.mismatch() {
            None => format!("{node} reported its hardware: nothing declared is missing"),
            Some(mismatch) => format!("{node} reported hardware that is not as declared: {mismatch}"),
        };

        let kind = EventKind::HardwareReported { node: node.clone(), mismatch: record.mismatch() };
        events.push(&[about_node(node)], kind, text);
        Ok(())
    }

    pub(super) fn judge(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        verdict: &Verdict,
        evidence: &Evidence,
    ) -> Result<(), Rejected> {
        let is_healthy = *verdict == Verdict::Healthy;
        if !is_healthy && self.is_off_by_order(node, events.at) {
            return self.make_cold(events, node);
        }

        let ends_power_on = is_healthy && self.level.has(LevelRule::PowerOnEndsWait);
        let record = self.node_mut(node)?;

        // A power-on suppresses failover only until the node is up.
        if ends_power_on {
            for operation in &mut record.operations {
                operation.order.until = None;
            }
        }

        let has_changed = record.verdict != *verdict;
        record.verdict = verdict.clone();
        record.evidence = evidence.clone();
        record.judged = events.at;
        record.awaits_power_on = false;
        if has_changed {
            self.set_withheld(node, None, None);

            let kind = EventKind::NodeJudged {
                node: node.clone(),
                verdict: verdict.clone(),
                evidence: evidence.clone(),
            };
            events.push(&[about_node(node)], kind, format!("{node} is judged {verdict} ({evidence})"));
            self.end_bare_approval_on(events, node, &format!("{node} is judged {verdict}"));
        }

        self.note_running(node);
        if is_healthy { self.cancel_for_recovery(events, node) } else { Ok(()) }
    }

    /// Cancels the failovers whose cause is gone, as long as none has taken action and so passed its point of no return (R6).
    fn cancel_for_recovery(&mut self, events: &mut Events, node: &NodeId) -> Result<(), Rejected> {
        if matches!(self.node(node)?.state, NodeState::Fencing { .. }) {
            return Ok(());
        }

        let is_groundless = |plan: &&Plan| plan.phase == Phase::Reserved && plan.decision.cause.is_verdict();
        for id in Vec::from_iter(self.plans_leaving(node).filter(is_groundless).map(|plan| plan.id)) {
            let text = format!("failover {id} cancelled: {node} recovered before any action was taken");
            self.cancel_plan(events, id, text)?;
        }
        Ok(())
    }

    pub(super) fn withhold(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        name: Option<&InstanceId>,
        why: &Waiting,
    ) -> Result<(), Rejected> {
        self.node(node)?;
        self.set_withheld(node, name, Some(why));
        self.note_left_to_operator(node, events.at);

        let (record, instance) = (self.node(node)?, self.resident(node, name));
        let kind = EventKind::ActionWithheld {
            node: node.clone(),
            instance: instance.map(|it| it.instance.name.clone()),
            why: Box::new(why.clone()),
            judged: record.judged,
            verdict: record.verdict.clone(),
            evidence: record.evidence.clone(),
            gates: gate_statuses(self, record, instance, why, events.at),
        };

        let of_instance =
            name.filter(|_| record.is_shared()).map(|it| format!(" for {it}")).unwrap_or_default();
        events.push(&[about_node(node)], kind, format!("no action taken on {node}{of_instance}: {why}"));
        Ok(())
    }

    /// Records the leader's wiring result. A confirmation that was only renewed has no event.
    pub(super) fn record_wiring(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        level: usize,
        device: &FenceDevice,
        wiring: Wiring,
    ) -> Result<(), Rejected> {
        let at = events.at;
        let is_same =
            |record: &&mut NodeRecord| device.is_agent() && record.node.fencing.get(level) == Some(device);
        let Some(record) = self.nodes.get_mut(node).filter(is_same) else {
            let reason = "its fencing levels changed after their outlets were read".to_owned();
            return Err(Rejected::BadValue { what: format!("node/{node}"), why: reason });
        };
        let before = record.untrusted_reason(level, at);
        record.wirings.resize(record.node.fencing.len(), Wiring::Unconfirmed);
        if let Some(slot) = record.wirings.get_mut(level) {
            *slot = wiring;
        }
        let confirmed =
            |_| format!("{} reports on while {node} is running, so its \"off\" is trusted", device.place());
        if let Some(message) = record.untrusted_reason(level, at).or(before.map(confirmed)) {
            let text = format!("fencing level {} of {node}: {message}", level + 1);
            events.push(&[about_node(node)], EventKind::OutletsRead { node: node.clone(), wiring }, text);
        }
        Ok(())
    }
}
