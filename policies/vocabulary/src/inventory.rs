//! The inventory: nodes and instances as the operator configured them. It contains no observed state.

pub(crate) mod agent;
pub(crate) mod cloud_inventory;
pub(crate) mod compared_paths;
pub(crate) mod device;
pub(crate) mod drbd_volume;
pub(crate) mod identity;
pub(crate) mod image;
pub(crate) mod network;
pub(crate) mod provider;
pub(crate) mod requirement;
pub(crate) mod service;
pub(crate) mod service_check;
pub(crate) mod shared_volume;
pub(crate) mod watchdog;

use crate::base::capability::{Bytes, Capabilities};
use crate::base::http_url::HttpUrl;
use crate::base::mac::Mac;
use crate::base::primitives::*;
use compared_paths::ComparedPaths;
use core::net::IpAddr;
use device::FenceDevice;
use identity::Identity;
use network::Network;
use provider::{Provider, ProviderCapability};
use requirement::Requirements;
use serde::{Deserialize, Deserializer, Serialize};
use service::{Address, LinkName, Mount, UnitName};
use service_check::{ServiceCheck, ServiceChecks};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;
use watchdog::WatchdogLevel;

/// The highest `instances_max` of a node. Bounds the size of a holder's order and of its report.
pub const INSTANCES_ON_NODE_MAX: u32 = 16;

/// The configuration of a physical server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Node {
    /// Its name. Another server may take it once this node is deleted.
    pub name: NodeId,
    /// The values that uniquely identify the machine.
    #[serde(default, skip_serializing_if = "Identity::is_empty")]
    pub identity: Identity,
    /// Its failure domains, e.g. `rack = "r1"`, `pdu = "p2"`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub domains: BTreeMap<String, String>,
    /// Free labels, matched by instances.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Fencing topology: level 1 first. A node without levels cannot be fenced by power.
    #[serde(default, deserialize_with = "exact_vec", skip_serializing_if = "Vec::is_empty")]
    pub fencing: Vec<FenceDevice>,
    /// Its watchdog as the last fencing level, for services.
    #[serde(default, skip_serializing_if = "WatchdogLevel::is_empty")]
    pub watchdog: WatchdogLevel,
    /// The switch ports that its NICs are connected to; port `i` carries network `i` of an instance.
    #[serde(default, deserialize_with = "exact_vec", skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<SwitchPort>,
    /// Permanent MAC addresses of its boot NICs, by which the boot service identifies it.
    #[serde(default, deserialize_with = "exact_vec", skip_serializing_if = "Vec::is_empty")]
    pub boot_macs: Vec<Mac>,
    /// The image that the node boots while it has no instance: an in-memory system that runs its agent. While on, the node is a hot spare.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<Boot>,
    /// The name by which storage knows this node (IQN, host id).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initiator: Option<String>,
    /// The addresses from which the node reaches a storage that knows its clients by address (Ceph). A fence blocks all of them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[schema(value_type = BTreeSet<String>)]
    pub storage_addresses: BTreeSet<IpAddr>,
    /// How members probe the node.
    #[serde(default, skip_serializing_if = "Probe::is_empty")]
    pub probe: Probe,
    /// Key of its agent's heartbeats; absent: no agent, only probes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent_key: Option<Sealed>,
    /// Its hardware, which is matched against the requirements of instances.
    #[serde(default, skip_serializing_if = "Capabilities::is_empty")]
    pub capabilities: Capabilities,
    /// Maps the `link` names in addresses to this node's interface names, where they differ.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub links: BTreeMap<LinkName, LinkName>,
    /// The member that runs on the node's own system and never moves.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "one_member")]
    pub member: Option<MemberId>,
    /// How many services it may run at a time, from 1 to 16. Absent: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instances_max: Option<u32>,
}

impl Node {
    /// Whether the serial console of its first fence device is recorded.
    pub fn has_console(&self) -> bool {
        match self.fencing.first().and_then(FenceDevice::bmc) {
            Some(FenceDevice::Ipmi { console, .. }) => *console,
            Some(FenceDevice::Redfish { .. } | FenceDevice::Ironic { .. } | FenceDevice::Agent { .. })
            | None => false,
        }
    }

    /// Its UUID at this cloud.
    pub fn at_cloud(&self, cloud: &ProviderId) -> Option<&str> {
        self.fencing.iter().find_map(|device| device.node_at(cloud))
    }

    /// The node's name at a provider: its UUID in a cloud, its storage addresses separated by commas, or its initiator name.
    pub fn name_at(&self, provider: &Provider) -> Option<String> {
        if provider.kind.has(ProviderCapability::Nodes) {
            self.at_cloud(&provider.name).map(str::to_owned)
        } else if provider.kind.has(ProviderCapability::Blocklist) {
            self.storage_addresses.iter().map(IpAddr::to_string).reduce(|all, next| format!("{all},{next}"))
        } else {
            self.initiator.clone()
        }
    }

    /// Whether the first fence device reports a cached power state instead of reading a BMC.
    pub fn is_power_cached(&self) -> bool {
        self.fencing.first().is_some_and(|device| device.bmc().is_none() && !device.is_agent())
    }

    /// The term for its first fencing level in messages.
    pub fn power_device(&self) -> &'static str {
        if self.fencing.first().is_some_and(FenceDevice::is_agent) { "fence device" } else { "BMC" }
    }

    /// The identity that the device of this fencing level must report. Fence agents report none.
    pub fn identity_at(&self, level: usize) -> Identity {
        match self.fencing.get(level).is_some_and(FenceDevice::is_agent) {
            true => Identity::default(),
            false => self.identity.clone(),
        }
    }
}

/// A switch port under a network provider.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SwitchPort {
    /// The provider that controls the port.
    pub provider: ProviderId,
    /// The port's name at the provider, e.g. `sw1/3`.
    pub port: String,
}

/// How to probe a node. Every member probes it: continuously if it has no agent, otherwise while its agent is silent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Probe {
    /// The `host:port` to connect to. A refused connection counts as a reply, because the kernel sent it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tcp: Option<String>,
    /// The address to ping. Members need CAP_NET_RAW, which their systemd unit grants, or a group in `net.ipv4.ping_group_range`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub icmp: Option<String>,
    /// A URL, `http://HOST:PORT/PATH`, that must answer with a status below 500.
    ///
    /// Setting it means that the node must be serving, not just alive. For a node without an agent, such a status counts as a heartbeat,
    /// and `tcp` and `icmp` no longer do; a 5xx, a refused connection or no response counts as silence. To decide whether a silent node is
    /// degraded, all configured probes are used, and an accepted or refused connection proves that its kernel is alive. HTTPS is refused,
    /// so that an expired certificate cannot get a node fenced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpUrl>,
    /// Read the watchdog of the BMC at the first fencing level. If the watchdog was fed after the node fell silent, the node is alive. Needs
    /// IPMI, and an agent to feed the watchdog.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub bmc_watchdog: bool,
}

impl Probe {
    pub fn is_empty(&self) -> bool {
        self.tcp.is_none() && self.icmp.is_none() && self.http.is_none() && !self.bmc_watchdog
    }
}

/// A logical server that fails over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Instance {
    /// Its name.
    pub name: InstanceId,
    /// The instance's initial node. Afterwards, the cluster tracks where the instance runs.
    pub node: NodeId,
    /// The node that it prefers. It returns there by itself if its policy sets `services.return_after`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home: Option<NodeId>,
    /// Instances with which it never shares a node. It is enough that one of two names the other.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub apart_from: BTreeSet<InstanceId>,
    /// The policy that protects the instance; absent: the most specific policy that applies to the instance, or the default policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<PolicyId>,
    /// Its owner. Policies can select instances by tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<TenantId>,
    /// Free labels, matched by policies.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Volumes that must be attached to its node and to no other.
    #[serde(default, deserialize_with = "exact_vec", skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<Volume>,
    /// Networks, in the order of the node's ports.
    #[serde(default, deserialize_with = "exact_vec", skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<Network>,
    /// Its boot source, if a provider must supply one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot: Option<Boot>,
    /// Labels that a spare must carry.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub needs: BTreeMap<String, String>,
    /// The minimum hardware of a spare.
    #[serde(default, skip_serializing_if = "Requirements::is_empty")]
    pub requires: Requirements,
    /// The member that runs inside the instance. The member's directory is on one of the instance's volumes.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "one_member")]
    pub member: Option<MemberId>,
    /// The copy of its local disk. The cluster sets this; in a document it is ignored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskVolume>,
    /// IP addresses that move with it.
    #[serde(default, deserialize_with = "exact_vec", skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<Address>,
    /// File systems on its volumes. A volume that is not mounted itself is linked at `/run/ha/volumes/NAME`.
    #[serde(default, deserialize_with = "exact_vec", skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<Mount>,
    /// The systemd units of its service.
    #[serde(default, deserialize_with = "exact_vec", skip_serializing_if = "Vec::is_empty")]
    pub units: Vec<UnitName>,
    /// One of its units. The addresses are added after that unit has started, and removed before it stops. Absent: before all units.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub addresses_after: Option<UnitName>,
    /// Tests the service: a one-shot unit's name, or a table such as `{ postgresql = PORT }`. If it fails, all units are restarted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<ServiceCheck>,
    /// A check for each of some of its units. If one fails, only that unit is restarted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub checks: BTreeMap<UnitName, ServiceCheck>,
    /// Files and folders that its nodes compare besides the usual ones, and those that they leave out.
    #[serde(default, skip_serializing_if = "ComparedPaths::is_empty")]
    pub compare: ComparedPaths,
}

fn one_member<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<MemberId>, D::Error> {
    let hint =
        "write one member id, as in `member = 2`; two members in one instance or node would fail together";
    Option::deserialize(from).map_err(|error| serde::de::Error::custom(format!("{hint} ({error})")))
}

/// What an instance is to its node. This decides how it is started, stopped and seen running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstanceKind {
    /// Addresses, mounts and units on the node's own system. The node's holder process sets them up.
    Service,
    /// The node's whole operating system, from a volume, a boot source or a local disk. It starts and stops with the node.
    System,
}

impl Instance {
    pub fn kind(&self) -> InstanceKind {
        let has_no_parts = self.addresses.is_empty() && self.mounts.is_empty() && self.units.is_empty();
        if has_no_parts { InstanceKind::System } else { InstanceKind::Service }
    }

    /// True for an [`InstanceKind::Service`], where the other kind has nothing to say.
    pub fn is_held(&self) -> bool {
        self.kind() == InstanceKind::Service
    }

    /// True if its holder connects volumes.
    pub fn has_held_volumes(&self) -> bool {
        self.is_held() && !self.volumes.is_empty()
    }

    /// The volumes of a held instance that are not mounted themselves: those under LVM, and those that only its units use.
    fn linked_volumes(&self) -> impl Iterator<Item = &VolumeId> {
        let is_mounted =
            |volume: &VolumeId| self.mounts.iter().any(|it| it.volume == *volume && it.lv.is_none());
        self.volumes.iter().map(|it| &it.volume).filter(move |it| self.is_held() && !is_mounted(it))
    }

    /// What the holder sets up on the volumes: first the links, then the mounts.
    pub fn links_and_mounts(&self) -> impl Iterator<Item = Mount> {
        self.linked_volumes().map(Mount::link_to).chain(self.mounts.iter().cloned())
    }

    /// True if a holder of release 0.3 cannot run it.
    pub fn needs_newer_holder(&self) -> bool {
        self.addresses_after.is_some() || self.linked_volumes().next().is_some()
    }

    pub fn all_checks(&self) -> ServiceChecks {
        ServiceChecks { of_service: self.check.clone(), of_units: self.checks.clone() }
    }

    /// Whether the cluster instructs the spare what to run. Otherwise the spare's own system has to determine that.
    pub fn is_provisioned_on_spare(&self) -> bool {
        self.is_held() || self.boot.is_some() || self.disk.is_some()
    }

    /// True if the instance cannot share a node with a member that runs on the node's own system.
    pub fn replaces_system(&self) -> bool {
        self.boot.is_some() || self.disk.is_some() || self.member.is_some()
    }

    /// The instance's label `start-order`, which sets the sequence in which instances start after a power cut; 0 if the label is absent.
    ///
    /// # Errors
    /// If the label is not a number.
    pub fn start_order(&self) -> Result<i64, std::num::ParseIntError> {
        self.labels.get("start-order").map_or(Ok(0), |order| order.parse())
    }

    /// Every volume that moves with the instance.
    pub fn all_volumes(&self) -> impl Iterator<Item = &Volume> + Clone {
        self.volumes.iter().chain(self.disk.as_ref().map(|disk| &disk.volume))
    }

    /// The boot source from which a node runs this instance. An instance that starts from the copy of its local disk uses the node's standby
    /// image.
    pub fn boot_on<'a>(&'a self, node: &'a Node) -> Option<&'a Boot> {
        if self.disk.is_some() { node.standby.as_ref() } else { self.boot.as_ref() }
    }

    /// Whether any spare that fits one instance also fits the other, wherever they run.
    pub fn needs_the_same_as(&self, other: &Instance) -> bool {
        // List all fields, so that adding one forces a decision on whether it is a requirement.
        let Instance {
            name: _,
            node: _,
            // Placement looks these up for each instance.
            home: _,
            apart_from: _,
            policy: _,
            tenant: _,
            labels: _,
            member: _,
            volumes: _,
            disk,
            networks,
            boot,
            needs,
            requires,
            // A spare's holder checks these for each instance; placement looks its result up separately.
            addresses: _,
            mounts: _,
            units: _,
            addresses_after: _,
            check: _,
            checks: _,
            compare: _,
        } = self;
        let booted_by = |boot: &Option<Boot>| boot.as_ref().map(|boot| boot.provider.clone());
        let stores_within = |a: &Instance, b: &Instance| {
            a.all_volumes().all(|own| b.all_volumes().any(|it| it.provider == own.provider))
        };
        let size = |disk: &Option<DiskVolume>| disk.as_ref().map(|disk| disk.size);
        self.kind() == other.kind()
            && self.needs_newer_holder() == other.needs_newer_holder()
            && networks
                .iter()
                .map(std::mem::discriminant)
                .eq(other.networks.iter().map(std::mem::discriminant))
            && stores_within(self, other)
            && stores_within(other, self)
            && size(disk) == size(&other.disk)
            && booted_by(boot) == booted_by(&other.boot)
            && *needs == other.needs
            && *requires == other.requires
    }
}

/// A volume of an instance.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Volume {
    /// The provider that stores it.
    pub provider: ProviderId,
    pub volume: VolumeId,
}

/// The volume that holds the copy of a local disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DiskVolume {
    pub volume: Volume,
    /// The size of the local disk.
    pub size: Bytes,
}

/// The boot source of an instance.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Boot {
    /// The provider that serves it.
    pub provider: ProviderId,
    /// The image's name at the provider.
    pub image: String,
}

/// Reads a list without spare capacity. Most lists have one item and would get room for four, which adds 2 kB to a node with its instance.
fn exact_vec<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    Box::<[T]>::deserialize(deserializer).map(Vec::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Entries and snapshots stored by older versions have no capabilities.
    #[test]
    fn without_capabilities_a_node_and_an_instance_are_written_as_before_there_were_any() {
        let node = r#"{"name":"n1"}"#;
        let instance = r#"{"name":"web","node":"n1","policy":"quick"}"#;
        let again = serde_json::to_string(&serde_json::from_str::<Node>(node).unwrap());
        assert_eq!(again.unwrap(), node);
        let again = serde_json::to_string(&serde_json::from_str::<Instance>(instance).unwrap());
        assert_eq!(again.unwrap(), instance);
    }
}
