//! A Ceph cluster: every node can map every volume, unless the node is on the blocklist.
//!
//! The monitors acknowledge a change of the blocklist at once, and the OSDs follow later. A mapping outlives its node's entry.

use super::world::WorldState;
use checkers::{DeviceCommand, HeldResource};
use policies::{NodeId, VolumeId};
use std::collections::BTreeSet;

/// The longest usual and the longest rare delay of the OSDs, in µs. The second is longer than a step's deadline.
const OSD_DELAY_MAX: (u64, u64) = (300_000, 4_000_000);

#[derive(Debug, Default)]
pub(super) struct Ceph {
    pub(super) volumes: BTreeSet<VolumeId>,
    /// The monitors' blocklist.
    listed: BTreeSet<NodeId>,
    /// The OSDs' copy of it.
    enforced: BTreeSet<NodeId>,
}

impl Ceph {
    /// The node that a command puts on the blocklist (true) or takes off it. `None` if the command does neither.
    pub(super) fn change_by<'a>(&self, command: &'a DeviceCommand) -> Option<(&'a NodeId, bool)> {
        #[expect(clippy::wildcard_enum_match_arm, reason = "no other command is about a node's access")]
        match command {
            DeviceCommand::Revoke { node, volume } if self.volumes.contains(volume) => Some((node, true)),
            DeviceCommand::Attach { node, volume } if self.volumes.contains(volume) => Some((node, false)),
            DeviceCommand::Block { node } => Some((node, true)),
            DeviceCommand::Unblock { node } => Some((node, false)),
            _ => None,
        }
    }

    /// The reading after the barrier: monitors and OSDs agree.
    pub(super) fn reads(&self, node: &NodeId, is_blocked: bool) -> bool {
        self.listed.contains(node) == is_blocked && self.enforced.contains(node) == is_blocked
    }

    pub(super) fn lists(&self, node: &NodeId) -> bool {
        self.listed.contains(node)
    }

    pub(super) fn refuses(&self, node: &NodeId, volume: &VolumeId) -> bool {
        self.volumes.contains(volume) && self.enforced.contains(node)
    }
}

impl WorldState {
    pub(super) fn set_blocked(&mut self, node: &NodeId, is_blocked: bool) {
        let listed = &mut self.array.ceph.listed;
        if is_blocked {
            listed.insert(node.clone());
        } else if listed.remove(node) {
            self.checkers.scene.sometimes("a node is taken off the blocklist");
        }
        let max = if self.dice.chance(100) { OSD_DELAY_MAX.1 } else { OSD_DELAY_MAX.0 };
        let delay = self.dice.between(10_000, max);
        self.after(delay, |inner| {
            inner.array.ceph.enforced = inner.array.ceph.listed.clone();
            inner.update_ceph_sessions();
        });
    }

    pub(super) fn update_ceph_sessions(&mut self) {
        for volume in self.array.ceph.volumes.clone() {
            let mut writers = self.nodes_with(&HeldResource::Mount(volume.clone()));
            writers.retain(|node| !self.array.ceph.refuses(node, &volume));
            self.set_writers(&volume, &writers);
        }
    }
}
