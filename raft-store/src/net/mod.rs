//! Connections between members.

pub(crate) mod follower;
pub(crate) mod link;
pub(crate) mod listen;
pub(crate) mod pace;
pub(crate) mod peers;
pub(crate) mod raft_client;
pub(crate) mod tls_wire;
