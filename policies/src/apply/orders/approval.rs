//! An operator's approval of a failover, or of the data loss that it causes.

use crate::apply::events::{Events, about_instance, about_node};
use crate::apply::instance_key;
use crate::event::EventKind;
use crate::model::{Rejected, Waiting};
use crate::state::{ClusterState, Order, not_found};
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

        let home = self.node_mut(&node)?;

        // A data loss can be approved whatever the verdict, because a move that an operator ordered also waits for this approval.
        let awaits_data_loss =
            obstacle.is_some() && home.withheld.as_ref().is_some_and(Waiting::is_data_loss);
        if !home.has_failure_to_approve() && !awaits_data_loss {
            let (found, wanted) = (format!("judged {}", home.verdict), "failed".to_owned());
            return Err(Rejected::WrongState { node, found, wanted });
        }

        let (by, reason) = (order.by.clone(), order.reason.clone());
        home.approved = Some(order);

        let about = [about_instance(name), about_node(&node)];
        let text = format!("{by} approved the failover of {name} from {node}: {reason}");
        events.push(&about, EventKind::Approved { by, instance: name.clone(), node, reason }, text);
        Ok(())
    }

    pub(in crate::apply) fn end_approval(&mut self, events: &mut Events, name: &InstanceId, why: &str) {
        if let Some(node) = self.known_instance(name).map(|record| record.node.clone()) {
            self.end_approval_on(events, &node, why);
        }
    }

    /// Ends the node's approval, if it has one. Every unused approval ends here, unless its instance is deleted or adopted.
    pub(in crate::apply) fn end_approval_on(&mut self, events: &mut Events, node: &NodeId, why: &str) {
        if self.known_node_mut(node).and_then(|home| home.approved.take()).is_none() {
            return;
        }
        let Some(name) = self.instance_on(node).map(|record| &record.instance.name) else { return };

        let about = [about_instance(name), about_node(node)];
        let text = format!("the approval to fail over {name} from {node} has ended: {why}");
        events.push(&about, EventKind::ApprovalEnded { instance: name.clone(), node: node.clone() }, text);
    }
}
