//! Drills in the replicated state: a free spare is powered on, seen alive, and powered off. `planner/drill.rs` proposes the steps.
//!
//! A drill's power commands are node operations, like those of operators. Two rules keep these commands from hitting a later user of the
//! spare (R5): nothing can take a spare while its drill runs, and a failover that takes the spare afterwards waits until the drill's
//! power-off has drained.

use crate::apply::events::{Events, about_node};
use crate::apply::{node_key, not_found, wrong_state};
use crate::event::EventKind;
use crate::model::{DrillResult, DrillStep, PowerAction, Rejected, Verdict};
use crate::state::steps::OperationPermit;
use crate::state::*;
use vocabulary::*;

impl ClusterState {
    /// Orders a drill. `policy` sets the spare's start deadline; `None` uses the spare's own policy.
    pub(in crate::apply) fn order_drill(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        order: Order,
        policy: Option<&PolicyId>,
    ) -> Result<(), Rejected> {
        self.check_no_plan(node)?;
        let policy = policy.map_or(self.policy_of_node(node), |name| self.policies.get_key_value(name));
        let (_, policy) = policy.ok_or_else(|| not_found("policy for a drill of", node))?;
        let start_max = policy.policy.takeover.start_deadline;
        let record = self.node_mut(node)?;
        record.check_no_drill()?;
        if let Some(why) = record.undrillable() {
            return Err(Rejected::BadValue {
                what: node_key(node),
                why: format!("cannot be drilled: {why}"),
            });
        }

        let text = format!("{} requested a drill of {node}: {}", order.by, order.reason);
        let kind = EventKind::DrillRequested {
            by: order.by.clone(),
            node: node.clone(),
            reason: order.reason.to_owned(),
        };
        events.push(&[about_node(node)], kind, text);
        record.drill =
            Some(Box::new(Drill { id: events.index, order, start_max, stage: DrillStage::Ordered }));
        Ok(())
    }

    pub(in crate::apply) fn drill_step(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        step: &DrillStep,
    ) -> Result<(), Rejected> {
        let record = self.node(node)?;
        let (stage, power_action) = match (step, record.drilling().map(|drill| &drill.stage)) {
            (DrillStep::Schedule(_), _) if !self.armed.armed => return Err(Rejected::NotArmed),
            (DrillStep::Schedule(policy), _) => {
                let order = Order::own(&format!("due under policy {policy}"), events.at);
                return self.order_drill(events, node, order, Some(policy));
            }
            (DrillStep::SwitchOn, Some(DrillStage::Ordered)) => {
                (DrillStage::Starting, Some(PowerAction::PowerOn))
            }
            (DrillStep::SwitchOff(result), Some(DrillStage::Starting | DrillStage::Stopping(_))) => {
                (DrillStage::Stopping(result.clone()), Some(PowerAction::PowerOff))
            }
            (DrillStep::End(result), Some(_)) if !record.has_open_operation() => {
                (DrillStage::Ended { result: result.clone(), at: events.at }, None)
            }
            (_, _) => return Err(wrong_state(record, "at this step of a drill")),
        };
        let is_free = self.is_free_for_drill(record);
        match power_action.map(|power_action| power_action.action(node)) {
            Some(_) if !is_free => return Err(wrong_state(record, "a free spare")),
            Some(action) => {
                let event = format!("drill of {node}: {action}");
                self.begin(
                    events,
                    &action,
                    OperationPermit::Node { order: Order::own("drill", events.at), event },
                )?;
            }
            None => push_stage_event(events, node, &stage),
        }
        let record = self.node_mut(node)?;
        if is_free && matches!(step, DrillStep::End(DrillResult::Passed(_))) {
            // The node works and is now off, so its previous verdict no longer applies.
            record.verdict = Verdict::Unknown;
        }
        if let Some(drill) = &mut record.drill {
            drill.stage = stage;
        }
        Ok(())
    }

    /// Aborts all running drills, leaving their spares as they are.
    pub(in crate::apply) fn end_drills(&mut self, events: &mut Events, why: &str) {
        let drilled = self.nodes.values().filter(|record| record.drilling().is_some());
        for node in Vec::from_iter(drilled.map(|record| record.node.name.clone())) {
            let Some(drill) = self.nodes.get_mut(&node).and_then(|record| record.drill.as_mut()) else {
                continue;
            };
            drill.stage = DrillStage::Ended { result: DrillResult::Aborted(why.to_owned()), at: events.at };
            push_stage_event(events, &node, &drill.stage);
        }
    }
}

fn push_stage_event(events: &mut Events, node: &NodeId, stage: &DrillStage) {
    let kind = EventKind::DrillAdvanced { node: node.clone(), stage: stage.clone() };
    events.push(&[about_node(node)], kind, format!("drill of {node} {stage}"));
}
