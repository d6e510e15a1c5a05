//! The demo, its benchmarks, and what they share with the other rigs: an emulated rack, and a harness that runs real members.
//!
//! Why it exists: a failover is proved by whoever stores the data, on machines that hang, lie and come back.
//! What it never does: depend on a crate that the programs it starts do not need, since `make demo` would have to build that too.

#![deny(clippy::wildcard_enum_match_arm)]

mod bench;
pub mod cli;
pub mod demo;
pub mod harness;
pub mod rack;
