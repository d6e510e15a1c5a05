//! Commands about nodes and spares.

pub(crate) mod add;
pub(crate) mod check;
pub(crate) mod console;
pub(crate) mod drill;
pub(crate) mod join_code;
pub(crate) mod spare;
