//! Finds one disk under two names, an instance's address that belongs to something else, and a service's unit that is also its check.
//!
//! `apply` refuses only the conflicts that the documents add, so that a stored inventory goes on working. Names are never resolved here.

use super::checks::units_used_as_checks;
use crate::apply::{instance_key, node_key};
use crate::model::{Documents, Rejected};
use crate::state::ClusterState;
use core::net::{IpAddr, SocketAddr};
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::*;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Conflict {
    object: String,
    why: String,
}

impl From<Conflict> for Rejected {
    fn from(conflict: Conflict) -> Rejected {
        Rejected::BadValue { what: conflict.object, why: conflict.why }
    }
}

impl ClusterState {
    pub(super) fn conflicts(&self) -> BTreeSet<Conflict> {
        if !self.level.has(LevelRule::InventoryConflicts) {
            return BTreeSet::new();
        }
        [self.target_conflicts(), self.wwid_conflicts(), self.address_conflicts(), self.unit_conflicts()]
            .into_iter()
            .flatten()
            .collect()
    }

    pub(super) fn check_no_new_conflict(&self, before: &BTreeSet<Conflict>) -> Result<(), Rejected> {
        let new = self.conflicts().into_iter().find(|it| !before.contains(it));
        new.map_or(Ok(()), |conflict| Err(conflict.into()))
    }

    /// Refuses to give an instance the address of a member or a provider. The state does not have the former and cannot read the latter,
    /// so the caller passes them before it proposes the documents: each owner with a URL or `host:port`.
    ///
    /// # Errors
    /// The first such address that the instance does not have yet.
    pub fn check_foreign_addresses(
        &self,
        documents: &Documents,
        owners: &[(String, String)],
    ) -> Result<(), Rejected> {
        for instance in documents.instances.iter().filter(|_| self.level.has(LevelRule::InventoryConflicts)) {
            let stored = self.instances.get(&instance.name).map_or(&[][..], |it| &it.instance.addresses);
            let addresses = instance.addresses.iter().map(|it| it.address.ip);
            for ip in addresses.filter(|ip| stored.iter().all(|it| it.address.ip != *ip)) {
                if let Some((owner, _)) = owners.iter().find(|(_, address)| ip_of(address) == Some(ip)) {
                    return Err(address_taken(&instance.name, ip, owner).into());
                }
            }
        }
        Ok(())
    }

    fn target_conflicts(&self) -> Vec<Conflict> {
        let mut by_target: BTreeMap<String, Vec<Volume>> = BTreeMap::new();
        let mut conflicts = vec![];
        for (provider, document) in &self.providers {
            for (name, shared) in document.kind.shared_volumes().into_iter().flatten() {
                let Some(target) = shared.url.as_ref().and_then(target_of) else { continue };
                let volume = Volume { provider: provider.clone(), volume: name.clone() };
                let others = by_target.entry(target.clone()).or_default();

                // Two known WWIDs decide by themselves.
                let has_wwid = |volume: &Volume| self.claimed_wwid(volume).is_some();
                if let Some(other) = others.iter().find(|other| !has_wwid(&volume) || !has_wwid(other)) {
                    let why = format!(
                        "its volume {name} and volume {} of {} are the same disk, {target}; remove one. \
                         If two storage systems use that name, give each volume its `wwid`",
                        other.volume, other.provider
                    );
                    conflicts.push(Conflict { object: format!("provider/{provider}"), why });
                }
                others.push(volume);
            }
        }
        conflicts
    }

    /// Compares the claims of the volumes that are in use. `check_services` compares all configured WWIDs.
    fn wwid_conflicts(&self) -> Vec<Conflict> {
        let of_instances = self.instances.iter().flat_map(|(name, record)| {
            record.instance.volumes.iter().map(move |volume| (volume, instance_key(name)))
        });
        let leftovers = self.nodes.iter().flat_map(|(name, record)| {
            record.leftovers.iter().flat_map(|it| &it.volumes).map(move |volume| (volume, node_key(name)))
        });

        let mut by_wwid: BTreeMap<String, (&Volume, String)> = BTreeMap::new();
        let mut conflicts = vec![];
        for (volume, user) in leftovers.chain(of_instances) {
            let Some(wwid) = self.claimed_wwid(volume).map(Wwid::canonical) else { continue };
            let (first, first_user) = by_wwid.entry(wwid.clone()).or_insert_with(|| (volume, user.clone()));
            if *first != volume {
                let why = format!(
                    "its volume {} is the same disk (WWID {wwid}) as volume {} of {first_user}; use another volume",
                    volume.volume, first.volume
                );
                conflicts.push(Conflict { object: user, why });
            }
        }
        conflicts
    }

    fn unit_conflicts(&self) -> Vec<Conflict> {
        let mut conflicts = vec![];
        for (name, record) in &self.instances {
            for unit in units_used_as_checks(&record.instance) {
                let why = format!(
                    "{unit} is both one of its `units` and a check; a check needs a one-shot unit of its own"
                );
                conflicts.push(Conflict { object: instance_key(name), why });
            }
        }
        conflicts
    }

    fn address_conflicts(&self) -> Vec<Conflict> {
        let mut conflicts = vec![];
        let mut instances: BTreeMap<IpAddr, &InstanceId> = BTreeMap::new();
        for (name, record) in &self.instances {
            for Address { address, .. } in &record.instance.addresses {
                instances.insert(address.ip, name);
                if let Some(role) = role_in_network(*address) {
                    let why = format!("{address} is {role}; correct the address or its prefix length");
                    conflicts.push(Conflict { object: instance_key(name), why });
                }
            }
        }
        if instances.is_empty() {
            return conflicts;
        }

        let mut check = |host: &str, owner: &dyn Fn() -> String| {
            if let Some((ip, instance)) = ip_of(host).and_then(|ip| instances.get_key_value(&ip)) {
                conflicts.push(address_taken(instance, *ip, &owner()));
            }
        };
        for (name, record) in &self.nodes {
            for host in record.node.fencing.iter().flat_map(device_hosts) {
                check(host, &|| format!("a fence device of node {name}"));
            }
        }
        for (name, provider) in &self.providers {
            let volumes = provider.kind.shared_volumes().into_iter().flat_map(BTreeMap::values);
            for host in volumes.filter_map(|it| it.url.as_ref()).map(portal_of) {
                check(host, &|| format!("provider {name}"));
            }
        }
        conflicts
    }
}

fn address_taken(instance: &InstanceId, ip: IpAddr, owner: &str) -> Conflict {
    let why = format!("{ip} is the address of {owner}; give the instance an address that nothing else uses");
    Conflict { object: instance_key(instance), why }
}

/// The part of a URL that names the disk, whichever portal leads to it. iSCSI names are not case-sensitive (RFC 7143, 4.2.7.1).
fn target_of(url: &VolumeUrl) -> Option<String> {
    match url {
        VolumeUrl::Iscsi { target, lun, .. } => Some(format!("LUN {lun} of {}", target.to_ascii_lowercase())),
        VolumeUrl::NvmeTcp { nqn, namespace, .. } => Some(format!("namespace {namespace} of {nqn}")),
        VolumeUrl::Nfs { .. } => None,
    }
}

/// What the address stands for, if it names no host. A network of one or two addresses has only hosts.
fn role_in_network(address: Cidr) -> Option<&'static str> {
    let (bits, length) = match address.ip {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()), 32_u8),
        IpAddr::V6(ip) => (ip.to_bits(), 128),
    };
    let host_bits = length.checked_sub(address.prefix).filter(|it| (2..128).contains(it))?;
    let host_mask = (1_u128 << host_bits) - 1;

    if bits & host_mask == 0 {
        Some("the address of the network itself")
    } else if bits & host_mask == host_mask && address.ip.is_ipv4() {
        Some("the broadcast address of its network")
    } else {
        None
    }
}

fn device_hosts(device: &FenceDevice) -> Vec<&str> {
    match device {
        FenceDevice::Ipmi { address, .. } => vec![address],
        FenceDevice::Redfish { url, .. } => vec![url],
        FenceDevice::Ironic { bmc, .. } => bmc.as_deref().map(device_hosts).unwrap_or_default(),
        FenceDevice::Agent { devices } => devices.iter().filter_map(AgentDevice::address).collect(),
    }
}

fn portal_of(url: &VolumeUrl) -> &str {
    match url {
        VolumeUrl::Iscsi { host, .. } | VolumeUrl::NvmeTcp { host, .. } | VolumeUrl::Nfs { host, .. } => host,
    }
}

/// The IP address in `HOST`, `HOST:PORT` or a URL; `None` for a name.
fn ip_of(text: &str) -> Option<IpAddr> {
    let without_scheme = text.split_once("://").map_or(text, |(_, rest)| rest);
    let authority = without_scheme.split('/').next()?.rsplit('@').next()?;
    let with_port = authority.parse::<SocketAddr>().map(|it| it.ip());
    with_port.or_else(|_| authority.trim_matches(['[', ']']).parse()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::inventory::services::tests::{apply, describe};

    const EQUIPMENT: &str = r#"
        provider = [{ name = "nas", kind = "shared", volumes.a.url = "iscsi://192.0.2.9/iqn.x/0" }]
        [[node]]
        name = "n1"
        fencing = [
            { driver = "redfish", url = "http://192.0.2.7:8000/", user = "u", password = "p" },
            { driver = "agent", devices = [{ agent = "fence_apc_snmp", parameters = { ip = "192.0.2.8", plug = "1" } }] },
        ]
    "#;

    fn cluster(level: Level) -> ClusterState {
        let mut state = ClusterState { level, ..ClusterState::default() };
        apply(&mut state, describe(EQUIPMENT)).unwrap();
        state
    }

    fn instance(address: &str) -> String {
        format!("instance = [{{ name = 'db', node = 'n1', addresses = [{{ address = '{address}' }}] }}]")
    }

    fn provider(volumes: &str) -> String {
        format!("provider = [{{ name = 'san', kind = 'shared', volumes = {{ {volumes} }} }}]")
    }

    #[test]
    fn an_address_that_names_something_else_is_refused() {
        for (address, why) in [
            ("192.0.2.7/24", "a fence device of node n1"),
            ("192.0.2.8/24", "a fence device of node n1"),
            ("192.0.2.9/24", "provider nas"),
            ("192.0.2.127/25", "broadcast"),
            ("192.0.2.128/25", "the network itself"),
            ("2001:db8::/64", "the network itself"),
        ] {
            let refusal = apply(&mut cluster(Level::INSPECTIONS), describe(&instance(address))).unwrap_err();
            assert!(refusal.contains(why), "{address}: {refusal}");
        }
        for address in ["192.0.2.127/24", "192.0.2.127/31", "192.0.2.128/32", "2001:db8::ff/120"] {
            apply(&mut cluster(Level::INSPECTIONS), describe(&instance(address))).unwrap();
        }
    }

    #[test]
    fn a_member_s_address_is_refused_unless_the_instance_has_it_already() {
        let (mut state, text) = (cluster(Level::INSPECTIONS), instance("192.0.2.3/24"));
        let (documents, members) =
            (toml::from_str(&text).unwrap(), [("member 3".to_owned(), "192.0.2.3:7400".to_owned())]);
        let refusal = state.check_foreign_addresses(&documents, &members).unwrap_err().to_string();
        assert!(refusal.contains("member 3"), "{refusal}");

        apply(&mut state, describe(&text)).unwrap();
        state.check_foreign_addresses(&documents, &members).unwrap();
    }

    #[test]
    fn one_target_is_one_disk_unless_wwids_differ() {
        let check = |volumes: &str| apply(&mut cluster(Level::INSPECTIONS), describe(&provider(volumes)));
        for volumes in [
            "b.url = 'iscsi://other/IQN.x/0'",
            "b.url = 'nvme+tcp://one/nqn.x/1', c.url = 'nvme+tcp://other/nqn.x/1'",
            "b = { url = 'iscsi://other/iqn.x/0', wwid = 'naa.6001405000000001' }",
        ] {
            assert!(check(volumes).unwrap_err().contains("give each volume its `wwid`"), "{volumes}");
        }
        check("b.url = 'iscsi://other/iqn.x/1'").unwrap();
        check(
            "b = { url = 'iscsi://one/iqn.y/0', wwid = 'naa.6001405000000001' }, \
             c = { url = 'iscsi://other/iqn.y/0', wwid = 'naa.6001405000000002' }",
        )
        .unwrap();
    }

    #[test]
    fn conflicts_that_level_3_has_stored_block_no_other_change() {
        let mut state = cluster(Level::SERVICES);
        let stored =
            format!("{}\n{}", provider("b.url = 'iscsi://other/iqn.x/0'"), instance("192.0.2.255/24"));
        apply(&mut state, describe(&stored)).unwrap();

        state.level = Level::INSPECTIONS;
        apply(&mut state, describe(&format!("{stored}\nnode = [{{ name = 'n2' }}]"))).unwrap();
    }
}
