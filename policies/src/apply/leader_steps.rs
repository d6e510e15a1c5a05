//! Applies the entries that only the leader may propose.

use crate::apply::events::Events;
use crate::event::{EventKind, EventSubject};
use crate::model::*;
use crate::state::*;
use std::collections::BTreeSet;
use vocabulary::*;

impl ClusterState {
    /// R10: the entry's log index is the epoch of the leadership.
    pub(super) fn begin_leadership(&mut self, events: &mut Events, member: MemberId, boot: BootId) {
        let epoch = LeaderEpoch(events.index.0);
        self.leadership = Some(Leadership { epoch, member, boot });
        self.staged.clear();

        let text = format!("{member} became leader ({epoch})");
        events.push(&[EventSubject::Member(member)], EventKind::LeaderElected { member, epoch }, text);
    }

    /// R10: only the newest leadership decides.
    pub(super) fn apply_lead(
        &mut self,
        events: &mut Events,
        leader: LeaderEpoch,
        step: &Step,
    ) -> Result<(), Rejected> {
        let newest = self.leadership.map_or(LeaderEpoch(0), |leadership| leadership.epoch);
        if leader != newest {
            return Err(Rejected::OldLeadership { given: leader, newest });
        }
        self.apply_step(events, step)
    }

    /// A table: each step has its function.
    fn apply_step(&mut self, events: &mut Events, step: &Step) -> Result<(), Rejected> {
        match step {
            Step::Raise { level } => self.raise(events, *level),
            Step::Batch(steps) => self.apply_batch(events, steps)?,

            // What is found about a node
            Step::Judge { node, verdict, evidence } => self.judge(events, node, verdict, evidence)?,
            Step::Withhold { node, instance, why } => self.withhold(events, node, instance.as_ref(), why)?,
            Step::Discover { node, found } => self.discover(events, node, found)?,
            Step::Health { node, health } => self.record_health(events, node, health)?,
            Step::LeaseTerms { node, terms } => self.set_lease_terms(events, node, terms.as_deref())?,
            Step::Wired { node, level, device, wiring } => {
                self.record_wiring(events, node, *level, device, *wiring)?;
            }
            Step::HttpProbed { node, answers } => self.apply_http_probe(events, node, *answers)?,
            Step::Unguarded { node, version } => self.note_unguarded(events, node, *version)?,
            Step::GuardAbsent { node } => self.note_guard_absent(events, node),
            Step::Started { node, instance } => self.started(events, node, instance.as_ref())?,
            Step::Release { node } => self.release_by_policy(events, node)?,
            Step::Cleaned { node } => self.finish_cleaning(events, node)?,
            Step::Drill { node, step } => self.drill_step(events, node, step)?,

            // Holders
            Step::Holder { node, seen, status, sender } => {
                self.apply_holder_report(events, node, *seen, status, sender.as_ref())?;
            }
            Step::SecondHolder { node, is_reporting } => {
                self.note_second_holder(events, node, *is_reporting)?;
            }
            Step::HolderSilent { node } => self.mark_holder_silent(events, node)?,
            Step::TestDependencies { node, instance, token, spares, is_late } => {
                self.set_testers(events, (node, instance.as_ref(), *token), spares, *is_late)?;
            }
            Step::EndRecovery { node, instance } => self.end_recovery(events, node, instance.as_ref())?,

            // Failovers
            Step::ReturnHome { instance } => self.order_return(events, instance)?,
            Step::CancelReturn { instance, why } => self.cancel_return(events, instance, why)?,
            Step::Begin(decision) => self.begin_failover(events, decision)?,
            Step::Replace { plan, decision } => self.replace(events, *plan, decision)?,
            Step::Place { plan, tried } => self.place(events, *plan, *tried)?,
            Step::Finish { plan, seen } => self.finish(events, *plan, seen)?,
            Step::Fail { plan, why } => self.fail(events, *plan, why)?,
            Step::MarkStuck { plan, why } => self.mark_stuck(events, *plan, why.as_ref())?,

            // Operations
            Step::Operate { owner, action } => self.operate(events, owner, action)?,
            Step::Intend { .. }
            | Step::Keep { .. }
            | Step::CutAgain { .. }
            | Step::Claim { .. }
            | Step::Clean { .. } => self.apply_step(events, &self.normalize_step(step, events.at)?)?,
            Step::Resolve { token, outcome } => self.resolve(events, *token, outcome)?,
            Step::Finalize { tokens } => self.finalize(tokens),

            // Time limits
            Step::Expire { node: None, .. } => self.expire_disarm(events)?,
            Step::Expire { node: Some(node), instance } => {
                self.expire_on_node(events, node, instance.as_ref())?;
            }
            Step::ExpireOrder { request } => self.expire(events, request)?,
        }
        Ok(())
    }

    fn apply_batch(&mut self, events: &mut Events, steps: &[Step]) -> Result<(), Rejected> {
        // Check everything that could reject a step before changing the state. Working on a copy instead would mean copying one pointer per
        // node.
        let mut resolved = BTreeSet::new();
        for step in steps {
            if let Some(token) = step.resolves().filter(|token| self.plans.owner_of(*token).is_some()) {
                if !self.is_open(token) || !resolved.insert(token) {
                    return Err(Rejected::EndedAlready { token });
                }
                continue;
            }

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

        for step in steps {
            self.apply_step(events, step)?;

            // Otherwise each lookup of a later step would examine all records that the earlier ones wrote.
            self.nodes.index_touched();
            self.instances.index_touched();
            self.plans.index_touched();
        }
        Ok(())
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
