//! Which projects know a node's agent key.
//!
//! Anyone who was root on a node can sign as that node, and so obtain the login of its volumes. A node therefore moves to another
//! project only with a new key. The cluster never changes the key itself: the running agent would go silent, and its node would be
//! fenced.

use crate::state::NodeRecord;
use vocabulary::Instance;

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

#[cfg(test)]
mod tests {

    use crate::model::{Command, Object, Proposal};
    use crate::query::problems::{MemberFacts, ProblemCode, problems};
    use crate::state::{ClusterState, NodeState};
    use crate::{Coverage, View};
    use vocabulary::{Level, LogIndex, Wall};

    fn apply(state: &mut ClusterState, command: Command) -> Result<(), String> {
        let proposal = Proposal { at: Wall(1), by: "test".into(), command };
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
