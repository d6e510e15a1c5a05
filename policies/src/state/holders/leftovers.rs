//! Volumes and addresses that a node may still hold after its instance was changed or deleted.
//!
//! No other node gets these volumes and addresses until the node that had them has reported that they are gone, or has been powered off.

use crate::model::{Verdict, Waiting};
use crate::state::{ClusterState, InstanceRecord, NodeRecord, NodeState};
use crate::util::records::Tag;
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use utoipa::ToSchema;
use vocabulary::{HolderStatus, Instance, LogIndex, Volume};

impl Leftovers {
    /// The first leftover volume or address that the instance also uses.
    fn shared_with(&self, instance: &Instance) -> Option<String> {
        let volume = instance.volumes.iter().find(|it| self.volumes.contains(it));
        let address =
            || instance.addresses.iter().map(|it| it.address.ip).find(|it| self.addresses.contains(it));
        volume.map(|it| format!("volume {}", it.volume)).or_else(|| Some(format!("address {}", address()?)))
    }
}

impl NodeRecord {
    /// The leftovers that remain after a holder process reports. A report clears nothing if it is stale, or if the holder had not yet seen
    /// the change.
    pub(crate) fn leftovers_after(&self, seen: LogIndex, status: &HolderStatus) -> Option<Box<Leftovers>> {
        let mut left = self.leftovers.clone()?;
        if seen >= left.since && status.stale.is_none() {
            left.volumes.retain(|volume| status.holdings().any(|it| it.volumes.contains(volume)));
            left.addresses.retain(|address| status.holdings().any(|it| it.addresses.contains(address)));
        }
        (!left.volumes.is_empty() || !left.addresses.is_empty()).then_some(left)
    }

    pub(crate) fn is_proven_off(&self) -> bool {
        matches!(&self.state, NodeState::Quarantined { proof, .. } if proof.leaves_nothing_held())
    }
}

impl ClusterState {
    /// Why the instance's node may not start the instance yet: another node has leftovers or strays of it.
    pub(crate) fn held_elsewhere(&self, record: &InstanceRecord) -> Option<Waiting> {
        self.strays_elsewhere(record).or_else(|| held_by(self.nodes.tagged(Tag::Leftovers), record))
    }

    /// Why the instance could not start on a spare. Strays on its own node count in a planned move: the holder process could not confirm
    /// the release, and the node would be powered off.
    pub(crate) fn move_blocker(&self, record: &InstanceRecord, from: &NodeRecord) -> Option<Waiting> {
        let is_planned = record.has_planned_move();
        let stays_on = is_planned && !matches!(from.verdict, Verdict::Failed(_));
        self.held_elsewhere(record).or_else(|| from.strays_of(&record.instance.name).filter(|_| stays_on))
    }
}

/// Volumes and addresses that a node may still hold and must release (`leftovers.rs`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Leftovers {
    /// The newest log entry that added a volume or address to these leftovers.
    pub since: LogIndex,
    pub volumes: BTreeSet<Volume>,
    #[schema(value_type = BTreeSet<String>)]
    pub addresses: BTreeSet<IpAddr>,
}

impl fmt::Display for Leftovers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let volumes = self.volumes.iter().map(|it| format!("volume {}", it.volume));
        let addresses = self.addresses.iter().map(|it| format!("address {it}"));
        f.write_str(&Vec::from_iter(volumes.chain(addresses)).join(", "))
    }
}

pub(crate) fn held_by<'a>(
    nodes: impl Iterator<Item = &'a NodeRecord>,
    record: &InstanceRecord,
) -> Option<Waiting> {
    nodes.filter(|other| other.node.name != record.node).find_map(|other| {
        let what = other.leftovers.as_ref()?.shared_with(&record.instance)?;
        Some(Waiting::HeldElsewhere { node: other.node.name.clone(), what })
    })
}
