//! The event history.

use policies::Event;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Response to `events`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Events)]
pub struct EventList {
    /// Oldest first.
    #[schema(value_type = Vec<EventSchema>)]
    pub events: Vec<Event>,
}

/// An event in the history.
#[derive(ToSchema)]
#[schema(as = Event)]
pub struct EventSchema {
    /// The log entry that caused it.
    pub index: u64,
    /// Milliseconds since 1970.
    pub at: u64,
    /// The objects that it concerns, such as `node/n1`, `instance/web`, `failover/f12`.
    pub about: Vec<String>,
    pub text: String,
    /// The kind of event, such as `node_judged` (see docs/reference/events.md). Absent in events recorded by software release f055d52.
    pub code: Option<String>,
    /// Structured details, which depend on `code`.
    #[schema(value_type = Option<std::collections::BTreeMap<String, serde_json::Value>>)]
    pub values: serde_json::Value,
}
