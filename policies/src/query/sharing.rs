//! Finds the node that could take an instance if an operator shared it, for sites whose nodes all have an instance.
//!
//! This only gives advice. Whether the node then fits is for placement to say, once its holder has checked the instance.

use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState, pairs};
use std::cell::OnceCell;
use std::collections::BTreeMap;
use vocabulary::{Feature, LevelRule, NodeId};

/// Among more nodes than this, two that stand in for each other are no remedy for the lack of a spare. Bounds the search, too.
const NODES_MAX: usize = 8;

pub(super) struct SharingOptions<'a> {
    state: &'a ClusterState,
    /// The nodes that may stand in for each other, by their label `pair`; `None` if they are too many.
    groups: OnceCell<BTreeMap<Option<&'a str>, Option<Vec<&'a NodeRecord>>>>,
}

/// What `hactl node share` would have to allow.
pub(super) struct SharingOption<'a> {
    /// The node that would take the instance.
    pub(super) spare: &'a NodeRecord,
    /// The nodes that the command names, by name.
    nodes: Vec<&'a NodeId>,
    /// Set if the spare is shared already, and is too small.
    max: Option<usize>,
}

impl<'a> SharingOptions<'a> {
    pub(super) fn of(state: &'a ClusterState) -> Self {
        SharingOptions { state, groups: OnceCell::new() }
    }

    /// `None` if sharing would not help, or if another node has no instance: then that node is what needs attention.
    pub(super) fn for_instance(&self, record: &InstanceRecord) -> Option<SharingOption<'a>> {
        if !record.instance.is_held() || !self.state.level.has(LevelRule::SharedNodes) {
            return None;
        }

        let from = self.state.nodes.get(&record.node)?;
        let group = self.groups.get_or_init(|| groups(self.state)).get(&pairs::label_of(from))?.as_ref()?;
        let mut others = group.iter().copied().filter(|it| it.node.name != record.node);
        if !others.clone().all(|it| matches!(it.state, NodeState::Active { .. })) {
            return None;
        }

        others.find_map(|spare| self.option(record, from, spare))
    }

    fn option(
        &self,
        record: &InstanceRecord,
        from: &'a NodeRecord,
        spare: &'a NodeRecord,
    ) -> Option<SharingOption<'a>> {
        let occupants = Vec::from_iter(self.state.occupants(&spare.node.name));
        let has_conflict = occupants.iter().any(|it| record.sharing_conflict(it).is_some());
        let is_usable = !spare.cordoned && spare.maintenance.is_none() && !spare.is_down();
        if has_conflict || !is_usable || !can_be_shared(spare) || !self.state.is_meant_for(spare, record) {
            return None;
        }

        let needed = occupants.len() + self.state.residents(&record.node).count();
        if spare.is_shared() {
            let nodes = vec![&spare.node.name];
            let may_grow = spare.room() < needed && needed <= vocabulary::INSTANCES_ON_NODE_MAX as usize;
            return may_grow.then_some(SharingOption { spare, nodes, max: Some(needed) });
        }

        // The spare's own instance has nowhere to go either, so one command serves both.
        let both = [from, spare].into_iter().filter(|it| !it.is_shared() && can_be_shared(it));
        let mut nodes = Vec::from_iter(both.map(|it| &it.node.name));
        nodes.sort();
        Some(SharingOption { spare, nodes, max: None })
    }
}

impl SharingOption<'_> {
    pub(super) fn command(&self) -> String {
        let nodes = Vec::from_iter(self.nodes.iter().map(|it| it.as_str())).join(" ");
        let max = self.max.map(|max| format!(" --max {max}")).unwrap_or_default();
        format!("hactl node share {nodes}{max}")
    }

    /// What the spare lacks. `None` for a shared one, of which placement says that.
    pub(super) fn misfit(&self) -> Option<(NodeId, String)> {
        let why = || format!("it has an instance, and is not shared; `{}` allows a second", self.command());
        (!self.spare.is_shared()).then(|| (self.spare.node.name.clone(), why()))
    }
}

/// Even a planned move closes all of a node's ports.
fn can_be_shared(record: &NodeRecord) -> bool {
    let has_old_holder = record.holder.as_ref().is_some_and(|it| !it.has(Feature::SeveralInstances));
    record.node.ports.is_empty() && !has_old_holder
}

fn groups(state: &ClusterState) -> BTreeMap<Option<&str>, Option<Vec<&NodeRecord>>> {
    let mut groups = BTreeMap::new();
    for record in state.nodes.values() {
        let group = groups.entry(pairs::label_of(record)).or_insert_with(|| Some(vec![]));
        match group {
            Some(nodes) if nodes.len() < NODES_MAX => nodes.push(record),
            Some(_) | None => *group = None,
        }
    }
    groups
}

/// As `db, web`.
pub(super) fn names_of<'a>(records: impl IntoIterator<Item = &'a InstanceRecord>) -> String {
    Vec::from_iter(records.into_iter().map(|it| it.instance.name.as_str())).join(", ")
}
