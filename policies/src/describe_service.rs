//! What `hactl apply` checks of held instances and shared volumes.

use crate::apply::{instance_key, node_key};
use crate::command::Rejected;
use crate::state::{ClusterState, NodeRecord};
use core::net::{IpAddr, SocketAddr};
use std::collections::BTreeMap;
use vocabulary::{Instance, Milestone, Node, Provider, ProviderKind, SharedVolume, Volume, check_service};

impl ClusterState {
    /// Looks at all instances, because a provider or a node may have changed.
    pub(crate) fn check_services(&self) -> Result<(), Rejected> {
        let mut claims: BTreeMap<String, String> = BTreeMap::new();
        let mut claim = |what: String, second: String| match claims.insert(what.clone(), second.clone()) {
            Some(first) => Err(Rejected::Conflict { what, first, second }),
            None => Ok(()),
        };
        for (name, provider) in &self.providers {
            for (volume, SharedVolume { url, wwid }) in provider.kind.shared_volumes().into_iter().flatten() {
                let places = url
                    .iter()
                    .map(ToString::to_string)
                    .chain(wwid.iter().map(|it| format!("WWID {}", it.canonical())));
                places
                    .into_iter()
                    .try_for_each(|place| claim(place, format!("volume {volume} of {name}")))?;
            }
        }
        for (name, record) in &self.instances {
            self.check_parts(&record.instance)
                .map_err(|why| Rejected::BadValue { what: instance_key(name), why })?;
            for address in &record.instance.addresses {
                claim(format!("address {}", address.address.ip), instance_key(name))?;
            }
        }
        for (name, record) in &self.nodes {
            for what in probed(&record.node).map(|address| format!("address {address}")) {
                if let Some(first) = claims.remove(&what) {
                    return Err(Rejected::Conflict {
                        what,
                        first,
                        second: format!("the probe of {}", node_key(name)),
                    });
                }
            }
        }
        Ok(())
    }

    fn check_parts(&self, instance: &Instance) -> Result<(), String> {
        let kind = |volume: &Volume| self.providers.get(&volume.provider).map(|provider| &provider.kind);
        for volume @ Volume { provider, volume: name } in &instance.volumes {
            if kind(volume).and_then(ProviderKind::shared_volumes).is_some_and(|it| !it.contains_key(name)) {
                return Err(format!(
                    "provider {provider} has no volume {name}; add it to the provider's `volumes`"
                ));
            }
        }
        if !instance.is_held() {
            let why =
                "`check` needs `units`, `addresses` or `mounts`; without them, use the node's `probe.http`";
            return instance.check.as_ref().map_or(Ok(()), |_| Err(why.to_owned()));
        }
        check_service(&instance.addresses, &instance.mounts, &instance.units)?;
        if instance.boot.is_some() {
            return Err(
                "with `addresses`, `mounts` or `units` it runs on its node's own system; remove `boot`"
                    .to_owned(),
            );
        }
        if instance.member.is_some() {
            return Err(
                "its holder would wait for its own member; set `member` in the node instead".to_owned()
            );
        }
        for mount in &instance.mounts {
            match instance.volumes.iter().filter(|it| it.volume == mount.volume).count() {
                0 => {
                    return Err(format!(
                        "it mounts {}, which is not among its `volumes`; add it there",
                        mount.volume
                    ));
                }
                1 => {}
                _ => return Err(format!("two of its volumes are called {}; rename one", mount.volume)),
            }
        }
        for volume @ Volume { provider, volume: name } in &instance.volumes {
            // The holder's report of a release covers only what it has mounted.
            if instance.mounts.iter().all(|mount| mount.volume != *name) {
                return Err(format!("volume {name} has no entry in `mounts`; add one, or remove the volume"));
            }
            if !kind(volume).is_some_and(ProviderKind::can_be_mounted) {
                return Err(format!(
                    "volume {name} cannot be mounted: {provider} must be of kind `shared` or `iscsi`"
                ));
            }
        }
        Ok(())
    }

    /// Refuses to point the name of a mounted volume at other storage: another name could then be given to what is still mounted.
    pub(crate) fn check_volumes_stay(&self, new: &Provider) -> Result<(), Rejected> {
        let old = self.providers.get(&new.name).and_then(|old| old.kind.shared_volumes());
        for (name, old) in old.into_iter().flatten() {
            let now = new.kind.shared_volumes().and_then(|volumes| volumes.get(name));
            if now.is_some_and(|now| now.is_same_as(old)) {
                continue;
            }
            let volume = Volume { provider: new.name.clone(), volume: name.clone() };
            let has_it = |record: &&NodeRecord| {
                record
                    .holding()
                    .is_some_and(|it| it.reached >= Some(Milestone::Mounted) && it.volumes.contains(&volume))
                    || record.leftovers.as_ref().is_some_and(|it| it.volumes.contains(&volume))
            };
            if let Some(record) = self.nodes.values().find(has_it) {
                let why = format!(
                    "{} has its volume {name} mounted; keep the volume's `url` or `wwid`, or remove it from its instance first",
                    record.node.name
                );
                return Err(Rejected::InUse { what: format!("provider/{}", new.name), why });
            }
        }
        Ok(())
    }
}

/// The addresses by which members tell whether the node's kernel runs. `probe.http` may name the service.
fn probed(node: &Node) -> impl Iterator<Item = IpAddr> {
    let tcp = node.probe.tcp.as_ref().and_then(|it| it.parse::<SocketAddr>().ok()).map(|it| it.ip());
    tcp.into_iter().chain(node.probe.icmp.as_ref().and_then(|it| it.parse().ok()))
}
