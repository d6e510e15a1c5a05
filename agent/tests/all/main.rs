//! All tests of this crate from outside. `real` starts the agent: `cargo test -p ha-agent -- --skip real::` leaves it out.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a test's helpers fail by panicking, as the tests themselves do"
)]

mod reservation;

mod real {
    mod allow;
    mod checks;
    mod hold;
    mod isolation;
    mod manual;
    mod network;
    mod process;
    mod readiness;
    mod storage;
}
