//! Checks that find out in advance whether a failover would work.

pub(crate) mod failing_step;
pub(crate) mod fence_readiness;
pub(crate) mod lint;
pub(crate) mod power_need;
pub mod readiness;
pub(crate) mod risk;
pub(crate) mod spare_names;
