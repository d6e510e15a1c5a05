//! The wire formats that agents and members share.

pub mod heartbeat;
pub(crate) mod http;
pub mod inventory;
pub mod key;
pub mod reply;
pub mod roster;
pub mod sealed;
pub mod watermark;

/// Maximum number of members on one path. A cluster has 3 or 5, and grows by one before it shrinks.
pub const MEMBERS_MAX: usize = 16;
