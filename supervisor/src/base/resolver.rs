//! Fills the cache of [`transport::resolver`].
//!
//! Only the leader contacts devices, and a follower may take over when the name server is already down. So every member resolves the
//! inventory's names in advance, without ever waiting for a name server.

use policies::{ClusterState, FenceDevice, Node};
use raft_store::Store;
use reqwest::Url;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Interval between prefetches, and so how soon a new host name is resolved.
const PREFETCH_EVERY: Duration = Duration::from_secs(5);

/// Resolves the host names of the inventory and the members in advance, for as long as this member runs.
pub(crate) async fn prefetch(store: Store) {
    let (mut applied, mut configured) = (None, BTreeSet::new());
    loop {
        let changed = |state: &ClusterState| {
            (applied.replace(state.applied) != Some(state.applied)).then(|| InventoryAddresses::of(state))
        };
        if let Some(inventory) = store.read(changed) {
            configured = inventory.names();
        }
        let members = store.members().into_iter().flat_map(|it| [it.address, it.api]);
        let members = Vec::from_iter(members.filter_map(|address| name_in(&address)));
        members.iter().chain(&configured).for_each(|name| transport::resolver::prefetch(name));
        tokio::time::sleep(PREFETCH_EVERY).await;
    }
}

/// The inventory's addresses: copied under the store's lock, and parsed outside it.
struct InventoryAddresses {
    nodes: Vec<Arc<Node>>,
    providers: Vec<String>,
}

impl InventoryAddresses {
    fn of(state: &ClusterState) -> InventoryAddresses {
        InventoryAddresses {
            nodes: state.nodes.values().map(|record| Arc::clone(&record.node)).collect(),
            providers: state.providers.values().flat_map(|it| provisioning::addresses(&it.kind)).collect(),
        }
    }

    fn names(&self) -> BTreeSet<String> {
        let nodes = self.nodes.iter().flat_map(|node| node_addresses(node));
        nodes.chain(self.providers.iter().map(String::as_str)).filter_map(name_in).collect()
    }
}

/// Returns the node's addresses that need resolving. Fence agents and `exec` programs resolve host names themselves.
fn node_addresses(node: &Node) -> impl Iterator<Item = &str> {
    let bmcs = node.fencing.iter().filter_map(|device| match device.bmc()? {
        FenceDevice::Ipmi { address, .. } | FenceDevice::Redfish { url: address, .. } => {
            Some(address.as_str())
        }
        FenceDevice::Ironic { .. } | FenceDevice::Agent { .. } => None,
    });
    let probe = &node.probe;
    let probes =
        [probe.tcp.as_deref(), probe.icmp.as_deref(), probe.http.as_ref().map(|url| url.authority())];
    bmcs.chain(probes.into_iter().flatten())
}

/// Returns the host name in a URL, `host:port` or `host`; `None` if the host is an IP address.
fn name_in(address: &str) -> Option<String> {
    let host = match address.contains("://") {
        true => Url::parse(address).ok()?.host_str()?.to_owned(),
        false if address.parse::<IpAddr>().is_ok() => return None,
        false => address.split(':').next()?.to_owned(),
    };
    (!host.starts_with('[') && host.parse::<IpAddr>().is_err()).then_some(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_probes_bmcs_and_providers_are_found_and_addresses_are_left_out() {
        let node = r#"
            name = "n1"
            probe = { tcp = "ssh.test:22", icmp = "fe80::1", http = "http://web.test:8080/health" }
            fencing = [
                { driver = "ipmi", address = "ipmi.test", user = "u", password = "p" },
                { driver = "ipmi", address = "[2001:db8::1]:623", user = "u", password = "p" },
                { driver = "redfish", url = "https://192.0.2.1", user = "u", password = "p" },
                { driver = "ironic", provider = "c", node = "u", bmc = { driver = "redfish", url = "https://bmc.test:8443", user = "u", password = "p" } },
            ]"#;
        let nodes = vec![Arc::new(toml::from_str(node).unwrap())];
        let names =
            InventoryAddresses { nodes, providers: vec!["ssl://switch.test:6640".to_owned()] }.names();
        assert_eq!(Vec::from_iter(names), ["bmc.test", "ipmi.test", "ssh.test", "switch.test", "web.test"]);
    }
}
