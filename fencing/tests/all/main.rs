//! All tests of this crate from outside, in one binary: linking takes longer than most of them.
//!
//! `real` starts other people's programs, which `.ci/tools` installs; `cargo test -p fencing -- --skip real::` leaves it out. `live`
//! needs a whole cloud: `make test-openstack`.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod agent;
mod check;
mod codec;
mod commands;
mod contract;
mod diagnosis;
mod failover;
mod given_up;
mod health;
mod ipmi;
mod ipmi_bmc;
mod ipmi_firmware;
mod ironic;
mod live;
mod recordings;
mod redfish;
mod redfish_bmc;
mod redfish_firmware;
mod replay;
mod real {
    mod agents;
    mod ipmi_sim;
    mod sushy;
    mod tls;
    mod virsh;
}

use std::time::Duration;
use tokio::time::Instant;

/// For what takes a moment; generous, for machines are shared.
const PATIENCE: Duration = Duration::from_secs(60);

fn within(time: Duration) -> Instant {
    Instant::now() + time
}
