//! The holder: gives this node the volumes, addresses and units of its instance.

pub mod network;
pub mod program;
pub mod storage;
