//! Compares a cloud with the inventory, and lists the objects that are new, changed or gone.
//!
//! Nodes can be deployed, rewired or removed through their cloud without the cluster knowing, and a failover based on an outdated
//! inventory moves the wrong volume. This module neither reads the cloud nor changes the inventory: it reports differences, and an
//! operator applies them.

use crate::model::Documents;
use crate::state::node::document::check_node;
use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState};
use std::collections::{BTreeMap, BTreeSet};
use vocabulary::*;

/// The result of comparing a cloud with the inventory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Differences {
    pub lines: Vec<ObjectDrift>,
    /// Documents that would add the new objects.
    pub additions: Documents,
    /// Documents that would update the existing objects to match the cloud. Fields that the cloud does not know are preserved.
    pub changes: Documents,
    /// The cloud's nodes that are neither in the inventory nor proposed as additions, with the reason.
    pub left_out: Vec<Remark>,
    /// Objects that were not compared or not understood.
    pub notes: Vec<Remark>,
}

/// An object that differs between the cloud and the inventory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectDrift {
    /// `node/n1`, `instance/web`.
    pub object: String,
    pub drift: Drift,
}

/// How an object differs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Drift {
    /// The object is not in the inventory.
    New,
    /// The object is in the inventory with different values.
    Changed(Vec<FieldDrift>),
    /// The object is in the inventory, but no longer in the cloud.
    Gone,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldDrift {
    /// The key, as in a document.
    pub key: &'static str,
    /// The value in the inventory; empty if there is none.
    pub ours: String,
    /// The value in the cloud; empty if there is none.
    pub theirs: String,
}

impl Differences {
    /// The number of configured objects that differ from the cloud or are gone. New objects do not count: not every node of a cloud
    /// needs protection.
    pub fn drifted(&self) -> usize {
        self.lines.iter().filter(|line| line.drift != Drift::New).count()
    }
}

impl Differences {
    /// Compares the cloud with the inventory. Objects in a running failover are skipped, because they are changing.
    pub fn between(survey: &CloudSurvey, state: &ClusterState) -> Differences {
        let configured =
            state.nodes.values().filter_map(|record| Some((record.node.at_cloud(&survey.provider)?, record)));
        let mut comparison = DriftScan {
            survey,
            state,
            configured: configured.collect(),
            holders: holders(state),
            matched: BTreeSet::new(),
            found: Differences { notes: survey.notes.clone(), ..Differences::default() },
        };
        for surveyed in &survey.nodes {
            comparison.node(surveyed);
        }
        comparison.gone();
        comparison.found
    }
}

/// Maps each VIF and volume to its instance. A VIF or volume belongs to only one instance, so it identifies that instance after a move.
fn holders(state: &ClusterState) -> BTreeMap<Claim<'_>, &InstanceRecord> {
    let records = state.instances.values();
    records.flat_map(|record| claims(&record.instance).map(move |claim| (claim, record))).collect()
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Claim<'a> {
    Vif(&'a str),
    Volume(&'a Volume),
}

fn claims(instance: &Instance) -> impl Iterator<Item = Claim<'_>> {
    let vifs = instance.networks.iter().filter_map(Network::vif).map(Claim::Vif);
    vifs.chain(instance.volumes.iter().map(Claim::Volume))
}

struct DriftScan<'a> {
    survey: &'a CloudSurvey,
    state: &'a ClusterState,
    /// The configured nodes, by their ids at the cloud.
    configured: BTreeMap<&'a str, &'a NodeRecord>,
    holders: BTreeMap<Claim<'a>, &'a InstanceRecord>,
    matched: BTreeSet<&'a InstanceId>,
    found: Differences,
}

impl<'a> DriftScan<'a> {
    fn node(&mut self, surveyed: &'a SurveyedNode) {
        let theirs = &surveyed.node;
        let record = theirs.at_cloud(&self.survey.provider).and_then(|id| self.configured.get(id).copied());
        let name = match (record, &surveyed.load) {
            (Some(record), _) => {
                self.compare_node(record, theirs);
                &record.node.name
            }
            (None, NodeUsage::Free(reason) | NodeUsage::Unclear(reason)) => {
                return self.leave_out(&theirs.name, reason.clone());
            }
            (None, NodeUsage::Runs(_) | NodeUsage::Spare) => {
                if let Some(reason) = self.unfit(theirs) {
                    self.leave_out(&theirs.name, reason);
                    if let NodeUsage::Runs(instance) = &surveyed.load
                        && let Some(ours) = self.holder(instance)
                    {
                        self.compare_instance(ours, &theirs.name, instance);
                    }
                    return;
                }
                self.found.additions.nodes.push(theirs.clone());
                self.note_line(format!("node/{}", theirs.name), Drift::New);
                &theirs.name
            }
        };
        match &surveyed.load {
            NodeUsage::Runs(instance) => self.instance(name, record, instance),
            NodeUsage::Unclear(reason) if record.is_some() => {
                self.remark(format!("node/{name}"), format!("its instance was not compared: {reason}"));
            }
            NodeUsage::Spare | NodeUsage::Free(_) | NodeUsage::Unclear(_) => {}
        }
    }

    /// The configured instance that shares a VIF or volume with this one.
    fn holder(&self, instance: &Instance) -> Option<&'a InstanceRecord> {
        claims(instance).find_map(|claim| self.holders.get(&claim).copied())
    }

    /// Why a new node cannot be added to the inventory as it is.
    fn unfit(&self, node: &Node) -> Option<String> {
        if self.state.nodes.contains_key(&node.name) {
            let provider = &self.survey.provider;
            return Some(format!(
                "{} is in the inventory without an `ironic` fence device of {provider}; if it is the same node, add the device",
                node.name
            ));
        }
        check_node(node).err().map(|reason| reason.to_string())
    }

    fn compare_node(&mut self, record: &NodeRecord, theirs: &Node) {
        let ours = &record.node;
        let object = format!("node/{}", ours.name);
        if let Some(plan) = self.state.plan_of_node(&ours.name) {
            return self.remark(object, format!("it is part of failover {} and was not compared", plan.id));
        }
        let provider = &self.survey.provider;
        let is_theirs = |port: &&SwitchPort| port.provider == *provider;
        let merged = Node {
            ports: merged(&ours.ports, &theirs.ports, |port| port.provider == *provider),
            initiator: theirs.initiator.clone().or_else(|| ours.initiator.clone()),
            capabilities: merge_capabilities(&ours.capabilities, &theirs.capabilities),
            ..(**ours).clone()
        };
        let names = |ports: &[SwitchPort]| {
            ports.iter().filter(is_theirs).map(|port| port.port.clone()).collect::<BTreeSet<_>>()
        };
        let mut fields = vec![];
        differ(&mut fields, "ports", listed(names(&ours.ports)), listed(names(&merged.ports)));
        let or_empty = |text: &Option<String>| text.clone().unwrap_or_default();
        differ(&mut fields, "initiator", or_empty(&ours.initiator), or_empty(&merged.initiator));
        for ((key, ours), (_, theirs)) in
            capabilities(&ours.capabilities).into_iter().zip(capabilities(&merged.capabilities))
        {
            differ(&mut fields, key, ours, theirs);
        }
        if !fields.is_empty() {
            self.found.changes.nodes.push(merged);
            self.note_line(object, Drift::Changed(fields));
        }
    }

    /// Compares an instance that the cloud reports on `node`, given by its name in the inventory.
    fn instance(&mut self, node: &NodeId, record: Option<&NodeRecord>, theirs: &Instance) {
        if let Some(ours) = self.holder(theirs) {
            return self.compare_instance(ours, node, theirs);
        }
        let object = format!("instance/{}", theirs.name);
        let reason = match record.map(|record| &record.state) {
            _ if self.state.instances.contains_key(&theirs.name) => Some(format!(
                "the inventory has another instance with this name; the one on {node} shares no port or volume with it"
            )),
            None | Some(NodeState::Spare) => too_long(theirs),
            Some(state) => {
                Some(format!("{node} is {state} here, but the cloud reports another instance on it"))
            }
        };
        match reason {
            Some(reason) => self.remark(object, reason),
            None => {
                self.found.additions.instances.push(Instance { node: node.clone(), ..theirs.clone() });
                self.note_line(object, Drift::New);
            }
        }
    }

    fn compare_instance(&mut self, record: &'a InstanceRecord, node: &NodeId, theirs: &Instance) {
        let ours = &record.instance;
        let object = format!("instance/{}", ours.name);
        if !self.matched.insert(&ours.name) {
            return self
                .remark(object, format!("the cloud also reports some of its ports or volumes on {node}"));
        }
        if let Some(plan) = self.state.plan_of_instance(&ours.name) {
            return self.remark(object, format!("failover {} is moving it; it was not compared", plan.id));
        }
        let provider = &self.survey.provider;
        let others = ours.volumes.iter().filter(|volume| volume.provider != *provider);
        let merged = Instance {
            networks: merged(&ours.networks, &theirs.networks, |network| network.vif().is_some()),
            // The sequence of volumes matters: the instance boots from the first.
            volumes: theirs.volumes.iter().chain(others).cloned().collect(),
            tenant: theirs.tenant.clone().or_else(|| ours.tenant.clone()),
            // For an instance with a local disk, keep our boot source: what the cloud has deployed only serves to start the disk's copy.
            boot: theirs.boot.clone().filter(|_| ours.disk.is_none()).or_else(|| ours.boot.clone()),
            ..(**ours).clone()
        };
        let vifs = |networks: &[Network]| {
            networks.iter().filter_map(Network::vif).map(str::to_owned).collect::<BTreeSet<_>>()
        };
        let volumes = |it: &Instance| {
            let theirs = it.volumes.iter().filter(|volume| volume.provider == *provider);
            listed(theirs.map(|volume| volume.volume.to_string()))
        };
        let boot = |it: &Instance| it.boot.as_ref().map_or(String::new(), |boot| boot.image.clone());
        let tenant = |it: &Instance| it.tenant.as_ref().map_or(String::new(), ToString::to_string);
        let mut fields = vec![];
        differ(&mut fields, "networks", listed(vifs(&ours.networks)), listed(vifs(&merged.networks)));
        differ(&mut fields, "volumes", volumes(ours), volumes(&merged));
        differ(&mut fields, "tenant", tenant(ours), tenant(&merged));
        differ(&mut fields, "boot", boot(ours), boot(&merged));
        if !fields.is_empty() {
            self.found.changes.instances.push(merged);
        }
        // Only a failover changes an instance's node; a document cannot.
        differ(&mut fields, "node", record.node.to_string(), node.to_string());
        if !fields.is_empty() {
            self.note_line(object, Drift::Changed(fields));
        }
    }

    /// Records the configured objects that were not found in the cloud.
    fn gone(&mut self) {
        let ids: BTreeMap<&str, &NodeUsage> = self
            .survey
            .nodes
            .iter()
            .filter_map(|it| Some((it.node.at_cloud(&self.survey.provider)?, &it.load)))
            .collect();
        let configured = std::mem::take(&mut self.configured);
        let at: BTreeMap<&NodeId, &str> =
            configured.iter().map(|(id, record)| (&record.node.name, *id)).collect();
        for (id, record) in &configured {
            let object = format!("node/{}", record.node.name);
            if self.survey.unread.contains(*id) {
                self.remark(object, "it exists in the cloud, but its details could not be read".to_owned());
            } else if !ids.contains_key(id) {
                self.note_line(object, Drift::Gone);
            }
        }
        for record in self.state.instances.values() {
            let (name, has) = (&record.instance.name, claims(&record.instance).next().is_some());
            let Some(id) = at.get(&record.node).filter(|_| has && !self.matched.contains(name)) else {
                continue;
            };
            let is_unclear =
                matches!(ids.get(id), Some(NodeUsage::Unclear(_))) || self.survey.unread.contains(*id);
            if !is_unclear && self.state.plan_of_instance(name).is_none() {
                self.note_line(format!("instance/{name}"), Drift::Gone);
            }
        }
    }

    fn note_line(&mut self, object: String, drift: Drift) {
        self.found.lines.push(ObjectDrift { object, drift });
    }

    fn leave_out(&mut self, name: &NodeId, text: String) {
        self.found.left_out.push(Remark { about: format!("node/{name}"), text });
    }

    fn remark(&mut self, about: String, text: String) {
        self.found.notes.push(Remark { about, text });
    }
}

/// Why a new instance cannot be added to the inventory.
fn too_long(instance: &Instance) -> Option<String> {
    let longest = instance.networks.len().max(instance.volumes.len());
    (longest > LIST_MAX).then(|| format!("it has {longest} networks or volumes, more than {LIST_MAX}"))
}

/// Returns the inventory's items in their sequence, minus those that the cloud has dropped, followed by the cloud's new items.
fn merged<T: Clone + PartialEq>(ours: &[T], theirs: &[T], is_clouds: impl Fn(&T) -> bool) -> Vec<T> {
    let retained = ours.iter().filter(|item| !is_clouds(item) || theirs.contains(item));
    retained.chain(theirs.iter().filter(|item| !ours.contains(item))).cloned().collect()
}

/// The cloud's capabilities, falling back to the configured ones where it reports none.
fn merge_capabilities(ours: &Capabilities, theirs: &Capabilities) -> Capabilities {
    let traits = if theirs.traits.is_empty() { &ours.traits } else { &theirs.traits }.clone();
    Capabilities { traits, ..theirs.or(ours) }
}

/// Each key of the capabilities, with its formatted value.
fn capabilities(of: &Capabilities) -> Vec<(&'static str, String)> {
    let Capabilities {
        cpu_arch,
        cpu_model,
        cpus,
        memory,
        disks,
        nics,
        gpus,
        boot_mode,
        firmware,
        bios_profile,
        traits,
        resource_class,
    } = of.clone();
    let none = Capabilities::default;
    let each = [
        ("capabilities.cpu_arch", Capabilities { cpu_arch, ..none() }),
        ("capabilities.cpu_model", Capabilities { cpu_model, ..none() }),
        ("capabilities.cpus", Capabilities { cpus, ..none() }),
        ("capabilities.memory", Capabilities { memory, ..none() }),
        ("capabilities.disks", Capabilities { disks, ..none() }),
        ("capabilities.nics", Capabilities { nics, ..none() }),
        ("capabilities.gpus", Capabilities { gpus, ..none() }),
        ("capabilities.boot_mode", Capabilities { boot_mode, ..none() }),
        ("capabilities.firmware", Capabilities { firmware, ..none() }),
        ("capabilities.bios_profile", Capabilities { bios_profile, ..none() }),
        ("capabilities.traits", Capabilities { traits, ..none() }),
        ("capabilities.resource_class", Capabilities { resource_class, ..none() }),
    ];
    each.into_iter().map(|(key, one)| (key, one.lines().join(", "))).collect()
}

fn listed(items: impl IntoIterator<Item = String>) -> String {
    items.into_iter().collect::<Vec<_>>().join(", ")
}

fn differ(fields: &mut Vec<FieldDrift>, key: &'static str, ours: String, theirs: String) {
    if ours != theirs {
        fields.push(FieldDrift { key, ours, theirs });
    }
}
