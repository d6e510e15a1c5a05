//! The world that lies: everything that the supervisor is tried against.
//!
//! What this is: the emulated rack of machines, BMCs, storage array, switch and boot service.
//! Why it exists: a failover is proved by whoever stores the data, on machines that hang, lie and come back.
//! What it never does: no part of the product depends on it, and it knows nothing of the supervisor's insides.

#![deny(clippy::wildcard_enum_match_arm)]

#[cfg(feature = "sim")]
mod cargo;
pub mod checkers;
#[cfg(feature = "testbeds")]
mod clock;
#[cfg(feature = "testbeds")]
pub mod cloud;
#[cfg(feature = "testbeds")]
pub mod command;
#[cfg(feature = "testbeds")]
pub mod demo;
#[cfg(feature = "testbeds")]
pub mod field;
#[cfg(feature = "testbeds")]
pub mod fuzzing;
#[cfg(feature = "testbeds")]
pub mod lab;
#[cfg(feature = "testbeds")]
pub mod netns;
#[cfg(feature = "sim")]
pub mod planted;
#[cfg(feature = "testbeds")]
pub mod rack;
#[cfg(feature = "sim")]
pub mod sim;
