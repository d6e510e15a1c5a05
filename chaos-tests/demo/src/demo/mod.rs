//! The demo: a cluster, a rack, a fault, and the result.
//!
//! What this is: it runs the real programs as a user would, lets a node fail, tells what happens and why, and lets the
//! storage array judge. Why it exists: a newcomer sees in one command what the program is for, and the same code
//! measures it (`make demo`, `make demo ONCE=1`, `make bench`).
//! What it never does: it asks for no root, touches nothing but loopback and its own directory, leaves nothing
//! running, and prints no number that it did not measure.
//!
//! ```text
//! show, once ── failover ─┬─ harness::rig: three members and a rack
//!                         ├─ progress: prints what happens
//!                         └─ report ── verdict (pure), times (pure)
//! ```

pub(crate) mod failover;
pub(crate) mod kind;
mod once;
mod progress;
pub(crate) mod report;
mod show;
pub(crate) mod times;
pub(crate) mod verdict;

pub use kind::FailureKind;
pub use once::once;
pub use show::show;
