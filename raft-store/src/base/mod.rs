//! Types, settings and clocks that all other modules use.

pub(crate) mod clock;
pub(crate) mod config;
pub(crate) mod connection_limiter;
pub mod environment;
pub(crate) mod event;
pub(crate) mod frame;
pub(crate) mod inbox;
pub(crate) mod peer_status;
pub(crate) mod record;
pub mod state_json;
pub(crate) mod time;
pub(crate) mod types;
