//! What differs between an instance's node and its spares, and what each holder is told to compare (`docs/differences.md`).

use crate::state::{ClusterState, InstanceRecord, NodeRecord, RunStage};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;
use vocabulary::*;

/// Empty below cluster level 5.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct DifferenceRecord {
    /// Oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accepted: Vec<Difference>,
    /// By spare: since when it has had another version of a package.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub patching_since: BTreeMap<NodeId, Wall>,
}

impl DifferenceRecord {
    pub(crate) fn is_empty(&self) -> bool {
        self.accepted.is_empty() && self.patching_since.is_empty()
    }
}

impl NodeRecord {
    pub(crate) fn comparisons(&self) -> impl Iterator<Item = (&InstanceId, &ComparisonResult)> {
        self.holder.iter().flat_map(|it| &it.status.compared)
    }

    fn comparison(&self, record: &InstanceRecord) -> Option<&ComparisonResult> {
        self.holder.as_ref()?.status.compared.get(&record.instance.name)
    }
}

impl ClusterState {
    /// The tasks of the node's holder process, without their keys.
    pub fn comparison_tasks(&self, node: &NodeId) -> Vec<ComparisonTask> {
        let can_compare =
            |it: &&NodeRecord| it.holder.as_ref().is_some_and(|it| it.has(Feature::Comparisons));
        let Some(node) = self.nodes.get(node).filter(can_compare) else { return vec![] };

        // Only a node on which the service has run shows what it needs.
        let own = self.residents(&node.node.name).filter(|it| it.runs.stage != RunStage::Unstarted);
        let mut tasks = Vec::from_iter(own.map(|it| it.comparison_task(None)));

        if node.may_take_instances() {
            let others = self.instances_stood_by_for(node).filter(|it| self.is_meant_for(node, it));
            let others = others.filter_map(|it| Some(it.comparison_task(Some(self.manifest_of(it)?))));
            tasks.extend(others.take(COMPARED_MAX));
        }
        tasks.truncate(COMPARED_MAX);
        tasks
    }

    fn manifest_of(&self, record: &InstanceRecord) -> Option<&Manifest> {
        match self.nodes.get(&record.node)?.comparison(record)? {
            ComparisonResult::Manifest(manifest) => Some(manifest),
            ComparisonResult::Differences { .. } => None,
        }
    }

    /// Those that nobody has accepted. `None` unless the spare has compared what the instance's node has now.
    pub(crate) fn differences<'a>(
        &self,
        record: &InstanceRecord,
        spare: &'a NodeRecord,
    ) -> Option<Vec<&'a Difference>> {
        let ComparisonResult::Differences { reference, first } = spare.comparison(record)? else {
            return None;
        };

        let is_current = spare.may_take_instances() && self.manifest_of(record)?.digest == *reference;
        is_current.then(|| first.iter().filter(|it| !it.is_among(&record.differences.accepted)).collect())
    }

    /// Those that an operator sees, and can accept. While the spare lacks something, the coverage names that instead.
    pub(crate) fn shown_differences<'a>(
        &self,
        record: &InstanceRecord,
        spare: &'a NodeRecord,
    ) -> Vec<&'a Difference> {
        let prepared = spare.holder.as_ref().and_then(|it| it.status.prepared.get(&record.instance.name));
        if prepared.is_some_and(|it| !it.lacks.is_empty()) {
            return vec![];
        }
        self.differences(record, spare).unwrap_or_default()
    }
}

impl InstanceRecord {
    fn comparison_task(&self, reference: Option<&Manifest>) -> ComparisonTask {
        ComparisonTask {
            instance: self.instance.name.clone(),
            key: String::new(),
            units: self.instance.units.clone(),
            mounts: self.instance.mounts.iter().map(|it| it.path.clone()).collect(),
            paths: self.instance.compare.clone(),
            reference: reference.cloned(),
            accepted: if reference.is_some() { self.differences.accepted.clone() } else { vec![] },
        }
    }
}
