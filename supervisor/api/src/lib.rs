//! The supervisor's HTTPS API as a client sees it: request and response types, errors, and the client itself.
//!
//! `hactl` and the daemon both build on this crate. It contains no server, no Raft and no device driver, so a client builds without
//! them.

pub mod base;
pub mod client;
mod problem;
pub mod progress;
pub mod security;
pub mod types;

pub use problem::{ErrorCode, Problem};
