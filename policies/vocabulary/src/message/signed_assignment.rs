//! The evidence that a leader has given an instance to a node.

use crate::base::primitives::{Epoch, InstanceId, LogIndex};
use crate::inventory::Volume;
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A holder keeps this with its record and returns it in each report. So members whose records are out of date can tell what they have
/// assigned from what a node makes up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedAssignment {
    pub instance: InstanceId,
    pub epoch: Epoch,
    pub volumes: BTreeSet<Volume>,
    pub addresses: BTreeSet<IpAddr>,
    /// The log entry that had last verified the cluster's records, or 0. After a later one, the assignment no longer disarms the cluster.
    pub verified: LogIndex,
    /// Covers the other fields and the node's agent key. The member that serves the holder adds it to an order, and removes the whole
    /// assignment from a report if it is wrong.
    pub signature: String,
}
