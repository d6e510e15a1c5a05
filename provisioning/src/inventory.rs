//! Converts a cloud's inventory (Ironic's nodes, NICs, volumes and VIFs) to our nodes, instances and spares.
//!
//! Why it exists: the data that a failover needs is spread over six lists in two services, and a manual copy eventually goes wrong.
//! What it never does: guess. An instance with a part that we cannot represent is left out with a reason, because a failover would
//! start it without that part.

use crate::providers::openstack::Claimant;
use ::openstack::{
    BaremetalInventory, InstanceInfo, NodePort, PortGroup, ProvisionState, Trunk, VolumeTarget,
};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use vocabulary::{
    Boot, CloudSurvey, Deployment, FenceDevice, Instance, InstanceId, Network, Node, NodeId, NodeUsage,
    Provider, ProviderKind, Remark, Requirements, SurveyedNode, SwitchPort, TenantId, Volume, first_of,
};

mod hardware;

/// Maximum number of objects that a note names; the rest are only counted.
const NAMED_MAX: usize = 3;
/// How many characters of the node's UUID are appended to a name that is already taken. 32 bits distinguish a few thousand nodes.
const ID_PART: usize = 8;
/// Longest name (`vocabulary::base::primitives`).
const NAME_MAX: usize = 63;

#[derive(Clone, Debug)]
pub struct CloudInventory {
    pub everything: BaremetalInventory,
    /// Neutron's trunks, or the error from reading them. They are only used for notes.
    pub trunks: Result<Vec<Trunk>, String>,
    /// The identity under which we claim the cloud's nodes.
    pub(crate) claimant: Claimant,
}

/// Which of a cloud's free nodes become spares.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum SpareRule {
    #[default]
    None,
    /// Every available node.
    Available,
    ResourceClass(String),
    Trait(String),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid rule for spares {0:?}: use none, available, resource-class=CLASS or trait=TRAIT")]
pub struct BadSpareRule(String);

impl FromStr for SpareRule {
    type Err = BadSpareRule;
    fn from_str(text: &str) -> Result<Self, BadSpareRule> {
        match text.split_once('=') {
            None if text == "none" => Ok(SpareRule::None),
            None if text == "available" => Ok(SpareRule::Available),
            Some(("resource-class", class)) if !class.is_empty() => {
                Ok(SpareRule::ResourceClass(class.to_owned()))
            }
            Some(("trait", name)) if !name.is_empty() => Ok(SpareRule::Trait(name.to_owned())),
            None | Some(_) => Err(BadSpareRule(text.chars().take(NAME_MAX).collect())),
        }
    }
}

impl fmt::Display for SpareRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SpareRule::None => f.write_str("none"),
            SpareRule::Available => f.write_str("available"),
            SpareRule::ResourceClass(class) => write!(f, "resource-class={class}"),
            SpareRule::Trait(name) => write!(f, "trait={name}"),
        }
    }
}

impl SpareRule {
    fn takes(&self, node: &::openstack::Node) -> bool {
        match self {
            SpareRule::None => false,
            SpareRule::Available => true,
            SpareRule::ResourceClass(class) => node.resource_class.as_ref() == Some(class),
            SpareRule::Trait(name) => node.traits.contains(name),
        }
    }
}

/// Converts a cloud's inventory to our nodes and instances.
pub fn survey(provider: &Provider, spares: &SpareRule, inventory: &CloudInventory) -> CloudSurvey {
    let parts = ResourcesByNode::of(&inventory.everything);
    let owners = owners(&inventory.everything.nodes, &parts);
    let mut notes = Notes::default();
    let mut names = NameAllocator::default();
    let mut instances = NameAllocator::default();
    let trunks = trunks(inventory, &mut notes);
    // Nodes whose names are already valid go first, so that another node's normalized name cannot take theirs.
    let mut nodes: Vec<&::openstack::Node> = inventory.everything.nodes.iter().collect();
    nodes.sort_by_key(|node| {
        let name = node.name.clone().unwrap_or_default();
        (name.parse::<NodeId>().is_err(), name, node.uuid.clone())
    });
    let mut surveyed = vec![];
    for node in nodes {
        let uuid = node.uuid.as_str().to_ascii_lowercase();
        let Some(name) = names.allocate::<NodeId>(node.name.as_deref(), &uuid) else { continue };
        let (parts, owners, claimant) = (parts.at(&uuid), &owners, &inventory.claimant);
        let converter = NodeConverter { provider, node, uuid: &uuid, name: &name, parts, owners, claimant };
        let load = converter.load(spares, &mut instances, &mut notes);
        if let NodeUsage::Runs(instance) = &load {
            for trunk in instance.networks.iter().filter_map(|network| trunks.get(network.vif()?)) {
                notes.add(&format!("instance/{}", instance.name), trunk.clone());
            }
        }
        surveyed.push(SurveyedNode { node: converter.node(&mut notes), load });
    }
    let unread = inventory.everything.unparsed.iter().filter(|it| it.kind == "node");
    CloudSurvey {
        provider: provider.name.clone(),
        nodes: surveyed,
        unread: unread.filter_map(|it| it.uuid.as_ref()).map(|uuid| uuid.to_ascii_lowercase()).collect(),
        notes: unread_notes(&inventory.everything).chain(notes.into_remarks()).collect(),
    }
}

fn unread_notes(everything: &BaremetalInventory) -> impl Iterator<Item = Remark> {
    everything.unparsed.iter().map(|it| {
        let uuid = it.uuid.as_deref().unwrap_or("without a uuid");
        Remark { about: format!("{} {uuid}", it.kind), text: format!("cannot be parsed: {}", it.reason) }
    })
}

/// A note for each trunk, keyed by its parent port.
fn trunks(inventory: &CloudInventory, notes: &mut Notes) -> BTreeMap<String, String> {
    let note = |trunk: &Trunk| {
        let tags = trunk
            .sub_ports
            .iter()
            .map(|port| port.segmentation_id.map_or("?".to_owned(), |tag| tag.to_string()));
        let tags: Vec<String> = tags.collect();
        let text = format!(
            "VIF {} is the parent of a trunk: a failover also moves VLAN {}",
            trunk.port_id,
            tags.join(", ")
        );
        (trunk.port_id.as_str().to_ascii_lowercase(), text)
    };
    match &inventory.trunks {
        Ok(trunks) => trunks.iter().filter(|trunk| !trunk.sub_ports.is_empty()).map(note).collect(),
        Err(reason) => {
            notes.add(
                "trunks",
                format!("cannot be listed, so VIFs that carry several networks are not identified: {reason}"),
            );
            BTreeMap::new()
        }
    }
}

struct ResourcesByNode<'a>(BTreeMap<String, NodeResources<'a>>);

#[derive(Clone, Default)]
struct NodeResources<'a> {
    ports: Vec<&'a NodePort>,
    groups: Vec<&'a PortGroup>,
    targets: Vec<&'a VolumeTarget>,
    initiators: BTreeSet<&'a str>,
    unread: Vec<String>,
}

impl<'a> ResourcesByNode<'a> {
    fn of(everything: &'a BaremetalInventory) -> ResourcesByNode<'a> {
        let mut parts: BTreeMap<String, NodeResources<'a>> = BTreeMap::new();
        let key = |uuid: &str| uuid.to_ascii_lowercase();
        for port in &everything.ports {
            parts.entry(key(port.node_uuid.as_str())).or_default().ports.push(port);
        }
        for group in &everything.port_groups {
            parts.entry(key(group.node_uuid.as_str())).or_default().groups.push(group);
        }
        for target in &everything.targets {
            parts.entry(key(target.node_uuid.as_str())).or_default().targets.push(target);
        }
        for connector in everything.connectors.iter().filter(|connector| connector.kind == "iqn") {
            let part = parts.entry(key(connector.node_uuid.as_str())).or_default();
            part.initiators.insert(&connector.connector_id);
        }
        for unread in &everything.unparsed {
            let Some(node) = &unread.node else { continue };
            let uuid = unread.uuid.as_deref().unwrap_or("without a uuid");
            parts.entry(key(node)).or_default().unread.push(format!("{} {uuid}", unread.kind));
        }
        for part in parts.values_mut() {
            part.targets.sort_by_key(|target| (target.boot_index, target.uuid.clone()));
        }
        ResourcesByNode(parts)
    }

    fn at(&self, uuid: &str) -> NodeResources<'a> {
        self.0.get(uuid).cloned().unwrap_or_default()
    }
}

/// A NIC or port group that can carry a VIF.
struct VifSlot<'a> {
    uuid: &'a str,
    vif: Option<&'a str>,
    /// The sort key. Slots with a VIF come first, so that an instance's networks line up with its node's ports. Next comes the physical
    /// network, so that the spares' ports line up too. Then port groups precede NICs and boot NICs precede other NICs, as in Ironic's own
    /// choice. Name and address break ties.
    rank: (bool, bool, &'a str, bool, bool, &'a str, &'a str),
}

impl<'a> VifSlot<'a> {
    /// `late` holds two flags that each sort the slot later: the slot is not a port group, and the node does not boot from it.
    fn new(
        uuid: &'a str,
        vif: Option<&'a str>,
        network: Option<&'a str>,
        late: [bool; 2],
        name: &'a str,
        address: &'a str,
    ) -> VifSlot<'a> {
        let [single, no_start] = late;
        let network = (network.is_none(), network.unwrap_or_default());
        VifSlot { uuid, vif, rank: (vif.is_none(), network.0, network.1, single, no_start, name, address) }
    }
}

impl<'a> NodeResources<'a> {
    /// The node's VIF slots, in a stable order. A NIC in a group is not a slot, unless it has its own VIF.
    fn vif_slots(&self) -> Vec<VifSlot<'a>> {
        let text = |text: &'a Option<String>| text.as_deref().unwrap_or_default();
        let groups = self.groups.iter().map(|group| {
            let members =
                || self.ports.iter().filter(|port| port.portgroup_uuid.as_ref() == Some(&group.uuid));
            let network = members().find_map(|port| port.physical_network.as_deref());
            let starts = members().any(|port| port.pxe_enabled);
            VifSlot::new(
                group.uuid.as_str(),
                group.vif(),
                network,
                [false, !starts],
                text(&group.name),
                text(&group.address),
            )
        });
        let alone = self.ports.iter().filter(|port| port.portgroup_uuid.is_none() || port.vif().is_some());
        let alone = alone.map(|port| {
            let network = port.physical_network.as_deref();
            VifSlot::new(
                port.uuid.as_str(),
                port.vif(),
                network,
                [true, !port.pxe_enabled],
                text(&port.name),
                &port.address,
            )
        });
        let mut slots: Vec<VifSlot<'a>> = groups.chain(alone).collect();
        slots.sort_by(|one, other| (&one.rank, one.uuid).cmp(&(&other.rank, other.uuid)));
        slots
    }

    /// The resources that only one node can own: VIFs and volumes.
    fn claims(&self) -> Vec<String> {
        let vifs = self.vif_slots().into_iter().filter_map(|place| place.vif.map(|vif| format!("VIF {vif}")));
        vifs.chain(self.targets.iter().map(|target| format!("volume {}", target.volume_id))).collect()
    }
}

/// The active node that owns each VIF and volume; `None` if several claim it. After a failover, Ironic still lists the successor's
/// resources on the old node, which is in maintenance.
type Owners = BTreeMap<String, Option<String>>;

fn owners(nodes: &[::openstack::Node], parts: &ResourcesByNode<'_>) -> Owners {
    let (mut owners, mut in_maintenance) = (Owners::new(), Owners::new());
    for node in nodes.iter().filter(|node| node.provision_state == ProvisionState::Active) {
        let uuid = node.uuid.as_str().to_ascii_lowercase();
        for claim in parts.at(&uuid).claims() {
            let place = if node.maintenance { in_maintenance.entry(claim) } else { owners.entry(claim) };
            place.and_modify(|owner| *owner = None).or_insert_with(|| Some(uuid.clone()));
        }
    }
    in_maintenance.extend(owners);
    in_maintenance
}

struct NodeConverter<'a> {
    provider: &'a Provider,
    node: &'a ::openstack::Node,
    uuid: &'a str,
    name: &'a NodeId,
    parts: NodeResources<'a>,
    owners: &'a Owners,
    claimant: &'a Claimant,
}

impl NodeConverter<'_> {
    fn node(&self, notes: &mut Notes) -> Node {
        let provider = self.provider.name.clone();
        let about = format!("node/{}", self.name);
        if self.parts.initiators.len() > 1 {
            notes.add(&about, "has several initiators (`iqn` connectors); using the first".to_owned());
        }
        let port = |place: VifSlot<'_>| SwitchPort {
            provider: provider.clone(),
            port: place.uuid.to_ascii_lowercase(),
        };
        let capabilities =
            hardware::capabilities(self.node, &self.parts.ports, &mut |text| notes.add(&about, text));
        Node {
            name: self.name.clone(),
            identity: vocabulary::Identity::default(),
            domains: BTreeMap::new(),
            labels: BTreeMap::new(),
            fencing: vec![FenceDevice::Ironic {
                provider: provider.clone(),
                node: self.uuid.to_owned(),
                bmc: None,
            }],
            watchdog: vocabulary::WatchdogLevel::default(),
            ports: self.parts.vif_slots().into_iter().map(port).collect(),
            boot_macs: vec![],
            standby: None,
            initiator: self.parts.initiators.first().map(|&name| name.to_owned()),
            probe: vocabulary::Probe::default(),
            agent_key: None,
            links: BTreeMap::new(),
            member: None,
            instances_max: None,
            capabilities,
            storage_addresses: [].into(),
        }
    }

    fn load(&self, spares: &SpareRule, names: &mut NameAllocator, notes: &mut Notes) -> NodeUsage {
        match &self.node.provision_state {
            ProvisionState::Active => self.active(names, notes),
            ProvisionState::Available => self.available(spares),
            ProvisionState::Enroll | ProvisionState::Verifying | ProvisionState::Manageable => {
                NodeUsage::Free(
                    format!("its state is {:?}, not available", self.node.provision_state).to_lowercase(),
                )
            }
            state => NodeUsage::Unclear(format!("its state is {state:?}").to_lowercase()),
        }
    }

    fn available(&self, spares: &SpareRule) -> NodeUsage {
        let node = self.node;
        if let Some(reason) = self.claimant.in_use(node) {
            return NodeUsage::Free(reason);
        }
        match spares.takes(node) {
            true => NodeUsage::Spare,
            false => NodeUsage::Free(format!(
                "it is available, but the rule `{spares}` does not select it as a spare"
            )),
        }
    }

    /// The instance on an active node, if we can represent every part of the instance.
    fn active(&self, names: &mut NameAllocator, notes: &mut Notes) -> NodeUsage {
        if let Some(part) = self.parts.unread.first() {
            return NodeUsage::Unclear(format!("its {part} cannot be parsed"));
        }
        let claims = self.parts.claims();
        let owner = |claim: &String| self.owners.get(claim).and_then(Option::as_deref);
        if claims.is_empty() {
            let reason = "it is active, with neither a VIF nor a volume that a failover could move";
            return NodeUsage::Unclear(reason.to_owned());
        }
        if claims.iter().all(|claim| owner(claim).is_some_and(|owner| owner != self.uuid)) {
            return NodeUsage::Free(
                "it is active, but its VIFs and volumes belong to another node; undeploy it".to_owned(),
            );
        }
        if let Some(claim) = claims.iter().find(|claim| owner(claim) != Some(self.uuid)) {
            return NodeUsage::Unclear(format!("another node also has {claim}"));
        }
        let (volumes, networks) = match (self.volumes(), self.networks()) {
            (Ok(volumes), Ok(networks)) => (volumes, networks),
            (Err(reason), _) | (_, Err(reason)) => return NodeUsage::Unclear(reason),
        };
        let Some(boot) = self.boot() else {
            let provider = &self.provider.name;
            return NodeUsage::Unclear(format!(
                "no deployment of {provider} has its image, so no failover could start it on a spare; describe one in [provider.deployments]"
            ));
        };
        let Some(name) = names.allocate::<InstanceId>(self.instance_name(), self.uuid) else {
            return NodeUsage::Unclear("every possible name for its instance is already in use".to_owned());
        };
        let tenant = self.tenant(&format!("instance/{name}"), notes);
        NodeUsage::Runs(Box::new(Instance {
            name,
            node: self.name.clone(),
            home: None,
            apart_from: [].into(),
            policy: None,
            tenant,
            labels: BTreeMap::new(),
            volumes,
            networks,
            boot: Some(boot),
            needs: BTreeMap::new(),
            requires: Requirements::default(),
            member: None,
            disk: None,
            addresses: vec![],
            mounts: vec![],
            units: vec![],
            addresses_after: None,
            compare: Default::default(),
            check: None,
            checks: BTreeMap::new(),
        }))
    }

    fn volumes(&self) -> Result<Vec<Volume>, String> {
        if let Some(other) = self.parts.targets.iter().find(|target| target.volume_type != "iscsi") {
            return Err(format!(
                "its volume {} is {}; only iscsi volumes can be moved",
                other.volume_id, other.volume_type
            ));
        }
        if let Some(first) = self.parts.targets.first().filter(|target| target.boot_index != 0) {
            return Err(format!(
                "its first volume has boot_index {}, but a failover would boot the spare from it",
                first.boot_index
            ));
        }
        let volume = |target: &&VolumeTarget| {
            let volume = target.volume_id.as_str().to_ascii_lowercase();
            let volume = volume.parse().map_err(|error| format!("its volume: {error}"))?;
            Ok(Volume { provider: self.provider.name.clone(), volume })
        };
        self.parts.targets.iter().map(volume).collect()
    }

    fn networks(&self) -> Result<Vec<Network>, String> {
        let slots = self.parts.vif_slots();
        let network = |vif: &str| match vif.parse::<::openstack::PortId>() {
            Ok(vif) => Ok(Network::Vif(vif.as_str().to_ascii_lowercase())),
            Err(error) => Err(format!("its VIF: {error}")),
        };
        slots.iter().filter_map(|place| place.vif).map(network).collect()
    }

    /// The configured deployment that matches the node's image, if any.
    fn boot(&self) -> Option<Boot> {
        let ProviderKind::Openstack { deployments, .. } = &self.provider.kind else { return None };
        let none = InstanceInfo::default();
        let info = self.node.instance_info.as_ref().unwrap_or(&none);
        let (image, _) = deployments.iter().find(|(_, deployment)| matches_deployment(info, deployment))?;
        Some(Boot { provider: self.provider.name.clone(), image: image.clone() })
    }

    /// The instance's name: from our mark in the node's `extra`, else Nova's display name, else the node's name.
    fn instance_name(&self) -> Option<&str> {
        let ours = self.node.extra.get(crate::providers::openstack::MARK).and_then(Value::as_str);
        let ours = ours.and_then(|mark| mark.split_whitespace().next());
        let novas = || self.node.instance_info.as_ref()?.display_name.as_deref();
        ours.or_else(novas).or(Some(self.name.as_str()))
    }

    fn tenant(&self, about: &str, notes: &mut Notes) -> Option<TenantId> {
        // Do not take the tenant from a node that we deployed. A failover may move an instance to another project's spare, but the instance
        // keeps its tenant.
        let is_novas = self.node.instance_info.as_ref().is_some_and(|info| info.display_name.is_some());
        if self.node.extra.contains_key(crate::providers::openstack::MARK) && !is_novas {
            return None;
        }
        let project = self.node.lessee.as_ref().or(self.node.owner.as_ref())?;
        let tenant = project.as_str().parse();
        if tenant.is_err() {
            notes.add(about, "its project id is not a valid tenant name, so it gets no tenant".to_owned());
        }
        tenant.ok()
    }
}

/// True if the node's `instance_info` matches the deployment in the keys that distinguish deployments.
fn matches_deployment(info: &InstanceInfo, deployment: &Deployment) -> bool {
    let InstanceInfo { image_source, boot_iso, kernel, ramdisk, display_name: _ } = info;
    let keys =
        [("image_source", image_source), ("boot_iso", boot_iso), ("kernel", kernel), ("ramdisk", ramdisk)];
    keys.into_iter().all(|(key, has)| match (deployment.instance_info.get(key), has) {
        (None, None) => true,
        (Some(template), Some(text)) => matches_template(template, text),
        (None, Some(_)) | (Some(_), None) => false,
    })
}

/// True if the text may be the template with its `{node}`, `{instance}`, `{epoch}` filled in.
fn matches_template(template: &str, text: &str) -> bool {
    let template = template.replace("{instance}", "{node}").replace("{epoch}", "{node}");
    let literals: Vec<&str> = template.split("{node}").collect();
    let [first, between @ .., last] = literals.as_slice() else { return template == text };
    let Some(mut rest) = text.strip_prefix(first) else { return false };
    for literal in between {
        let Some(at) = rest.find(literal) else { return false };
        rest = rest.get(at + literal.len()..).unwrap_or_default();
    }
    rest.ends_with(last)
}

/// The names already assigned.
#[derive(Default)]
struct NameAllocator(BTreeSet<String>);

impl NameAllocator {
    /// Allocates the free name closest to the preferred one. Deterministic for the same cloud.
    fn allocate<T: FromStr>(&mut self, preferred: Option<&str>, uuid: &str) -> Option<T> {
        let plain = preferred.map(normalize_name).filter(|name| !name.is_empty());
        let part = uuid.get(..ID_PART).unwrap_or(uuid);
        let longer = plain.as_ref().map(|name| {
            let prefix: String = name.chars().take(NAME_MAX - ID_PART - 1).collect();
            format!("{prefix}-{part}")
        });
        let candidates = [plain, longer, Some(uuid.to_owned())];
        let free = candidates
            .into_iter()
            .flatten()
            .find(|name| !self.0.contains(name) && name.parse::<T>().is_ok())?;
        let name = free.parse().ok();
        self.0.insert(free);
        name
    }
}

/// Normalizes text to a valid name: lowercase, with `-` for invalid characters.
fn normalize_name(text: &str) -> String {
    let fits = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-._".contains(c);
    let letters = text.chars().map(|c| c.to_ascii_lowercase()).map(|c| if fits(c) { c } else { '-' });
    letters.skip_while(|c| !c.is_ascii_alphanumeric()).take(NAME_MAX).collect()
}

/// Notes grouped by text, so that a thousand nodes share one line.
#[derive(Default)]
struct Notes(BTreeMap<String, Vec<String>>);

impl Notes {
    fn add(&mut self, about: &str, text: String) {
        self.0.entry(text).or_default().push(about.to_owned());
    }

    fn into_remarks(self) -> impl Iterator<Item = Remark> {
        self.0.into_iter().map(|(text, about)| Remark { about: first_of(about, NAMED_MAX).join(", "), text })
    }
}
