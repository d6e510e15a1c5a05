//! The route handlers, by resource.

pub(crate) mod change;
pub(crate) mod cluster;
pub(crate) mod dashboard;
pub(crate) mod events;
pub(crate) mod instances;
pub(crate) mod inventory;
pub(crate) mod nodes;
pub(crate) mod operations;
pub(crate) mod order_state;
pub(crate) mod orders;
pub(crate) mod policy;
pub(crate) mod read;
pub(crate) mod verify;
