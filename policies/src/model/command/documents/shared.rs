//! Documents in the form in which they are applied.

mod chunks;
mod level;

use super::{Documents, PolicyDocument};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use vocabulary::{Instance, Node, Provider};

/// [`Documents`] whose nodes and instances are shared: the log entry of a chunk, the staged chunks, and the records of the store
/// and of the engine all point to the same ones. Serializing makes a short-lived copy, so that only `Documents` defines the format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Documents", into = "Documents")]
pub struct SharedDocuments {
    pub providers: Vec<Provider>,
    pub nodes: Vec<Arc<Node>>,
    pub instances: Vec<Arc<Instance>>,
    pub policies: Vec<PolicyDocument>,
}

impl From<Documents> for SharedDocuments {
    fn from(Documents { providers, nodes, instances, policies }: Documents) -> Self {
        SharedDocuments { providers, nodes: share(nodes), instances: share(instances), policies }
    }
}

impl From<SharedDocuments> for Documents {
    fn from(SharedDocuments { providers, nodes, instances, policies }: SharedDocuments) -> Self {
        Documents {
            providers,
            nodes: nodes.into_iter().map(Arc::unwrap_or_clone).collect(),
            instances: instances.into_iter().map(Arc::unwrap_or_clone).collect(),
            policies,
        }
    }
}

fn share<T>(objects: Vec<T>) -> Vec<Arc<T>> {
    // `collect` would keep the allocation of `objects`, which is about a hundred times too large.
    let mut shared = Vec::with_capacity(objects.len());
    shared.extend(objects.into_iter().map(Arc::new));
    shared
}
