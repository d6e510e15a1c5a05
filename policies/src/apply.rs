//! Applies log entries to the state. Total and deterministic: the same entries give the same state on every member. It never reads the
//! clock and never trusts the proposer: a plan's preconditions are checked again here.

pub(crate) mod committed;
mod disk_check;
mod disk_copy;
mod events;
mod failover;
mod holders;
pub(crate) mod inventory;
mod issued;
mod leader_steps;
mod ledger;
mod level;
mod nodes;
mod orders;
pub(crate) mod policy_versions;
mod users;
mod webhook;

use crate::apply::events::{ABOUT_MAX, Events};
use crate::model::*;
use crate::state::*;
use serde_json::json;
use std::collections::BTreeSet;
use vocabulary::*;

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

    fn apply_unsettled(&mut self, index: LogIndex, proposal: &Proposal) -> Result<Applied, Rejected> {
        self.applied = index;
        let needs = proposal.command.required_level();
        if needs > self.level {
            let why = format!(
                "it needs cluster level {needs}, and the cluster is at level {}; upgrade all members first",
                self.level
            );
            return Err(Rejected::BadValue { what: "the command".to_owned(), why });
        }
        let mut events = Events::new(index, proposal.at);
        self.apply_command(&mut events, proposal.by.as_str(), &proposal.command)?;
        Ok(Applied { events: events.list })
    }

    fn apply_command(&mut self, events: &mut Events, by: &str, command: &Command) -> Result<(), Rejected> {
        self.admit_command(&Order::new(by, "", events.at), command)?;
        match command {
            Command::Note { text } => {
                events.push(&[], "note", json!({ "by": by, "text": text }), format!("{by}: {text}"));
            }
            Command::ApplyInventory(documents) => {
                let mut next = self.clone();
                events.list = next.apply_inventory(events.index, events.at, by, documents)?;
                events.push_protection_changes(self, &next);
                for instance in &documents.instances {
                    next.drop_obsolete_restart(events, instance);
                }
                *self = next;
            }
            Command::Chunk { after, documents, last } => {
                let mut staged = self.staged_with(*after, (events.index, documents.clone()))?;
                if *last {
                    let mut all = Documents::default();
                    staged.drain(..).for_each(|(_, chunk)| all.append(Documents::clone(&chunk)));
                    self.apply_command(events, by, &Command::ApplyInventory(Box::new(all)))?;
                }
                self.staged = staged;
            }
            Command::Delete { what, reason } => {
                self.delete(events, what, Order::new(by, reason, events.at))?;
            }
            Command::Forced { order, gaps } => {
                if !order.can_be_forced() {
                    let what = "forced command".to_owned();
                    let why = "only a command that can reduce coverage can be forced".to_owned();
                    return Err(Rejected::BadValue { what, why });
                }
                self.apply_command(events, by, order)?;
                let about: BTreeSet<String> =
                    events.list.iter().flat_map(|event| &event.about).cloned().collect();
                let about: Vec<String> = about.into_iter().take(ABOUT_MAX).collect();
                events.push(
                    &about,
                    "forced",
                    json!({ "by": by, "gaps": gaps }),
                    format!("{by} forced this change, although it reduces coverage: {}", gaps.join("; ")),
                );
            }
            Command::SetPolicy { name, policy, check, reason } => {
                self.check_version(name, *check)?;
                let order = Order::new(by, reason, events.at);
                let mut next = self.clone();
                let changes = next.revise(name, policy, events.index, order)?;
                next.select_policies()?;
                next.check_disks()?;
                events.push(
                    &[format!("policy/{name}")],
                    "policy_set",
                    json!({ "by": by, "policy": name, "changes": changes, "reason": reason }),
                    format!("{by} set policy {name} ({changes}): {reason}"),
                );
                events.push_protection_changes(self, &next);
                *self = next;
            }
            Command::DeletePolicy { name, check, reason } => {
                self.check_version(name, *check)?;
                let order = Order::new(by, reason, events.at);
                self.delete_policy(name, events.index, order)?;
                events.push(
                    &[format!("policy/{name}")],
                    "policy_deleted",
                    json!({ "by": by, "policy": name, "reason": reason }),
                    format!("{by} deleted policy {name}: {reason}"),
                );
            }
            Command::Arm { reason } => self.arm(events, by, true, reason, None),
            Command::Disarm { reason, until } => self.arm(events, by, false, reason, *until),
            Command::TookOver { member, boot } => {
                self.staged.clear();
                let epoch = LeaderEpoch(events.index.0);
                self.leadership = Some(Leadership { epoch, member: *member, boot: *boot });
                events.push(
                    &[format!("member/{member}")],
                    "leader_elected",
                    json!({ "member": member, "epoch": epoch }),
                    format!("{member} became leader ({epoch})"),
                );
            }
            Command::Cancel { plan, reason } => self.cancel(events, by, *plan, reason)?,
            Command::Abort { plan, reason } => {
                self.abort(events, *plan, &Order::new(by, reason, events.at))?;
            }
            Command::ConfirmStep { plan, token, reason } => {
                self.confirm_step(events, (*plan, *token), &Order::new(by, reason, events.at))?;
            }
            Command::Stop { instance, reason } => {
                self.stop(events, instance, &Order::new(by, reason, events.at))?;
            }
            Command::Start { instance, reason } => {
                self.start(events, instance, Order::new(by, reason, events.at))?;
                self.require_inspection(instance, events.index);
            }
            Command::Restart { instance, unit, reason } => {
                self.restart(events, instance, unit.as_ref(), &Order::new(by, reason, events.at))?;
            }
            Command::Rename { node, to, reason } => {
                let mut next = self.clone();
                next.rename(events, node, to, &Order::new(by, reason, events.at))?;
                *self = next;
            }
            Command::Withdraw { request, reason } => {
                self.withdraw(events, request, &Order::new(by, reason, events.at))?;
            }
            Command::MarkUnverified { reason } => self.mark_unverified(events, by, reason)?,
            Command::Adopt { instance, node, epoch, reason } => {
                self.adopt(events, (instance, node, *epoch), &Order::new(by, reason, events.at))?;
            }
            Command::Restore { instance, backup, in_place, reason } => {
                self.restore(events, instance, *backup, *in_place, Order::new(by, reason, events.at))?;
            }
            Command::OfferDisk { node, to, reason } => {
                self.offer_disk(events, node, *to, Order::new(by, reason, events.at))?;
            }
            Command::VerifyDisk { instance, repair, reason } => {
                self.verify_disk(events, instance, *repair, &Order::new(by, reason, events.at))?;
            }
            Command::CheckProvider { provider, reason } => {
                self.check_provider(events, provider, &Order::new(by, reason, events.at))?;
            }
            Command::Webhook(change) => self.change_webhook(events, by, change)?,
            Command::Disk { node, report } => self.apply_disk_report(events, node, report)?,
            Command::Access(change) => self.change_access(events, by, change)?,
            Command::Retire { member } => self.retire(events, by, *member),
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
            | Command::ManualPower { .. }
            | Command::Drill { .. }
            | Command::Backup { .. } => self.apply_order(events, by, command)?,
            Command::Lead { leader, step } => {
                let newest = self.leadership.map_or(LeaderEpoch(0), |l| l.epoch);
                if *leader != newest {
                    return Err(Rejected::OldLeadership { given: *leader, newest });
                }
                self.apply_step(events, step)?;
            }
        }
        Ok(())
    }

    fn node_mut(&mut self, node: &NodeId) -> Result<&mut NodeRecord, Rejected> {
        self.nodes.get_mut(node).ok_or_else(|| not_found("node", node))
    }

    fn plan_mut(&mut self, plan: PlanId) -> Result<&mut Plan, Rejected> {
        self.plans.get_mut(&plan).ok_or_else(|| not_found("failover", &plan))
    }
}

fn enter(plan: &mut Plan, phase: Phase, at: Wall) {
    if plan.phase != phase {
        plan.phase = phase;
        plan.entered.push((phase, at));
    }
}
