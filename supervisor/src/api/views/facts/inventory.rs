//! Builds the lists of providers and spares.

use crate::api::views::facts::Facts;
use ha_api::types::{HolderState, ProviderLine, SpareLine};
use policies::{FenceDevice, NodeId, NodeRecord, NodeState, NodeView, Provider, ProviderKind, SpareUse};
use std::collections::{BTreeMap, BTreeSet};

impl Facts<'_> {
    /// Builds the response to `provider list`.
    pub fn providers(&self) -> Vec<ProviderLine> {
        // Count in one pass over each list, instead of one pass per provider.
        let (mut nodes, mut instances) = (BTreeMap::new(), BTreeMap::new());
        for record in self.state.nodes.values() {
            let clouds = record.node.fencing.iter().filter_map(FenceDevice::cloud);
            let used: BTreeSet<_> =
                record.node.ports.iter().map(|port| &port.provider).chain(clouds).collect();
            used.into_iter().for_each(|name| *nodes.entry(name).or_insert(0u64) += 1);
        }
        for record in self.state.instances.values() {
            let instance = &record.instance;
            let volumes = instance.all_volumes().map(|volume| &volume.provider);
            let used: BTreeSet<_> = volumes.chain(instance.boot.iter().map(|boot| &boot.provider)).collect();
            used.into_iter().for_each(|name| *instances.entry(name).or_insert(0u64) += 1);
        }
        let line = |Provider { name, kind }: &Provider| {
            let (word, address) = match kind {
                ProviderKind::Rack { url, .. } => ("rack", redacted_url(url)),
                ProviderKind::Ovsdb { url, .. } => ("ovsdb", redacted_url(url)),
                ProviderKind::Boot { urls, .. } => {
                    ("boot", urls.iter().map(|url| url.authority()).collect::<Vec<_>>().join(" "))
                }
                ProviderKind::Agent(switch) => ("agent", switch.device.place()),
                ProviderKind::Exec { program, .. } => ("exec", program.to_string()),
                ProviderKind::Shared { volumes } => ("shared", policies::counted(volumes.len(), "volume")),
                ProviderKind::Iscsi { url, .. } => ("iscsi", redacted_url(url)),
                ProviderKind::Openstack { cloud, .. } => ("openstack", redacted_url(&cloud.keystone)),
            };
            ProviderLine {
                name: name.clone(),
                kind: word.to_owned(),
                address,
                nodes: nodes.get(name).copied().unwrap_or(0),
                instances: instances.get(name).copied().unwrap_or(0),
            }
        };
        self.state.providers.values().map(line).collect()
    }

    /// Builds the response to `spare list`.
    pub fn spares(&self, uses: &BTreeMap<NodeId, SpareUse>) -> Vec<SpareLine> {
        let spares = self.state.nodes.iter().filter(|(_, record)| record.state == NodeState::Spare);
        let line = |(name, record): (&NodeId, &NodeRecord)| {
            let SpareUse { covers, fits, misses } = uses.get(name).cloned().unwrap_or_default();
            let capabilities = record.capabilities();
            let is_alive = self.view.nodes.get(name).is_some_and(|node| node.heartbeat_epoch().is_some());
            let holder = record.holder.as_ref().map(|holder| match (holder.is_silent, is_alive) {
                (true, _) => HolderState::Silent,
                (false, true) => HolderState::Warm,
                (false, false) => HolderState::Cold,
            });
            SpareLine {
                holder,
                name: name.clone(),
                power: self.power_of(name),
                waits_hot: self.view.nodes.get(name).is_some_and(NodeView::is_hot_standby),
                takeover: record.takeover,
                cordoned: record.cordoned,
                maintenance: record.maintenance.is_some(),
                serial: record.node.identity.serial.clone(),
                cpus: capabilities.cpus,
                memory: capabilities.memory,
                hardware: capabilities.lines(),
                strikes: record.strikes.clone(),
                domains: record.node.domains.clone(),
                covers,
                fits,
                misses,
            }
        };
        spares.map(line).collect()
    }
}

/// Returns the URL's scheme and host without the user information, which may contain a password (RFC 3986 §3.2.1).
fn redacted_url(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let host = authority.rsplit('@').next().unwrap_or_default();
    if scheme.is_empty() { host.to_owned() } else { format!("{scheme}://{host}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_holds_no_password() {
        for (url, shown) in [
            ("http://127.0.0.1:7300", "http://127.0.0.1:7300"),
            ("https://ha:pa@ss@array.lan/v1?token=x", "https://array.lan"),
            ("array.lan", "array.lan"),
            ("", ""),
        ] {
            assert_eq!(redacted_url(url), shown);
        }
    }
}
