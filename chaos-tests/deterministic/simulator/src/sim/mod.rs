//! The deterministic simulator: runs the whole product in an environment generated from one seed.
//!
//! What this is: three or five members, each the real engine, the real store (openraft and redb), the real loop and
//! executor, on simulated disks, networks, clocks, BMCs, volumes and switches.
//! Why it exists: a fault that needs three coincidences is found here in minutes, and found again by its seed.
//! What it never does: change a line of the product. What members stand on is given to them (`raft_store::base::environment`,
//! `supervisor::execute::drivers`); the clock and the random numbers of the C library are replaced for this process (`libc`).
//!
//! ```text
//! script     what a seed decides: knobs, and a list of faults with their times
//!   small    the same for the short seeds of the modes `copies` and `inside`
//! simulation plays it: forms the cluster, steps the world, steps each member
//!   world    one clock, one queue; net, disk, machine, array, outside: what members touch
//!   member   one life: the product on a tokio runtime of its own, whose clock is paused
//!   trouble  what each fault means; copies, inside, witness: what only those modes have
//!   services what the mode `services` draws; service_faults, and holder*: each node's real holder on an emulated machine
//!   proofs   what the mode `proofs` draws; proof_faults; ceph, reservations, switch: its devices
//!   outages  the faults of links, gateways and storage that both modes draw
//!   large    what the mode `large` draws; rest_audit: what it demands of resting holders
//!   orders   the mode `orders` and its operator; firmware: fenced machines that boot; names: renamed nodes
//!   sites    the mode `sites`: drawn sites, independent faults, and a judge of its own
//! ../checkers judge every fact
//! ```
#![allow(
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    reason = "a simulator that is wrong must stop at once, as an assertion does; it runs on 64 bits"
)]

pub mod array;
pub mod campaign;
mod ceph;
mod colocated;
pub mod combinations;
mod copies;
pub mod disk;
pub mod drivers;
pub mod explain;
pub mod fault;
mod firmware;
mod guard;
pub mod half_broken;
mod holder;
mod holder_actions;
mod holder_faults;
mod holder_link;
pub mod inject;
mod large;
pub mod libc;
mod lying_node;
pub mod machine;
pub mod member;
mod names;
pub mod net;
mod orders;
mod outages;
mod proof_faults;
pub mod proofs;
mod reservations;
mod rest_audit;
pub mod script;
mod service_faults;
pub mod services;
pub mod setup;
pub mod simulation;
pub mod sites;
mod slow_links;
mod small_modes;
mod switch;
pub mod trace;
mod upgrade;
mod watchdog;
mod watermarks;
pub mod world;

pub use world::ExitCause;
