//! Records which boot gets a node's orders (`state/holders/binding.rs`).

use crate::apply::events::{Events, about_node};
use crate::event::EventKind;
use crate::model::Rejected;
use crate::model::holder_identity::HolderIdentity;
use crate::state::{ClusterState, HolderBinding, NodeRecord};
use vocabulary::{HolderStatus, LevelRule, LogIndex, NodeId, ServiceState};

impl HolderBinding {
    /// The binding after a report of `sender` has been committed at `index`.
    pub(super) fn after_report(old: Option<&Self>, sender: &HolderIdentity, index: LogIndex) -> Self {
        let is_same_boot =
            |old: &&Self| old.identity.boot == sender.boot && !old.identity.is_other_machine(&sender.machine);
        if let Some(old) = old.filter(is_same_boot) {
            return HolderBinding { identity: sender.clone(), ..old.clone() };
        }

        // A reboot of the node does not end its copy.
        let has_second_holder =
            old.is_some_and(|old| old.has_second_holder && old.identity.machine.is_same_as(&sender.machine));
        let replaced = old.map(|old| old.identity.boot);
        HolderBinding { identity: sender.clone(), since: index, replaced, has_second_holder }
    }
}

impl NodeRecord {
    /// Forgets the bound holder process and all that it had, because its machine is off.
    pub(in crate::apply) fn forget_bound_holder(&mut self) {
        self.forget_holding();
        self.forget_inspection();
        if let Some(holder) = &mut self.holder {
            holder.binding = None;
        }
    }
}

impl ClusterState {
    /// The value of [`HolderRecord::is_interrupted`](crate::state::HolderRecord::is_interrupted) after this report.
    pub(super) fn is_interrupted_after(
        &self,
        node: &NodeId,
        status: &HolderStatus,
        sender: Option<&HolderIdentity>,
    ) -> bool {
        let Some(old) = self.nodes.get(node).and_then(|it| it.holder.as_ref()) else { return false };
        let is_new_boot =
            old.binding.as_ref().zip(sender).is_some_and(|(old, new)| old.identity.boot != new.boot);
        let was_interrupted = old.is_interrupted || (is_new_boot && old.status.holdings().next().is_some());
        if !was_interrupted || !self.level.has(LevelRule::UnplannedStarts) {
            return false;
        }

        let mut should_run = self.residents(node).filter(|it| self.pause_of(it).is_none());
        should_run
            .any(|it| status.holding_of(&it.instance.name).is_none_or(|it| it.state != ServiceState::Running))
    }

    pub(in crate::apply) fn note_second_holder(
        &mut self,
        events: &mut Events,
        node: &NodeId,
        is_reporting: bool,
    ) -> Result<(), Rejected> {
        let binding = self.node_mut(node)?.holder.as_mut().and_then(|holder| holder.binding.as_mut());
        let Some(binding) = binding.filter(|it| it.has_second_holder != is_reporting) else { return Ok(()) };
        binding.has_second_holder = is_reporting;

        let text = if is_reporting {
            format!("the holder of a second machine reports as {node}, and gets no orders")
        } else {
            format!("the second machine no longer reports as {node}")
        };
        let kind = EventKind::SecondHolder { node: node.clone(), is_reporting };
        events.push(&[about_node(node)], kind, text);
        Ok(())
    }
}
