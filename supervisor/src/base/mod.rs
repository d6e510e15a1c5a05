//! Configuration, clocks and logging.

pub mod clock;
pub mod config;
pub(crate) mod json;
pub mod notify;
pub(crate) mod pool;
pub(crate) mod resolver;
pub mod telemetry;
