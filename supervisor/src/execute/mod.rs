//! Carries out the engine's effects on devices and providers.

pub(crate) mod agents;
pub mod assignments;
mod comparisons;
pub mod consoles;
pub mod disks;
pub(crate) mod drift;
pub mod drivers;
pub mod executor;
pub mod holders;
pub(crate) mod open_polls;
