//! Storage array, switch and boot service.
//!
//! Why it exists: they decide what a node can really touch, whatever anybody believes.
//! What it never does: take a right away without being told, or know which machine is the rightful one.

use super::ceph::Ceph;
use super::reservations::Lun;
use super::setup::IMAGE;
use super::switch::Switch;
use super::world::WorldState;
use checkers::{DeviceCommand, Fact, HeldResource};
use policies::{
    Check, Epoch, Finding, Instance, InstanceId, LogIndex, NodeId, SnapshotName, Volume, VolumeId,
};
use std::collections::{BTreeMap, BTreeSet};

const NO_STATE: &str = "the switch shows no state";

/// How a provider behaves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProviderFaultMode {
    #[default]
    Well,
    /// Takes up to this many ms for an answer.
    Slow(u64),
    /// Answers nothing.
    Away,
    /// Takes commands, answers nothing, and carries them out as late as it may.
    Late,
    Refuses,
}

/// The devices' own state.
#[derive(Debug, Default)]
pub struct Array {
    /// Who has the right to each volume.
    rights: BTreeMap<VolumeId, BTreeSet<NodeId>>,
    /// Rights that were revoked and still work.
    stale: BTreeSet<(VolumeId, NodeId)>,
    /// Who is connected to each volume. A session outlives the right to it until it is dropped.
    sessions: BTreeMap<VolumeId, BTreeSet<NodeId>>,
    pub(super) snapshots: BTreeSet<(VolumeId, SnapshotName)>,
    /// What each volume was put back to, if nobody has had it since.
    restored: BTreeMap<VolumeId, SnapshotName>,
    /// The VLAN of each node's port.
    ports: BTreeMap<NodeId, Option<u16>>,
    /// Whom each instance boots on.
    roles: BTreeMap<InstanceId, (NodeId, Epoch)>,
    /// The newest token that each object has seen.
    newest: BTreeMap<String, LogIndex>,
    /// Refuses a second node on a volume.
    pub is_exclusive: bool,
    /// A revoke ends no session, and the right goes on working.
    pub proves_no_revoke: bool,
    /// Refuses older tokens.
    pub compares_tokens: bool,
    /// The fault modes of storage, switch and boot service.
    pub fault_modes: [ProviderFaultMode; 3],
    pub(super) ceph: Ceph,
    pub(super) luns: BTreeMap<VolumeId, Lun>,
    pub(super) switch: Switch,
}

impl Array {
    /// The first placement of an instance.
    pub fn place(&mut self, instance: &InstanceId, volume: &VolumeId, vlan: u16, node: &NodeId) {
        self.rights.entry(volume.clone()).or_default().insert(node.clone());
        self.ports.insert(node.clone(), Some(vlan));
        self.roles.insert(instance.clone(), (node.clone(), Epoch(1)));
    }

    /// The same for a held instance, which has no boot source, and whose shared volumes this storage does not know.
    pub fn place_held(&mut self, instance: &Instance) {
        for Volume { volume, .. } in instance.volumes.iter().filter(|it| it.provider.as_str() == "array") {
            self.rights.entry(volume.clone()).or_default().insert(instance.node.clone());
        }
        let vlans = instance.networks.first().and_then(policies::Network::vlans);
        self.ports.insert(instance.node.clone(), vlans.map(|it| it.vlan));
    }

    /// The epoch of the instance that a node boots; 0 if none.
    pub fn boots(&self, node: &NodeId) -> Epoch {
        let role = self.roles.values().find(|(whom, _)| whom == node);
        role.map_or(Epoch(0), |(_, epoch)| *epoch)
    }

    /// The node that would run the instance if it were on: it boots it and has its volume.
    pub fn home_of(&self, instance: &Instance) -> Option<&NodeId> {
        let (node, _) = self.roles.get(&instance.name)?;
        let has = |it: &Volume| self.rights.get(&it.volume).is_some_and(|nodes| nodes.contains(node));
        instance.volumes.iter().all(has).then_some(node)
    }

    /// The nodes that the devices list for any part of the instance.
    pub(super) fn nodes_of(&self, instance: &Instance) -> BTreeSet<NodeId> {
        let vlan = instance.networks.first().and_then(policies::Network::vlans).map(|it| it.vlan);
        let connected =
            self.ports.iter().filter(|(_, it)| it.is_some() && **it == vlan).map(|(node, _)| node);
        let attached = instance.volumes.iter().filter_map(|it| self.rights.get(&it.volume)).flatten();
        connected.chain(attached).cloned().collect()
    }

    /// True if the node could reach any volume or network.
    pub(super) fn has_access(&self, node: &NodeId) -> bool {
        self.is_connected(node)
            || self.rights.values().any(|nodes| nodes.contains(node))
            || self.stale.iter().any(|(_, it)| it == node)
    }

    /// True if the node's port leads into a network.
    pub fn is_connected(&self, node: &NodeId) -> bool {
        self.ports.get(node).is_some_and(Option::is_some)
    }

    /// True if a write of this node to any volume would arrive.
    pub fn may_write(&self, node: &NodeId) -> bool {
        self.sessions.values().any(|nodes| nodes.contains(node))
    }

    /// True if only nodes with a right to the volume can connect to it.
    pub(super) fn manages(&self, volume: &VolumeId) -> bool {
        self.rights.contains_key(volume)
    }

    pub fn has_session(&self, volume: &VolumeId, node: &NodeId) -> bool {
        self.sessions.get(volume).is_some_and(|nodes| nodes.contains(node))
    }

    /// Why the device cannot show whether the command has taken effect.
    pub(super) fn cannot_prove(&self, command: &DeviceCommand) -> Option<(&'static str, &'static str)> {
        if self.proves_no_revoke && matches!(command, DeviceCommand::Revoke { .. }) {
            return Some(("no access is listed", "sessions are not shown"));
        }
        let is_hidden = self.switch.hides_state && matches!(command, DeviceCommand::Close { .. });
        is_hidden.then_some(("it is configured as closed", NO_STATE))
    }

    /// Whether the device is in the state that the command asks for.
    pub fn holds(&self, command: &DeviceCommand) -> bool {
        let has = |of: &BTreeMap<VolumeId, BTreeSet<NodeId>>, volume, node| {
            of.get(volume).is_some_and(|nodes: &BTreeSet<NodeId>| nodes.contains(node))
        };
        if let Some((node, is_blocked)) = self.ceph.change_by(command) {
            return self.ceph.reads(node, is_blocked);
        }
        match command {
            DeviceCommand::Close { node } | DeviceCommand::Open { node, .. }
                if self.switch.pending.contains_key(node) =>
            {
                false
            }
            DeviceCommand::Revoke { node, volume } => {
                !has(&self.rights, volume, node) && !has(&self.sessions, volume, node)
            }
            DeviceCommand::Snapshot { volume, name } => self.snapshots.contains(&(volume.clone(), *name)),
            DeviceCommand::Restore { volume, name } => self.restored.get(volume) == Some(name),
            DeviceCommand::Attach { node, volume } | DeviceCommand::Make { volume, holder: node } => {
                self.rights.get(volume).is_some_and(|nodes| nodes.len() == 1 && nodes.contains(node))
            }
            DeviceCommand::Close { node } => self.ports.get(node).is_none_or(Option::is_none),
            DeviceCommand::Open { node, vlan } => self.ports.get(node) == Some(&Some(*vlan)),
            DeviceCommand::Boot { node, instance, epoch } => {
                self.roles.get(instance) == Some(&(node.clone(), *epoch))
            }
            DeviceCommand::PowerOff { .. }
            | DeviceCommand::ShutDown { .. }
            | DeviceCommand::Interrupt { .. }
            | DeviceCommand::Block { .. }
            | DeviceCommand::Unblock { .. }
            | DeviceCommand::PowerOn { .. } => false,
        }
    }

    /// Takes note of the token; false if the object has seen a newer one and the device compares them.
    fn is_fresh(&mut self, command: &DeviceCommand, token: LogIndex) -> bool {
        let newest = self.newest.entry(command.object()).or_default();
        let fresh = token >= *newest;
        *newest = (*newest).max(token);
        fresh || !self.compares_tokens
    }

    /// The other node that has the volume, for a device that refuses a second one; or whoever has it, if its state is to be
    /// kept.
    pub fn holder(&self, command: &DeviceCommand) -> Option<NodeId> {
        match command {
            DeviceCommand::Attach { node, volume } | DeviceCommand::Make { volume, holder: node } => {
                let other = |nodes: &BTreeSet<NodeId>| nodes.iter().find(|other| *other != node).cloned();
                self.rights.get(volume).and_then(other).filter(|_| self.is_exclusive)
            }
            DeviceCommand::Snapshot { volume, name: SnapshotName::Failover(_) }
            | DeviceCommand::Restore { volume, .. } => self.rights.get(volume)?.first().cloned(),
            DeviceCommand::Snapshot { name: SnapshotName::Backup(_), .. } => None,
            DeviceCommand::Revoke { .. }
            | DeviceCommand::Close { .. }
            | DeviceCommand::Open { .. }
            | DeviceCommand::Block { .. }
            | DeviceCommand::Unblock { .. }
            | DeviceCommand::Boot { .. } => None,
            DeviceCommand::PowerOff { .. }
            | DeviceCommand::ShutDown { .. }
            | DeviceCommand::Interrupt { .. }
            | DeviceCommand::PowerOn { .. } => None,
        }
    }
}

/// Why a device rejected a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeviceRejection {
    /// It has seen a newer command.
    Old { newest: LogIndex },
    /// Somebody else has it.
    Held(NodeId),
    /// It does not say why.
    Just,
}

impl WorldState {
    /// A provider's command arrives and takes effect, if the device lets it.
    pub fn change(&mut self, command: &DeviceCommand, token: LogIndex) -> Result<(), DeviceRejection> {
        if !self.array.is_fresh(command, token) {
            let newest = self.array.newest.get(&command.object()).copied().unwrap_or_default();
            return Err(DeviceRejection::Old { newest });
        }
        if let Some(holder) = self.array.holder(command) {
            return Err(DeviceRejection::Held(holder));
        }
        self.fact(Fact::Struck { command: command.clone() });
        self.take_effect(command);
        Ok(())
    }

    pub(super) fn take_effect(&mut self, command: &DeviceCommand) {
        if let Some((node, is_blocked)) = self.array.ceph.change_by(command) {
            return self.set_blocked(node, is_blocked);
        }
        match command {
            DeviceCommand::Revoke { node, volume } if self.array.proves_no_revoke => {
                if self.array.rights.entry(volume.clone()).or_default().remove(node) {
                    self.array.stale.insert((volume.clone(), node.clone()));
                }
            }
            DeviceCommand::Revoke { node, volume } => {
                self.array.rights.entry(volume.clone()).or_default().remove(node);
                // The session is dropped in a second step, as `tgtadm --op delete --mode conn` is one.
                let (node, volume, pause) = (node.clone(), volume.clone(), self.dice.between(0, 20_000));
                self.after(pause, move |inner| {
                    let has_right =
                        inner.array.rights.get(&volume).is_some_and(|nodes| nodes.contains(&node));
                    if !has_right {
                        inner.session(&volume, &node, false);
                    }
                });
            }
            DeviceCommand::Snapshot { volume, name } => {
                self.array.snapshots.insert((volume.clone(), *name));
                self.disks.keep(volume, *name);
            }
            DeviceCommand::Restore { volume, name } => {
                self.array.restored.insert(volume.clone(), *name);
                self.disks.restore(volume, *name);
            }
            DeviceCommand::Attach { node, volume } | DeviceCommand::Make { volume, holder: node } => {
                self.array.restored.remove(volume);
                self.array.rights.entry(volume.clone()).or_default().insert(node.clone());
                self.use_what_it_may(node);
            }
            DeviceCommand::Close { node } => self.configure_port(node, None),
            DeviceCommand::Open { node, vlan } => self.configure_port(node, Some(*vlan)),
            DeviceCommand::Boot { node, instance, epoch } => {
                self.array.roles.insert(instance.clone(), (node.clone(), *epoch));
            }
            DeviceCommand::PowerOff { .. }
            | DeviceCommand::ShutDown { .. }
            | DeviceCommand::Interrupt { .. }
            | DeviceCommand::Block { .. }
            | DeviceCommand::Unblock { .. }
            | DeviceCommand::PowerOn { .. } => {}
        }
    }

    /// An operator removes the node's access at the storage.
    pub(super) fn revoke_manually(&mut self, node: &NodeId, volume: &VolumeId) {
        self.array.rights.entry(volume.clone()).or_default().remove(node);
        self.array.stale.remove(&(volume.clone(), node.clone()));
        self.session(volume, node, false);
    }

    /// An operator powers the node off, and takes everything from it.
    pub(super) fn strip(&mut self, node: &NodeId) {
        self.lose_power(node);
        for volume in Vec::from_iter(self.array.rights.keys().cloned()) {
            self.revoke_manually(node, &volume);
        }
        self.set_port(node, None);
        self.array.roles.retain(|_, (whom, _)| whom != node);
    }

    /// What the devices have. A port is called as its node.
    pub fn find(&self, check: &Check) -> Finding {
        let is_there = match check {
            Check::Port(_) if self.array.switch.hides_state => {
                return Finding::Unprovable(NO_STATE.to_owned());
            }
            Check::Port(port) => self.machines.keys().any(|node| node.as_str() == port.port),
            // A shared volume has no device that a member could ask.
            Check::Volume(volume) if volume.provider.as_str() == "nas" => true,
            Check::Volume(volume) | Check::Snapshot(volume) | Check::Backup(volume) => {
                self.array.rights.contains_key(&volume.volume)
                    || self.array.ceph.volumes.contains(&volume.volume)
                    || self.array.luns.contains_key(&volume.volume)
            }
            Check::Boot(boot) => boot.image == IMAGE,
            Check::Free(_) => false,
            Check::Blocked(blocked) => self.array.ceph.lists(&blocked.node),
        };
        if is_there { Finding::Fine } else { Finding::Absent(format!("there is no {check}")) }
    }

    pub(super) fn set_port(&mut self, node: &NodeId, vlan: Option<u16>) {
        if self.array.ports.insert(node.clone(), vlan) != Some(vlan) {
            self.fact(Fact::Port { node: node.clone(), vlan });
        }
    }

    fn session(&mut self, volume: &VolumeId, node: &NodeId, open: bool) {
        let sessions = self.array.sessions.entry(volume.clone()).or_default();
        let changed = if open { sessions.insert(node.clone()) } else { sessions.remove(node) };
        if changed {
            self.fact(Fact::Session { node: node.clone(), volume: volume.clone(), open });
        }
    }

    /// The nodes with power that have the part.
    pub(super) fn nodes_with(&self, part: &HeldResource) -> BTreeSet<NodeId> {
        let parts = self.checkers.scene.truth.parts.iter();
        parts
            .filter(|(node, it)| it == part && self.machines[node].power)
            .map(|(node, _)| node.clone())
            .collect()
    }

    /// For storage that every node can reach.
    pub(super) fn set_writers(&mut self, volume: &VolumeId, writers: &BTreeSet<NodeId>) {
        let before = self.array.sessions.get(volume).cloned().unwrap_or_default();
        before.difference(writers).for_each(|node| self.session(volume, node, false));
        for node in writers.difference(&before) {
            self.array.restored.remove(volume);
            self.session(volume, node, true);
        }
    }

    /// A node with power connects to every volume that it has the right to.
    pub fn use_what_it_may(&mut self, node: &NodeId) {
        if !self.machine(node).power || self.machine(node).is_in_firmware {
            return;
        }
        let rights = self.array.rights.iter().filter(|(_, nodes)| nodes.contains(node));
        let stale = self.array.stale.iter().filter(|(_, it)| it == node).map(|(volume, _)| volume);
        let volumes: Vec<VolumeId> = rights.map(|(volume, _)| volume).chain(stale).cloned().collect();
        for volume in volumes {
            self.session(&volume, node, true);
        }
    }

    /// A node without power is connected to nothing.
    pub fn drop_sessions(&mut self, node: &NodeId) {
        let sessions = self.array.sessions.iter().filter(|(_, nodes)| nodes.contains(node));
        let volumes: Vec<VolumeId> = sessions.map(|(volume, _)| volume.clone()).collect();
        for volume in volumes {
            self.session(&volume, node, false);
        }
    }

    /// Tells the first placement to whoever judges.
    pub fn announce(&mut self, node: &NodeId) {
        let vlan = self.array.ports.get(node).copied().flatten();
        let power = self.machine(node).power;
        self.fact(Fact::Power { node: node.clone(), on: power });
        self.fact(Fact::Port { node: node.clone(), vlan });
        self.use_what_it_may(node);
    }
}
