//! A member's store: the replicated log, the state derived from it, and the event history.
//!
//! Why it exists: every decision must survive any crash on all members. Raft (openraft) replicates the log, redb stores it, and sled
//! stores a searchable history. Only this crate depends on the three.
//! What it never does: decide anything about nodes. `policies::ClusterState::apply` interprets the log entries.
//!
//! - `store`: the interface (propose, read, barrier, `lease_end`); `members`: learners, voters, removal, transfer.
//! - `log` (redb), `machine` (policies), `network`: the traits that openraft requires.
//! - `disk`: one writer thread, one fsync per batch; `identity`: the directory's owner, and no accidental empty start.
//! - `rollback`: detects old copies, clones and removed members from the `peer_status` in each `handshake`.
//! - `time`: the cluster's time of day, from the clocks in those statuses.
//! - `candidacy`: whether this member stands for election; `connectivity`: members reachable in one direction only.
//! - `survivor`: a cluster of one, from a stopped member or a backup.
//! - `lease`: the time in which no other member can lead; `gate`: which votes this member may cast.
//! - `network` -> `peers` -> `link` -> TLS -> `listen`: four connections per pair, one of them for heartbeats.
//! - `environment`: storage and network, on a real machine (`tls_wire`) or in a simulation.
//! - `parse`: the parsers of frames, records and stores, for the fuzz harness.
//! - `frame`: the wire format; `record`: the disk format; `types`: our own structs for both.
//! - `history`, `flight`: stored in `daily_db`, one sled database per day; may be lost.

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
pub use base::types::Member;
pub use safety::rollback::MemberIssue;
pub use storage::daily_db::DailyDbError;
pub use storage::flight::{Blocks, Cursor, FlightReader, FlightStats, FlightWriter};
pub use storage::history::{EventHistory, QUERY_EVENTS_MAX, Query};
pub use storage::identity::OpenError;
pub use storage::survivor::Survivor;
pub use store::members::MemberError;
pub use store::{
    BarrierError, BootstrapError, DEPOSED_MEANWHILE, LogProgress, MESSAGE_BYTES_MAX, PROPOSAL_BYTES_MAX,
    ProposeError, Store,
};
