//! Neutron: the ports that carry a server's addresses, security groups and services.
//!
//! A port keeps its id, addresses and security groups when it moves, so firewalls, load balancers and VPNs follow it. Only Neutron shows
//! which node a port is bound to. A port that has changed since it was read is never overwritten.

use crate::catalog::Service;
use crate::error::CallError;
use crate::exchange::{LISTED_MAX, PAGE_MAX};
use crate::ids::{NetworkId, NodeUuid, PortId, SubnetId};
use crate::session::{ApiCall, Cloud};
use ipnet::IpNet;
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use tokio::time::Instant;
use vocabulary::Permit;

#[derive(Clone, Copy, Debug)]
pub struct Network<'a>(&'a Cloud);

/// Counts a port's changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(transparent)]
pub struct Revision(u64);

#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Port {
    pub id: PortId,
    /// Its name; may be empty.
    #[serde(default)]
    pub name: String,
    pub network_id: NetworkId,
    /// The port's MAC address. Ironic sets it to the NIC's address, and to a random address when the port is detached.
    pub mac_address: String,
    /// `ACTIVE` (the switch is configured), `DOWN`, `BUILD` or `ERROR`.
    pub status: String,
    /// The device that the port belongs to, as set by whoever attached the port.
    #[serde(default)]
    pub device_id: String,
    /// Where the port is bound: the UUID of an Ironic node, or empty. Absent if our Keystone token may not see this field.
    #[serde(rename = "binding:host_id")]
    pub host_id: Option<String>,
    /// How it is bound: `other` (by a switch driver), `unbound`, `binding_failed`.
    #[serde(rename = "binding:vif_type")]
    pub vif_type: Option<String>,
    /// `baremetal` for the ports that we use.
    #[serde(rename = "binding:vnic_type")]
    pub vnic_type: Option<String>,
    /// The switch port and other details, as set by whoever attached it.
    #[serde(rename = "binding:profile", default)]
    pub profile: BTreeMap<String, Value>,
    #[serde(default)]
    pub fixed_ips: Vec<FixedIp>,
    /// Ids of its security groups.
    #[serde(default)]
    pub security_groups: BTreeSet<String>,
    pub revision_number: Revision,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct FixedIp {
    pub subnet_id: SubnetId,
    pub ip_address: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Subnet {
    #[serde(deserialize_with = "prefix")]
    pub cidr: IpNet,
    pub gateway_ip: Option<IpAddr>,
    #[serde(default)]
    pub host_routes: Vec<Route>,
    #[serde(default)]
    pub dns_nameservers: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Route {
    #[serde(deserialize_with = "prefix")]
    pub destination: IpNet,
    pub nexthop: IpAddr,
}

impl Subnet {
    /// The default route, if there is a gateway, and the host routes.
    pub fn routes(&self) -> impl Iterator<Item = Route> {
        let destination = match self.cidr {
            IpNet::V4(_) => IpNet::V4(ipnet::Ipv4Net::default()),
            IpNet::V6(_) => IpNet::V6(ipnet::Ipv6Net::default()),
        };
        let default = self.gateway_ip.map(|nexthop| Route { destination, nexthop });
        default.into_iter().chain(self.host_routes.iter().cloned())
    }
}

fn prefix<'de, D: serde::Deserializer<'de>>(from: D) -> Result<IpNet, D::Error> {
    String::deserialize(from)?.parse().map_err(serde::de::Error::custom)
}

/// Several networks on one port.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Trunk {
    pub id: String,
    /// The untagged parent port, which is attached to a node.
    pub port_id: PortId,
    /// The tagged subports.
    #[serde(default)]
    pub sub_ports: Vec<SubPort>,
}

/// A network on a trunk.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct SubPort {
    pub port_id: PortId,
    /// Its tag: for `vlan` the VLAN id.
    pub segmentation_id: Option<u32>,
}

/// A partial update of a port; absent fields are unchanged.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct PortChange {
    /// The host to bind the port to; an empty string unbinds it. Needs the role `service`.
    #[serde(rename = "binding:host_id", skip_serializing_if = "Option::is_none")]
    pub host_id: Option<String>,
    /// The switch port. Needs the role `service`.
    #[serde(rename = "binding:profile", skip_serializing_if = "Option::is_none")]
    pub profile: Option<BTreeMap<String, Value>>,
    /// False: the switch lets nothing through.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admin_state_up: Option<bool>,
    /// The device that the port belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub device_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
}

#[derive(Deserialize)]
struct PortResponse {
    port: Port,
}

impl<'a> Network<'a> {
    pub(crate) fn new(cloud: &'a Cloud) -> Network<'a> {
        Network(cloud)
    }

    /// Reads a port.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn port(&self, port: &PortId, deadline: Instant) -> Result<Port, CallError> {
        let call = ApiCall::new(
            Service::Network,
            Method::GET,
            &["ports", port.as_str()],
            format!("read port {port}"),
        );
        self.0.read(call, deadline).await.map(|it: PortResponse| it.port)
    }

    /// Reads a subnet.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn subnet(&self, subnet: &SubnetId, deadline: Instant) -> Result<Subnet, CallError> {
        #[derive(Deserialize)]
        struct SubnetResponse {
            subnet: Subnet,
        }
        let call = ApiCall::new(
            Service::Network,
            Method::GET,
            &["subnets", subnet.as_str()],
            format!("read subnet {subnet}"),
        );
        self.0.read(call, deadline).await.map(|it: SubnetResponse| it.subnet)
    }

    /// Reads a network's MTU, if Neutron reports one.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn mtu(&self, network: &NetworkId, deadline: Instant) -> Result<Option<u32>, CallError> {
        #[derive(Deserialize)]
        struct NetworkResponse {
            network: Mtu,
        }
        #[derive(Deserialize)]
        struct Mtu {
            mtu: Option<u32>,
        }
        let call = ApiCall::new(
            Service::Network,
            Method::GET,
            &["networks", network.as_str()],
            format!("read network {network}"),
        );
        self.0.read(call, deadline).await.map(|it: NetworkResponse| it.network.mtu)
    }

    /// Reads all ports that are bound to a node. Verifies the binding of each returned port, because all ports would seem bound to the node
    /// if our Keystone token may not see `binding:host_id`.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn bound_to(&self, node: &NodeUuid, deadline: Instant) -> Result<Vec<Port>, CallError> {
        #[derive(Deserialize)]
        struct PortList {
            ports: Vec<Port>,
        }
        let doing = format!("list the ports that are bound to node {node}");
        let call = ApiCall::new(Service::Network, Method::GET, &["ports"], doing.clone());
        let PortList { ports } = self.0.read(call.query("binding:host_id", node), deadline).await?;
        match ports.iter().find(|port| port.host_id.as_deref() != Some(node.as_str())) {
            None => Ok(ports),
            Some(other) => {
                let reason =
                    format!("the response includes port {}, which is bound to {:?}", other.id, other.host_id);
                Err(CallError::Unclear { doing, reason })
            }
        }
    }

    /// Reads all trunks, page by page; none where Neutron has no trunks (the extension `trunk`).
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn trunks(&self, deadline: Instant) -> Result<Vec<Trunk>, CallError> {
        #[derive(Deserialize)]
        struct TrunkList {
            trunks: Vec<Trunk>,
        }
        let doing = "list trunks".to_owned();
        let mut found: Vec<Trunk> = vec![];
        loop {
            let mut call = ApiCall::new(Service::Network, Method::GET, &["trunks"], doing.clone());
            // Sort by id, or a trunk that is created meanwhile would shift the pages.
            call = call.query("limit", PAGE_MAX).query("sort_key", "id").query("sort_dir", "asc");
            if let Some(last) = found.last() {
                call = call.query("marker", &last.id);
            }
            let page = match self.0.read::<TrunkList>(call, deadline).await {
                Err(error) if error.is_absent() && found.is_empty() => return Ok(vec![]),
                page => page?.trunks,
            };
            // Only an empty page ends the list, because the service's own limit may shorten a page. That costs one more call.
            let is_end = page.is_empty();
            found.extend(page);
            if is_end {
                return Ok(found);
            }
            if found.len() > LISTED_MAX {
                let reason = format!("the list has more than {LISTED_MAX} entries");
                return Err(CallError::Unclear { doing, reason });
            }
        }
    }

    /// Updates a port if it is still at `revision`. Binding is asynchronous: poll the port until it is `ACTIVE`.
    ///
    /// # Errors
    /// [`CallError`]; [`crate::RefusalKind::Stale`] if the port has changed meanwhile.
    pub async fn update_port(
        &self,
        port: &PortId,
        change: &PortChange,
        revision: Revision,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<Port, CallError> {
        let call = ApiCall::new(
            Service::Network,
            Method::PUT,
            &["ports", port.as_str()],
            format!("update port {port}"),
        );
        let call = call.body(json!({ "port": change })).if_match(format!("revision_number={}", revision.0));
        self.0.change_for(call, permit, deadline).await.map(|it: PortResponse| it.port)
    }
}
