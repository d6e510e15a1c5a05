//! Small worlds: exhaustive exploration of all event orders for two real engines.
//!
//! Why it exists: scenarios show what happens in one order, the simulator in many; here it is all of them, for worlds
//! small enough. The engines are the production ones (`policies::Engine` with its log, planner, drains, proposals);
//! only log, lease, devices and time are the world's. What it never does: model the core a second time.
//!
//! Each shortcut that a simpler design would take must break a law, or these worlds would be too small to mean anything.
//! `cargo test -p small-worlds -- --nocapture` prints what was found.
//!
//! What is left out, to keep the worlds small. Failovers begin with an operator's order: judging is the scenarios' work.
//! The log is faster than any device, and an election may come between any two entries. Two equal commands on their way
//! are one, which may arrive twice at a price. A command that was sent is gone after `effect_max`, and a deposed
//! leader's lease is over before its successor is elected: this is what R5 assumes, and where a shortcut drops it.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    reason = "a test fails by panicking"
)]

mod cluster;
mod copies;
mod events;
mod explore;
mod ground_truth;
mod holder;
mod invariants;
mod leases;
mod member;
mod naive;
mod shared;
mod spec;
mod world;
pub mod worlds;

pub use copies::{CopyKind, CopyShortcut, CopyWorld};
pub use explore::{ExplorationReport, explore};
pub use invariants::Invariant;
pub use leases::{HandshakeShortcut, HandshakeWorld, LeaseTrouble, WaitShortcut, WaitWorld};
pub use shared::{SharedShortcut, SharedWorld};
pub use spec::WorldSpec;
