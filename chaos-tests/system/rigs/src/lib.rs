//! The test rigs: faulty environments that the supervisor is tested against.
//!
//! What this is: the emulated rack of machines, BMCs, storage array, switch and boot service.
//! Why it exists: a failover is proved by whoever stores the data, on machines that hang, lie and come back.
//! What it never does: no part of the product depends on it, and it knows nothing of the supervisor's insides.

#![deny(clippy::wildcard_enum_match_arm)]

mod bench;
pub mod cli;
pub mod cloud;
pub mod demo;
pub mod field;
pub mod fuzzing;
pub mod harness;
pub mod lab;
pub mod rack;
