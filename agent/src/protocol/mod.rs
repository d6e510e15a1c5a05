//! The wire formats that agents and members share.
//!
//! Each datagram has a 128-bit keyed BLAKE3 MAC, and none is encrypted. A heartbeat's sequence only grows within a boot, so members count
//! and drop forged, modified and replayed ones. A member that has just started knows no sequence: until it receives a current heartbeat,
//! a replay can make a node look alive or shut down to that member. A verdict still needs a majority of the members.

pub mod heartbeat;
pub mod hello;
pub(crate) mod http;
pub mod inventory;
pub mod key;
pub(crate) mod leader;
pub mod reply;
pub mod roster;
pub mod sealed;
mod signing;
pub mod watermark;

/// Maximum number of members on one path. A cluster has 3 or 5, and grows by one before it shrinks.
pub const MEMBERS_MAX: usize = 16;
