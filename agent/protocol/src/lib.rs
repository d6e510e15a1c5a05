//! The wire formats that agents and members share. Nothing here opens a socket.
//!
//! Each datagram has a 128-bit keyed BLAKE3 MAC, and none is encrypted. A heartbeat's sequence only grows within a boot, so members count
//! and drop forged, modified and replayed ones. A member that has just started knows no sequence: until it receives a current heartbeat,
//! a replay can make a node look alive or shut down to that member. A verdict still needs a majority of the members.

pub mod disk;
pub mod heartbeat;
pub mod hello;
pub mod inventory;
pub mod join;
pub mod key;
pub mod lease;
pub mod reply;
pub mod roster;
pub mod sealed;
mod signing;
pub mod watermark;

/// Maximum number of members on one path. A cluster has 3 or 5, and grows by one before it shrinks.
pub const MEMBERS_MAX: usize = 16;
