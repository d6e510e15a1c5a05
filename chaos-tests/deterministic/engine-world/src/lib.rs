//! The world around the pure engine. It has two drivers: the scenarios (`policies/tests/all/world`) and the seeded operator.
//!
//! * [`Cluster`]: the clock, the queue of events, the log with its state, and the answers to an engine's questions.
//! * [`Server`] and its [`Bmc`]: power, boots, hangs, and the faults of the fence device.
//! * [`Providers`]: what storage, switches and clouds say of their objects.
//! * [`HolderLink`]: a holder, what it has heard from the leader, and its report.
//!
//! Nothing here calls a driver or makes time pass. A driver says how long each thing takes, and which faults happen.
//!
//! Each driver keeps the loop that feeds its engines, because a scenario plays seconds and sends every heartbeat and poll to three
//! members, while the operator skips hours and gives one member only the changes. Each also keeps what its servers run, because a
//! scenario reads that from the cluster's state, while the operator's checkers need it from the commands that the devices got.

mod bmc;
mod cluster;
mod confirmation;
mod holder_link;
mod providers;
mod questions;
mod queue;
mod server;

pub use bmc::{Bmc, BmcMode, goes_to_bmc};
pub use cluster::{Cluster, Entry, Submission};
pub use confirmation::Readings;
pub use holder_link::{HolderLink, LeaderAnswer, MOUNTED_BY_HAND};
pub use providers::Providers;
pub use questions::OUTLETS_READ;
pub use queue::{EventKey, EventQueue};
pub use server::{Server, System};
