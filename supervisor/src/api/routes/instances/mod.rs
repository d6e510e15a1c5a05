//! Routes about one instance.

pub(crate) mod console;
pub(crate) mod moves;
pub(crate) mod power;
pub(crate) mod restore;
