//! What the leader records about a node: its verdict, its hardware, its wiring, and why nothing is done about it.

mod agent_key;
mod blocklist;

use crate::apply::events::Events;
use crate::model::{Rejected, *};
use crate::state::{ClusterState, NodeRecord, *};
use serde_json::json;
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
        events.push(
            &[node_key(node)],
            "hardware_reported",
            json!({ "node": node, "mismatch": record.mismatch() }),
            text,
        );
        Ok(())
    }

    pub(super) fn judge(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        verdict: &Verdict,
        evidence: &Evidence,
    ) -> Result<(), Rejected> {
        let has_started = self.level >= vocabulary::Level::SERVICES && *verdict == Verdict::Healthy;
        let record = self.node_mut(node)?;
        // A power-on suppresses failover only until the node is up.
        record
            .operations
            .iter_mut()
            .filter(|_| has_started)
            .for_each(|operation| operation.order.until = None);
        let changed = record.verdict != *verdict;
        record.verdict = verdict.clone();
        record.awaits_power_on = false;
        record.evidence = evidence.clone();
        record.judged = events.at;
        if changed {
            record.withheld = None;
            record.approved = None;
            events.push(
                &[node_key(node)],
                "node_judged",
                json!({ "node": node, "verdict": verdict, "evidence": evidence }),
                format!("{node} is judged {verdict} ({evidence})"),
            );
        }
        self.note_running(node);
        // Cancel a failover whose cause is gone, as long as it has taken no action and so is before its point of no return (R6).
        let by_health = |plan: &&Plan| match plan.decision.cause {
            Cause::Silent | Cause::PowerOff | Cause::ReportedDown | Cause::DegradedTooLong => true,
            Cause::Ordered | Cause::DidNotStart | Cause::ServiceFailed => false,
        };
        let plan = self.plan_of_node(node).filter(|plan| plan.phase == Phase::Reserved).filter(by_health);
        match plan.map(|plan| (plan.id, plan.decision.from == *node)) {
            Some((id, true)) if *verdict == Verdict::Healthy => {
                let text = format!("failover {id} cancelled: {node} recovered before any action was taken");
                self.cancel_plan(events, id, text)
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Records the leader's wiring result. Returns the line for the history; `None` if a confirmation was only renewed.
    pub(super) fn record_wiring(
        &mut self,
        node: &NodeId,
        level: usize,
        device: &FenceDevice,
        wiring: Wiring,
        at: Wall,
    ) -> Result<Option<String>, Rejected> {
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
        let message = record.untrusted_reason(level, at).or(before.map(confirmed));
        Ok(message.map(|message| format!("fencing level {} of {node}: {message}", level + 1)))
    }
}
