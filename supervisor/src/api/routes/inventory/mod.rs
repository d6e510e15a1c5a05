//! Routes about the inventory as a whole, and about providers.

pub(crate) mod cloud;
pub(crate) mod documents;
pub(crate) mod providers;
pub(crate) mod spares;
