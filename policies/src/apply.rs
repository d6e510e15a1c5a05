//! How the log changes the state. Total and deterministic: the same entries give the same state on every member.
//! Never asks for the time, never trusts the proposer: what a plan needs is checked again here.

mod failover;

use crate::command::*;
use crate::plan::*;
use crate::state::*;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use vocabulary::words::*;
use vocabulary::{Action, Capabilities, Doubt, Outcome};

/// Objects that the event of a forced order names; a whole inventory may be forced at once.
const ABOUT_MAX: usize = 20;
/// Instances that one event names whose policy has become another. Bounds the event.
const PROTECTION_TOLD_MAX: usize = 20;

/// Collects the history of one entry.
pub(crate) struct Story {
    pub(crate) index: LogIndex,
    pub(crate) at: Wall,
    pub(crate) events: Vec<Event>,
}

impl Story {
    pub(crate) fn new(index: LogIndex, at: Wall) -> Story {
        Story { index, at, events: vec![] }
    }

    pub(crate) fn tell(&mut self, about: &[String], code: &str, values: Value, mut text: String) {
        if text.contains(crate::text::steers) {
            text = crate::text::printable(&text);
        }
        let (about, code) = (about.to_vec(), code.to_owned());
        self.events.push(Event { index: self.index, at: self.at, about, text, code, values: values.into() });
    }

    /// Tells which instances are protected by another policy than before; the first ones by name.
    fn tell_protection(&mut self, old: &ClusterState, new: &ClusterState) {
        let before = |name: &InstanceId| old.instances.get(name).map(|record| &record.policy);
        let changed = |(name, record): (&InstanceId, &InstanceRecord)| {
            let before = before(name).filter(|before| **before != record.policy)?;
            Some((instance_key(name), format!("{name} ({before} -> {})", record.policy)))
        };
        let (about, mut told): (Vec<String>, Vec<String>) = new.instances.iter().filter_map(changed).unzip();
        let shown = about.get(..PROTECTION_TOLD_MAX).unwrap_or(&about);
        if shown.is_empty() {
            return;
        }
        let more = told.len() - shown.len();
        told.truncate(shown.len());
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        self.tell(
            shown,
            "protection_changed",
            json!({ "count": about.len() }),
            format!("policy changed for: {}{more}", told.join(", ")),
        );
    }
}

pub(crate) fn node_key(node: &NodeId) -> String {
    format!("node/{node}")
}
pub(crate) fn instance_key(instance: &InstanceId) -> String {
    format!("instance/{instance}")
}
pub(crate) fn plan_keys(plan: &Plan) -> Vec<String> {
    let mut keys = vec![format!("failover/{}", plan.id), node_key(&plan.decision.from)];
    keys.extend(plan.decision.instance.as_ref().map(instance_key));
    keys.extend(plan.decision.other_node().map(node_key));
    keys
}

impl ClusterState {
    /// Applies one entry.
    ///
    /// # Errors
    /// [`Rejected`] if the command does not fit the state; then only `applied` has changed.
    pub fn apply(&mut self, index: LogIndex, proposal: &Proposal) -> Result<Applied, Rejected> {
        let applied = self.apply_unsettled(index, proposal);
        self.settle();
        applied
    }

    /// Brings the indexes up to date. Returns the nodes that were written to, or whose instance or plan was.
    pub(crate) fn settle(&mut self) -> BTreeSet<NodeId> {
        let (mut nodes, instances, plans) =
            (self.nodes.settle(), self.instances.settle(), self.plans.settle());
        nodes.extend(instances.iter().filter_map(|name| Some(self.instances.get(name)?.node.clone())));
        nodes.extend(plans.iter().filter_map(|id| self.plans.get(id)).flat_map(Plan::nodes).cloned());
        nodes
    }

    pub(crate) fn apply_unsettled(
        &mut self,
        index: LogIndex,
        proposal: &Proposal,
    ) -> Result<Applied, Rejected> {
        self.applied = index;
        let needs = proposal.command.needs();
        if needs > self.level {
            let why = format!(
                "it needs cluster level {needs}, and the cluster is at level {}; upgrade all members first",
                self.level
            );
            return Err(Rejected::BadValue { what: "the command".to_owned(), why });
        }
        let mut story = Story::new(index, proposal.at);
        self.obey(&mut story, proposal.by.as_str(), &proposal.command)?;
        Ok(Applied { events: story.events })
    }

    fn obey(&mut self, story: &mut Story, by: &str, command: &Command) -> Result<(), Rejected> {
        self.admit_command(&Order::new(by, "", story.at), command)?;
        match command {
            Command::Note { text } => {
                story.tell(&[], "note", json!({ "by": by, "text": text }), format!("{by}: {text}"));
            }
            Command::Describe(documents) => {
                let mut next = self.clone();
                story.events = next.describe(story.index, story.at, by, documents)?;
                story.tell_protection(self, &next);
                *self = next;
            }
            Command::Piece { after, documents, last } => {
                let mut staged = self.staged_with(*after, (story.index, documents.clone()))?;
                if *last {
                    let mut all = Documents::default();
                    staged.drain(..).for_each(|(_, piece)| all.append(Documents::clone(&piece)));
                    self.obey(story, by, &Command::Describe(Box::new(all)))?;
                }
                self.staged = staged;
            }
            Command::Delete { what, reason } => self.delete(story, what, Order::new(by, reason, story.at))?,
            Command::Forced { order, gaps } => {
                if !order.can_be_forced() {
                    let what = "forced command".to_owned();
                    let why = "only a command that can reduce coverage can be forced".to_owned();
                    return Err(Rejected::BadValue { what, why });
                }
                self.obey(story, by, order)?;
                let about: BTreeSet<String> =
                    story.events.iter().flat_map(|event| &event.about).cloned().collect();
                let about: Vec<String> = about.into_iter().take(ABOUT_MAX).collect();
                story.tell(
                    &about,
                    "forced",
                    json!({ "by": by, "gaps": gaps }),
                    format!("{by} forced this change, although it reduces coverage: {}", gaps.join("; ")),
                );
            }
            Command::SetPolicy { name, policy, check, reason } => {
                self.check_version(name, *check)?;
                let order = Order::new(by, reason, story.at);
                let mut next = self.clone();
                let changes = next.revise(name, policy, story.index, order)?;
                next.select_policies()?;
                next.check_disks()?;
                story.tell(
                    &[format!("policy/{name}")],
                    "policy_set",
                    json!({ "by": by, "policy": name, "changes": changes, "reason": reason }),
                    format!("{by} set policy {name} ({changes}): {reason}"),
                );
                story.tell_protection(self, &next);
                *self = next;
            }
            Command::DeletePolicy { name, check, reason } => {
                self.check_version(name, *check)?;
                let order = Order::new(by, reason, story.at);
                self.delete_policy(name, story.index, order)?;
                story.tell(
                    &[format!("policy/{name}")],
                    "policy_deleted",
                    json!({ "by": by, "policy": name, "reason": reason }),
                    format!("{by} deleted policy {name}: {reason}"),
                );
            }
            Command::Arm { reason } => self.arm(story, by, true, reason, None),
            Command::Disarm { reason, until } => self.arm(story, by, false, reason, *until),
            Command::TookOver { member, boot } => {
                self.staged.clear();
                let epoch = LeaderEpoch(story.index.0);
                self.leadership = Some(Leadership { epoch, member: *member, boot: *boot });
                story.tell(
                    &[format!("member/{member}")],
                    "leader_elected",
                    json!({ "member": member, "epoch": epoch }),
                    format!("{member} became leader ({epoch})"),
                );
            }
            Command::Cancel { plan, reason } => self.cancel(story, by, *plan, reason)?,
            Command::Abort { plan, reason } => self.abort(story, *plan, &Order::new(by, reason, story.at))?,
            Command::ConfirmStep { plan, token, reason } => {
                self.confirm_step(story, (*plan, *token), &Order::new(by, reason, story.at))?;
            }
            Command::Stop { instance, reason } => {
                self.stop(story, instance, &Order::new(by, reason, story.at))?;
            }
            Command::Start { instance, reason } => {
                self.start(story, instance, Order::new(by, reason, story.at))?;
            }
            Command::Rename { node, to, reason } => {
                let mut next = self.clone();
                next.rename(story, node, to, &Order::new(by, reason, story.at))?;
                *self = next;
            }
            Command::Withdraw { request, reason } => {
                self.withdraw(story, request, &Order::new(by, reason, story.at))?;
            }
            Command::Distrust { reason } => self.distrust(story, by, reason)?,
            Command::Adopt { instance, node, epoch, reason } => {
                self.adopt(story, (instance, node, *epoch), &Order::new(by, reason, story.at))?;
            }
            Command::Restore { instance, backup, in_place, reason } => {
                self.restore(story, instance, *backup, *in_place, Order::new(by, reason, story.at))?;
            }
            Command::OfferDisk { node, to, reason } => {
                self.offer_disk(story, node, *to, Order::new(by, reason, story.at))?;
            }
            Command::VerifyDisk { instance, repair, reason } => {
                self.verify_disk(story, instance, *repair, &Order::new(by, reason, story.at))?;
            }
            Command::Webhook(change) => self.change_webhook(story, by, change)?,
            Command::Disk { node, report } => self.take_disk_report(story, node, report)?,
            Command::Access(change) => self.change_access(story, by, change)?,
            Command::Retire { member } => self.retire(story, by, *member),
            Command::Cordon { .. }
            | Command::Maintain { .. }
            | Command::Pause { .. }
            | Command::Evacuate { .. }
            | Command::Move { .. }
            | Command::Drain { .. }
            | Command::Fence { .. }
            | Command::ConfirmOff { .. }
            | Command::Approve { .. }
            | Command::Release { .. }
            | Command::ByHand { .. }
            | Command::Drill { .. }
            | Command::Backup { .. } => self.order(story, by, command)?,
            Command::Lead { leader, step } => {
                let newest = self.leadership.map_or(LeaderEpoch(0), |l| l.epoch);
                if *leader != newest {
                    return Err(Rejected::OldLeadership { given: *leader, newest });
                }
                self.lead(story, step)?;
            }
        }
        Ok(())
    }

    fn lead(&mut self, story: &mut Story, step: &Step) -> Result<(), Rejected> {
        match step {
            Step::Raise { level } if *level > self.level => {
                self.raise(story, *level);
                story.tell(
                    &[],
                    "level_raised",
                    json!({ "level": level }),
                    format!("cluster level raised to {level}: every member supports it"),
                );
            }
            Step::Raise { .. } => {}
            Step::Batch(steps) => self.batch(story, steps)?,
            Step::Judge { node, verdict, evidence } => self.judge(story, node, verdict, evidence)?,
            Step::Withhold { node, why } => {
                self.node_mut(node)?.withheld = Some(why.clone());
                let record = self.node(node)?;
                let values = json!({
                    "node": node, "instance": self.instance_on(node).map(|it| &it.instance.name), "why": why,
                    "judged": record.judged, "verdict": record.verdict, "evidence": record.evidence,
                    "gates": crate::gates::of_refusal(self, record, why, story.at),
                });
                story.tell(
                    &[node_key(node)],
                    "action_withheld",
                    values,
                    format!("no action taken on {node}: {why}"),
                );
            }
            Step::Begin(decision) => {
                self.check_rollback(decision)?;
                self.draft(story, decision)?;
            }
            Step::Replace { plan, decision } => {
                self.check_rollback(decision)?;
                self.replace(story, *plan, decision)?;
            }
            Step::Operate { owner, action } => self.operate(story, owner, action)?,
            Step::Intend { .. }
            | Step::Keep { .. }
            | Step::CutAgain { .. }
            | Step::Claim { .. }
            | Step::Clean { .. } => {
                self.lead(story, &self.respelled(step, story.at)?)?;
            }
            Step::Resolve { token, outcome } => self.resolve(story, *token, outcome)?,
            Step::Place { plan, tried } => self.place(story, *plan, *tried)?,
            Step::Finish { plan, seen } => self.finish(story, *plan, seen)?,
            Step::Fail { plan, why } => self.fail(story, *plan, why)?,
            Step::Holder { node, seen, status } => self.take_holder_report(story, node, *seen, status)?,
            Step::HolderSilent { node } => self.mark_holder_silent(story, node)?,
            Step::HttpProbed { node, answers } => self.take_http_probe(story, node, *answers)?,
            Step::Stick { plan, why } => {
                let plan = self.plan_mut(*plan)?;
                plan.stuck.clone_from(why);
                let (code, text) = match why {
                    Some(why) => ("failover_stuck", format!("failover {} is stuck: {why}", plan.id)),
                    None => ("failover_unstuck", format!("failover {} is no longer stuck", plan.id)),
                };
                story.tell(&plan_keys(plan), code, json!({ "failover": plan.id, "why": why }), text);
            }
            Step::Lapse { node: None } => {
                let Armed { armed: false, order } = &self.armed else { return Err(Rejected::NothingLapsed) };
                if !order.has_lapsed(story.at) {
                    return Err(Rejected::NothingLapsed);
                }
                let Order { by, reason, .. } = order;
                story.tell(
                    &[],
                    "disarm_expired",
                    json!({ "by": by, "reason": reason }),
                    format!("the cluster is armed again: the disarm by {by} expired ({reason})"),
                );
                // Replicated state: every release must write the same bytes.
                let reason = format!("the time is over for which {by} disarmed it ({reason})");
                self.armed = Armed { armed: true, order: Order::own(&reason, story.at) };
            }
            Step::Lapse { node: Some(node) } => {
                let is_over = |order: &Order| order.has_lapsed(story.at);
                let maintenance = self.node_mut(node)?.maintenance.take_if(|order| is_over(order));
                let order =
                    maintenance.or_else(|| self.end_pause(node, is_over)).ok_or(Rejected::NothingLapsed)?;
                let stopped = self.stop_unstarted(node, &order);
                let Order { by, reason, pause, .. } = order;
                let text = match pause {
                    Some(_) if let Some(name) = stopped => format!(
                        "{name} stays stopped: its node {node} is fenced, and no failover could begin in time (started by {by}: {reason})"
                    ),
                    None => format!("maintenance of {node} expired (set by {by}: {reason})"),
                    Some(_) => format!(
                        "{node} has not come up in time, and its instance may fail over (started by {by}: {reason})"
                    ),
                };
                story.tell(
                    &[node_key(node)],
                    "maintenance_expired",
                    json!({ "node": node, "by": by, "reason": reason, "pause": pause }),
                    text,
                );
            }
            Step::Expire { request } => self.expire(story, request)?,
            Step::Finalize { tokens } => self.finalize(tokens),
            Step::Started { node } => self.started(story, node)?,
            Step::Cleaned { node } => {
                let record = self.node_mut(node)?;
                let NodeState::Cleaning { .. } = record.state else {
                    return Err(wrong_state(record, "being cleaned"));
                };
                if record.cleaner().is_some() && !record.cleans().next_back().is_some_and(Intent::is_done) {
                    return Err(wrong_state(record, "cleaned by its cloud"));
                }
                record.state = NodeState::Spare;
                record.verdict = Verdict::Unknown;
                record.withheld = None;
                record.old_disk = None;
                record.awaits_power_on = record.node.member.is_some();
                story.tell(
                    &[node_key(node)],
                    "node_cleaned",
                    json!({ "node": node }),
                    format!("{node} is a spare again"),
                );
            }
            Step::Drill { node, step } => self.drill_step(story, node, step)?,
            Step::Discover { node, found } => self.discover(story, node, found)?,
            Step::Wired { node, level, device, wiring } => {
                if let Some(news) = self.wired(node, *level, device, *wiring, story.at)? {
                    story.tell(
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

    fn batch(&mut self, story: &mut Story, steps: &[Step]) -> Result<(), Rejected> {
        // All that could reject a step is checked first. Working on a copy would cost a pointer for each node.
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
        steps.iter().try_for_each(|step| self.lead(story, step))
    }

    fn discover(&mut self, story: &mut Story, node: &NodeId, found: &Capabilities) -> Result<(), Rejected> {
        found.check().map_err(|why| Rejected::BadValue { what: node_key(node), why })?;
        let record = self.node_mut(node)?;
        record.found = Some(Box::new(found.clone()));
        let text = match record.mismatch() {
            None => format!("{node} reported its hardware: nothing declared is missing"),
            Some(mismatch) => format!("{node} reported hardware that is not as declared: {mismatch}"),
        };
        story.tell(
            &[node_key(node)],
            "hardware_reported",
            json!({ "node": node, "mismatch": record.mismatch() }),
            text,
        );
        Ok(())
    }

    fn judge(
        &mut self,
        story: &mut Story,
        node: &NodeId,
        verdict: &Verdict,
        evidence: &Evidence,
    ) -> Result<(), Rejected> {
        let has_started = self.level >= vocabulary::Level::SERVICES && *verdict == Verdict::Healthy;
        let record = self.node_mut(node)?;
        // A power-on protects it from a failover only until it is up.
        record.errands.iter_mut().filter(|_| has_started).for_each(|errand| errand.order.until = None);
        let changed = record.verdict != *verdict;
        record.verdict = verdict.clone();
        record.awaits_power_on = false;
        record.evidence = evidence.clone();
        record.judged = story.at;
        if changed {
            record.withheld = None;
            record.approved = None;
            story.tell(
                &[node_key(node)],
                "node_judged",
                json!({ "node": node, "verdict": verdict, "evidence": evidence }),
                format!("{node} is judged {} ({evidence})", verdict.in_words()),
            );
        }
        self.note_running(node);
        // Nothing was done yet: a failover whose reason is gone is called off (R6).
        let by_health = |plan: &&Plan| match plan.decision.cause {
            Cause::Silent | Cause::PowerOff | Cause::Gasped | Cause::GrayTooLong => true,
            Cause::Ordered | Cause::DidNotStart | Cause::ServiceFailed => false,
        };
        let plan = self.plan_of_node(node).filter(|plan| plan.phase == Phase::Reserved).filter(by_health);
        match plan.map(|plan| (plan.id, plan.decision.from == *node)) {
            Some((id, true)) if *verdict == Verdict::Healthy => {
                let text = format!("failover {id} cancelled: {node} recovered before any action was taken");
                self.call_off(story, id, text)
            }
            Some(_) | None => Ok(()),
        }
    }

    fn operate(&mut self, story: &mut Story, owner: &Owner, action: &Action) -> Result<(), Rejected> {
        let admitted = self.admit(owner, action, story.at)?;
        self.begin(story, action, admitted)
    }

    pub(crate) fn node(&self, node: &NodeId) -> Result<&NodeRecord, Rejected> {
        self.nodes.get(node).ok_or_else(|| not_there("node", node))
    }
    pub(crate) fn node_mut(&mut self, node: &NodeId) -> Result<&mut NodeRecord, Rejected> {
        self.nodes.get_mut(node).ok_or_else(|| not_there("node", node))
    }
    fn policy(&self, name: &PolicyId) -> Result<&PolicyRecord, Rejected> {
        self.policies.get(name).ok_or_else(|| not_there("policy", name))
    }
    pub(crate) fn plan_mut(&mut self, plan: PlanId) -> Result<&mut Plan, Rejected> {
        self.plans.get_mut(&plan).ok_or_else(|| not_there("failover", &plan))
    }
}

pub(crate) fn enter(plan: &mut Plan, phase: Phase, at: Wall) {
    if plan.phase != phase {
        plan.phase = phase;
        plan.entered.push((phase, at));
    }
}

pub(crate) fn not_there(kind: &str, name: &dyn std::fmt::Display) -> Rejected {
    Rejected::NotThere { what: format!("{kind} {name}") }
}

pub(crate) fn wrong_state(record: &NodeRecord, wanted: &str) -> Rejected {
    let node = record.node.name.clone();
    Rejected::WrongState { node, found: record.state.to_string(), wanted: wanted.to_owned() }
}
