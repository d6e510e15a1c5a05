//! Fills the cache of [`transport::resolver`].
//!
//! Only the leader contacts devices, and a follower may take over when the name server is already down. So every member resolves the
//! inventory's names in advance, without ever waiting for a name server. It also keeps the addresses in a file, because after a power cut
//! the name server may be waiting for a failover itself.

use crate::base::config::Home;
use ha_api::base::files::{self, Access, FileError};
use policies::{ClusterState, FenceDevice, Node};
use raft_store::Store;
use reqwest::Url;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinError;
use transport::resolver::KnownNames;

/// Interval between prefetches, and so how soon a new host name is resolved.
pub(crate) const PREFETCH_EVERY: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
enum NamesFileError {
    #[error(transparent)]
    File(FileError),
    #[error("the file is not a list of names and addresses")]
    Format(#[source] serde_json::Error),
}

/// Fills the cache from the member's file. A member starts without it if need be.
pub(crate) fn restore(home: &Home) {
    match read_names(&home.names()) {
        Ok(known) => transport::resolver::restore(known),
        Err(error) => {
            let (error, file) = (policies::causes(&error), home.names());
            tracing::warn!(%error, file = %file.display(), "starting without the last known addresses of host names");
        }
    }
}

/// Keeps the member's file up to date. Runs until it is dropped, or returns the panic of a write.
pub(crate) async fn save(home: Home) -> Result<(), JoinError> {
    let (mut saved, mut has_warned) = (KnownNames::new(), false);
    loop {
        tokio::time::sleep(PREFETCH_EVERY).await;
        let known = transport::resolver::known();
        if known == saved {
            continue;
        }

        let (path, names) = (home.names(), known.clone());
        match tokio::task::spawn_blocking(move || write_names(&path, &names)).await? {
            Ok(()) => (saved, has_warned) = (known, false),
            Err(_) if has_warned => {}
            Err(error) => {
                tracing::warn!(error = %policies::causes(&error), "cannot save the addresses of host names");
                has_warned = true;
            }
        }
    }
}

fn read_names(path: &Path) -> Result<KnownNames, NamesFileError> {
    match files::read_text(path) {
        Ok(text) => serde_json::from_str(&text).map_err(NamesFileError::Format),
        Err(FileError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => Ok(KnownNames::new()),
        Err(error) => Err(NamesFileError::File(error)),
    }
}

fn write_names(path: &Path, known: &KnownNames) -> Result<(), NamesFileError> {
    let json = serde_json::to_vec(known).map_err(NamesFileError::Format)?;
    files::replace(path, &json, Access::Member).map_err(NamesFileError::File)
}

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
    fn the_file_of_names_may_be_missing_or_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let path = Home::new(dir.path()).names();
        assert_eq!(read_names(&path).unwrap(), KnownNames::new());

        let addresses = ["192.0.2.1:0", "[fe80::1%2]:0"].map(|it| it.parse().unwrap());
        let known = KnownNames::from([("bmc.test".to_owned(), addresses.to_vec())]);
        write_names(&path, &known).unwrap();
        assert_eq!(read_names(&path).unwrap(), known);

        std::fs::write(&path, "{\"bmc.test\": [").unwrap();
        assert!(matches!(read_names(&path), Err(NamesFileError::Format(_))));
    }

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
