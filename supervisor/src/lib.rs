//! The runtime of the failover supervisor: the daemon `ha-supervisord`, and the client of its API.
//!
//! This crate does the I/O that `policies` does not: configuration, certificates, the HTTPS API, probes, the executor, and the loop
//! that feeds the engine. It makes no decisions: every choice that matters is a value that `policies` returned.

mod agents;
pub mod api;
pub mod auth;
pub mod backup;
pub mod client;
pub mod clock;
pub mod clouds;
pub mod concerns;
pub mod config;
mod consoles;
pub mod daemon;
pub mod disks;
pub mod document;
mod drift;
pub mod executor;
pub mod expiry;
pub mod files;
pub mod flight;
pub mod guid;
pub mod holders;
pub mod ingest;
pub mod init;
pub mod inspect;
mod instance_backups;
pub mod invitation;
pub mod metrics;
mod names;
pub mod notices;
pub mod notify;
pub mod outside;
pub mod ownership;
#[doc(hidden)]
pub mod parse;
pub mod pki;
mod poll;
mod pool;
pub mod probe;
pub mod recovery;
pub mod renewal;
mod roster;
pub mod runtime;
pub mod seal;
pub mod service;
#[cfg(test)]
mod story;
pub mod telemetry;
pub mod tenants;
pub mod time;
pub mod tls;
pub mod witnesses;
