//! Begins and ends operations (`state/ledger.rs`). No other file does.
//!
//! Each action is recorded before it is executed (R1). `state/steps.rs` decides what may begin.

use crate::apply::events::{Events, about_instance, about_node, about_plan};
use crate::apply::{enter, not_found};
use crate::event::EventKind;
use crate::model::{Intent, OperationOwner, Phase, Plan, Rejected};
use crate::state::ledger::Operation;
use crate::state::steps::OperationPermit;
use crate::state::{Backup, ClusterState, NodeOperation, NodeState};
use vocabulary::*;

/// Maximum number of attempts of one step that a plan retains; the other attempts are only in the history. Bounds the snapshot.
const TRIES_RETAINED_MAX: usize = 40;
/// Maximum number of operations in a node's record. Lower: if a node is switched that many times within `power_effect_max`, a late duplicate
/// of the first, forgotten command may hit it. Higher: a larger snapshot, with entries that nobody reads.
const NODE_OPERATIONS_MAX: usize = 20;

impl ClusterState {
    /// Records that the action is about to be executed. Fails if an earlier operation of the same owner blocks it.
    pub(super) fn begin(
        &mut self,
        events: &mut Events,
        action: &Action,
        admitted: OperationPermit,
    ) -> Result<(), Rejected> {
        let (token, at) = (events.index, events.at);
        let leader = self.leadership.map(|leadership| leadership.epoch).unwrap_or_default();
        let intent = Intent { token, leader, at, action: action.clone(), end: None, is_final: false };
        let kind = begun_event(action, &admitted);
        let begun = intent.clone();
        let (about, event) = match admitted {
            OperationPermit::Failover { plan: id, enters } => {
                let plan = self.plan_mut(id)?;
                check_no_earlier(plan.intents.iter().find(|it| it.action == *action && it.end.is_none()))?;
                forget_tries(plan, action);
                plan.intents.push(intent);
                enter(plan, enters, at);
                let (about, is_released) = (about_plan(plan), plan.is_released());

                // After a clean stop the node only loses that instance's volumes, and its other instances run on.
                let stays_in_service = is_released && self.level.has(LevelRule::SharedNodes);
                if enters == Phase::Fencing && !stays_in_service {
                    self.mark_fencing(action.node(), id)?;
                }
                (about, format!("failover {id}: {action}"))
            }
            OperationPermit::Confirmed { plan: id } => {
                let plan = self.plan_mut(id)?;
                plan.intents.push(Intent { is_final: true, ..intent });
                (about_plan(plan), format!("failover {id}: {action}, done by an operator"))
            }
            OperationPermit::Node { order, event } => {
                let record = self.node(action.node())?;
                check_no_earlier(if let Action::Block { .. } = action {
                    record.open_before_block(action)
                } else {
                    self.blocking(record, matches!(action, Action::PowerOff { .. }))
                })?;
                let record = self.node_mut(action.node())?;
                record.operations.push(NodeOperation { order, intent });
                record.operations.drain(..record.operations.len().saturating_sub(NODE_OPERATIONS_MAX));
                (vec![about_node(action.node())], event)
            }
            OperationPermit::Backup { instance, id } => {
                let backup = self.backup_mut(&instance, |backup| backup.id == id)?;
                check_no_earlier(backup.intents.iter().find(|it| it.action == *action))?;
                backup.intents.push(intent);
                (vec![about_instance(&instance)], format!("backup {id}: {action}"))
            }
        };
        if let Action::PowerOff { node, .. } = action
            && self.node(node)?.offered_to().is_some()
        {
            self.node_mut(node)?.end_offer();
        }
        self.track_blocklist(&begun);
        events.push(&about, kind, format!("{event} ({token})"));
        Ok(())
    }

    fn mark_fencing(&mut self, node: &NodeId, plan: PlanId) -> Result<(), Rejected> {
        let keeps_proof = self.level.has(LevelRule::InheritsProof);
        let record = self.node_mut(node)?;

        let earlier = if keeps_proof { record.proof().cloned() } else { None };
        record.state = NodeState::Fencing { plan, earlier };
        Ok(())
    }

    pub(super) fn resolve(
        &mut self,
        events: &mut Events,
        token: LogIndex,
        outcome: &Outcome,
    ) -> Result<(), Rejected> {
        let Operation { owner, intent, .. } =
            self.operation(token).ok_or_else(|| not_found("intent", &token))?;
        if intent.end.is_some() {
            return Err(Rejected::EndedAlready { token });
        }
        let ended = Intent { end: Some((outcome.clone(), events.at)), ..intent.clone() };
        let done = if ended.is_unproven() { "requested, but cannot be verified" } else { "done" };
        let how = ended.trouble().map_or_else(|| done.to_owned(), |trouble| format!("failed: {trouble}"));
        let event = format!("{} {how} ({token}, {})", ended.action, events.at.since(ended.at).rounded());
        let kind = EventKind::StepEnded { action: ended.action.clone(), token, outcome: outcome.clone() };
        let end = |intent: &mut Intent| {
            if intent.token == token {
                intent.clone_from(&ended);
            }
        };
        match owner {
            OperationOwner::Failover(id) => {
                let plan = self.plan_mut(id)?;
                plan.intents.iter_mut().for_each(end);
                events.push(&about_plan(plan), kind, format!("failover {id}: {event}"));
            }
            OperationOwner::Node(node) => {
                self.node_mut(&node)?.operations.iter_mut().for_each(|operation| end(&mut operation.intent));
                events.push(&[about_node(&node)], kind, event);
            }
            OperationOwner::Backup(name) => {
                let backup = self.backup_mut(&name, |backup| backup.actions.contains(&ended.action))?;
                backup.intents.iter_mut().for_each(end);
                let (id, about) = (backup.id, [about_instance(&name)]);
                events.push(&about, kind, format!("backup {id}: {event}"));
                if backup.is_over() {
                    let (saved, of) = (backup.completed(), counted(backup.actions.len(), "volume"));

                    let text = format!("backup {id} of {name} finished: {saved} of {of} saved");
                    let kind = EventKind::BackupFinished {
                        backup: id,
                        instance: name.clone(),
                        kept: saved,
                        of: backup.actions.len(),
                    };
                    events.push(&about, kind, text);
                }
            }
        }
        self.apply_outcome(events, &ended, outcome)
    }

    /// Updates the records of the node and the instance that the operation was about.
    fn apply_outcome(
        &mut self,
        events: &mut Events,
        ended: &Intent,
        outcome: &Outcome,
    ) -> Result<(), Rejected> {
        self.track_blocklist(ended);
        if let Action::PowerOff { node, .. } | Action::ShutDown { node } = &ended.action
            && ended.is_done()
            && !ended.is_unproven()
            && let Ok(record) = self.node_mut(node)
        {
            record.forget_inspection();
        }
        if ended.turns_off() {
            self.note_turned_off(events, ended.action.node())?;
        }
        if let (Action::MakeVolume { .. }, Outcome::Done(Confirmation::ReadBack(id))) =
            (&ended.action, outcome)
        {
            self.volume_made(&ended.action, id);
        }
        if let Action::Clean { node, .. } = &ended.action {
            self.cleaning_ended(events, node)
        } else {
            Ok(())
        }
    }

    /// Marks these operations as final (no duplicate can still take effect), skipping those that are no longer recorded.
    pub(super) fn finalize(&mut self, tokens: &[LogIndex]) {
        for token in tokens {
            let owner = self.operation(*token).filter(|it| self.is_never_resent(it)).map(|it| it.owner);
            let intent = match owner {
                Some(OperationOwner::Failover(id)) => self
                    .plans
                    .get_mut(&id)
                    .and_then(|plan| plan.intents.iter_mut().find(|it| it.token == *token)),
                Some(OperationOwner::Node(node)) => self.nodes.get_mut(&node).and_then(|record| {
                    record
                        .operations
                        .iter_mut()
                        .map(|operation| &mut operation.intent)
                        .find(|it| it.token == *token)
                }),
                Some(OperationOwner::Backup(_)) | None => None,
            };
            intent.into_iter().for_each(|intent| intent.is_final = true);
        }
    }

    fn backup_mut(
        &mut self,
        of: &InstanceId,
        is_it: impl Fn(&Backup) -> bool,
    ) -> Result<&mut Backup, Rejected> {
        let backup =
            self.instances.get_mut(of).and_then(|record| record.backups.iter_mut().find(|it| is_it(it)));
        backup.ok_or_else(|| not_found("such backup of", of))
    }
}

fn begun_event(action: &Action, admitted: &OperationPermit) -> EventKind {
    let (failover, backup, order) = match admitted {
        OperationPermit::Failover { plan, .. } | OperationPermit::Confirmed { plan } => {
            (Some(*plan), None, None)
        }
        OperationPermit::Backup { id, .. } => (None, Some(*id), None),
        OperationPermit::Node { order, .. } => (None, None, Some(order)),
    };

    let (by, reason) = order.map(|it| (it.by.clone(), it.reason.clone())).unzip();
    EventKind::StepBegun { action: action.clone(), failover, backup, by, reason }
}

fn check_no_earlier(earlier: Option<&Intent>) -> Result<(), Rejected> {
    earlier.map_or(Ok(()), |it| {
        Err(Rejected::AlreadyIntended { action: it.action.to_string(), token: it.token })
    })
}

/// Drops surplus attempts of a step. Keeps the first, which shows how long the step has been tried, and the newest, which drain last.
fn forget_tries(plan: &mut Plan, action: &Action) {
    let tries = plan.intents.iter().enumerate().filter(|(_, intent)| intent.action == *action);
    let places: Vec<usize> = tries.map(|(place, _)| place).collect();
    if let Some(place) = places.get(1).filter(|_| places.len() >= TRIES_RETAINED_MAX) {
        plan.intents.remove(*place);
    }
}
