//! A member's store: the replicated log, the state derived from it, and the event history.
//!
//! Why it exists: every decision must survive any crash on all members. Raft (openraft) replicates the log, redb stores it, and sled stores
//! a searchable history. No other crate depends on these three libraries.
//! What it never does: decide anything about nodes. `policies::ClusterState::apply` interprets the log entries.
//!
//! [`Store`] is the interface. `docs/development/architecture.md` has the map of the folders.

#![deny(clippy::wildcard_enum_match_arm)]

// Lets the crash tests in this crate use the cluster tests' harness, which refers to the crate by name.
#[cfg(test)]
extern crate self as raft_store;

pub mod base;
#[cfg(test)]
#[path = "../tests/all/common.rs"]
mod common;
mod net;
#[doc(hidden)]
pub mod parse;
#[cfg(test)]
mod real;
mod safety;
mod storage;
mod store;
#[cfg(test)]
mod tests;

pub use base::config::{BadConfig, Config, MemberTls, SnapshotConfig, StoreSettings, Timing};
pub use base::connection_limiter::{ConnectionLimiter, Slot, SlotPermit};
pub use base::event::StoreEvent;
pub use base::peer_status::Watermark;
pub use base::state_json;
pub use base::types::Member;
pub use safety::rollback::{Ineligible, MemberIssue};
pub use storage::daily_db::DailyDbError;
pub use storage::flight::{Blocks, Cursor, FlightReader, FlightStats, FlightWriter};
pub use storage::history::{EventHistory, QUERY_EVENTS_MAX, Query};
pub use storage::identity::OpenError;
pub use storage::survivor::Survivor;
pub use store::members::MemberError;
pub use store::{
    BarrierError, BootstrapError, LogProgress, MESSAGE_BYTES_MAX, PROPOSAL_BYTES_MAX, ProposeError, Store,
};
