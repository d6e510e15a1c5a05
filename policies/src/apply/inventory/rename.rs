//! Renames a node in the inventory and in all records that refer to it.

use crate::apply::events::{Events, about_node};
use crate::apply::node_key;
use crate::event::EventKind;
use crate::model::{Intent, Rejected, SharedDocuments};
use crate::state::{ClusterState, DependencyRecord, Destination, Order};
use std::sync::Arc;
use vocabulary::*;

impl ClusterState {
    /// `new` is the node under its new name, with its secrets sealed for that name. On an error the caller drops the changed copy.
    pub(in crate::apply) fn rename(
        &mut self,
        events: &mut Events,
        old: &NodeId,
        new: &Node,
        Order { by, reason, .. }: &Order,
    ) -> Result<(), Rejected> {
        let (mut record, name) = (self.node(old)?.clone(), &new.name);
        if let Some(other) = self.node_of_agent(name).filter(|it| it.node.name != *old || name == old) {
            let (first, second) = (node_key(&other.node.name), node_key(old));
            return Err(Rejected::Conflict { what: format!("the name {name}"), first, second });
        }
        let rename = |node: &mut NodeId| {
            if node == old {
                node.clone_from(name);
            }
        };
        let rename_in = |intent: &mut Intent| rename(intent.action.node_mut());
        let agent_name = record.agent_name.take().unwrap_or_else(|| old.clone());
        record.agent_name = Some(agent_name).filter(|it| it != name && new.agent_key.is_some());
        (record.node, record.withheld) = (Arc::new(new.clone()), None);
        record.operations.iter_mut().for_each(|operation| rename_in(&mut operation.intent));
        self.nodes.remove(old);
        self.nodes.insert(name.clone(), record);
        for record in self.instances.values_mut() {
            rename(&mut record.node);
            if record.node == *name {
                record.withheld = None;
            }
            if record.instance.home.as_ref() == Some(old) {
                Arc::make_mut(&mut record.instance).home = Some(name.clone());
            }
            record.dependencies.rename_node(old, name);
            record.runs.rename_node(old, name);
            if let Some(since) = record.differences.patching_since.remove(old) {
                record.differences.patching_since.insert(name.clone(), since);
            }
            record
                .replications
                .values_mut()
                .flat_map(|it| &mut it.peer)
                .for_each(|peer| rename(&mut peer.node));
            if record.instance.node == *old {
                rename(&mut Arc::make_mut(&mut record.instance).node);
            }
            if let Some(Destination::Spare(spare)) =
                record.evacuate.as_mut().and_then(|it| it.destination.as_mut())
            {
                rename(spare);
            }
            let drills = record.reservations.drills.values_mut();
            drills.filter_map(|drill| drill.running.as_mut()).for_each(|(_, spare)| rename(spare));
            for backup in &mut record.backups {
                backup.actions.iter_mut().for_each(|action| rename(action.node_mut()));
                backup.intents.iter_mut().for_each(rename_in);
            }
        }
        // Rename the node in the plans too: the wait for older commands (R5) finds a node's commands by its name.
        for plan in self.plans.values_mut() {
            rename(&mut plan.decision.from);
            plan.decision.spare.iter_mut().for_each(rename);
            plan.intents.iter_mut().for_each(rename_in);
        }
        self.apply_inventory(
            events.index,
            events.at,
            by,
            &SharedDocuments { nodes: vec![Arc::new(new.clone())], ..SharedDocuments::default() },
        )?;

        let text = format!("{by} renamed {old} to {name}: {reason}");
        let kind = EventKind::Renamed {
            by: by.clone(),
            node: name.clone(),
            from: old.clone(),
            reason: reason.to_owned(),
        };
        events.push(&[about_node(name), about_node(old)], kind, text);
        Ok(())
    }
}

impl DependencyRecord {
    pub(in crate::apply) fn rename_node(&mut self, old: &NodeId, new: &NodeId) {
        for departure in self.left.iter_mut().filter(|it| it.node == *old) {
            departure.node.clone_from(new);
        }
        if let Some(retest) = self.retests.remove(old) {
            self.retests.insert(new.clone(), retest);
        }

        for mac in self.network.macs.iter_mut().filter(|it| it.node == *old) {
            mac.node.clone_from(new);
        }
        if let Some(answers) = self.network.answers.remove(old) {
            self.network.answers.insert(new.clone(), answers);
        }
    }
}
