//! All tests of this package in one program, so that the product is linked once for them.
//!
//! `cargo test -p demo -- --skip real::` leaves out what needs more than this package and its own programs.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a test fails by panicking, and prints what it found"
)]

mod rack;
mod real;
