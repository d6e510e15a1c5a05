//! All tests of this crate from outside, in one binary: linking takes longer than most of them.
//!
//! `live` needs a whole cloud: `make test-openstack`.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod lists;
mod live;
mod rules;
mod transcripts;
