//! Splits documents that are too large for one log entry, and joins them again.

use super::{Documents, SharedDocuments};
use serde::Serialize;

impl Documents {
    pub fn objects(&self) -> usize {
        self.providers.len() + self.nodes.len() + self.instances.len() + self.policies.len()
    }
}

impl SharedDocuments {
    /// Splits the documents into chunks of about `bytes` of JSON each. An object is never split.
    pub fn chunks(&self, bytes: usize) -> Vec<SharedDocuments> {
        let mut chunker = Chunker { chunks: vec![], room: 0, bytes };
        chunker.add(&self.providers, |chunk| &mut chunk.providers);
        chunker.add(&self.nodes, |chunk| &mut chunk.nodes);
        chunker.add(&self.instances, |chunk| &mut chunk.instances);
        chunker.add(&self.policies, |chunk| &mut chunk.policies);
        chunker.chunks
    }

    pub(crate) fn objects(&self) -> usize {
        self.providers.len() + self.nodes.len() + self.instances.len() + self.policies.len()
    }

    pub(crate) fn append(
        &mut self,
        SharedDocuments { providers, nodes, instances, policies }: &SharedDocuments,
    ) {
        self.providers.extend_from_slice(providers);
        self.nodes.extend_from_slice(nodes);
        self.instances.extend_from_slice(instances);
        self.policies.extend_from_slice(policies);
    }
}

struct Chunker {
    chunks: Vec<SharedDocuments>,
    /// Bytes left in the last chunk.
    room: usize,
    bytes: usize,
}

impl Chunker {
    fn add<T: Clone + Serialize>(
        &mut self,
        objects: &[T],
        list: impl Fn(&mut SharedDocuments) -> &mut Vec<T>,
    ) {
        for object in objects {
            let size = serde_json::to_vec(object).map_or(usize::MAX, |json| json.len());
            if size > self.room {
                self.chunks.push(SharedDocuments::default());
                self.room = self.bytes;
            }
            self.room = self.room.saturating_sub(size);
            if let Some(chunk) = self.chunks.last_mut() {
                list(chunk).push(object.clone());
            }
        }
    }
}
