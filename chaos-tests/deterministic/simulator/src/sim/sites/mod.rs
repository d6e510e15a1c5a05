//! The mode `sites`: a search for faults that nobody has scripted.
//!
//! ```text
//! kind, draw   what a seed decides: a site and its faults, as plain data
//! kept         the draws of the seeds that have found a bug
//! script       the site as a script and an inventory of the simulator
//! player       makes the faults true in the world, and reports what the machines and the client show
//! judge        five rules on those reports; it never learns which fault was drawn
//! overlaps     which kinds of fault have met on which kinds of site
//! ```

pub mod draw;
mod judge;
mod kept;
pub mod kind;
pub mod overlaps;
mod player;
mod script;

pub use judge::KNOWN_PREFIX;
pub(super) use player::{Player, TICK};
pub(super) use script::{
    describe, do_all_watchdogs_count, furnish, order_for_watchdogs, orders_for_cold_spares, script,
};

/// What a few hundred seeds must have reached.
pub const INTERESTING: [&str; 4] = [POWER_OFF, TAKEOVER, PROTECTION_TESTED, OPERATOR_MOUNT];

const POWER_OFF: &str = "the cluster powers a machine off";
const TAKEOVER: &str = "another machine serves the client";
const PROTECTION_TESTED: &str = "the active node hangs under PROTECTED";
const NEIGHBOUR_LEAVES: &str = "a service leaves before its node is fenced for another";
const OPERATOR_MOUNT: &str = "an operator mounts a volume";
