//! Read-only questions about the state, for the API, the console and the metrics.

pub mod coverage;
pub mod coverage_loss;
pub(crate) mod drift;
pub mod order_status;
pub mod preview;
pub mod problems;
pub mod replay;
pub mod spares;
pub mod wait_end;
