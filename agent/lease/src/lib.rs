//! A node's side of its lease: when its watchdog is fed, and when its holder may hold. `docs/development/architecture.md` has the argument.
//!
//! Two processes take part, so that either may be stopped or upgraded. They exchange two files:
//!
//! ```text
//! holder (Requester)  ── FeederTask: the terms, and whether it holds anything ──►  feeder (Feeder)
//!                     ◄── FeederState: the lease that the watchdog enforces ────
//! ```
//!
//! The holder takes nothing until the feeder has begun a lease for its request. From then on only the holder's word that nothing is left ends
//! that lease's enforcement, or else an order that suspends it.
//!
//! It has no I/O, clock or threads. Times are [`Millis`](vocabulary::Millis) since the node's boot.

#![deny(clippy::wildcard_enum_match_arm)]

mod drill;
mod feeder;
mod messages;
mod requester;

pub use drill::{DrillRecord, Drills};
pub use feeder::{ASK_EVERY, Feeder};
pub use messages::{FeederState, FeederTask, Lease};
pub use requester::{LeaseView, Requester};
