//! Ironic: nodes, their power and provisioning, their attachments, and allocations.
//!
//! Where Ironic owns the nodes, power and networks must be changed through Ironic, or it reverts the changes. A successful response does not
//! mean that the change happened: power and provisioning requests are accepted (202) and done later, or never. Poll the node until it has no
//! target state and no reservation. `power_state` comes from Ironic's database, not from the BMC.

use crate::catalog::Service;
use crate::error::CallError;
use crate::exchange::{LISTED_MAX, PAGE_MAX};
use crate::ids::{
    AllocationName, ConnectorUuid, NodeUuid, PortId, PortUuid, ProjectId, TargetUuid, VolumeId,
};
use crate::session::{ApiCall, Cloud};
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use tokio::time::Instant;
use vocabulary::Permit;

mod model;

pub use model::*;

/// Maximum length in characters of the error text for an unparsable entry, which may quote the entry.
const PARSE_ERROR_CHARS_MAX: usize = 300;

#[derive(Clone, Copy, Debug)]
pub struct Baremetal<'a>(&'a Cloud);

impl<'a> Baremetal<'a> {
    pub(crate) fn new(cloud: &'a Cloud) -> Baremetal<'a> {
        Baremetal(cloud)
    }

    // ---- nodes

    /// Reads a node from Ironic's database.
    ///
    /// # Errors
    /// [`CallError`]; a node of another project appears absent unless the caller has the role `service` or the system role `admin`.
    pub async fn node(&self, node: &NodeUuid, deadline: Instant) -> Result<Node, CallError> {
        let call = get(&["nodes", node.as_str()], format!("read node {node}"));
        self.0.read(call.query("fields", NODE_FIELDS.join(",")), deadline).await
    }

    /// Reads all nodes that fit the filter, page by page.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn nodes(&self, filter: &NodeFilter, deadline: Instant) -> Result<Vec<Node>, CallError> {
        let call = || {
            let call = get(&["nodes"], "list nodes".to_owned()).query("fields", NODE_FIELDS.join(","));
            filter.pairs().into_iter().fold(call, |call, (key, value)| call.query(key, value))
        };
        self.all("nodes", call, deadline).await
    }

    /// Puts a node into maintenance, with a reason. Ironic then neither reads nor changes its power automatically.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn set_maintenance(
        &self,
        node: &NodeUuid,
        reason: &str,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let doing = format!("set maintenance of node {node}");
        let call = new_call(Method::PUT, &["nodes", node.as_str(), "maintenance"], doing);
        self.0.change(call.body(json!({ "reason": reason })), permit, deadline).await
    }

    /// Takes a node out of maintenance. If Ironic's database records the node as powered on, Ironic powers it on.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn clear_maintenance(
        &self,
        node: &NodeUuid,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let doing = format!("clear maintenance of node {node}");
        let call = new_call(Method::DELETE, &["nodes", node.as_str(), "maintenance"], doing);
        self.0.change(call, permit, deadline).await
    }

    /// Requests a power change. `Ok` means that Ironic will try; it locks the node meanwhile. With a hung BMC the attempt takes minutes to
    /// an hour, and the power may still change at any time during it. Powering off an active node also detaches its Cinder volumes.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn set_power(
        &self,
        node: &NodeUuid,
        target: PowerTarget,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let doing = format!("{target} node {node}");
        let call = new_call(Method::PUT, &["nodes", node.as_str(), "states", "power"], doing);
        self.0.change(call.body(json!({ "target": target.as_str() })), permit, deadline).await
    }

    /// Requests a change of a node's provisioning state. `Ok` means that it has begun.
    ///
    /// # Errors
    /// [`CallError`]; [`crate::RefusalKind::Other`]`(400)` if the transition is not allowed from the node's current state.
    pub async fn set_provision(
        &self,
        node: &NodeUuid,
        target: &ProvisionTarget,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let doing = format!("{target} node {node}");
        let call = new_call(Method::PUT, &["nodes", node.as_str(), "states", "provision"], doing);
        self.0.change(call.body(target.body()), permit, deadline).await
    }

    /// Sets keys of the node's `instance_info` (`boot_iso`, `image_source`, `capabilities`, ...) and `extra`, in one call.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn set_instance(
        &self,
        node: &NodeUuid,
        info: &BTreeMap<String, Value>,
        extra: &BTreeMap<String, Value>,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let doing = format!("set instance_info of node {node}");
        let call = new_call(Method::PATCH, &["nodes", node.as_str()], doing);
        let fields = [("instance_info", info), ("extra", extra)];
        let values = fields.iter().flat_map(|(field, values)| values.iter().map(move |pair| (field, pair)));
        let patch = values.map(|(field, (key, value))| {
            // Escape the key (RFC 6901, section 3). Ironic accepts only letters, digits, `_` and `-` in it, and reports any other character.
            let key = key.replace('~', "~0").replace('/', "~1");
            json!({ "op": "add", "path": format!("/{field}/{key}"), "value": value })
        });
        self.0.change(call.body(patch.collect()), permit, deadline).await
    }

    /// Reads a node's traits.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn traits(&self, node: &NodeUuid, deadline: Instant) -> Result<BTreeSet<String>, CallError> {
        #[derive(Deserialize)]
        struct Traits {
            traits: BTreeSet<String>,
        }
        let call = get(&["nodes", node.as_str(), "traits"], format!("read traits of node {node}"));
        self.0.read(call, deadline).await.map(|it: Traits| it.traits)
    }

    /// Checks which of a node's interfaces (`power`, `deploy`, `boot`, `network`, `storage`, `management`, ...) are ready for a
    /// deployment.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn validate(&self, node: &NodeUuid, deadline: Instant) -> Result<Validation, CallError> {
        self.0
            .read(get(&["nodes", node.as_str(), "validate"], format!("validate node {node}")), deadline)
            .await
    }

    // ---- networks

    /// Reads the physical NICs of a node, or of all nodes.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn ports(
        &self,
        node: Option<&NodeUuid>,
        deadline: Instant,
    ) -> Result<Vec<NodePort>, CallError> {
        let call =
            || of_node(get(&["ports"], "list bare-metal ports".to_owned()), node).query("detail", true);
        self.all("ports", call, deadline).await
    }

    /// Reads the port groups (LAGs) of a node, or of all nodes.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn port_groups(
        &self,
        node: Option<&NodeUuid>,
        deadline: Instant,
    ) -> Result<Vec<PortGroup>, CallError> {
        let call =
            || of_node(get(&["portgroups"], "list port groups".to_owned()), node).query("detail", true);
        self.all("portgroups", call, deadline).await
    }

    /// Reads which Neutron ports are attached to a node.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn vifs(&self, node: &NodeUuid, deadline: Instant) -> Result<BTreeSet<PortId>, CallError> {
        #[derive(Deserialize)]
        struct Vifs {
            vifs: Vec<Vif>,
        }
        #[derive(Deserialize)]
        struct Vif {
            id: PortId,
        }
        let call = get(&["nodes", node.as_str(), "vifs"], format!("read VIFs of node {node}"));
        let read: Vifs = self.0.read(call, deadline).await?;
        Ok(read.vifs.into_iter().map(|vif| vif.id).collect())
    }

    /// Reads the physical NIC or the port group of this id, if there is one.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn nic(&self, nic: &PortUuid, deadline: Instant) -> Result<Option<Nic>, CallError> {
        for (list, is_group) in [("ports", false), ("portgroups", true)] {
            let call = get(&[list, nic.as_str()], format!("read bare-metal port {nic}"));
            match self.0.read(call.query("fields", "uuid,node_uuid"), deadline).await {
                Ok(nic) => return Ok(Some(Nic { is_group, ..nic })),
                Err(error) if error.is_absent() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Attaches a Neutron port to `nic` (a NIC or port group of the node), or else to a free NIC, and gives the port that NIC's MAC address.
    /// Detach the port from any other node first: Ironic does not check, and would take the port away from that node.
    ///
    /// # Errors
    /// [`CallError`]; [`crate::RefusalKind::Conflict`] if the port is attached to this node already, or no NIC is free.
    pub async fn attach_vif(
        &self,
        node: &NodeUuid,
        port: &PortId,
        nic: Option<&Nic>,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let doing = format!("attach VIF {port} to node {node}");
        let call = new_call(Method::POST, &["nodes", node.as_str(), "vifs"], doing);
        let body = match nic {
            Some(Nic { uuid, is_group: true, .. }) => json!({ "id": port, "portgroup_uuid": uuid }),
            Some(Nic { uuid, is_group: false, .. }) => json!({ "id": port, "port_uuid": uuid }),
            None => json!({ "id": port }),
        };
        self.0.change(call.body(body), permit, deadline).await
    }

    /// Detaches a Neutron port from a node, which leaves the port unbound with a random MAC address. Ironic does so even if the port has
    /// been given to another node meanwhile, so read the port's `binding:host_id` first.
    ///
    /// # Errors
    /// [`CallError`]; [`crate::RefusalKind::Other`]`(400)` if it is not attached.
    pub async fn detach_vif(
        &self,
        node: &NodeUuid,
        port: &PortId,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let doing = format!("detach VIF {port} from node {node}");
        let path = ["nodes", node.as_str(), "vifs", port.as_str()];
        self.0.change(new_call(Method::DELETE, &path, doing), permit, deadline).await
    }

    // ---- volumes

    /// Reads the volume targets of a node, or of all nodes.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn volume_targets(
        &self,
        node: Option<&NodeUuid>,
        deadline: Instant,
    ) -> Result<Vec<VolumeTarget>, CallError> {
        let call = || {
            of_node(get(&["volume", "targets"], "list volume targets".to_owned()), node).query("detail", true)
        };
        self.all("targets", call, deadline).await
    }

    /// Adds a volume target, which takes effect at the node's next deployment or power-on. The node must be off.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn create_volume_target(
        &self,
        spec: &VolumeTargetSpec,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<VolumeTarget, CallError> {
        let doing = format!("add volume target {} to node {}", spec.volume_id, spec.node_uuid);
        let call = new_call(Method::POST, &["volume", "targets"], doing);
        let body = json!({
            "node_uuid": spec.node_uuid, "volume_type": spec.volume_type, "boot_index": spec.boot_index,
            "volume_id": spec.volume_id, "properties": {},
        });
        self.0.change_for(call.body(body), permit, deadline).await
    }

    /// Deletes a volume target. Its node must be off.
    ///
    /// # Errors
    /// [`CallError`]; [`crate::RefusalKind::Other`]`(400)` if the node is on.
    pub async fn delete_volume_target(
        &self,
        target: &TargetUuid,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let doing = format!("delete volume target {target}");
        let path = ["volume", "targets", target.as_str()];
        self.0.change(new_call(Method::DELETE, &path, doing), permit, deadline).await
    }

    /// Reads the volume connectors (initiator names) of a node, or of all nodes.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn volume_connectors(
        &self,
        node: Option<&NodeUuid>,
        deadline: Instant,
    ) -> Result<Vec<VolumeConnector>, CallError> {
        let call = || {
            of_node(get(&["volume", "connectors"], "list volume connectors".to_owned()), node)
                .query("detail", true)
        };
        self.all("connectors", call, deadline).await
    }

    // ---- allocations

    /// Reads an allocation, by its name or UUID.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn allocation(
        &self,
        name: &AllocationName,
        deadline: Instant,
    ) -> Result<Allocation, CallError> {
        self.0.read(get(&["allocations", name.as_str()], format!("read allocation {name}")), deadline).await
    }

    /// Claims a free node. Ironic allocates asynchronously: poll the allocation until it is active or failed. The claim is exclusive,
    /// because Ironic sets the node's `instance_uuid` in one transaction.
    ///
    /// # Errors
    /// [`CallError`]; [`crate::RefusalKind::Conflict`] if the name is taken.
    pub async fn create_allocation(
        &self,
        spec: &AllocationSpec,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<Allocation, CallError> {
        let call = new_call(Method::POST, &["allocations"], format!("claim a node as {}", spec.name));
        self.0.change_for(call.body(json!(spec)), permit, deadline).await
    }

    /// Releases a claimed node. The node must not be active.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn delete_allocation(
        &self,
        name: &AllocationName,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let doing = format!("delete allocation {name}");
        let call = new_call(Method::DELETE, &["allocations", name.as_str()], doing);
        self.0.change(call, permit, deadline).await
    }

    // ---- lists

    /// Reads Ironic's whole inventory with five concurrent listings, whatever the number of nodes.
    ///
    /// # Errors
    /// [`CallError`] if one of the lists could not be read.
    pub async fn inventory(&self, deadline: Instant) -> Result<BaremetalInventory, CallError> {
        let nodes = || {
            let fields = [&NODE_FIELDS[..], &["instance_info"]].concat().join(",");
            get(&["nodes"], "list nodes".to_owned()).query("fields", fields)
        };
        let detailed = |path: &[&str], what: &str| get(path, format!("list {what}")).query("detail", true);
        let (nodes, ports, port_groups, targets, connectors) = tokio::try_join!(
            self.list("nodes", nodes, deadline),
            self.list("ports", || detailed(&["ports"], "bare-metal ports"), deadline),
            self.list("portgroups", || detailed(&["portgroups"], "port groups"), deadline),
            self.list("targets", || detailed(&["volume", "targets"], "volume targets"), deadline),
            self.list("connectors", || detailed(&["volume", "connectors"], "volume connectors"), deadline),
        )?;
        let mut unparsed = vec![];
        Ok(BaremetalInventory {
            nodes: parse_entries("node", nodes, &mut unparsed),
            ports: parse_entries("bare-metal port", ports, &mut unparsed),
            port_groups: parse_entries("port group", port_groups, &mut unparsed),
            targets: parse_entries("volume target", targets, &mut unparsed),
            connectors: parse_entries("volume connector", connectors, &mut unparsed),
            unparsed,
        })
    }

    /// Reads a list, and fails if any entry cannot be parsed.
    async fn all<T: DeserializeOwned>(
        &self,
        key: &str,
        call: impl Fn() -> ApiCall,
        deadline: Instant,
    ) -> Result<Vec<T>, CallError> {
        let doing = call().doing().to_owned();
        let items = self.list(key, call, deadline).await?;
        serde_json::from_value(Value::Array(items))
            .map_err(|error| CallError::Unclear { doing, reason: error.to_string() })
    }

    /// Reads all pages of a list, using the last id as the marker. The response's `next` URL is not followed: behind a proxy it is
    /// often wrong, and a response must not decide where our token is sent.
    async fn list(
        &self,
        key: &str,
        call: impl Fn() -> ApiCall,
        deadline: Instant,
    ) -> Result<Vec<Value>, CallError> {
        let (mut found, mut seen): (Vec<Value>, BTreeSet<String>) = (vec![], BTreeSet::new());
        loop {
            let mut call = call().query("limit", PAGE_MAX);
            let doing = call.doing().to_owned();
            let unclear = |reason: String| CallError::Unclear { doing: doing.clone(), reason };
            if let Some(last) = found.last() {
                let marker = last.get("uuid").and_then(Value::as_str);
                call = call.query(
                    "marker",
                    marker.ok_or_else(|| unclear("an entry of the list has no uuid".to_owned()))?,
                );
            }
            let mut page: BTreeMap<String, Value> = self.0.read(call, deadline).await?;
            let has_more = page.get("next").is_some_and(Value::is_string);
            let Some(Value::Array(items)) = page.remove(key) else {
                return Err(unclear(format!("the response has no {key}")));
            };
            let before = found.len();
            // Drop duplicates: an entry may appear twice if the list changed between two pages.
            let is_new = |item: &Value| {
                item.get("uuid").and_then(Value::as_str).is_none_or(|uuid| seen.insert(uuid.to_owned()))
            };
            found.extend(items.into_iter().filter(is_new));
            if !has_more {
                return Ok(found);
            }
            if found.len() == before {
                return Err(unclear("the next page of the list has no new entries".to_owned()));
            }
            if found.len() > LISTED_MAX {
                return Err(unclear(format!("the list has more than {LISTED_MAX} entries")));
            }
        }
    }
}

/// Parses the entries that it can, and collects the errors of the rest. One malformed entry must not hide a thousand others.
fn parse_entries<T: DeserializeOwned>(
    kind: &'static str,
    items: Vec<Value>,
    unparsed: &mut Vec<UnparsedEntry>,
) -> Vec<T> {
    let mut found = Vec::with_capacity(items.len());
    for item in items {
        let text = |key: &str| item.get(key).and_then(Value::as_str).map(str::to_owned);
        let (uuid, node) = (text("uuid"), text("node_uuid"));
        match serde_json::from_value(item) {
            Ok(item) => found.push(item),
            Err(error) => {
                let reason = error.to_string().chars().take(PARSE_ERROR_CHARS_MAX).collect();
                unparsed.push(UnparsedEntry { kind, uuid, node, reason });
            }
        }
    }
    found
}

fn new_call(method: Method, path: &[&str], doing: String) -> ApiCall {
    ApiCall::new(Service::Baremetal, method, path, doing)
}

fn get(path: &[&str], doing: String) -> ApiCall {
    new_call(Method::GET, path, doing)
}

fn of_node(call: ApiCall, node: Option<&NodeUuid>) -> ApiCall {
    match node {
        Some(node) => call.query("node", node),
        None => call,
    }
}
