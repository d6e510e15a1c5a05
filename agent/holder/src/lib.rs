//! The decisions of a node's holder process: which step takes, repairs or releases each instance next, and what to report.
//!
//! It has no I/O, clock or threads, so that the deterministic tests run the same code as `ha-agent hold`. An executor repeats:
//!
//! ```text
//! Holder::finish   for each action that has ended
//! Holder::scope    which parts to look for; the executor inspects the machine
//! Holder::decide   the status to report and the actions to start; the executor saves the record first
//! ```
//!
//! [`Link`] decides in the same way what to send to the members.

#![deny(clippy::wildcard_enum_match_arm)]

mod action;
mod check;
mod error;
mod history;
mod holder;
mod inspection;
mod instance;
mod lifecycle;
mod link;
mod reachability;
mod record;
mod round;
mod strays;
mod tasks;
mod time;
mod unit;

pub use action::{Action, ActionError, ActionResult, Outcome, STOP_MAX, VolumeReading};
pub use check::{CheckError, CheckPace};
pub use holder::{Decision, Holder, describe_overlap, overlap};
pub use inspection::{
    AddressReading, ClientProbe, ClientReading, DependencyReading, Device, HeldReading, Inspection,
    LinkProbe, MountReading, NetworkSample, Observation, Presence, ProbeReadings, Probes, Reply, Scope,
    VolumeProbe,
};
pub use link::{Link, Outgoing, PollResult, RESPONSE_MAX, SentPoll, TaggedOrder, sequence_at};
pub use record::{HoldRecord, MountSource, NodeRecord, PlacedAddress, VolumeConnection, units_and_check};
pub use round::{CONFIRMED_FOR, Instructions, Round, keeps_readiness};
pub use tasks::TaskId;
pub use time::TICK;
pub use unit::{Activity, LastStop, UnitReading};
