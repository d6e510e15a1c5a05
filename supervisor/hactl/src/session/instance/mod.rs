//! Commands about instances and their failovers.

pub(crate) mod cold_start;
pub(crate) mod failover;
pub(crate) mod moves;
pub(crate) mod power;
