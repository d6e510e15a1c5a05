//! Documents in the form in which they are applied.

mod chunks;
mod level;

use super::{Documents, PolicyDocument};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use vocabulary::{Instance, Node, Provider};

/// [`Documents`] whose nodes and instances are shared: the log entry of a chunk, the staged chunks, and the records of the store
/// and of the engine all point to the same ones. Both types have the same serialized form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Documents")]
pub struct SharedDocuments {
    #[serde(rename = "provider", skip_serializing_if = "Vec::is_empty")]
    pub providers: Vec<Provider>,
    #[serde(rename = "node", skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<Arc<Node>>,
    #[serde(rename = "instance", skip_serializing_if = "Vec::is_empty")]
    pub instances: Vec<Arc<Instance>>,
    #[serde(rename = "policy", skip_serializing_if = "Vec::is_empty")]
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

fn share<T: Clone>(objects: Vec<T>) -> Vec<Arc<T>> {
    // `collect` would keep the allocation of `objects`, which is about a hundred times too large.
    let mut shared = Vec::with_capacity(objects.len());

    // Parsing leaves room for at least four items in every list, over 1 kB for a node and its instance. A clone has no unused room.
    shared.extend(objects.into_iter().map(|object| Arc::new(object.clone())));
    shared
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::ClusterState;

    fn one_of_each() -> Documents {
        let text = r#"
            provider = [{ name = "switch", kind = "rack", url = "http://rack", token = "sealed" }]
            node = [{ name = "n1", ports = [{ provider = "switch", port = "p1" }] }]
            instance = [{ name = "web", node = "n1" }]
        "#;
        let state = ClusterState::default();
        let (name, record) = state.policies.iter().next().unwrap();
        let policies = vec![PolicyDocument { name: name.clone(), policy: record.policy.clone() }];
        Documents { policies, ..toml::from_str(text).unwrap() }
    }

    #[test]
    fn both_types_are_written_alike() {
        for documents in [Documents::default(), one_of_each()] {
            let json = serde_json::to_string(&documents).unwrap();
            assert_eq!(serde_json::to_string(&SharedDocuments::from(documents)).unwrap(), json);
        }
    }

    #[test]
    fn lists_keep_no_unused_room() {
        let json = serde_json::to_string(&one_of_each()).unwrap();
        let shared: SharedDocuments = serde_json::from_str(&json).unwrap();
        assert_eq!(shared.nodes[0].ports.capacity(), 1);
    }
}
