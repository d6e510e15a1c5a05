//! Records of failed nodes that the cluster did not act on: when, why, on what evidence, and how the refusal ended.
//!
//! The cluster state forgets a refusal at the node's next verdict, but operators investigate later. The records are therefore derived from
//! the event history, and are kept as long as the events.

use super::CodedReason;
use crate::api::ApiState;
use crate::api::http::table::prelude::*;
use axum::Json;
use axum::extract::{Path, Query, State};
use ha_api::types::EventSchema;
use ha_api::{ErrorCode, Problem};
use policies::{Event, LogIndex, Waiting, Wall};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use utoipa::ToSchema;

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(list), Reader, Closed, AnyMember);
    table.add(routes!(one), Reader, Closed, AnyMember);
}

/// Maximum number of events (verdicts, refusals and failover starts) that are read; the newest are used.
const EVENTS_MAX: usize = 5000;
const RECORDS_MAX: usize = 200;

/// A period during which the cluster did not act on a failed node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub(in crate::api) struct RefusalRecord {
    /// The log index and the node, such as `52-n1`. It is the same at every member.
    pub(super) id: String,
    #[serde(skip)]
    index: LogIndex,
    node: String,
    instance: Option<String>,
    at: Wall,
    /// Each reason that was recorded, in order.
    pub(super) reasons: Vec<RefusalReason>,
    /// Each member's observation, as in a failover's decision; `null` if recorded by release f055d52.
    #[schema(value_type = Option<policies::Evidence>)]
    pub(super) evidence: Value,
    /// The preceding verdict as text, if it is still in the history.
    pub(super) verdict: Option<String>,
    /// The verdict, failover or operator's order that ended the refusal; `null` while the refusal lasts.
    #[schema(value_type = Option<EventSchema>)]
    pub(super) end: Option<Event>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[schema(as = Refused)]
pub(in crate::api) struct RefusalReason {
    at: Wall,
    pub(super) reason: CodedReason,
    /// The gates checked before a failover, in order: `name`, `open` (`null`: not checked) and `limit`. `null` if recorded by release
    /// f055d52.
    ///
    /// The names are `armed`, `maintenance`, `hold`, `fences_in_flight`, `fences_per10_min`, `starting`, `disk` (only with a mirror copy),
    /// `spare`, `mode` and, if the node runs a member, `quorum`. An operator's order passes only the two limits of fences, `disk`, `spare`
    /// and `quorum`. Behind the first closed gate, only `maintenance`, `fences_in_flight` and `mode` are recorded.
    #[schema(value_type = Option<Vec<policies::GateStatus>>)]
    pub(super) gates: Value,
}

enum EventKind {
    Verdict,
    Refusal,
    End,
}

/// Returns the first node that an event refers to, and how the event affects that node's refusal.
fn classify(event: &Event) -> Option<(&str, EventKind)> {
    let node = event.about.iter().find_map(|about| about.strip_prefix("node/"))?;
    let kind = match event.code.as_str() {
        "node_judged" => EventKind::Verdict,
        "action_withheld" => EventKind::Refusal,
        "failover_begun" | "order_cancelled" | "deleted" | "adopted" => EventKind::End,
        // Release f055d52 recorded no event codes, so match the text. A failover is named after the log entry that begins it.
        "" if event.text.starts_with(&format!("no action taken on {node}: ")) => EventKind::Refusal,
        "" if event.text.starts_with(&format!("{node} is judged ")) => EventKind::Verdict,
        "" if event.about.contains(&format!("failover/f{}", event.index.0)) => EventKind::End,
        _ => return None,
    };
    Some((node, kind))
}

fn value(event: &Event, key: &str) -> Value {
    event.values.get(key).unwrap_or_default()
}

fn refusal_reason(event: &Event) -> RefusalReason {
    let reason = match event.values.get("why").map(Waiting::deserialize) {
        Some(Ok(waiting)) => CodedReason::of(&waiting),
        Some(Err(_)) | None => CodedReason::from_text(
            "unknown",
            event.text.split_once(": ").map_or(&*event.text, |(_, waiting)| waiting).to_owned(),
        ),
    };
    RefusalReason { at: event.at, reason, gates: value(event, "gates") }
}

/// Builds the records, newest first, from `events`, which are oldest first.
pub(super) fn records(events: &[Event]) -> Vec<RefusalRecord> {
    let (mut ended, mut open, mut verdicts) = (vec![], BTreeMap::new(), BTreeMap::new());
    for (event, (node, kind)) in events.iter().filter_map(|event| Some((event, classify(event)?))) {
        if let EventKind::Refusal = kind {
            let new = || RefusalRecord {
                id: format!("{}-{node}", event.index.0),
                index: event.index,
                node: node.to_owned(),
                instance: value(event, "instance").as_str().map(str::to_owned),
                at: event.at,
                reasons: vec![],
                evidence: value(event, "evidence"),
                verdict: verdicts.get(node).cloned(),
                end: None,
            };
            open.entry(node).or_insert_with(new).reasons.push(refusal_reason(event));
            continue;
        }
        ended.extend(open.remove(node).map(|record| RefusalRecord { end: Some(event.clone()), ..record }));
        if let EventKind::Verdict = kind {
            verdicts.insert(node, event.text.clone());
        }
    }
    ended.extend(open.into_values());
    ended.sort_by_key(|record| std::cmp::Reverse(record.index));
    ended
}

async fn read(state: &ApiState, node: Option<&str>) -> Result<Vec<RefusalRecord>, Problem> {
    let about = node.map(|node| format!("node/{node}"));
    let newest = raft_store::Query { limit: Some(EVENTS_MAX), about, ..Default::default() };
    let events = state.store.history().query_visible(newest, |event| classify(event).is_some()).await;
    Ok(records(&events.map_err(|error| Problem::internal(policies::causes(&error)))?))
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
pub(in crate::api) struct RefusalsQuery {
    /// Return only the records of this node.
    node: Option<String>,
}

/// Lists the last 200 times that a failed node was not acted on, newest first, from this member's event history.
#[utoipa::path(get, operation_id = "refusals", path = "/v1/refusals", params(RefusalsQuery), responses((status = 200, body = Vec<RefusalRecord>)))]
async fn list(
    State(state): State<ApiState>,
    Query(RefusalsQuery { node }): Query<RefusalsQuery>,
) -> Result<Json<Vec<RefusalRecord>>, Problem> {
    Ok(Json(read(&state, node.as_deref()).await?.into_iter().take(RECORDS_MAX).collect()))
}

/// Returns one refusal record, if it is still in this member's event history.
#[utoipa::path(get, operation_id = "refusal", path = "/v1/refusals/{id}", params(("id" = String, Path)), responses((status = 200, body = RefusalRecord), (status = 404, body = Problem)))]
async fn one(State(state): State<ApiState>, Path(id): Path<String>) -> Result<Json<RefusalRecord>, Problem> {
    let (_, node) = id.split_once('-').unwrap_or_default();
    let record = read(&state, Some(node)).await?.into_iter().find(|record| record.id == id);
    let hint = "take an id from /v1/refusals; records last as long as `history.keep`";
    record
        .map(Json)
        .ok_or_else(|| Problem::new(ErrorCode::NotThere, format!("there is no refusal {id}"), hint))
}
