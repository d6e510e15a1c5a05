//! The part of a holder's order that says what it must not acquire.

use crate::base::primitives::{NodeId, VolumeId};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The volumes and addresses of an instance that another node uses or may still use, each with one such node. The instance's holder keeps
/// those that it has in place, and acquires none of the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UsedElsewhere {
    pub volumes: BTreeMap<VolumeId, NodeId>,
    pub addresses: BTreeMap<IpAddr, NodeId>,
}

impl UsedElsewhere {
    pub fn is_empty(&self) -> bool {
        self.volumes.is_empty() && self.addresses.is_empty()
    }
}
