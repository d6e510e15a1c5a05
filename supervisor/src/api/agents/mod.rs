//! The listeners for agents: the boot service, requests from holder processes, and join requests.

mod admission;
pub(crate) mod boot;
pub(crate) mod holders;
pub(crate) mod join;
mod replays;
