//! The decision engine of the failover supervisor.
//!
//! This crate contains the replicated state machine, the failure detector, the planner and the fencing limits. All decisions are made
//! here, so that they can be read, replayed and tested without hardware. It uses no async, clock, network, files, randomness or
//! logging: time and ids are arguments.
//!
//! ```text
//! sample -> observe -> judge -> [log] -> plan -> [log] -> effects -> execute -> outcome -> [log]
//! ```
//!
//! The runtime calls [`Engine::handle`] with an [`Input`] and executes the returned [`Output`]s. State changes only in
//! [`ClusterState::apply`].

#![deny(clippy::wildcard_enum_match_arm)]

mod abort;
pub mod access;
mod admission;
mod agent_key;
mod applies;
mod apply;
mod backup;
mod bmc_address;
mod brake;
mod claim;
mod clean;
pub mod command;
pub mod concession;
mod console_text;
mod correction;
pub mod coverage;
mod delete;
mod describe;
mod describe_service;
mod desired;
mod disk_check;
mod disk_copy;
mod doubt;
mod drift;
mod drill;
pub mod engine;
mod fence_readiness;
pub mod flatten;
pub mod flight;
pub mod gap;
mod gates;
mod holders;
mod inside;
mod issued;
mod judge;
pub mod keys;
mod ladder;
mod ledger;
mod leftovers;
mod level;
mod limits;
mod means;
mod memory;
mod old_disk;
pub mod order_status;
mod orders;
mod pace;
mod pieces;
mod placement;
pub mod plan;
mod planner;
pub mod policy;
pub mod preview;
pub mod problems;
mod proposals;
mod quorum;
mod reachability;
pub mod readiness;
pub mod records;
mod rename;
pub mod replay;
mod revise;
mod risk;
pub mod role;
pub mod schedule;
pub mod select;
mod service_health;
mod severity;
mod sights;
pub mod spares;
pub mod state;
mod steps;
pub mod text;
mod unable;
mod users;
mod values;
mod verification;
mod verify;
pub mod view;
pub mod wait_end;
mod waiting;
pub mod watch;
pub mod webhook;
mod webhook_state;
pub mod window;
mod wiring;
mod withdraw;

pub use applies::Applies;
pub use command::*;
pub use concession::*;
pub use console_text::hide_console_text;
pub use coverage::{Cover, Coverage, HoldReason, Loss};
pub use drift::{Differences, Drift, FieldDrift, ObjectDrift};
pub use engine::{Engine, IncapableReason, Input, Output, ProbeRequest, WatchedBy};
pub use fence_readiness::FenceReadiness;
pub use gap::{CoverageLoss, coverage_losses};
pub use keys::{KEYS, PolicyKey, ValueKind};
pub use ledger::Operation;
pub use means::{ExecutionTarget, FenceLevel};
pub use memory::REPORT_AGE_MAX;
pub use order_status::{OrderStatus, OrderTracker};
pub use plan::*;
pub use policy::*;
pub use preview::{BeforeAfter, FenceDecision, LossSummary, Preview};
pub use readiness::{CHECK_EVERY, CheckResult};
pub use revise::{POLICIES_MAX, VERSIONS_RETAINED_MAX};
pub use risk::{LastResort, Risk};
pub use select::*;
pub use service_health::{ServiceCondition, ServiceHealth};
pub use spares::{SpareUse, spare_uses};
pub use state::*;
pub use unable::LintFinding;
pub use values::Values;
pub use verification::{PendingVerification, VerificationResult};
pub use view::*;
pub use vocabulary::*;
pub use waiting::*;
pub use window::{BadWindow, Window, WindowPosition};
pub use withdraw::ORDER_WAIT_MAX;
