//! How the nodes see a service's addresses from the network (`docs/service-failures.md`).
//!
//! A spare asks the running service as a client would. A *witness* is another machine in the address's network: its router, a member or
//! another spare. If the service does not answer, the witness shows on which side the fault is.

use crate::base::mac::Mac;
use crate::base::primitives::{Epoch, InstanceId, Millis};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

/// Maximum number of addresses that one spare asks.
pub const ASKED_ADDRESSES_MAX: usize = 16;
/// Maximum number of witnesses for one address. Each that is silent lengthens a round of requests by a second.
pub const WITNESSES_MAX: usize = 4;

/// Has a spare ask a running service again and again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientTest {
    pub epoch: Epoch,
    /// The addresses to ask.
    pub addresses: BTreeMap<IpAddr, Witnesses>,
    /// The service's node may hang. The spare runs the check at once, and gives it [`URGENT_CHECK_MAX`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_urgent: bool,
}

/// How long a service has to answer a spare while none of our processes on its node does. Lower: a node that stalls for a moment is fenced.
/// Higher: a node that hangs is replaced later.
pub const URGENT_CHECK_MAX: Millis = Millis::secs(3);

/// The witnesses that the cluster knows for one address. A holder adds its own default router, and the members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Witnesses {
    /// The router that has answered one of the instance's nodes. `None` if the address names its `gateway`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub router: Option<IpAddr>,
    /// For a spare, the other spares. For the instance's node, a machine that answers a spare which does not reach the service. That
    /// one is a [`Dependency::Neighbour`](crate::Dependency::Neighbour).
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub neighbours: BTreeSet<IpAddr>,
}

/// What a node finds in the network of one address, which it holds or has been told to ask.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AddressReport {
    pub instance: InstanceId,
    pub epoch: Epoch,
    #[schema(value_type = String)]
    pub address: IpAddr,
    #[serde(flatten)]
    pub surroundings: Surroundings,
    #[serde(flatten)]
    pub role: AddressRole,
}

/// The other machines that a node reaches on an address's link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Surroundings {
    /// The first witness that answers. The router comes first.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub witness: Option<IpAddr>,
    /// The node's default router, if that is in the address's network and has answered this node or another.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub default_router: Option<IpAddr>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case", tag = "role")]
pub enum AddressRole {
    Holder {
        /// That of the interface which has the address, or will have it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        mac: Option<Mac>,
        /// Another machine has lately said that the address is its own.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        claimed_by: Option<Mac>,
    },
    Client {
        answer: Answer,
        /// Why the answer is less than [`Answer::Service`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        why: Option<String>,
        /// The router that the order names does not answer.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        misses_router: bool,
        /// The spare's own address in that network.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schema(value_type = Option<String>)]
        own_address: Option<IpAddr>,
    },
}

/// How far a spare's requests get. More is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The spare cannot send any.
    Untested,
    /// The spare's link has no carrier, or loses it again and again.
    NoCarrier,
    Silence,
    /// As `Neighbour`, but the instance's check gets no connection.
    NoConnection,
    /// A request for the address's MAC address is answered. A switch may do that from its cache.
    Neighbour,
    /// The service answers the instance's check.
    Service,
}

impl AddressReport {
    pub fn why(&self) -> Option<&str> {
        match &self.role {
            AddressRole::Client { why, .. } => why.as_deref(),
            AddressRole::Holder { .. } => None,
        }
    }
}
