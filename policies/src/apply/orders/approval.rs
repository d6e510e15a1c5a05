//! An operator's approval of a failover, or of the data loss that it causes.

use crate::apply::events::{Events, about_instance, about_node};
use crate::apply::instance_key;
use crate::event::EventKind;
use crate::model::{Rejected, Waiting};
use crate::state::Approval;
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

        let host = self.node(&node)?;
        let needs_terms = self.level.has(LevelRule::ApprovalTerms);
        let terms = if needs_terms { self.approval_terms(record, host) } else { None };

        // A data loss can be approved whatever the verdict, because a move that an operator ordered also waits for this approval.
        let awaits_data_loss = obstacle.is_some() && self.withheld(record).is_some_and(Waiting::is_data_loss);
        let is_awaited = host.has_failure_to_approve(record) || awaits_data_loss;
        if !is_awaited || (needs_terms && terms.is_none()) {
            let (found, wanted) = (format!("judged {}", host.verdict), "failed".to_owned());
            return Err(Rejected::WrongState { node, found, wanted });
        }

        let (by, reason) = (order.by.clone(), order.reason.clone());
        match terms {
            Some(terms) => self.set_approval(name, Some(Approval { order, terms })),
            None => self.node_mut(&node)?.approved = Some(order),
        }

        let about = [about_instance(name), about_node(&node)];
        let text = format!("{by} approved the failover of {name} from {node}: {reason}");
        events.push(&about, EventKind::Approved { by, instance: name.clone(), node, reason }, text);
        Ok(())
    }

    fn set_approval(&mut self, name: &InstanceId, approval: Option<Approval>) {
        let Some(record) = self.known_instance_mut(name) else { return };
        record.approval = approval.map(Box::new);

        let node = record.node.clone();
        self.refresh_node(&node);
    }

    /// Runs after every entry. An approval that no longer counts must not count again if the facts return to what they were.
    pub(in crate::apply) fn end_outdated_approvals(&mut self, events: &mut Events) {
        let outdated = self.instances.tagged(Tag::Approved).filter_map(|record| {
            Some((record.instance.name.clone(), self.broken_term(record, self.host_of(record)?)?))
        });

        for (name, why) in Vec::from_iter(outdated) {
            self.end_approval(events, &name, &why);
        }
    }

    /// Moves each approval of a lower cluster level to its instance, with the terms under which it counts now.
    pub(in crate::apply) fn add_terms_to_approvals(&mut self, events: &mut Events) {
        let approved =
            self.nodes.values().filter_map(|host| Some((host.node.name.clone(), host.approved.clone()?)));

        for (node, order) in Vec::from_iter(approved) {
            let record = self.any_resident(&node).zip(self.known_node(&node));
            match record
                .map(|(record, host)| (record.instance.name.clone(), self.approval_terms(record, host)))
            {
                Some((name, Some(terms))) => self.set_approval(&name, Some(Approval { order, terms })),
                Some((name, None)) => push_approval_ended(events, &name, &node, "no failover waits for it"),
                None => {}
            }
            self.refresh_node(&node);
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
    /// Every unused approval ends here, unless its instance is deleted or adopted.
    pub(in crate::apply) fn end_approval(&mut self, events: &mut Events, name: &InstanceId, why: &str) {
        let Some(record) = self.known_instance(name) else { return };
        let node = record.node.clone();
        let is_on_node = !self.level.has(LevelRule::ApprovalTerms)
            && self.host_of(record).is_some_and(|it| it.approved.is_some());

        if record.approval.is_some() || is_on_node {
            self.drop_approval(&node, Some(name));
            push_approval_ended(events, name, &node, why);
        }
    }

    /// The same for all instances of the node.
    pub(in crate::apply) fn end_approval_on(&mut self, events: &mut Events, node: &NodeId, why: &str) {
        for name in self.resident_names(node) {
            self.end_approval(events, &name, why);
        }
        self.drop_approval(node, None);
    }

    /// Removes the approval of one of the node's instances without an event.
    pub(in crate::apply) fn drop_approval(&mut self, node: &NodeId, name: Option<&InstanceId>) {
        if !self.level.has(LevelRule::ApprovalTerms) {
            self.known_node_mut(node).into_iter().for_each(|it| it.approved = None);
        } else if let Some(name) = name {
            self.set_approval(name, None);
        }
    }
}

fn push_approval_ended(events: &mut Events, name: &InstanceId, node: &NodeId, why: &str) {
    let about = [about_instance(name), about_node(node)];
    let text = format!("the approval to fail over {name} from {node} has ended: {why}");
    events.push(&about, EventKind::ApprovalEnded { instance: name.clone(), node: node.clone() }, text);
}
