//! The progress or result of the operator's order in a log entry, as reported by `--wait` and `/v1/orders/INDEX`.
//!
//! The state alone is not enough, because it may reflect a later order. So the order is tracked through the events that follow it.

use crate::model::{DrillResult, Event, Pause, Request};
use crate::state::service_health::ServiceCondition;
use crate::state::{ClusterState, DrillStage, NodeState, instance_key, node_key};
use serde::de::DeserializeOwned;
use serde_json::Value;
use vocabulary::*;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OrderStatus {
    /// Nothing has been done for the order yet.
    Waiting,
    Running,
    Done,
    /// The order was withdrawn, expired, was cancelled or aborted, or has failed. Holds the text of the event that says so.
    Ended(String),
    /// The order is no longer in the state, and no event has ended it. Either events are missing, or the order was dropped, which is a bug.
    Lost,
}

/// Follows one accepted order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrderTracker {
    index: LogIndex,
    goal: Goal,
    instance: Option<InstanceId>,
    node: Option<NodeId>,
    failovers: Vec<PlanId>,
    end: Option<OrderStatus>,
    /// The last log entry that withdrew another order on the same node.
    other_withdrawn: Option<LogIndex>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Goal {
    /// The order took effect when its log entry was applied.
    Immediate,
    /// Evacuate, move, drain or restore. `details` distinguishes a repeat from a different order.
    Move {
        request: Request,
        details: [Option<Value>; 3],
    },
    Approve,
    Fence,
    Release,
    /// One command to the node's fence device.
    Power,
    Backup,
    Drill,
    Stop,
    Restart,
    /// Start an instance. If a holder process runs it, the start is complete when its service runs; otherwise, when its node has power.
    Start {
        is_held: bool,
    },
}

fn value<T: DeserializeOwned>(event: &Event, key: &str) -> Option<T> {
    serde_json::from_value(event.values.get(key)?).ok()
}

/// The goal of the order that this event records, if any.
fn goal_of(event: &Event) -> Option<Goal> {
    let to_move = |request: Option<Request>| {
        let details = ["backup", "in_place", "to"].map(|key| event.values.get(key));
        Some(Goal::Move { request: request?, details })
    };
    let instance = || value::<InstanceId>(event, "instance");
    match event.code.as_str() {
        "evacuation_requested" | "restore_requested" => to_move(instance().map(Request::Evacuate)),
        "move_requested" => to_move(instance().map(Request::Move)),
        "drain_requested" => to_move(instance().and(value(event, "node")).map(Request::Drain)),
        "approved" => Some(Goal::Approve),
        "fence_requested" => Some(Goal::Fence),
        "released" => Some(Goal::Release),
        "step_begun" => event.values.get("by").map(|_| Goal::Power),
        "backup_requested" => Some(Goal::Backup),
        "drill_requested" => Some(Goal::Drill),
        "restart_requested" => Some(Goal::Restart),
        "protection_paused" => Some(match value(event, "pause")? {
            Pause::ShutDown => Goal::Stop,
            Pause::Starting => Goal::Start { is_held: value::<ServiceCondition>(event, "service").is_some() },
        }),
        _ => None,
    }
}

impl OrderTracker {
    /// Starts tracking the order at `index`. `events` are the events of the order's own log entry.
    pub fn new(index: LogIndex, events: &[Event]) -> OrderTracker {
        let mut tracker = OrderTracker {
            index,
            goal: Goal::Immediate,
            instance: None,
            node: None,
            failovers: vec![],
            end: Some(OrderStatus::Done),
            other_withdrawn: None,
        };
        // Use the last event that has a goal: the event of a stop or start comes after the event of its power command.
        let Some((event, goal)) = events.iter().rev().find_map(|it| Some((it, goal_of(it)?))) else {
            return tracker;
        };
        let switches = events.iter().any(|it| it.code == "step_begun");
        let service = value::<ServiceCondition>(event, "service");
        let is_done =
            goal == Goal::Stop && !switches && service.is_none_or(|it| it == ServiceCondition::Stopped)
                || goal == Goal::Start { is_held: true }
                    && !switches
                    && service == Some(ServiceCondition::Running);
        tracker.end = is_done.then_some(OrderStatus::Done);
        tracker.node = event.about.iter().find_map(|it| it.strip_prefix("node/")?.parse().ok());
        (tracker.goal, tracker.instance) = (goal, value(event, "instance"));
        tracker
    }

    pub fn index(&self) -> LogIndex {
        self.index
    }

    pub fn goal(&self) -> &Goal {
        &self.goal
    }

    pub fn instance(&self) -> Option<&InstanceId> {
        self.instance.as_ref()
    }

    pub fn node(&self) -> Option<&NodeId> {
        self.node.as_ref()
    }

    /// The failovers for this order: the replaced ones first, the current one last.
    pub fn failovers(&self) -> &[PlanId] {
        &self.failovers
    }

    /// False for an event that [`OrderTracker::observe`] would ignore.
    pub fn concerns(&self, event: &Event) -> bool {
        let keys = self.instance.iter().map(instance_key).chain(self.node.iter().map(node_key));
        self.end.is_none() && event.index > self.index && keys.into_iter().any(|it| event.about.contains(&it))
    }

    /// Processes one of the events that follow the order. Pass the events oldest first.
    pub fn observe(&mut self, event: &Event) {
        if !self.concerns(event) {
            return;
        }
        match event.code.as_str() {
            "renamed" if value(event, "from") == self.node => self.node = value(event, "node"),
            "failover_begun" if self.is_carried_out_by(event) => {
                self.failovers.extend(value::<PlanId>(event, "failover"));
            }
            _ => {
                let is_done = self.end_by_failover(event).or_else(|| self.end_by(event));
                self.end = is_done
                    .map(|it| if it { OrderStatus::Done } else { OrderStatus::Ended(event.text.clone()) });
            }
        }
    }

    fn is_carried_out_by(&self, begun: &Event) -> bool {
        match self.goal {
            Goal::Move { .. } | Goal::Approve | Goal::Start { .. } => {
                value(begun, "instance") == self.instance
            }
            Goal::Fence => value(begun, "node") == self.node,
            Goal::Immediate
            | Goal::Release
            | Goal::Power
            | Goal::Backup
            | Goal::Drill
            | Goal::Stop
            | Goal::Restart => false,
        }
    }

    /// `Some(true)` if the event completes the order, `Some(false)` if the event ends the order unfinished.
    fn end_by_failover(&mut self, event: &Event) -> Option<bool> {
        self.failovers.last().filter(|id| value(event, "failover") == Some(**id))?;
        let is_fence = self.goal == Goal::Fence;
        // An operator's order to fence goes back to waiting if a clean move has left the node on, or if the failover was cancelled because
        // another order was withdrawn.
        let fence_waits_again = event.code == "node_vacated"
            || event.code == "failover_cancelled" && self.other_withdrawn == Some(event.index);
        if is_fence && fence_waits_again {
            self.failovers.clear();
            return None;
        }
        match event.code.as_str() {
            "node_fenced" if is_fence => Some(true),
            "failover_done" => Some(true),
            "failover_cancelled" | "failover_aborted" | "failover_failed" => Some(false),
            _ => None,
        }
    }

    /// Like `end_by_failover`, for events that are not about the order's failover.
    fn end_by(&mut self, event: &Event) -> Option<bool> {
        let (code, is_waiting) = (event.code.as_str(), self.failovers.is_empty());
        let is_here = || value(event, "node") == self.node;
        let service = || value::<String>(event, "state").filter(|_| code == "service_changed" && is_here());
        if code == "order_cancelled" {
            let is_own = value(event, "request") == self.request();
            self.other_withdrawn = (!is_own).then_some(event.index);
            return is_own.then_some(false);
        }
        let is_gone = matches!(code, "deleted" | "adopted")
            && self.instance.as_ref().is_some_and(|it| event.about.contains(&instance_key(it)));
        match (&self.goal, code) {
            (Goal::Backup, "backup_finished") if value(event, "backup") == Some(self.index) => {
                Some(event.values.get("kept") == event.values.get("of"))
            }
            (Goal::Power | Goal::Stop | Goal::Start { .. }, "step_ended")
                if value(event, "token") == Some(self.index) =>
            {
                let (action, outcome): (Action, _) = (value(event, "action")?, value(event, "outcome")?);
                let is_done = matches!(outcome, Outcome::Done(seen) if action.is_confirmed_by(&seen));
                (!is_done || self.goal != Goal::Start { is_held: true }).then_some(is_done)
            }
            (Goal::Immediate | Goal::Backup | Goal::Power, _) => None,
            _ if is_gone => Some(false),
            // One order replaces another only below cluster level 3.
            (Goal::Move { .. }, _) => goal_of(event)
                .filter(|other| matches!(other, Goal::Move { .. }) && *other != self.goal && is_waiting)
                .filter(|_| value(event, "instance") == self.instance)
                .map(|_| false),
            (Goal::Approve, _) if !is_waiting => None,
            (Goal::Approve, "node_judged" | "protection_paused" | "failover_begun") => Some(false),
            (Goal::Approve, _) => service().filter(|it| it != "failed").map(|_| false),
            (Goal::Fence, _) => None,
            (Goal::Release, "node_cleaned") => Some(true),
            (Goal::Release, "cleaning_failed" | "node_fenced" | "failover_aborted" | "adopted") => {
                Some(false)
            }
            (Goal::Release, _) => None,
            (Goal::Drill, _) => match value(event, "stage").filter(|_| code == "drill_advanced")? {
                DrillStage::Ended { result, .. } => Some(matches!(result, DrillResult::Passed(_))),
                DrillStage::Ordered | DrillStage::Starting | DrillStage::Stopping(_) => None,
            },
            // A later restart takes this one's place, and ends for both.
            (Goal::Restart, "restart_ended") => Some(value::<String>(event, "why").is_none()),
            (Goal::Restart, "failover_begun") => Some(false),
            (Goal::Restart, _) => None,
            (Goal::Stop, "protection_paused") => (goal_of(event)? != Goal::Stop).then_some(false),
            (Goal::Stop, "node_fenced" | "node_vacated") => Some(true),
            (Goal::Stop, _) => service().filter(|it| it == "stopped").map(|_| true),
            (Goal::Start { .. }, _) if !is_waiting => None,
            (Goal::Start { .. }, "protection_paused") => (goal_of(event)? == Goal::Stop).then_some(false),
            (Goal::Start { .. }, "maintenance_expired") => value::<Pause>(event, "pause").map(|_| false),
            (Goal::Start { is_held }, "started") => (!is_held).then_some(true),
            (Goal::Start { .. }, _) => match service()?.as_str() {
                "running" => Some(true),
                "failed" => Some(false),
                _ => None,
            },
        }
    }

    /// The order's name in the list of pending orders.
    pub fn request(&self) -> Option<Request> {
        match &self.goal {
            Goal::Move { request, .. } => Some(request.clone()),
            Goal::Fence => self.node.clone().map(Request::Fence),
            Goal::Release => self.node.clone().map(Request::Release),
            Goal::Immediate
            | Goal::Approve
            | Goal::Power
            | Goal::Backup
            | Goal::Drill
            | Goal::Stop
            | Goal::Restart
            | Goal::Start { .. } => None,
        }
    }

    /// The order's status. `state` must be the state as of the last observed event.
    pub fn status(&self, state: &ClusterState) -> OrderStatus {
        use OrderStatus::{Done, Lost, Running, Waiting};
        if let Some(end) = &self.end {
            return end.clone();
        }
        if let Some(id) = self.failovers.last() {
            return if state.plans.get(id).is_some_and(|it| !it.phase.is_over()) { Running } else { Lost };
        }
        let instance = self.instance.as_ref().and_then(|name| state.instances.get(name));
        let node = self.node.as_ref().and_then(|name| state.nodes.get(name));
        let open = |is_open: Option<bool>, status| if is_open == Some(true) { status } else { Lost };
        let is_own = |id: Option<LogIndex>| id.is_none_or(|id| id <= self.index);
        match self.goal {
            Goal::Immediate => Done,
            Goal::Move { .. } => {
                open(instance.and_then(|it| it.evacuate.as_ref()).map(|it| is_own(it.order.id)), Waiting)
            }
            Goal::Approve => open(node.map(|it| it.approved.is_some()), Waiting),
            Goal::Fence => open(node.and_then(|it| it.fence_order.as_ref()).map(|it| is_own(it.id)), Waiting),
            Goal::Release => open(
                node.map(|it| matches!(it.state, NodeState::Cleaning { .. } | NodeState::Fencing { .. })),
                Running,
            ),
            Goal::Power => open(Some(state.is_open(self.index)), Running),
            Goal::Backup => {
                open(instance.and_then(|it| it.backing_up()).map(|it| it.id.0 == self.index.0), Running)
            }
            Goal::Drill => open(node.and_then(|it| it.drilling()).map(|it| it.id == self.index), Running),
            Goal::Restart => open(instance.map(|it| it.restart.is_some()), Running),
            // The holder process of a node that was powered off reports no stop.
            Goal::Stop if !state.is_open(self.index) => {
                match instance.and_then(|it| state.service_health(it)).map(|it| it.condition) {
                    Some(ServiceCondition::Stopped) if instance.is_some_and(|it| it.instance.is_held()) => {
                        Done
                    }
                    condition => {
                        let may_run =
                            |it| matches!(it, ServiceCondition::Stopping | ServiceCondition::Unknown);
                        open(condition.map(may_run), Running)
                    }
                }
            }
            // A node that was healthy before the power-on command ended has not rebooted, so do not wait for a new report from its holder
            // process.
            Goal::Start { is_held: true }
                if let Some((_, ended)) =
                    state.operation(self.index).and_then(|it| it.intent.end.as_ref())
                    && node
                        .is_some_and(|it| it.verdict == crate::Verdict::Healthy && it.judged <= *ended)
                    && let Some(health) = instance.and_then(|it| state.service_health(it))
                    && health.condition == ServiceCondition::Running =>
            {
                Done
            }
            Goal::Stop | Goal::Start { .. } => open(instance.map(|_| true), Running),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::inventory::services::tests::{SITE, apply, site};
    use crate::model::{Cause, Command, Evidence, Proposal, Step, Verdict};

    fn lead(state: &mut ClusterState, step: Step) {
        apply(state, Command::Lead { leader: LeaderEpoch(0), step }).unwrap();
    }

    #[test]
    fn a_shutdown_is_done_when_the_holder_says_so_and_not_when_its_node_is_judged_failed() {
        let (mut state, node) = (site(SITE).unwrap(), "n1".parse::<NodeId>().unwrap());
        let judge = |verdict| Step::Judge { node: node.clone(), verdict, evidence: Evidence::default() };
        lead(&mut state, judge(Verdict::Failed(Cause::Silent)));

        let index = LogIndex(state.applied.0 + 1);
        let command = Command::Stop { instance: "db".parse().unwrap(), reason: "resize".to_owned() };
        let applied = state.apply(index, &Proposal { at: Wall(0), by: "test".to_owned(), command }).unwrap();
        let tracker = OrderTracker::new(index, &applied.events);
        assert_eq!(tracker.status(&state), OrderStatus::Running);

        lead(&mut state, judge(Verdict::Healthy));
        lead(
            &mut state,
            Step::Holder { node: node.clone(), seen: index, status: Box::default(), sender: None },
        );
        assert_eq!(tracker.status(&state), OrderStatus::Done);
    }
}
