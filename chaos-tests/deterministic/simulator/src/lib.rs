//! Simulation of the whole product, and planted bugs that show that the simulation finds them.
//!
//! A crate of its own because it is built optimised, and the testbeds of `chaos-tests` are not.

#![cfg(feature = "sim")]
#![deny(clippy::wildcard_enum_match_arm)]

mod cargo;
pub mod planted;
pub mod sim;

/// The checkout that this was built from.
pub fn workspace() -> &'static std::path::Path {
    env!("CARGO_MANIFEST_DIR").trim_end_matches("/chaos-tests/deterministic/simulator").as_ref()
}
