//! `ha-agent watchdog`: the process that asks the members for this node's lease, and feeds its watchdog. [`node_lease`] decides.
//!
//! It is a process of its own, so that the agent and the holder can be stopped and upgraded. Its main thread touches only the watchdog, its
//! sockets and two files in memory. Other threads read the configuration and write the journal, because those can hang with a disk.

mod device;
mod grants;
mod process;
mod settings;
mod setup;
pub(crate) mod shared_file;

pub use process::run;
pub use setup::{Choice, disable, enable};
