//! Routes about one node.

pub(crate) mod console;
pub(crate) mod enrol;
pub(crate) mod fence_check;
pub(crate) mod power;
pub(crate) mod rename;
