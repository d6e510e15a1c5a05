//! The progress or result of the operator's order in a log entry, as reported by `--wait` and `/v1/orders/INDEX`.
//!
//! The state alone is not enough, because it may reflect a later order. So the order is tracked through the events that follow it.

mod failover;
mod tracker;

pub use failover::FailoverStatus;
pub use tracker::OrderTracker;

use crate::event::{Event, EventKind, EventSubject};
use crate::model::{DrillResult, Pause, Request, Verdict};
use crate::state::service_health::ServiceCondition;
use crate::state::{ClusterState, DrillStage, InstanceRecord, NodeRecord, NodeState, Order};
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

/// Follows what an order asks of one instance, or of a node without regard to its instances.
#[derive(Clone, Debug, PartialEq, Eq)]
struct OrderPart {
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
    /// Evacuate, move, drain, restore, or release a node with its instance. The details distinguish a repeat from a different order.
    Move {
        request: Request,
        to: Option<NodeId>,
        /// The backup, and whether it is restored in place.
        restore: Option<(BackupId, bool)>,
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
    /// Start an instance. A service has started when it runs, and a system when its node has power.
    Start(InstanceKind),
}

/// How an event ends an order.
#[derive(Clone, Copy)]
enum End {
    Done,
    Unfinished,
}

impl End {
    fn done_if(is_done: bool) -> End {
        if is_done { End::Done } else { End::Unfinished }
    }
}

/// The order that the event records, if any: its goal, and the instance that it is for.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other events record no order that takes time")]
fn order_of(kind: &EventKind) -> Option<(Goal, Option<InstanceId>)> {
    let to_move = |request| Goal::Move { request, to: None, restore: None };

    let (goal, instance) = match kind.clone() {
        EventKind::EvacuationRequested { instance, .. } => {
            (to_move(Request::Evacuate(instance.clone())), instance)
        }
        EventKind::DrainRequested { instance, node, .. } => (to_move(Request::Drain(node)), instance?),
        EventKind::MoveRequested { instance, to, .. } => {
            (Goal::Move { request: Request::Move(instance.clone()), to, restore: None }, instance)
        }
        EventKind::RestoreRequested { instance, backup, in_place, .. } => {
            let request = Request::Evacuate(instance.clone());
            (Goal::Move { request, to: None, restore: Some((backup, in_place)) }, instance)
        }
        EventKind::Released { node, instance: Some(instance), .. } => {
            (to_move(Request::Release(node)), instance)
        }
        EventKind::Approved { instance, .. } => (Goal::Approve, instance),
        EventKind::BackupRequested { instance, .. } => (Goal::Backup, instance),
        EventKind::RestartRequested { instance, .. } => (Goal::Restart, instance),
        EventKind::ProtectionPaused { instance, pause: Pause::ShutDown, .. } => (Goal::Stop, instance),
        EventKind::ProtectionPaused { instance, pause: Pause::Starting, service, .. } => {
            let kind = if service.is_some() { InstanceKind::Service } else { InstanceKind::System };
            (Goal::Start(kind), instance)
        }

        EventKind::FenceRequested { .. } => return Some((Goal::Fence, None)),
        EventKind::Released { .. } => return Some((Goal::Release, None)),
        EventKind::DrillRequested { .. } => return Some((Goal::Drill, None)),
        EventKind::StepBegun { by: Some(_), .. } => return Some((Goal::Power, None)),
        _ => return None,
    };
    Some((goal, Some(instance)))
}

/// True for a stop or start of an instance that is in that condition already.
fn has_nothing_to_do(kind: &EventKind) -> bool {
    let EventKind::ProtectionPaused { pause, service, .. } = kind else { return false };
    match pause {
        Pause::ShutDown => *service == Some(ServiceCondition::Stopped),
        Pause::Starting => *service == Some(ServiceCondition::Running),
    }
}

impl OrderPart {
    fn immediate(index: LogIndex) -> OrderPart {
        OrderPart {
            index,
            goal: Goal::Immediate,
            instance: None,
            node: None,
            failovers: vec![],
            end: Some(OrderStatus::Done),
            other_withdrawn: None,
        }
    }

    /// The part that the event records, if any. `switches_power`: the order's log entry has begun a power command.
    fn recorded_by(event: &Event, index: LogIndex, switches_power: bool) -> Option<OrderPart> {
        let kind = event.kind()?;
        let (goal, instance) = order_of(&kind)?;
        let end = (!switches_power && has_nothing_to_do(&kind)).then_some(OrderStatus::Done);

        Some(OrderPart { goal, instance, node: event.node().cloned(), end, ..OrderPart::immediate(index) })
    }

    fn concerns(&self, event: &Event) -> bool {
        let is_about_instance = self.instance.as_ref().is_some_and(|it| event.is_about_instance(it));
        let is_about_node = self.node.as_ref().is_some_and(|it| event.is_about_node(it));
        let is_open = self.end.is_none() && event.index > self.index;

        is_open && (is_about_instance || is_about_node)
    }

    fn observe(&mut self, event: &Event) {
        if !self.concerns(event) {
            return;
        }
        let Some(kind) = event.kind() else { return };

        if let EventKind::Renamed { from, node, .. } = &kind
            && self.is_own_node(from)
        {
            self.node = Some(node.clone());
            return;
        }
        if let Some(failover) = self.failover_begun_for_it(&kind) {
            return self.failovers.push(failover);
        }

        let end = self.end_by_failover(event, &kind).or_else(|| self.end_by(event, &kind));
        self.end = end.map(|end| match end {
            End::Done => OrderStatus::Done,
            End::Unfinished => OrderStatus::Ended(event.text.clone()),
        });
    }

    fn is_own_node(&self, node: &NodeId) -> bool {
        self.node.as_ref() == Some(node)
    }

    fn is_about_neighbour(&self, event: &Event) -> bool {
        let is_about_any = event.about.iter().any(|it| matches!(it, EventSubject::Instance(_)));
        is_about_any && self.instance.as_ref().is_some_and(|own| !event.is_about_instance(own))
    }

    fn failover_begun_for_it(&self, kind: &EventKind) -> Option<PlanId> {
        let EventKind::FailoverBegun { failover, instance, node, .. } = kind else { return None };

        let carries_it_out = match self.goal {
            Goal::Move { .. } | Goal::Approve | Goal::Start(_) => *instance == self.instance,
            Goal::Fence => self.is_own_node(node),
            Goal::Immediate
            | Goal::Release
            | Goal::Power
            | Goal::Backup
            | Goal::Drill
            | Goal::Stop
            | Goal::Restart => false,
        };
        carries_it_out.then_some(*failover)
    }

    /// How an event of the order's own failover ends the order, if it does.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other events end no failover")]
    fn end_by_failover(&mut self, event: &Event, kind: &EventKind) -> Option<End> {
        if event.failover()? != *self.failovers.last()? {
            return None;
        }

        // An order to fence goes back to waiting if a clean move has left the node on, or if the failover was cancelled because another
        // order was withdrawn.
        let is_fence = self.goal == Goal::Fence;
        let has_left_node_on = match kind {
            EventKind::NodeVacated { .. } => true,
            EventKind::FailoverCancelled { .. } => self.other_withdrawn == Some(event.index),
            _ => false,
        };
        if is_fence && has_left_node_on {
            self.failovers.clear();
            return None;
        }

        match kind {
            EventKind::NodeFenced { .. } if is_fence => Some(End::Done),
            EventKind::FailoverDone { .. } => Some(End::Done),
            EventKind::FailoverCancelled { .. }
            | EventKind::FailoverAborted { .. }
            | EventKind::FailoverFailed { .. } => Some(End::Unfinished),
            _ => None,
        }
    }

    /// How any other event ends the order, if it does.
    fn end_by(&mut self, event: &Event, kind: &EventKind) -> Option<End> {
        if let EventKind::OrderCancelled { request, .. } = kind {
            let is_own = self.request().as_ref() == Some(request);
            self.other_withdrawn = (!is_own).then_some(event.index);
            return is_own.then_some(End::Unfinished);
        }
        if let EventKind::StepEnded { action, token, outcome } = kind
            && *token == self.index
        {
            return self.end_by_own_command(action, outcome);
        }

        if self.is_about_neighbour(event) {
            return None;
        }

        let removes_instance = matches!(kind, EventKind::Deleted { .. } | EventKind::Adopted { .. });
        let is_gone =
            removes_instance && self.instance.as_ref().is_some_and(|it| event.is_about_instance(it));
        let has_failover = !self.failovers.is_empty();

        match self.goal {
            Goal::Backup => self.end_of_backup(kind),
            Goal::Immediate | Goal::Power => None,
            // The plans of a node share its fence, and any of them may be the last to complete it.
            Goal::Fence => matches!(kind, EventKind::NodeFenced { node, .. } if self.is_own_node(node))
                .then_some(End::Done),
            Goal::Move { .. } | Goal::Approve | Goal::Start(_) | Goal::Stop | Goal::Restart if is_gone => {
                Some(End::Unfinished)
            }
            Goal::Move { .. } | Goal::Approve | Goal::Start(_) if has_failover => None,
            Goal::Move { .. } => self.end_of_waiting_move(kind),
            Goal::Approve => matches!(kind, EventKind::ApprovalEnded { .. }).then_some(End::Unfinished),
            Goal::Start(instance_kind) => self.end_of_start(kind, instance_kind),
            Goal::Stop => self.end_of_stop(kind),
            Goal::Release => end_of_release(kind),
            Goal::Drill => end_of_drill(kind),
            Goal::Restart => end_of_restart(kind),
        }
    }

    /// The power command that the order's own entry has begun.
    fn end_by_own_command(&self, action: &Action, outcome: &Outcome) -> Option<End> {
        let is_done = matches!(outcome, Outcome::Done(seen) if action.is_confirmed_by(seen));
        let awaits_service = is_done && self.goal == Goal::Start(InstanceKind::Service);

        (!awaits_service).then_some(End::done_if(is_done))
    }

    /// The new condition of the service on the order's node, if the event reports one.
    fn service_change(&self, kind: &EventKind) -> Option<ServiceCondition> {
        let EventKind::ServiceChanged { node, state, .. } = kind else { return None };
        self.is_own_node(node).then_some(*state)
    }

    fn end_of_backup(&self, kind: &EventKind) -> Option<End> {
        let EventKind::BackupFinished { backup, kept, of, .. } = kind else { return None };
        (backup.0 == self.index.0).then_some(End::done_if(kept == of))
    }

    /// One order replaces another only below cluster level 3.
    fn end_of_waiting_move(&self, kind: &EventKind) -> Option<End> {
        let (goal, instance) = order_of(kind)?;
        let is_other_move = matches!(goal, Goal::Move { .. }) && goal != self.goal;

        (is_other_move && instance == self.instance).then_some(End::Unfinished)
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the other events leave the order open")]
    fn end_of_stop(&self, kind: &EventKind) -> Option<End> {
        match kind {
            EventKind::ProtectionPaused { pause: Pause::Starting, .. } => Some(End::Unfinished),
            EventKind::NodeVacated { .. } => Some(End::Done),
            _ => (self.service_change(kind)? == ServiceCondition::Stopped).then_some(End::Done),
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the other events leave the order open")]
    fn end_of_start(&self, kind: &EventKind, instance_kind: InstanceKind) -> Option<End> {
        match kind {
            EventKind::ProtectionPaused { pause: Pause::ShutDown, .. }
            | EventKind::MaintenanceExpired { pause: Some(_), .. } => Some(End::Unfinished),
            EventKind::Started { .. } => (instance_kind == InstanceKind::System).then_some(End::Done),
            _ => match self.service_change(kind)? {
                ServiceCondition::Running => Some(End::Done),
                ServiceCondition::Failed => Some(End::Unfinished),
                _ => None,
            },
        }
    }

    fn request(&self) -> Option<Request> {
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
            | Goal::Start(_) => None,
        }
    }

    fn status(&self, state: &ClusterState) -> OrderStatus {
        if let Some(end) = &self.end {
            return end.clone();
        }
        if let Some(id) = self.failovers.last() {
            let is_running = state.plans.get(id).is_some_and(|it| !it.phase.is_over());
            return if is_running { OrderStatus::Running } else { OrderStatus::Lost };
        }

        self.status_in(state).unwrap_or(OrderStatus::Lost)
    }

    /// The status of an order that has no failover; `None` if the state has no trace of it.
    fn status_in(&self, state: &ClusterState) -> Option<OrderStatus> {
        use OrderStatus::{Done, Running, Waiting};
        let instance = self.instance.as_ref().and_then(|name| state.instances.get(name));
        let node = self.node.as_ref().and_then(|name| state.nodes.get(name));
        let is_own = |order: &Order| order.id.is_none_or(|id| id <= self.index);

        match self.goal {
            Goal::Immediate => Some(Done),
            Goal::Move { .. } => is_own(&instance?.evacuate.as_ref()?.order).then_some(Waiting),
            Goal::Approve => state.approval(instance?).is_some().then_some(Waiting),
            Goal::Fence => {
                // On a shared node, the order may be carried out by a failover that began before it.
                let has_begun = node?.is_ordered_off() && matches!(node?.state, NodeState::Fencing { .. });
                is_own(node?.fence_order.as_ref()?).then_some(if has_begun { Running } else { Waiting })
            }
            Goal::Release => matches!(node?.state, NodeState::Cleaning { .. } | NodeState::Fencing { .. })
                .then_some(Running),
            Goal::Power => state.is_open(self.index).then_some(Running),
            Goal::Backup => (instance?.backing_up()?.id.0 == self.index.0).then_some(Running),
            Goal::Drill => (node?.drilling()?.id == self.index).then_some(Running),
            Goal::Restart => instance?.restart.is_some().then_some(Running),
            Goal::Stop if !state.is_open(self.index) => status_of_stop(state, instance?),
            Goal::Start(InstanceKind::Service) if self.has_kept_running(state, instance?, node) => Some(Done),
            Goal::Stop | Goal::Start(_) => instance.map(|_| Running),
        }
    }

    /// A node that was healthy before the power-on command ended has not rebooted, so its holder process sends no new report.
    fn has_kept_running(
        &self,
        state: &ClusterState,
        record: &InstanceRecord,
        node: Option<&NodeRecord>,
    ) -> bool {
        let Some((_, ended)) = state.operation(self.index).and_then(|it| it.intent.end.as_ref()) else {
            return false;
        };

        let was_up = node.is_some_and(|it| it.verdict == Verdict::Healthy && it.judged <= *ended);
        was_up && state.service_health(record).is_some_and(|it| it.condition == ServiceCondition::Running)
    }
}

/// A node that was powered off reports no stop, and a fence may leave its power unknown. So the state decides.
fn status_of_stop(state: &ClusterState, record: &InstanceRecord) -> Option<OrderStatus> {
    match state.service_health(record)?.condition {
        ServiceCondition::Stopped => Some(OrderStatus::Done),
        ServiceCondition::Stopping | ServiceCondition::Unknown => Some(OrderStatus::Running),
        ServiceCondition::Starting
        | ServiceCondition::Running
        | ServiceCondition::Restarting
        | ServiceCondition::Failed => None,
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the other events leave the order open")]
fn end_of_release(kind: &EventKind) -> Option<End> {
    match kind {
        EventKind::NodeCleaned { .. } => Some(End::Done),
        EventKind::CleaningFailed { .. }
        | EventKind::NodeFenced { .. }
        | EventKind::FailoverAborted { .. }
        | EventKind::Adopted { .. } => Some(End::Unfinished),
        _ => None,
    }
}

fn end_of_drill(kind: &EventKind) -> Option<End> {
    let EventKind::DrillAdvanced { stage: DrillStage::Ended { result, .. }, .. } = kind else { return None };
    Some(End::done_if(matches!(result, DrillResult::Passed(_))))
}

/// A later restart takes this one's place, and ends for both.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other events leave the order open")]
fn end_of_restart(kind: &EventKind) -> Option<End> {
    match kind {
        EventKind::RestartEnded { failure, .. } => Some(End::done_if(failure.is_none())),
        EventKind::FailoverBegun { .. } => Some(End::Unfinished),
        _ => None,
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
        let applied = state.apply(index, &Proposal { at: Wall(0), by: "test".into(), command }).unwrap();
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
