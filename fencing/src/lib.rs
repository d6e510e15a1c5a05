//! Power fencing.
//!
//! What this is: reading and setting the power of nodes, and the one algorithm that proves that a node is off. Why it exists: "the BMC
//! accepted the command" is not "the node is off"; later failover steps need the observed power state.
//! What it never does: decide which node to fence, or trust an acknowledgement.

#![deny(clippy::wildcard_enum_match_arm)]

pub mod agent;
mod backoff;
pub mod check;
pub mod console;
mod fence;
mod health;
pub mod ipmi;
pub mod ironic;
mod power;
pub mod redfish;
pub mod survey;
mod transcript;

pub use backoff::Urgency;
pub use console::{Console, ConsoleInputError};
pub use fence::{carry_out, fence, interrupt, power_on, shut_down};
pub use health::HealthReading;
pub use power::{Bmc, Confidence, Driver, DriverError, PowerCommand, PowerDriver, PowerStatus};
