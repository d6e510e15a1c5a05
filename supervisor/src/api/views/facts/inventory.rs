//! Builds the lists of providers and spares.

use crate::api::views::facts::Facts;
use ha_api::types::{HolderState, ProviderChecks, ProviderLine, SpareLine, VolumeDrill};
use policies::{
    FenceDevice, NodeId, NodeRecord, NodeState, NodeView, Provider, ProviderId, ProviderKind, SpareUse,
};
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
            let address = match kind {
                ProviderKind::Agent(switch) => switch.device.place(),
                ProviderKind::Exec { program, .. } => program.to_string(),
                ProviderKind::Shared { volumes, .. } => policies::counted(volumes.len(), "volume"),
                ProviderKind::Drbd { volumes } => policies::counted(volumes.len(), "volume"),
                _ => Vec::from_iter(provisioning::addresses(kind).iter().map(|url| redacted_url(url)))
                    .join(" "),
            };
            ProviderLine {
                name: name.clone(),
                kind: kind.name().to_owned(),
                address,
                nodes: nodes.get(name).copied().unwrap_or(0),
                instances: instances.get(name).copied().unwrap_or(0),
            }
        };
        self.state.providers.values().map(line).collect()
    }

    /// Builds the response to `provider check`.
    pub fn provider_checks(&self, name: &ProviderId) -> Option<ProviderChecks> {
        self.state.providers.get(name)?;
        let mut drills = vec![];
        for record in self.state.instances.values().filter(|it| it.instance.is_held()) {
            let volumes = record.instance.volumes.iter().filter(|it| it.provider == *name);
            for volume in volumes.filter(|it| self.state.reserved_volume(it).is_some()) {
                let drill = self.state.reservation_drill(record, volume);
                let running = drill.and_then(|it| it.running.as_ref());
                let trouble = running.and_then(|(token, spare)| {
                    let reports = &self.state.nodes.get(spare)?.holder.as_ref()?.status.reservations;
                    let report = reports.iter().find(|it| it.token == *token && it.volume == *volume)?;
                    Some(report.result.text().to_owned())
                });
                let (result, at) = drill.and_then(|it| it.result.clone()).unzip();
                let (instance, volume) = (record.instance.name.clone(), volume.volume.clone());
                drills.push(VolumeDrill {
                    instance,
                    volume,
                    running_on: running.map(|(_, spare)| spare.clone()),
                    trouble,
                    result,
                    at,
                });
            }
        }
        Some(ProviderChecks {
            index: self.view.applied,
            pending: self.view.checks_pending.get(name).copied().unwrap_or(0),
            checks: self.view.checks.iter().filter(|it| it.check.provider() == name).cloned().collect(),
            drills,
        })
    }

    /// Builds the response to `spare list`.
    pub fn spares(&self, uses: &BTreeMap<NodeId, SpareUse>) -> Vec<SpareLine> {
        let is_listed =
            |it: &NodeRecord| it.state == NodeState::Spare || (it.is_shared() && it.is_in_service());
        let spares = self.state.nodes.iter().filter(|(_, record)| is_listed(record));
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
                instances: self.residents(name).collect(),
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
