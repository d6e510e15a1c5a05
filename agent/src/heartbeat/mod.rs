//! Sends heartbeats to the members.

pub(crate) mod learner;
pub mod sender;
