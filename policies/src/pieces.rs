//! Documents too large for one log entry: they are staged piece by piece, and the last piece puts all of them into force.

use crate::command::{Documents, Rejected};
use crate::state::{ClusterState, OBJECTS_MAX};
use serde::Serialize;
use std::sync::Arc;
use vocabulary::LogIndex;

impl Documents {
    pub fn objects(&self) -> usize {
        self.providers.len() + self.nodes.len() + self.instances.len() + self.policies.len()
    }

    pub fn append(&mut self, Documents { providers, nodes, instances, policies }: Documents) {
        self.providers.extend(providers);
        self.nodes.extend(nodes);
        self.instances.extend(instances);
        self.policies.extend(policies);
    }

    /// Splits them into pieces of about `bytes` of JSON each. An object is never split.
    pub fn into_pieces(self, bytes: usize) -> Vec<Documents> {
        let mut cutter = Cutter { pieces: vec![], room: 0, bytes };
        cutter.add(self.providers, |piece| &mut piece.providers);
        cutter.add(self.nodes, |piece| &mut piece.nodes);
        cutter.add(self.instances, |piece| &mut piece.instances);
        cutter.add(self.policies, |piece| &mut piece.policies);
        cutter.pieces
    }
}

struct Cutter {
    pieces: Vec<Documents>,
    /// Bytes left in the last piece.
    room: usize,
    bytes: usize,
}

impl Cutter {
    fn add<T: Serialize>(&mut self, objects: Vec<T>, list: impl Fn(&mut Documents) -> &mut Vec<T>) {
        for object in objects {
            let size = serde_json::to_vec(&object).map_or(usize::MAX, |json| json.len());
            if size > self.room {
                self.pieces.push(Documents::default());
                self.room = self.bytes;
            }
            self.room = self.room.saturating_sub(size);
            if let Some(piece) = self.pieces.last_mut() {
                list(piece).push(object);
            }
        }
    }
}

impl ClusterState {
    /// The staged pieces, followed by this one.
    pub(crate) fn staged_with(
        &self,
        after: Option<LogIndex>,
        piece: (LogIndex, Arc<Documents>),
    ) -> Result<Vec<(LogIndex, Arc<Documents>)>, Rejected> {
        let mut staged = if after.is_some() { self.staged.clone() } else { vec![] };
        if staged.last().map(|(index, _)| *index) != after {
            let why = "the leader changed while they were being stored; apply them again".to_owned();
            return Err(Rejected::BadValue { what: "the documents".to_owned(), why });
        }
        staged.push(piece);
        let now = staged.iter().map(|(_, piece)| piece.objects().max(1) as u64).sum();
        let max = 4 * OBJECTS_MAX as u64;
        if now > max {
            return Err(Rejected::TooMany { what: "objects in one document".to_owned(), now, max });
        }
        Ok(staged)
    }
}
