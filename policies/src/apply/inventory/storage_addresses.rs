//! Validates the addresses by which a storage with a blocklist knows the nodes. A fence blocks whoever has them.

use crate::apply::{instance_key, node_key};
use crate::model::{Rejected, has_blocklist};
use crate::state::ClusterState;
use core::net::IpAddr;
use std::collections::BTreeMap;
use vocabulary::{LIST_MAX, Node};

impl ClusterState {
    pub(in crate::apply) fn check_storage_addresses(&self) -> Result<(), Rejected> {
        let mut owners: BTreeMap<IpAddr, String> = BTreeMap::new();
        let mut claim = |address: IpAddr, second: String| match owners.insert(address, second.clone()) {
            Some(first) => Err(Rejected::Conflict { what: format!("address {address}"), first, second }),
            None => Ok(()),
        };
        for (name, record) in self.nodes.iter().filter(|(_, it)| !it.node.storage_addresses.is_empty()) {
            check_node(&record.node).map_err(|why| Rejected::BadValue { what: node_key(name), why })?;
            for address in &record.node.storage_addresses {
                claim(*address, format!("the storage_addresses of {}", node_key(name)))?;
            }
        }
        for (name, record) in &self.instances {
            record.instance.addresses.iter().try_for_each(|it| claim(it.address.ip, instance_key(name)))?;
            let volume =
                record.instance.volumes.iter().find(|it| has_blocklist(&self.providers, &it.provider));
            if let Some(volume) = volume
                && self.node(&record.node)?.node.storage_addresses.is_empty()
            {
                let (provider, node) = (&volume.provider, &record.node);
                let why = format!(
                    "{provider} fences a node by its addresses; set `storage_addresses` in node {node}"
                );
                return Err(Rejected::BadValue { what: instance_key(name), why });
            }
        }
        Ok(())
    }

    /// Refuses to forget an address that is on a blocklist, because nothing would ever remove its entry. A failover that has not blocked the
    /// node yet can still be corrected.
    pub(in crate::apply) fn check_addresses_stay(&self, new: &Node) -> Result<(), Rejected> {
        let old = self
            .nodes
            .get(&new.name)
            .filter(|it| it.blocklisted.is_some() && self.plan_of_node(&new.name).is_none());
        let Some(address) =
            old.and_then(|old| old.node.storage_addresses.difference(&new.storage_addresses).next())
        else {
            return Ok(());
        };
        let why = format!("its storage address {address} is on a blocklist; release the node first");
        Err(Rejected::InUse { what: node_key(&new.name), why })
    }
}

fn check_node(node: &Node) -> Result<(), String> {
    let is_invalid = |it: &&IpAddr| it.is_unspecified() || it.is_multicast() || it.to_canonical() != **it;
    if let Some(address) = node.storage_addresses.iter().find(is_invalid) {
        return Err(format!("storage_addresses: {address} is not the address of an interface"));
    }
    if node.storage_addresses.len() > LIST_MAX {
        return Err(format!("storage_addresses has more than {LIST_MAX} items"));
    }
    node.member.map_or(Ok(()), |member| {
        Err(format!(
            "fencing it would block member {} from the storage too; run the member on a machine without `storage_addresses`",
            member.0
        ))
    })
}

#[cfg(test)]
mod tests {
    use crate::apply::inventory::services::tests::site;

    const SITE: &str = r#"
        provider = [{ name = "ceph", kind = "ceph", capabilities = ["volumes", "mounts", "blocklist"] }]
        node = [{ name = "n1", storage_addresses = ["192.0.2.1"] }, { name = "n2", storage_addresses = ["192.0.2.2"] }]
        [[instance]]
        name = "db"
        node = "n1"
        volumes = [{ provider = "ceph", volume = "a" }]
        mounts = [{ volume = "a", path = "/srv" }]
        addresses = [{ address = "192.0.2.50/24" }]
    "#;

    #[test]
    fn an_address_that_would_fence_the_wrong_machine_or_none_is_refused() {
        site(SITE).unwrap();
        for (from, to, why) in [
            ("192.0.2.2", "192.0.2.1", "address 192.0.2.1 is claimed by both"),
            ("192.0.2.2", "192.0.2.50", "address 192.0.2.50 is claimed by both"),
            ("192.0.2.2", "0.0.0.0", "is not the address of an interface"),
            ("192.0.2.2", "::ffff:192.0.2.1", "is not the address of an interface"),
            ("\"192.0.2.1\"", "", "set `storage_addresses` in node n1"),
            ("name = \"n2\"", "name = \"n2\", member = 2", "would block member 2"),
        ] {
            let refusal = site(&SITE.replace(from, to)).unwrap_err();
            assert!(refusal.contains(why), "{why}: {refusal}");
        }
    }
}
