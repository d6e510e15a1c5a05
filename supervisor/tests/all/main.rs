//! A member as others see it. `cargo test -- --skip real::` leaves out what starts programs.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "what a test did not expect must end it; the helpers of tests are tests too"
)]

mod api;
mod boot;
mod daemon;
mod initiators;
mod owners;
mod real {
    mod agents;
    mod ca_rotation;
    mod command_line;
    mod firmware;
    mod holder_port;
    mod late_address;
    mod probes;
    mod recovery;
    mod renewal;
    mod rights;
    mod webhook;
}
