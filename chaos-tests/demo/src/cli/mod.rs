//! The command lines of the programs in `bin/`.
//!
//! Each `main` is neither async nor generic, and starts its own runtime. An async function is compiled in the crate that polls it, so
//! a program that awaited the rigs would compile them again.

pub mod cluster;
pub mod demo;
pub mod rack;
