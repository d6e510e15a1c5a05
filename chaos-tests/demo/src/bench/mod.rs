//! Benchmarks with the real programs.

pub(crate) mod failover;
pub(crate) mod fence;
pub(crate) mod fleet;
pub(crate) mod policy;
pub(crate) mod scale;
