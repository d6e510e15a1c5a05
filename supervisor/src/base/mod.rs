//! Configuration, files, clocks and logging.

pub mod clock;
pub mod config;
pub mod document;
pub mod files;
pub mod guid;
pub mod notify;
pub(crate) mod pool;
pub(crate) mod resolver;
pub mod telemetry;
pub mod time;
