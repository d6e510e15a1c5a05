//! Drills in the replicated state: a free spare is powered on, seen alive, and powered off. `planner/drill.rs` proposes the steps.
//!
//! A drill's power commands are node operations, like those of operators. Two rules keep these commands from hitting a later user of the
//! spare (R5): nothing can take a spare while its drill runs, and a failover that takes the spare afterwards waits until the drill's
//! power-off has drained.

use crate::model::{DrillResult, DrillStep, Intent, PowerAction, Rejected, Verdict};
use crate::state::apply::steps::OperationPermit;
use crate::state::apply::{Events, node_key, not_found, wrong_state};
use crate::state::*;
use serde_json::json;
use std::fmt;
use vocabulary::*;

impl NodeRecord {
    /// The running drill.
    pub(crate) fn drilling(&self) -> Option<&Drill> {
        self.drill.as_deref().filter(|drill| drill.ended().is_none())
    }

    pub(crate) fn check_no_drill(&self) -> Result<(), Rejected> {
        let Some(_) = self.drilling() else { return Ok(()) };
        let why = "a drill is running; wait for it, or stop it with `hactl node cordon`".to_owned();
        Err(Rejected::InUse { what: node_key(&self.node.name), why })
    }

    /// Why the last drill failed; `None` if the node is no longer an available spare.
    pub fn failed_drill(&self) -> Option<&str> {
        let (DrillResult::Failed(why), _) = self.drill.as_ref()?.ended()? else { return None };
        (self.state == NodeState::Spare && !self.cordoned && self.maintenance.is_none()).then_some(why)
    }

    /// The power commands of the running drill, oldest first.
    pub(crate) fn drill_intents(&self) -> impl DoubleEndedIterator<Item = &Intent> {
        self.operation_intents().filter(|intent| self.drilling().is_some_and(|drill| intent.token > drill.id))
    }

    /// Why no drill can begin.
    pub(crate) fn undrillable(&self) -> Option<&'static str> {
        let is_unobservable = self.node.agent_key.is_none() && self.node.probe.is_empty();
        let reasons = [
            (
                self.state != NodeState::Spare || self.fence_order.is_some(),
                "it is not a free spare; see `hactl spare list`",
            ),
            // A cordoned node may still have the volumes of a deleted instance.
            (self.cordoned, "it is cordoned; uncordon it first"),
            (
                self.node.member.is_some(),
                "a member runs on it, so it stays on; `hactl coverage` shows what it lacks",
            ),
            (self.maintenance.is_some(), "it is in maintenance; end that first"),
            (self.has_open_operation(), "a power command is in progress; try again when it has finished"),
            (self.node.fencing.is_empty(), "it has no fence device to power it on; add one"),
            (
                self.cloud().is_some(),
                "a power-off would leave it in Ironic's maintenance; use `hactl node check`",
            ),
            (is_unobservable, "nothing would show that it started; give it an `agent_key` or a `probe`"),
        ];
        reasons.into_iter().find_map(|(holds, why)| holds.then_some(why))
    }
}

impl Drill {
    pub fn ended(&self) -> Option<(&DrillResult, Wall)> {
        let DrillStage::Ended { result, at } = &self.stage else { return None };
        Some((result, *at))
    }
}

impl ClusterState {
    /// Orders a drill. `policy` sets the spare's start deadline; `None` uses the spare's own policy.
    pub(crate) fn order_drill(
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
        events.push(
            &[node_key(node)],
            "drill_requested",
            json!({ "by": order.by, "node": node, "reason": order.reason }),
            format!("{} requested a drill of {node}: {}", order.by, order.reason),
        );
        record.drill =
            Some(Box::new(Drill { id: events.index, order, start_max, stage: DrillStage::Ordered }));
        Ok(())
    }

    pub(crate) fn drill_step(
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
    pub(crate) fn end_drills(&mut self, events: &mut Events, why: &str) {
        let drilled = self.nodes.values().filter(|record| record.drilling().is_some());
        for node in Vec::from_iter(drilled.map(|record| record.node.name.clone())) {
            let Some(drill) = self.nodes.get_mut(&node).and_then(|record| record.drill.as_mut()) else {
                continue;
            };
            drill.stage = DrillStage::Ended { result: DrillResult::Aborted(why.to_owned()), at: events.at };
            push_stage_event(events, &node, &drill.stage);
        }
    }

    /// False once an operator has fenced the spare or put it into maintenance: the drill then sends no more power commands.
    pub(crate) fn is_free_for_drill(&self, record: &NodeRecord) -> bool {
        record.state == NodeState::Spare
            && record.maintenance.is_none()
            && self.plan_of_node(&record.node.name).is_none()
    }
}

fn push_stage_event(events: &mut Events, node: &NodeId, stage: &DrillStage) {
    let values = json!({ "node": node, "stage": stage });
    events.push(&[node_key(node)], "drill_advanced", values, format!("drill of {node} {stage}"));
}

impl fmt::Display for DrillStage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DrillStage::Ordered => write!(f, "checking that the spare is off"),
            DrillStage::Starting => write!(f, "waiting for the spare to start"),
            DrillStage::Stopping(_) => write!(f, "powering off the spare"),
            DrillStage::Ended { result: DrillResult::Passed(how), .. } => write!(f, "passed: {how}"),
            DrillStage::Ended { result: DrillResult::Failed(why), .. } => write!(f, "failed: {why}"),
            DrillStage::Ended { result: DrillResult::Aborted(why), .. } => write!(f, "aborted: {why}"),
        }
    }
}
