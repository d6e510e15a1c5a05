//! Documents that are too large for one log entry are staged in chunks. The last chunk applies all of them.

use crate::model::{Documents, Rejected};
use crate::state::{ClusterState, OBJECTS_MAX};
use std::sync::Arc;
use vocabulary::LogIndex;

impl ClusterState {
    /// The staged chunks, followed by this one.
    pub(in crate::apply) fn staged_with(
        &self,
        after: Option<LogIndex>,
        chunk: (LogIndex, Arc<Documents>),
    ) -> Result<Vec<(LogIndex, Arc<Documents>)>, Rejected> {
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
