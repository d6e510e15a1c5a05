//! Documents that are too large for one log entry are staged in chunks. The last chunk applies all of them.

use crate::model::{Rejected, SharedDocuments};
use crate::state::{ClusterState, OBJECTS_MAX};
use std::sync::Arc;
use vocabulary::LogIndex;

impl ClusterState {
    /// The staged chunks, followed by this one.
    pub(in crate::apply) fn staged_with(
        &self,
        after: Option<LogIndex>,
        chunk: (LogIndex, Arc<SharedDocuments>),
    ) -> Result<Vec<(LogIndex, Arc<SharedDocuments>)>, Rejected> {
        let mut staged = if after.is_some() { self.staged.clone() } else { vec![] };
        if staged.last().map(|(index, _)| *index) != after {
            let why = "the leader changed while they were being stored; apply them again".to_owned();
            return Err(Rejected::BadValue { what: "the documents".to_owned(), why });
        }
        staged.push(chunk);
        let now = staged.iter().map(|(_, chunk)| chunk.objects().max(1) as u64).sum();
        let max = 4 * OBJECTS_MAX as u64;
        if now > max {
            return Err(Rejected::TooMany { what: "objects in one document".to_owned(), now, max });
        }
        Ok(staged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::inventory::services::tests::apply;
    use crate::model::Command;
    use vocabulary::Level;

    #[test]
    fn records_share_the_objects_of_the_chunks_and_have_no_spare_capacity() {
        let chunk = |json| serde_json::from_str::<Arc<SharedDocuments>>(json).unwrap();
        let first = chunk(r#"{"node": [{"name": "n1", "boot_macs": ["02:00:00:00:00:01"]}]}"#);
        let second = chunk(r#"{"instance": [{"name": "web", "node": "n1"}]}"#);
        let mut state = ClusterState { level: Level::NEWEST, ..ClusterState::default() };

        apply(&mut state, Command::Chunk { after: None, documents: first.clone(), last: false }).unwrap();
        let after = Some(state.applied);
        apply(&mut state, Command::Chunk { after, documents: second.clone(), last: true }).unwrap();

        let (node, instance) = (&first.nodes[0], &second.instances[0]);
        assert!(Arc::ptr_eq(node, &state.nodes[&node.name].node));
        assert!(Arc::ptr_eq(instance, &state.instances[&instance.name].instance));
        assert_eq!(node.boot_macs.capacity(), 1);
    }
}
