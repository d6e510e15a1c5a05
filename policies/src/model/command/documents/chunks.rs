//! Splits documents that are too large for one log entry, and joins them again.

use super::Documents;
use serde::Serialize;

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

    /// Splits the documents into chunks of about `bytes` of JSON each. An object is never split.
    pub fn into_chunks(self, bytes: usize) -> Vec<Documents> {
        let mut chunker = Chunker { chunks: vec![], room: 0, bytes };
        chunker.add(self.providers, |chunk| &mut chunk.providers);
        chunker.add(self.nodes, |chunk| &mut chunk.nodes);
        chunker.add(self.instances, |chunk| &mut chunk.instances);
        chunker.add(self.policies, |chunk| &mut chunk.policies);
        chunker.chunks
    }
}

struct Chunker {
    chunks: Vec<Documents>,
    /// Bytes left in the last chunk.
    room: usize,
    bytes: usize,
}

impl Chunker {
    fn add<T: Serialize>(&mut self, objects: Vec<T>, list: impl Fn(&mut Documents) -> &mut Vec<T>) {
        for object in objects {
            let size = serde_json::to_vec(&object).map_or(usize::MAX, |json| json.len());
            if size > self.room {
                self.chunks.push(Documents::default());
                self.room = self.bytes;
            }
            self.room = self.room.saturating_sub(size);
            if let Some(chunk) = self.chunks.last_mut() {
                list(chunk).push(object);
            }
        }
    }
}
