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
//! The runtime calls [`Engine::handle`] with an [`Input`] and executes the returned [`Output`]s. A member's state is a
//! [`CommittedState`], which only a log entry can change.

#![deny(clippy::wildcard_enum_match_arm)]

mod apply;
pub mod detect;
pub mod engine;
mod event;
pub mod model;
mod planner;
pub mod policy;
pub mod preflight;
pub mod query;
mod rules;
pub mod state;
pub mod util;

pub use apply::committed::{CommittedState, StateChange};
pub use apply::policy_versions::{POLICIES_MAX, VERSIONS_RETAINED_MAX};
pub use engine::delays::Delays;
pub use engine::view::*;
pub use engine::{Engine, IncapableReason, Input, Output, ProbeRequest, ReportPace, WatchedBy};
pub use event::{Applied, Event, EventCode, EventKind, EventSubject, RestartFailure};
pub use model::actor::Actor;
pub use model::command::*;
pub use model::console_text::hide_console_text;
pub use model::disk_verification::{PendingVerification, VerificationResult};
pub use model::plan::*;
pub use model::waiting::*;
pub use policy::addresses::{Addresses, UnprovenAddress};
pub use policy::applies::Applies;
pub use policy::keys::{KEYS, PolicyKey, ValueKind, stored_key};
pub use policy::relaxation::*;
pub use policy::window::{BadWindow, Window, WindowPosition};
pub use policy::*;
pub use preflight::fence_readiness::FenceReadiness;
pub use preflight::lint::LintFinding;
pub use preflight::power_need::PowerNeed;
pub use preflight::readiness::{CHECK_EVERY, CheckResult};
pub use preflight::risk::{LastResort, Risk};
pub use query::coverage::{Cover, Coverage, HoldReason, Loss};
pub use query::coverage_loss::{CoverageLoss, coverage_losses};
pub use query::drift::{Differences, Drift, FieldDrift, ObjectDrift};
pub use query::escalation::Escalation;
pub use query::order_status::{OrderStatus, OrderTracker};
pub use query::preview::{BeforeAfter, FenceDecision, LossSummary, Preview, preview};
pub use query::spares::{SpareUse, fence_warning, spare_uses};
pub use rules::holder_contacts::{HeardHolder, HelloEvidence};
pub use rules::leader_state::{LeaseRefusals, REPORT_AGE_MAX};
pub use state::execution_target::{ExecutionTarget, FenceLevel};
pub use state::join_codes::free_expiry;
pub use state::ledger::Operation;
pub use state::orders::ORDER_WAIT_MAX;
pub use state::orders::admission::{ADMISSION, AdmissionRow, AdmissionRule, SITUATIONS, Situation};
pub use state::select::*;
pub use state::service_health::{ServiceCondition, ServiceHealth};
pub use state::*;
pub use util::invariant::BrokenInvariants;
pub use vocabulary::*;
