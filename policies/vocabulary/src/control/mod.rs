//! The inputs and outputs of the control loop: observations of nodes, and effects on devices.

pub(crate) mod effect;
pub(crate) mod observation;
pub(crate) mod reach;
