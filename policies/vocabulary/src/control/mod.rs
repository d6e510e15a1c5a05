//! The inputs and outputs of the control loop: observations of nodes, and effects on devices.

pub(crate) mod effect;
pub(crate) mod health;
pub(crate) mod node_lease;
pub(crate) mod observation;
pub(crate) mod reach;
