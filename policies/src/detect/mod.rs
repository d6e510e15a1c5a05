//! One member's view of the nodes: heartbeats, probes, outages, abstention and the flight record.

pub(crate) mod abstention;
pub mod flight;
pub(crate) mod observations;
pub(crate) mod outages;
pub(crate) mod reachability;
pub mod watch;
