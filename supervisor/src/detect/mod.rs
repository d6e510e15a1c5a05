//! Receives heartbeats and probes nodes.

pub mod flight;
pub mod ingest;
pub(crate) mod poll;
pub mod probe;
pub(crate) mod roster;
pub mod witnesses;
