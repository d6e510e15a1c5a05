//! The configuration drive's `network_data.json`: the instance's addresses on the spare's NICs.
//!
//! Nova writes this file for its servers, but Ironic generates a missing file only from 2025.2 on. So we write it for every OpenStack
//! release.
//! The format is that of ironic/api/controllers/v1/network-data-schema.json.

use super::*;
use ::openstack::{NodePort, Route};

#[derive(Default)]
struct NetworkData {
    links: Vec<Value>,
    networks: Vec<Value>,
    services: Vec<Value>,
}

impl Openstack {
    /// Builds the contents of `network_data.json`. Empty if no VIF of the node has an address.
    pub(super) async fn network_data(
        &self,
        node: &NodeUuid,
        deadline: Instant,
    ) -> Result<BTreeMap<String, Value>, ProviderError> {
        let (nics, groups) = self.nics(node, deadline).await?;
        let mut data = NetworkData::default();
        for nic in &nics {
            let Some((port, mtu)) = self.addressed(nic.vif(), deadline).await? else { continue };
            let link = data.add_nic(nic, mtu);
            self.add_addresses(&mut data, &link, &port, deadline).await?;
        }
        for (number, group) in groups.iter().enumerate() {
            let Some((port, mtu)) = self.addressed(group.vif(), deadline).await? else { continue };
            let members = nics.iter().filter(|nic| nic.portgroup_uuid.as_ref() == Some(&group.uuid));
            let members: Vec<String> = members.map(|nic| data.add_nic(nic, mtu)).collect();
            let (link, address) =
                (format!("bond{number}"), group.address.as_ref().unwrap_or(&port.mac_address));
            data.links.push(json!({ "id": link, "type": "bond", "ethernet_mac_address": address, "mtu": mtu,
                "bond_mode": group.mode, "bond_links": members }));
            self.add_addresses(&mut data, &link, &port, deadline).await?;
        }
        if data.links.is_empty() {
            return Ok(BTreeMap::new());
        }
        let lists = [("links", data.links), ("networks", data.networks), ("services", data.services)];
        Ok(lists.map(|(name, list)| (name.to_owned(), Value::Array(list))).into())
    }

    /// The VIF's port and the MTU of its network, if it has an address.
    async fn addressed(
        &self,
        vif: Option<&str>,
        deadline: Instant,
    ) -> Result<Option<(Port, Option<u32>)>, ProviderError> {
        let Some(vif) = vif else { return Ok(None) };
        let port = self.cloud.network().port(&id(vif)?, deadline).await?;
        if port.fixed_ips.is_empty() {
            return Ok(None);
        }
        let mtu = self.cloud.network().mtu(&port.network_id, deadline).await?;
        Ok(Some((port, mtu)))
    }

    async fn add_addresses(
        &self,
        data: &mut NetworkData,
        link: &str,
        port: &Port,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        for address in &port.fixed_ips {
            let subnet = self.cloud.network().subnet(&address.subnet_id, deadline).await?;
            let route = |Route { destination, nexthop }| json!({ "network": destination.network(), "netmask": destination.netmask(), "gateway": nexthop });
            data.networks.push(json!({
                "id": format!("network{}", data.networks.len()),
                "type": if subnet.cidr.addr().is_ipv4() { "ipv4" } else { "ipv6" },
                "link": link,
                "network_id": port.network_id,
                "ip_address": address.ip_address,
                "netmask": subnet.cidr.netmask(),
                "routes": subnet.routes().map(route).collect::<Vec<_>>(),
            }));
            for server in &subnet.dns_nameservers {
                let service = json!({ "type": "dns", "address": server });
                if !data.services.contains(&service) {
                    data.services.push(service);
                }
            }
        }
        Ok(())
    }
}

impl NetworkData {
    /// Returns the id of the new link.
    fn add_nic(&mut self, nic: &NodePort, mtu: Option<u32>) -> String {
        let id = format!("iface{}", self.links.len());
        self.links.push(json!({ "id": id, "type": "phy", "ethernet_mac_address": nic.address, "mtu": mtu }));
        id
    }
}
