//! Applies the entries that only the leader may propose.

use crate::apply::events::{Events, plan_keys};
use crate::model::*;
use crate::state::*;
use serde_json::json;
use vocabulary::*;

impl ClusterState {
    pub(super) fn apply_step(&mut self, events: &mut Events, step: &Step) -> Result<(), Rejected> {
        match step {
            Step::Raise { level } if *level > self.level => {
                self.raise(events, *level);
                events.push(
                    &[],
                    "level_raised",
                    json!({ "level": level }),
                    format!("cluster level raised to {level}: every member supports it"),
                );
            }
            Step::Raise { .. } => {}
            Step::Batch(steps) => self.apply_batch(events, steps)?,
            Step::Judge { node, verdict, evidence } => self.judge(events, node, verdict, evidence)?,
            Step::Withhold { node, why } => {
                self.node_mut(node)?.withheld = Some(why.clone());
                let record = self.node(node)?;
                let values = json!({
                    "node": node, "instance": self.instance_on(node).map(|it| &it.instance.name), "why": why,
                    "judged": record.judged, "verdict": record.verdict, "evidence": record.evidence,
                    "gates": crate::rules::gates::of_refusal(self, record, why, events.at),
                });
                events.push(
                    &[node_key(node)],
                    "action_withheld",
                    values,
                    format!("no action taken on {node}: {why}"),
                );
            }
            Step::Begin(decision) => {
                self.check_rollback(decision)?;
                self.create_plan(events, decision)?;
            }
            Step::Replace { plan, decision } => {
                self.check_rollback(decision)?;
                self.replace(events, *plan, decision)?;
            }
            Step::Operate { owner, action } => self.operate(events, owner, action)?,
            Step::Intend { .. }
            | Step::Keep { .. }
            | Step::CutAgain { .. }
            | Step::Claim { .. }
            | Step::Clean { .. } => {
                self.apply_step(events, &self.normalize_step(step, events.at)?)?;
            }
            Step::Resolve { token, outcome } => self.resolve(events, *token, outcome)?,
            Step::Place { plan, tried } => self.place(events, *plan, *tried)?,
            Step::Finish { plan, seen } => self.finish(events, *plan, seen)?,
            Step::Fail { plan, why } => self.fail(events, *plan, why)?,
            Step::Holder { node, seen, status, sender } => {
                self.apply_holder_report(events, node, *seen, status, sender.as_ref())?;
            }
            Step::SecondHolder { node, is_reporting } => {
                self.note_second_holder(events, node, *is_reporting)?;
            }
            Step::HolderSilent { node } => self.mark_holder_silent(events, node)?,
            Step::HttpProbed { node, answers } => self.apply_http_probe(events, node, *answers)?,
            Step::TestDependencies { node, token, spares, is_late } => {
                self.set_testers(events, (node, *token), spares, *is_late)?;
            }
            Step::EndRecovery { node } => self.end_recovery(events, node)?,
            Step::MarkStuck { plan, why } => {
                let reports_each_reason = self.level < Level::INSPECTIONS;
                let plan = self.plan_mut(*plan)?;
                let stays_stuck = plan.stuck.is_some() && why.is_some();
                plan.stuck.clone_from(why);

                // Each retry changes the reason, and has events of its own.
                if stays_stuck && !reports_each_reason {
                    return Ok(());
                }
                let (code, text) = match why {
                    Some(why) => ("failover_stuck", format!("failover {} is stuck: {why}", plan.id)),
                    None => ("failover_unstuck", format!("failover {} is no longer stuck", plan.id)),
                };
                events.push(&plan_keys(plan), code, json!({ "failover": plan.id, "why": why }), text);
            }
            Step::Expire { node: None } => {
                let Armed { armed: false, order } = &self.armed else { return Err(Rejected::NothingLapsed) };
                if !order.has_expired(events.at) {
                    return Err(Rejected::NothingLapsed);
                }
                let Order { by, reason, .. } = order;
                events.push(
                    &[],
                    "disarm_expired",
                    json!({ "by": by, "reason": reason }),
                    format!("the cluster is armed again: the disarm by {by} expired ({reason})"),
                );
                // Do not reword this text: it is replicated state, so every software release must write the same bytes.
                let reason = format!("the time is over for which {by} disarmed it ({reason})");
                self.armed = Armed { armed: true, order: Order::own(&reason, events.at) };
            }
            Step::Expire { node: Some(node) } => {
                let is_over = |order: &Order| order.has_expired(events.at);
                let maintenance = self.node_mut(node)?.maintenance.take_if(|order| is_over(order));
                let order =
                    maintenance.or_else(|| self.end_pause(node, is_over)).ok_or(Rejected::NothingLapsed)?;
                let stopped = self.stop_unstarted(node, &order);
                let Order { by, reason, pause, .. } = order;
                let text = match pause {
                    Some(_) if let Some(name) = stopped => format!(
                        "{name} stays stopped: its node {node} is quarantined, and no failover could begin in time (started by {by}: {reason})"
                    ),
                    None => format!("maintenance of {node} expired (set by {by}: {reason})"),
                    Some(_) => format!(
                        "{node} has not come up in time, and its instance may fail over (started by {by}: {reason})"
                    ),
                };
                events.push(
                    &[node_key(node)],
                    "maintenance_expired",
                    json!({ "node": node, "by": by, "reason": reason, "pause": pause }),
                    text,
                );
            }
            Step::ExpireOrder { request } => self.expire(events, request)?,
            Step::Finalize { tokens } => self.finalize(tokens),
            Step::Started { node } => self.started(events, node)?,
            Step::Cleaned { node } => {
                let record = self.node_mut(node)?;
                let NodeState::Cleaning { .. } = record.state else {
                    return Err(wrong_state(record, "being cleaned"));
                };
                if record.clean_action().is_some()
                    && !record.cleans().next_back().is_some_and(Intent::is_done)
                {
                    return Err(wrong_state(record, "cleaned by its cloud"));
                }
                if record.unblock_action().is_some() {
                    return Err(wrong_state(record, "unblocked at its storage"));
                }
                record.state = NodeState::Spare;
                record.verdict = Verdict::Unknown;
                record.withheld = None;
                record.old_disk = None;
                record.awaits_power_on = record.node.member.is_some();
                events.push(
                    &[node_key(node)],
                    "node_cleaned",
                    json!({ "node": node }),
                    format!("{node} is a spare again"),
                );
            }
            Step::Drill { node, step } => self.drill_step(events, node, step)?,
            Step::Discover { node, found } => self.discover(events, node, found)?,
            Step::Wired { node, level, device, wiring } => {
                if let Some(news) = self.record_wiring(node, *level, device, *wiring, events.at)? {
                    events.push(
                        &[node_key(node)],
                        "outlets_read",
                        json!({ "node": node, "wiring": wiring }),
                        news,
                    );
                }
            }
        }
        Ok(())
    }

    fn apply_batch(&mut self, events: &mut Events, steps: &[Step]) -> Result<(), Rejected> {
        // Check everything that could reject a step before changing the state. Working on a copy instead would mean copying one pointer per
        // node.
        for step in steps {
            let why = || "one of its steps needs an entry of its own".to_owned();
            let (_, node) = step
                .topic()
                .ok_or_else(|| Rejected::BadValue { what: "the batch".to_owned(), why: why() })?;
            self.node(node)?;
            let invalid = |why| Rejected::BadValue { what: node_key(node), why };
            if let Step::Discover { found, .. } = step {
                found.check().map_err(invalid)?;
            } else if let Step::Holder { status, .. } = step {
                status.check().map_err(invalid)?;
            }
        }
        steps.iter().try_for_each(|step| self.apply_step(events, step))
    }

    fn operate(
        &mut self,
        events: &mut Events,
        owner: &OperationOwner,
        action: &Action,
    ) -> Result<(), Rejected> {
        let admitted = self.admit(owner, action, events.at)?;
        self.begin(events, action, admitted)
    }
}
