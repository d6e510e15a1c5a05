//! Which projects know a node's agent key.
//!
//! Anyone who was root on a node can sign as that node, and so obtain the login of its volumes. A node therefore moves to another
//! project only with a new key. The cluster never changes the key itself: the running agent would go silent, and its node would be
//! fenced.

use crate::state::{ClusterState, NodeRecord, NodeState};
use vocabulary::{Instance, InstanceId, Level, NodeId, TenantId};

/// Maximum number of projects recorded per key. Two are enough, because at least one of two projects differs from any instance's project.
const PROJECTS_MAX: usize = 2;

impl NodeRecord {
    /// Whether any project knows the node's present agent key.
    pub fn is_key_known_to_project(&self) -> bool {
        !self.key_known_to.is_empty()
    }

    /// Whether a project other than the instance's knows the node's present agent key.
    pub fn exposes_key(&self, instance: &Instance) -> bool {
        self.key_known_to.iter().any(|project| Some(project) != instance.tenant.as_ref())
    }

    /// The reason that the node may not get this instance. The text names no project, because instance owners can read it.
    pub(crate) fn needs_new_key(&self, instance: &Instance) -> Option<String> {
        let name = &self.node.name;
        self.exposes_key(instance).then(|| {
            format!("another project knows its agent key; get a new one with `hactl node join-code {name}`")
        })
    }
}

impl ClusterState {
    /// Initializes `key_known_to` on the upgrade to cluster level 3. Nodes that have become spares again are skipped, because it is unknown
    /// whether their key has changed since they had an instance.
    pub(crate) fn note_keys_known_so_far(&mut self) {
        let instance_of = |record: &NodeRecord| match &record.state {
            NodeState::Quarantined { plan, .. } => {
                self.instances.get(self.plans.get(plan)?.decision.instance.as_ref()?)
            }
            NodeState::Spare
            | NodeState::Reserved { .. }
            | NodeState::Active { .. }
            | NodeState::Fencing { .. }
            | NodeState::Cleaning { .. } => self.instance_on(&record.node.name),
        };
        let known = |it: &NodeRecord| Some((it.node.name.clone(), instance_of(it)?.instance.tenant.clone()?));
        for (node, project) in Vec::from_iter(self.nodes.values().filter_map(known)) {
            self.add_key_holder(&node, project);
        }
    }

    /// Records that the instance's project knows the agent key of the instance's node. Call this when the instance gets a node or a project,
    /// and when its node gets a key.
    pub(crate) fn note_key_known(&mut self, instance: &InstanceId) {
        let Some(record) = self.instances.get(instance).filter(|_| self.level >= Level::SERVICES) else {
            return;
        };
        if let Some(project) = record.instance.tenant.clone() {
            self.add_key_holder(&record.node.clone(), project);
        }
    }

    fn add_key_holder(&mut self, node: &NodeId, project: TenantId) {
        if let Some(record) = self.nodes.get_mut(node)
            && record.node.agent_key.is_some()
            && record.key_known_to.len() < PROJECTS_MAX
        {
            record.key_known_to.insert(project);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Command, Object, Proposal};
    use crate::query::problems::{MemberFacts, ProblemCode, problems};
    use crate::{Coverage, View};
    use vocabulary::{LogIndex, Wall};

    fn apply(state: &mut ClusterState, command: Command) -> Result<(), String> {
        let proposal = Proposal { at: Wall(1), by: "test".to_owned(), command };
        state.apply(LogIndex(state.applied.0 + 1), &proposal).map(drop).map_err(|why| why.to_string())
    }

    fn describe(state: &mut ClusterState, key: &str, project: &str) -> Result<(), String> {
        let text = format!(
            "node = [{{ name = 'n1', agent_key = '{key}' }}]\ninstance = [{{ name = 'web', node = 'n1', tenant = '{project}' }}]"
        );
        apply(state, Command::ApplyInventory(Box::new(toml::from_str(&text).unwrap())))
    }

    fn used_by_shop() -> ClusterState {
        let mut state = ClusterState { level: Level::SERVICES, ..ClusterState::default() };
        describe(&mut state, "old", "shop").unwrap();
        state
    }

    #[test]
    fn another_project_gets_the_node_only_with_a_new_key() {
        let mut state = used_by_shop();
        apply(
            &mut state,
            Command::Delete { what: Object::Instance("web".parse().unwrap()), reason: "gone".into() },
        )
        .unwrap();
        state.nodes.values_mut().for_each(|it| it.state = NodeState::Spare);
        assert!(describe(&mut state, "old", "bank").unwrap_err().contains("hactl node join-code n1"));
        describe(&mut state.clone(), "old", "shop").unwrap();
        describe(&mut state, "new", "bank").unwrap();
    }

    #[test]
    fn an_instance_that_changes_its_project_is_reported_until_its_node_has_a_new_key() {
        let mut state = used_by_shop();
        for (key, project, is_reported) in
            [("old", "shop", false), ("old", "bank", true), ("new", "bank", false), ("new", "shop", true)]
        {
            describe(&mut state, key, project).unwrap();
            let found = problems(&state, &View::default(), &Coverage::default(), &MemberFacts::default());
            assert_eq!(
                found.iter().any(|it| it.code == ProblemCode::AgentKeyExposed),
                is_reported,
                "{key} {project}"
            );
        }
    }
}
