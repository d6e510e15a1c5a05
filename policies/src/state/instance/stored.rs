//! Reads an instance's record from a snapshot of any release.

use super::{Evacuation, InstanceRecord};
use crate::model::Waiting;
use crate::state::Approval;
use crate::state::{
    Backup, DependencyRecord, DifferenceRecord, DiskCopy, Order, Replication, Reservations, RunHistory,
};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use vocabulary::{Epoch, Instance, LogIndex, NodeId, PolicyId, Restart, VolumeId};

/// The stored form of [`InstanceRecord`]. Snapshots that predate policy selection have no `policy`.
#[derive(Deserialize)]
pub(super) struct StoredInstance {
    instance: Arc<Instance>,
    node: NodeId,
    epoch: Epoch,
    evacuate: Option<Evacuation>,
    #[serde(default)]
    policy: Option<PolicyId>,
    #[serde(default)]
    backups: Vec<Backup>,
    #[serde(default)]
    copy: Option<Box<DiskCopy>>,
    #[serde(default)]
    was_moved: bool,
    #[serde(default)]
    pause: Option<Order>,
    #[serde(default)]
    is_new: bool,
    #[serde(default)]
    reservations: Reservations,
    #[serde(default)]
    needs_revision: Option<LogIndex>,
    #[serde(default)]
    restart: Option<Restart>,
    #[serde(default)]
    dependencies: DependencyRecord,
    #[serde(default)]
    replications: BTreeMap<VolumeId, Replication>,
    #[serde(default)]
    runs: RunHistory,
    #[serde(default)]
    differences: DifferenceRecord,
    #[serde(default)]
    withheld: Option<Box<Waiting>>,
    #[serde(default)]
    approval: Option<Box<Approval>>,
    #[serde(default)]
    stays_away: Option<Box<Order>>,
}

impl From<StoredInstance> for InstanceRecord {
    fn from(stored: StoredInstance) -> Self {
        let StoredInstance {
            instance,
            node,
            epoch,
            evacuate,
            policy,
            backups,
            copy,
            was_moved,
            pause,
            is_new,
            reservations,
            needs_revision,
            restart,
            dependencies,
            replications,
            runs,
            differences,
            withheld,
            approval,
            stays_away,
        } = stored;
        let policy = policy.or_else(|| instance.policy.clone()).unwrap_or_default();
        InstanceRecord {
            instance,
            node,
            epoch,
            evacuate,
            policy,
            backups,
            copy,
            was_moved,
            pause,
            is_new,
            reservations,
            needs_revision,
            restart,
            dependencies,
            replications,
            runs,
            differences,
            withheld,
            approval,
            stays_away,
        }
    }
}
