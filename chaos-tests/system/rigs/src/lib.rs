//! The rigs that need root or real services: the field, the lab and OpenStack; and the fuzzer's targets.
//!
//! They run members with the harness of the crate `demo`. No part of the product depends on them.

#![deny(clippy::wildcard_enum_match_arm)]

pub mod cli;
pub mod field;
pub mod fuzzing;
pub mod lab;
pub mod openstack;
mod trials;
