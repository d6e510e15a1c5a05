//! The parts of Ironic's objects and requests that a failover uses.
//!
//! Strings are parsed into types once. Unknown enum values are preserved, because newer services add values. These types hold no secrets:
//! `driver_info` and the properties of volume targets may contain secrets and are not read, and only the fields named below are read from
//! `instance_info`.

use super::*;
use crate::ids::AllocationUuid;

/// The node fields that are requested.
pub(super) const NODE_FIELDS: [&str; 24] = [
    "uuid",
    "name",
    "driver",
    "power_state",
    "target_power_state",
    "provision_state",
    "target_provision_state",
    "maintenance",
    "maintenance_reason",
    "fault",
    "last_error",
    "reservation",
    "instance_uuid",
    "owner",
    "lessee",
    "resource_class",
    "traits",
    "properties",
    "protected",
    "retired",
    "storage_interface",
    "network_interface",
    "power_interface",
    "extra",
];

/// A node as stored in Ironic's database.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Node {
    pub uuid: NodeUuid,
    pub name: Option<String>,
    /// Its hardware type: `redfish`, `ipmi`, ...
    pub driver: String,
    /// The power state that Ironic last read or set; absent if it could not be read. Never refreshed in maintenance.
    pub power_state: Option<PowerState>,
    /// The target of a running power change.
    pub target_power_state: Option<PowerState>,
    pub provision_state: ProvisionState,
    /// The target of a running provisioning change.
    pub target_provision_state: Option<ProvisionState>,
    /// True if Ironic does not manage the node automatically.
    pub maintenance: bool,
    #[serde(default, deserialize_with = "line")]
    pub maintenance_reason: Option<String>,
    /// Set if Ironic itself began the maintenance (`power failure`); Ironic then also ends it.
    pub fault: Option<String>,
    /// Why the last operation failed. May be absent even after a failure.
    #[serde(default, deserialize_with = "line")]
    pub last_error: Option<String>,
    /// The Ironic conductor that holds the node's lock.
    pub reservation: Option<String>,
    /// The UUID of the node's allocation, while the node is used or claimed. (We do not use `allocation_uuid`: Ironic 39.0 returns 500 for a
    /// list that requests it.)
    pub instance_uuid: Option<String>,
    pub owner: Option<ProjectId>,
    pub lessee: Option<ProjectId>,
    /// The node's kind, for scheduling.
    pub resource_class: Option<String>,
    /// The node's capabilities, for scheduling.
    #[serde(default)]
    pub traits: BTreeSet<String>,
    /// Its discovered or declared hardware properties.
    #[serde(default)]
    pub properties: BTreeMap<String, Value>,
    /// True if the node must not be undeployed.
    #[serde(default)]
    pub protected: bool,
    /// True if the node must not be used again.
    #[serde(default)]
    pub retired: bool,
    /// How volumes are attached: `cinder`, `noop`, `external`.
    pub storage_interface: Option<String>,
    /// How networks are attached: `neutron`, `flat`, `noop`.
    pub network_interface: Option<String>,
    /// How its power is switched: `redfish`, `ipmitool`, `fake`, ...
    pub power_interface: Option<String>,
    /// User-defined metadata.
    #[serde(default)]
    pub extra: BTreeMap<String, Value>,
    /// What the node was deployed with; absent unless requested.
    pub instance_info: Option<InstanceInfo>,
}

/// The non-secret fields that distinguish one deployment of a node from another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct InstanceInfo {
    /// Its image: an address or an id.
    pub image_source: Option<String>,
    /// The ISO that it boots from, instead of an image.
    pub boot_iso: Option<String>,
    /// The kernel that it boots with `ramdisk`, instead of an image.
    pub kernel: Option<String>,
    /// The RAM disk that is booted with `kernel`.
    pub ramdisk: Option<String>,
    /// The server's name, if Nova deployed it.
    pub display_name: Option<String>,
}

impl Node {
    /// True if one of our fences put the node into maintenance.
    pub fn is_fenced(&self) -> bool {
        let reason = self.maintenance_reason.as_deref().unwrap_or_default();
        self.maintenance && reason.starts_with(crate::FENCED_BY)
    }

    /// True if no operation is running or pending on the node, so its fields show the result of the last one.
    pub fn is_settled(&self) -> bool {
        self.reservation.is_none() && self.target_power_state.is_none()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub enum PowerState {
    #[serde(rename = "power on")]
    On,
    #[serde(rename = "power off")]
    Off,
    /// `rebooting`, `error`, or a value that is newer than this program.
    #[serde(untagged)]
    Other(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ProvisionState {
    /// New; its BMC is not verified yet.
    Enroll,
    /// Its BMC is being verified.
    Verifying,
    /// Verified and unused, but not available for deployment.
    Manageable,
    /// Ready to be deployed.
    Available,
    Deploying,
    /// Being deployed; Ironic waits for a callback from the node.
    #[serde(rename = "wait call-back")]
    DeployWait,
    #[serde(rename = "deploy failed")]
    DeployFailed,
    /// Deployed: it runs an instance.
    Active,
    /// Being undeployed.
    Deleting,
    Cleaning,
    /// Being cleaned; Ironic waits for a callback from the node.
    #[serde(rename = "clean wait")]
    CleanWait,
    /// Its cleaning failed; `manage` is the only way out.
    #[serde(rename = "clean failed")]
    CleanFailed,
    /// Its undeployment failed.
    Error,
    /// Any other state (rescue, service, inspection, adoption), or one that is newer than this program.
    #[serde(untagged)]
    Other(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PowerTarget {
    On,
    /// Off, at once.
    Off,
    /// A shutdown by the operating system; Ironic cuts the power if the shutdown takes too long.
    SoftOff,
}

impl PowerTarget {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            PowerTarget::On => "power on",
            PowerTarget::Off => "power off",
            PowerTarget::SoftOff => "soft power off",
        }
    }
}

impl fmt::Display for PowerTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum ProvisionTarget {
    /// Make a new or failed node manageable.
    Manage,
    /// Clean the node and make it available.
    Provide,
    Active(Option<ConfigDrive>),
    /// Undeploy the node, which cleans it and makes it available again. This is not a fence: Ironic does not power off a node that its
    /// database records as off.
    Deleted,
    /// Abort the operation that Ironic is waiting on.
    Abort,
}

impl ProvisionTarget {
    fn as_str(&self) -> &'static str {
        match self {
            ProvisionTarget::Manage => "manage",
            ProvisionTarget::Provide => "provide",
            ProvisionTarget::Active(_) => "active",
            ProvisionTarget::Deleted => "deleted",
            ProvisionTarget::Abort => "abort",
        }
    }

    pub(super) fn body(&self) -> Value {
        match self {
            ProvisionTarget::Active(Some(drive)) => json!({ "target": self.as_str(), "configdrive": drive }),
            ProvisionTarget::Active(None)
            | ProvisionTarget::Manage
            | ProvisionTarget::Provide
            | ProvisionTarget::Deleted
            | ProvisionTarget::Abort => json!({ "target": self.as_str() }),
        }
    }
}

impl fmt::Display for ProvisionTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// An instance's configuration for its first boot, from which Ironic builds a config drive. User data may hold secrets, so `Debug`
/// shows none of it.
#[derive(Clone, PartialEq, Default, Serialize)]
pub struct ConfigDrive {
    pub meta_data: BTreeMap<String, Value>,
    pub network_data: BTreeMap<String, Value>,
    /// For cloud-init.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_data: Option<String>,
}

impl fmt::Debug for ConfigDrive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ConfigDrive(..)")
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeFilter {
    /// Only nodes in this state, as Ironic spells it.
    pub provision_state: Option<String>,
    pub resource_class: Option<String>,
    pub maintenance: Option<bool>,
    /// Only nodes that are (or are not) used or claimed.
    pub associated: Option<bool>,
    pub owner: Option<ProjectId>,
}

impl NodeFilter {
    pub(super) fn pairs(&self) -> Vec<(&'static str, String)> {
        let NodeFilter { provision_state, resource_class, maintenance, associated, owner } = self;
        let pairs = [
            ("provision_state", provision_state.clone()),
            ("resource_class", resource_class.clone()),
            ("maintenance", maintenance.map(|it| it.to_string())),
            ("associated", associated.map(|it| it.to_string())),
            ("owner", owner.clone().map(String::from)),
        ];
        pairs.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
    }
}

/// The validation result of each of a node's interfaces.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Validation(BTreeMap<String, InterfaceResult>);

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
struct InterfaceResult {
    /// Absent where the driver has no such interface.
    result: Option<bool>,
    reason: Option<String>,
}

impl Validation {
    /// Returns those of `interfaces` that failed validation, with Ironic's reasons. An interface that Ironic does not list counts as failed.
    pub fn unfit(&self, interfaces: &[&str]) -> BTreeMap<String, String> {
        let unfit = interfaces.iter().filter_map(|&name| {
            let reason = match self.0.get(name) {
                Some(InterfaceResult { result: Some(true), .. }) => return None,
                Some(verdict) => verdict.reason.clone().unwrap_or_else(|| "no reason given".to_owned()),
                None => "the node has no such interface".to_owned(),
            };
            Some((name.to_owned(), reason))
        });
        unfit.collect()
    }
}

/// What a VIF can be attached to: a physical NIC or a port group.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Nic {
    pub uuid: PortUuid,
    pub node_uuid: NodeUuid,
    #[serde(skip)]
    pub is_group: bool,
}

/// A physical NIC of a node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct NodePort {
    pub uuid: PortUuid,
    pub node_uuid: NodeUuid,
    /// Its MAC address.
    pub address: String,
    /// Whether the node may PXE-boot from it.
    pub pxe_enabled: bool,
    /// The switch port that it is plugged into.
    #[serde(default)]
    pub local_link_connection: LinkConnection,
    /// Neutron's name for the NIC's physical network.
    pub physical_network: Option<String>,
    pub portgroup_uuid: Option<PortUuid>,
    pub name: Option<String>,
    /// User-defined metadata.
    #[serde(default)]
    pub extra: BTreeMap<String, Value>,
    /// Ironic's internal metadata.
    #[serde(default)]
    pub internal_info: BTreeMap<String, Value>,
}

impl NodePort {
    /// The Neutron port that is attached to it.
    pub fn vif(&self) -> Option<&str> {
        vif(&self.internal_info, &self.extra)
    }

    /// The NIC's InfiniBand client id; an Ethernet NIC has none (Ironic's installation guide, "bare-metal InfiniBand").
    pub fn infiniband(&self) -> Option<&str> {
        self.extra.get("client-id").and_then(Value::as_str)
    }
}

/// Reads the attached VIF from `internal_info`, or from `extra`, where it was stored before Ironic had a VIF API (Ironic 7).
fn vif<'a>(internal: &'a BTreeMap<String, Value>, extra: &'a BTreeMap<String, Value>) -> Option<&'a str> {
    internal.get("tenant_vif_port_id").or_else(|| extra.get("vif_port_id")).and_then(Value::as_str)
}

/// A switch port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct LinkConnection {
    /// The switch, mostly by its MAC address.
    pub switch_id: Option<String>,
    /// The port, by the switch's name for it.
    pub port_id: Option<String>,
    /// The switch, by its name.
    pub switch_info: Option<String>,
}

/// Several NICs as one (LAG).
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct PortGroup {
    pub uuid: PortUuid,
    pub node_uuid: NodeUuid,
    /// Its MAC address.
    pub address: Option<String>,
    /// How it is bundled: `802.3ad`, `active-backup`, ...
    pub mode: Option<String>,
    pub name: Option<String>,
    /// User-defined metadata.
    #[serde(default)]
    pub extra: BTreeMap<String, Value>,
    /// Ironic's internal metadata.
    #[serde(default)]
    pub internal_info: BTreeMap<String, Value>,
}

impl PortGroup {
    /// The Neutron port that is attached to it.
    pub fn vif(&self) -> Option<&str> {
        vif(&self.internal_info, &self.extra)
    }
}

/// A volume that is assigned to a node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct VolumeTarget {
    pub uuid: TargetUuid,
    pub node_uuid: NodeUuid,
    /// `iscsi`, `fibre_channel`.
    pub volume_type: String,
    /// 0 for the boot volume.
    pub boot_index: u32,
    pub volume_id: VolumeId,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeTargetSpec {
    pub node_uuid: NodeUuid,
    /// `iscsi`, `fibre_channel`.
    pub volume_type: String,
    /// 0 for the boot volume.
    pub boot_index: u32,
    pub volume_id: VolumeId,
}

/// A name that identifies a node to the storage.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct VolumeConnector {
    pub uuid: ConnectorUuid,
    pub node_uuid: NodeUuid,
    /// `iqn`, `ip`, `wwpn`, ...
    #[serde(rename = "type")]
    pub kind: String,
    pub connector_id: String,
}

/// Deserializes a human-readable message as one bounded line.
fn line<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    Ok(Option::<String>::deserialize(from)?.as_deref().map(crate::error::line))
}

/// A claim of a node.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Allocation {
    pub name: Option<AllocationName>,
    pub state: AllocationState,
    pub node_uuid: Option<NodeUuid>,
    #[serde(default, deserialize_with = "line")]
    pub last_error: Option<String>,
    #[serde(default)]
    pub extra: BTreeMap<String, Value>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AllocationState {
    Allocating,
    Active,
    /// No node could be allocated.
    Error,
    /// A value that this program does not know.
    #[serde(untagged)]
    Other(String),
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct AllocationSpec {
    /// The allocation's id, if the caller chooses it. It becomes the claimed node's `instance_uuid`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uuid: Option<AllocationUuid>,
    /// A unique name, so a repeated claim fails with a conflict.
    pub name: AllocationName,
    pub resource_class: String,
    /// Only nodes that this project owns or leases are considered. If absent, the token's project is used; before Ironic 2024.1, nodes of
    /// any project are considered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<ProjectId>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub traits: BTreeSet<String>,
    /// The nodes to choose from; any if empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub candidate_nodes: Vec<NodeUuid>,
    /// Metadata stored with the allocation: the epoch and the fencing token (R8).
    pub extra: BTreeMap<String, Value>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct BaremetalInventory {
    /// Ironic's nodes, including their `instance_info`.
    pub nodes: Vec<Node>,
    pub ports: Vec<NodePort>,
    pub port_groups: Vec<PortGroup>,
    /// The volumes that are assigned to the nodes.
    pub targets: Vec<VolumeTarget>,
    /// The names that identify the nodes to the storage.
    pub connectors: Vec<VolumeConnector>,
    /// The entries that could not be parsed.
    pub unparsed: Vec<UnparsedEntry>,
}

/// A list entry that could not be parsed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnparsedEntry {
    /// `node`, `volume target`, ...
    pub kind: &'static str,
    pub uuid: Option<String>,
    /// The node that it belongs to, if any.
    pub node: Option<String>,
    pub reason: String,
}
