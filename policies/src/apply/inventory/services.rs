//! Validates held instances and shared volumes for `hactl apply`.

use super::checks::validate_checks;
use crate::apply::{instance_key, node_key};
use crate::model::Rejected;
use crate::state::InstanceRecord;
use crate::state::{ClusterState, NodeRecord};
use core::net::{IpAddr, SocketAddr};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use vocabulary::{
    DrbdVolume, Instance, LIST_MAX, LevelRule, Milestone, Mount, Node, Provider, ProviderCapability,
    ProviderId, ProviderKind, SharedVolume, Volume, VolumeId, VolumeUrl, check_service,
};

fn validate_address_order(instance: &Instance) -> Result<(), String> {
    match &instance.addresses_after {
        Some(unit) if !instance.units.contains(unit) => {
            Err(format!("`addresses_after` names {unit}, which is not among its `units`; add it there"))
        }
        Some(_) | None => Ok(()),
    }
}

impl ClusterState {
    /// Validates the held instances. Checks all instances, not only changed ones, because a provider or a node may have changed.
    pub(in crate::apply) fn check_services(&self) -> Result<(), Rejected> {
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
        for (name, provider) in &self.providers {
            for (volume, location) in provider.kind.drbd_volumes().into_iter().flatten() {
                claim(format!("DRBD volume {location}"), format!("volume {volume} of {name}"))?;
            }
        }
        for (name, record) in &self.instances {
            // A resource is promoted as a whole.
            let drbd_volumes = record.instance.volumes.iter().filter_map(|it| self.drbd_volume(it));
            for resource in BTreeSet::from_iter(drbd_volumes.map(|it| &it.resource)) {
                claim(format!("DRBD resource {resource}"), instance_key(name))?;
            }

            self.check_parts(&record.instance)
                .map_err(|why| Rejected::BadValue { what: instance_key(name), why })?;
            for address in &record.instance.addresses {
                claim(format!("address {}", address.address.ip), instance_key(name))?;
            }
        }
        for (name, record) in &self.nodes {
            for what in probe_addresses(&record.node).map(|address| format!("address {address}")) {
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
                    "provider {provider} has no volume {name}; run `hactl provider add-volume {provider} {name} --url URL`, or list all \
                     its volumes in one file"
                ));
            }
        }
        self.check_drbd_volumes(instance)?;
        validate_checks(instance)?;
        validate_address_order(instance)?;
        instance.compare.check()?;
        if !instance.is_held() {
            return Ok(());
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
            if instance.volumes.iter().all(|it| it.volume != mount.volume) {
                return Err(format!(
                    "it mounts {}, which is not among its `volumes`; add it there",
                    mount.volume
                ));
            }
        }
        self.check_links(instance)?;
        for volume @ Volume { provider, volume: name } in &instance.volumes {
            if instance.volumes.iter().filter(|it| it.volume == *name).count() > 1 {
                return Err(format!("two of its volumes are called {name}; rename one"));
            }
            if !kind(volume).is_some_and(|it| it.has(ProviderCapability::Mounts)) {
                return Err(format!(
                    "volume {name} cannot be mounted: nodes cannot connect to the volumes of {provider}; use another provider"
                ));
            }
        }
        Ok(())
    }

    fn check_drbd_volumes(&self, instance: &Instance) -> Result<(), String> {
        for Volume { provider, volume } in &instance.volumes {
            let Some(volumes) = self.providers.get(provider).and_then(|it| it.kind.drbd_volumes()) else {
                continue;
            };
            if !volumes.contains_key(volume) {
                return Err(format!(
                    "provider {provider} has no volume {volume}; run `hactl provider add-volume {provider} {volume} --drbd RESOURCE`"
                ));
            }
            if !instance.is_held() {
                return Err(format!(
                    "only a holder promotes DRBD volume {volume}; give the instance a mount, a unit or an address"
                ));
            }
        }
        Ok(())
    }

    /// Refuses to point the name of a promoted DRBD volume at another resource, for the same reason as `check_volumes_stay`.
    pub(in crate::apply) fn check_resources_stay(&self, new: &Provider) -> Result<(), Rejected> {
        let old = self.providers.get(&new.name).and_then(|old| old.kind.drbd_volumes());
        let is_changed = |(name, old): &(&VolumeId, &DrbdVolume)| {
            new.kind.drbd_volumes().and_then(|it| it.get(*name)) != Some(*old)
        };

        for (name, _) in old.into_iter().flatten().filter(is_changed) {
            let volume = Volume { provider: new.name.clone(), volume: name.clone() };
            if let Some(record) = self.nodes.values().find(|it| it.has_mounted(&volume)) {
                let why = format!(
                    "{} has its volume {name} mounted; keep the volume as it is, or shut its instance down first",
                    record.node.name
                );
                return Err(Rejected::InUse { what: format!("provider/{}", new.name), why });
            }
        }
        Ok(())
    }

    fn check_links(&self, instance: &Instance) -> Result<(), String> {
        let is_export = |volume: &Volume| {
            let shared = self
                .providers
                .get(&volume.provider)
                .and_then(|it| it.kind.shared_volumes()?.get(&volume.volume));
            shared.is_some_and(|it| matches!(it.url, Some(VolumeUrl::Nfs { .. })))
        };

        for link in instance.links_and_mounts().filter(|it| it.path.is_link()) {
            let name = &link.volume;
            if instance.mounts.contains(&link) || link != Mount::link_to(name) {
                return Err(format!(
                    "{} is kept for the links to volumes; mount {name} elsewhere",
                    link.path
                ));
            }
            // A log of an earlier level must be applied as its release did.
            if !self.level.has(LevelRule::LinkedVolumes) {
                return Err(format!("volume {name} has no entry in `mounts`; add one, or remove the volume"));
            }
            if instance.volumes.iter().any(|it| it.volume == *name && is_export(it)) {
                return Err(format!(
                    "volume {name} is an NFS export, and has no device; give it a mount without `lv`"
                ));
            }
        }

        match instance.links_and_mounts().count() > LIST_MAX {
            true => Err(format!("it has more than {LIST_MAX} mounts and volumes without a mount")),
            false => Ok(()),
        }
    }

    /// Refuses to point the name of a mounted volume at other storage. The storage that is still mounted could otherwise be configured again
    /// under another name. `instances` are those of the same documents.
    pub(in crate::apply) fn check_volumes_stay(
        &self,
        new: &Provider,
        instances: &[Arc<Instance>],
    ) -> Result<(), Rejected> {
        let old = self.providers.get(&new.name).and_then(|old| old.kind.shared_volumes());
        for (name, old) in old.into_iter().flatten() {
            let now = new.kind.shared_volumes().and_then(|volumes| volumes.get(name));
            // The reservation would stay on the volume, and refuse the next node's writes.
            let was_reserved =
                self.providers.get(&new.name).is_some_and(|it| it.kind.reserved_volume(name).is_some());
            let is_unreserved = was_reserved && new.kind.reserved_volume(name).is_none();
            if now.is_some_and(|now| now.is_same_as(old)) && !is_unreserved {
                continue;
            }
            let volume = Volume { provider: new.name.clone(), volume: name.clone() };
            if let Some(record) = self.nodes.values().find(|it| it.has_mounted(&volume)) {
                let mounts_it = |it: &&InstanceRecord| {
                    record.holding_for(it).is_some_and(|it| it.volumes.contains(&volume))
                };
                let user = self.residents(&record.node.name).find(mounts_it).map(|it| &it.instance.name);
                let is_given_up = record.leftovers.as_ref().is_some_and(|it| it.volumes.contains(&volume))
                    || instances.iter().any(|it| Some(&it.name) == user && !it.volumes.contains(&volume));
                let next = match now {
                    None | Some(_) if is_given_up => {
                        "remove it from its instance in one step, and change the provider once it is unmounted".to_owned()
                    }
                    None => format!("the document omits it; {}", list_all_volumes(&new.name)),
                    Some(_) if is_unreserved => {
                        "keep `reservations`, or remove the volume from its instance first".to_owned()
                    }
                    Some(_) => {
                        "keep the volume's `url` or `wwid`, or shut its instance down first".to_owned()
                    }
                };
                let why = format!("{} has its volume {name} mounted; {next}", record.node.name);
                return Err(Rejected::InUse { what: format!("provider/{}", new.name), why });
            }
        }
        Ok(())
    }
}

impl NodeRecord {
    fn has_mounted(&self, volume: &Volume) -> bool {
        let mut holdings = self.holdings().filter(|it| it.reached >= Some(Milestone::Mounted));
        holdings.any(|it| it.volumes.contains(volume))
            || self.leftovers.as_ref().is_some_and(|it| it.volumes.contains(volume))
    }
}

fn list_all_volumes(provider: &ProviderId) -> String {
    format!(
        "a document replaces the whole provider, so list all its volumes in one file, or use `hactl provider add-volume {provider}`"
    )
}

/// The addresses that members probe to see whether the node's kernel runs. `probe.http` is left out: it may point at the service.
fn probe_addresses(node: &Node) -> impl Iterator<Item = IpAddr> {
    let tcp = node.probe.tcp.as_ref().and_then(|it| it.parse::<SocketAddr>().ok()).map(|it| it.ip());
    tcp.into_iter().chain(node.probe.icmp.as_ref().and_then(|it| it.parse().ok()))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::model::{Command, Proposal};
    use vocabulary::{Level, LogIndex, Wall};

    pub(crate) const SITE: &str = r#"
        provider = [{ name = "nas", kind = "shared", volumes = { a.url = "nfs://nas/a", b.wwid = "naa.6001405aabbccdde" } }]
        node = [{ name = "n1", probe.icmp = "192.0.2.1", member = 1 }, { name = "n2", links.lan = "bond0" }, { name = "n3" }]
        [[instance]]
        name = "db"
        node = "n1"
        volumes = [{ provider = "nas", volume = "a" }]
        mounts = [{ volume = "a", path = "/srv" }]
        addresses = [{ address = "192.0.2.50/24", link = "lan" }]
    "#;

    pub(crate) fn apply(state: &mut ClusterState, command: Command) -> Result<(), String> {
        let proposal = Proposal { at: Wall(0), by: "test".into(), command };
        state.apply(LogIndex(state.applied.0 + 1), &proposal).map(drop).map_err(|why| why.to_string())
    }

    pub(crate) fn describe(text: &str) -> Command {
        Command::ApplyInventory(Box::new(toml::from_str(text).unwrap()))
    }

    pub(crate) fn site(text: &str) -> Result<ClusterState, String> {
        let mut state = ClusterState { level: Level::SERVICES, ..ClusterState::default() };
        apply(&mut state, describe(text)).map(|()| state)
    }

    #[test]
    fn a_volume_that_is_not_mounted_itself_is_linked() {
        let web = |keys: &str| {
            let mut state = ClusterState { level: Level::INSPECTIONS, ..ClusterState::default() };
            let text =
                format!("{SITE}\n[[instance]]\nname = 'web'\nnode = 'n2'\nunits = ['a.service']\n{keys}");
            apply(&mut state, describe(&text))?;
            let instance = &state.instances.values().next_back().unwrap().instance;
            Ok::<_, String>(Vec::from_iter(instance.links_and_mounts().map(|it| it.path.to_string())))
        };
        let on_b = |mounts: &str| {
            web(&format!("volumes = [{{ provider = 'nas', volume = 'b' }}]\nmounts = [{mounts}]"))
        };

        assert_eq!(on_b("").unwrap(), ["/run/ha/volumes/b"]);
        assert_eq!(on_b("{ volume = 'b', path = '/b' }").unwrap(), ["/b"]);
        assert_eq!(on_b("{ volume = 'b', lv = 'g/a', path = '/a' }").unwrap(), ["/run/ha/volumes/b", "/a"]);

        for (refused, why) in [
            (on_b("{ volume = 'b', path = '/run/ha/volumes/b' }"), "is kept for the links"),
            (on_b("{ volume = 'b', lv = 'g/a', partition = 1, path = '/a' }"), "remove its `partition`"),
            (
                on_b("{ volume = 'b', lv = 'g/a', path = '/a' }, { volume = 'b', path = '/b' }"),
                "mounted twice",
            ),
            (web("addresses_after = 'b.service'"), "not among its `units`"),
        ] {
            let refusal = refused.unwrap_err();
            assert!(refusal.contains(why), "{why}: {refusal}");
        }
    }

    #[test]
    fn an_unsafe_description_is_refused_with_the_reason() {
        site(SITE).unwrap();
        let web = |keys| format!("{SITE}\n[[instance]]\nname = 'web'\nnode = 'n2'\n{keys}");
        for (text, why) in [
            (web("addresses = [{ address = '192.0.2.50/25' }]"), "192.0.2.50 is claimed by both"),
            (web("addresses = [{ address = '192.0.2.1/24' }]"), "the probe of node/n1"),
            (web("check.tcp = 80"), "`check` needs"),
            (web("mounts = [{ volume = 'b', path = '/b' }]"), "not among its `volumes`"),
            (web("volumes = [{ provider = 'nas', volume = 'c' }]"), "has no volume c"),
            (SITE.replace("a.url", "c.url"), "list all its volumes in one file"),
            (
                web("units = ['a.service']\nvolumes = [{ provider = 'nas', volume = 'b' }]"),
                "needs cluster level 4",
            ),
            (web("units = ['a.service']\nboot = { provider = 'nas', image = 'a' }"), "remove `boot`"),
            (web("member = 1\nvolumes = [{ provider = 'nas', volume = 'b' }]"), "already runs on n1"),
            (SITE.replace("links.lan = \"bond0\"", "member = 1"), "already runs on n1"),
            (
                SITE.replace("a.url = \"nfs://nas/a\"", "a.wwid = '0x6001405AABBCCDDE'"),
                "WWID 6001405aabbccdde is claimed",
            ),
        ] {
            let refusal = site(&text).unwrap_err();
            assert!(refusal.contains(why), "{why}: {refusal}");
        }
    }

    #[test]
    fn level_2_takes_nothing_that_its_members_cannot_read() {
        let mut state = ClusterState { level: Level::PROOFS, ..ClusterState::default() };
        for text in [
            "provider = [{ name = 'nas', kind = 'shared', volumes = {} }]",
            "node = [{ name = 'n1', member = 1 }]",
            "node = [{ name = 'n1', links.lan = 'eth0' }]",
            "node = [{ name = 'n1' }]\ninstance = [{ name = 'a', node = 'n1', units = ['a.service'] }]",
        ] {
            let piece = Command::Chunk {
                after: None,
                documents: std::sync::Arc::new(toml::from_str(text).unwrap()),
                last: false,
            };
            for command in [describe(text), piece] {
                assert!(apply(&mut state, command).unwrap_err().contains("needs cluster level 3"), "{text}");
            }
        }
    }
}
