//! All tests of this crate from outside, in one binary: linking takes longer than most of them.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "helpers of tests stop the test")]

mod candidacy;
mod cluster;
mod common;
mod copies;
mod door;
mod membership;
mod slow_links;
mod wire;
