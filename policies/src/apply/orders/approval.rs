//! An operator's approval of a failover, or of the data loss that it causes.

use crate::apply::events::{Events, about_instance, about_node};
use crate::apply::instance_key;
use crate::event::EventKind;
use crate::model::{Rejected, Waiting};
use crate::state::{ClusterState, Order, not_found};
use crate::util::records::Tag;
use vocabulary::*;

impl ClusterState {
    pub(in crate::apply) fn approve(
        &mut self,
        events: &mut Events,
        name: &InstanceId,
        order: Order,
    ) -> Result<(), Rejected> {
        let record = self.instances.get(name).ok_or_else(|| not_found("instance", name))?;
        let (node, obstacle) = (record.node.clone(), self.rollback(record).err());

        // The approval would do nothing now, and later accept a loss that nobody has named.
        if let Some(no_copy) = obstacle.as_ref().filter(|it| !it.is_data_loss())
            && self.level.has(LevelRule::CopyEvidence)
        {
            let why = format!("an approval cannot start it: {no_copy}");
            return Err(Rejected::BadValue { what: instance_key(name), why });
        }

        let home = self.node(&node)?;
        let needs_terms = self.level.has(LevelRule::ApprovalTerms);
        let terms = if needs_terms { self.approval_terms(record, home) } else { None };

        // A data loss can be approved whatever the verdict, because a move that an operator ordered also waits for this approval.
        let awaits_data_loss =
            obstacle.is_some() && home.withheld.as_ref().is_some_and(Waiting::is_data_loss);
        let is_awaited = home.has_failure_to_approve() || awaits_data_loss;
        if !is_awaited || (needs_terms && terms.is_none()) {
            let (found, wanted) = (format!("judged {}", home.verdict), "failed".to_owned());
            return Err(Rejected::WrongState { node, found, wanted });
        }

        let (by, reason) = (order.by.clone(), order.reason.clone());
        let home = self.node_mut(&node)?;
        (home.approved, home.approval_terms) = (Some(order), terms.map(Box::new));

        let about = [about_instance(name), about_node(&node)];
        let text = format!("{by} approved the failover of {name} from {node}: {reason}");
        events.push(&about, EventKind::Approved { by, instance: name.clone(), node, reason }, text);
        Ok(())
    }

    /// Runs after every entry. An approval that no longer counts must not count again if the facts return to what they were.
    pub(in crate::apply) fn end_outdated_approvals(&mut self, events: &mut Events) {
        let outdated = self.nodes.tagged(Tag::ApprovalTerms).filter_map(|home| {
            let why = match self.instances.on(&home.node.name) {
                Some(record) if home.approved.is_some() => self.broken_term(record, home)?,
                Some(_) | None => "it has been used".to_owned(),
            };
            Some((home.node.name.clone(), why))
        });

        for (node, why) in Vec::from_iter(outdated) {
            self.end_approval_on(events, &node, &why);
        }
    }

    /// Gives each approval of a lower cluster level the terms under which it counts now.
    pub(in crate::apply) fn add_terms_to_approvals(&mut self, events: &mut Events) {
        let approved = self.nodes.values().filter(|home| home.approved.is_some()).map(|home| {
            let record = self.instances.on(&home.node.name);
            (home.node.name.clone(), record.and_then(|record| self.approval_terms(record, home)))
        });

        for (node, terms) in Vec::from_iter(approved) {
            match (terms, self.known_node_mut(&node)) {
                (Some(terms), Some(home)) => home.approval_terms = Some(Box::new(terms)),
                (None, _) | (_, None) => self.end_approval_on(events, &node, "no failover waits for it"),
            }
        }
    }

    /// Below cluster level 5 an approval has no terms, so each change that voids it must end it.
    pub(in crate::apply) fn end_bare_approval(&mut self, events: &mut Events, name: &InstanceId, why: &str) {
        if !self.level.has(LevelRule::ApprovalTerms) {
            self.end_approval(events, name, why);
        }
    }

    pub(in crate::apply) fn end_bare_approval_on(&mut self, events: &mut Events, node: &NodeId, why: &str) {
        if !self.level.has(LevelRule::ApprovalTerms) {
            self.end_approval_on(events, node, why);
        }
    }

    /// Ends an approval whatever its terms: an operator has ordered something else, or the records that it rests on may be out of date.
    pub(in crate::apply) fn end_approval(&mut self, events: &mut Events, name: &InstanceId, why: &str) {
        if let Some(node) = self.known_instance(name).map(|record| record.node.clone()) {
            self.end_approval_on(events, &node, why);
        }
    }

    /// Ends the node's approval, if it has one. Every unused approval ends here, unless its instance is deleted or adopted.
    pub(in crate::apply) fn end_approval_on(&mut self, events: &mut Events, node: &NodeId, why: &str) {
        let Some(home) = self.known_node_mut(node) else { return };
        home.approval_terms = None;
        if home.approved.take().is_none() {
            return;
        }
        let Some(name) = self.instance_on(node).map(|record| &record.instance.name) else { return };

        let about = [about_instance(name), about_node(node)];
        let text = format!("the approval to fail over {name} from {node} has ended: {why}");
        events.push(&about, EventKind::ApprovalEnded { instance: name.clone(), node: node.clone() }, text);
    }
}
