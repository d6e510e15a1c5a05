//! The listeners for agents: the boot service, holders and joins.

pub(crate) mod boot;
pub(crate) mod holders;
pub(crate) mod join;
