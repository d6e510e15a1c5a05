//! The local disk that an instance has left behind in a fenced node.

use crate::model::Rollback;
use crate::policy::window::second;
use crate::state::{InstanceRecord, NodeRecord};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;
use vocabulary::*;

/// The local disk that an instance left in a fenced node. Tracked until the node is a spare again (`old_disk.rs`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OldDisk {
    pub instance: InstanceId,
    /// Set if the instance resumed from an older state, so this disk holds writes that the instance lost.
    pub rollback: Option<Rollback>,
    /// The host that may read the disk, until the node is powered off or released from quarantine.
    #[schema(value_type = Option<String>)]
    pub offered_to: Option<IpAddr>,
}

impl OldDisk {
    /// The local disk that the instance leaves on its node; `None` if filling that disk from the copy never finished.
    pub(crate) fn of(record: &InstanceRecord, rollback: Option<&Rollback>) -> Option<Box<OldDisk>> {
        record.copy.as_ref().filter(|copy| copy.stage != CopyStage::Whole || copy.percent.is_none())?;
        let (instance, rollback) = (record.instance.name.clone(), rollback.cloned());
        Some(Box::new(OldDisk { instance, rollback, offered_to: None }))
    }
}

impl fmt::Display for OldDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let instance = &self.instance;
        match &self.rollback {
            None => write!(f, "of {instance}, which lost none of its data"),
            Some(Rollback::Backup(backup)) => write!(f, "has what {instance} wrote after backup {backup}"),
            Some(Rollback::Replica { .. }) => write!(f, "may have writes that {instance} lost"),
            Some(Rollback::Disk(older)) => {
                write!(f, "has what {instance} wrote after {}", second(older.as_of))
            }
        }
    }
}

impl NodeRecord {
    /// The host that may read the node's old disk.
    pub fn offered_to(&self) -> Option<IpAddr> {
        self.old_disk.as_ref()?.offered_to
    }
}
