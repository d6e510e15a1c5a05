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
use policies::{
    Event, EventCode, EventKind, EventSubject, Evidence, GateStatus, LogIndex, NodeId, PlanId, Wall,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(list), Reader, Closed, AnyMember);
    table.add(routes!(one), Reader, Closed, AnyMember);
}

/// Maximum number of events (verdicts, refusals and failover starts) that are read; the newest are used.
const EVENTS_MAX: usize = 5000;
const RECORDS_MAX: usize = 200;

/// A period during which the cluster did not act on a failed node, or on one of its instances.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub(in crate::api) struct RefusalRecord {
    /// The log index and the node, such as `52-n1`, and `~INSTANCE` if that is not unique. It is the same at every member.
    pub(super) id: String,
    #[serde(skip)]
    index: LogIndex,
    node: String,
    instance: Option<String>,
    at: Wall,
    /// Each reason that was recorded, in order.
    pub(super) reasons: Vec<RefusalReason>,
    /// Each member's observation, as in a failover's decision; `null` if recorded by release f055d52.
    pub(super) evidence: Option<Evidence>,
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
    /// and `quorum`. Any other gate is listed only if it is the closed one.
    /// Behind that one, only `armed`, `maintenance`, `fences_in_flight` and `mode` are recorded.
    pub(super) gates: Option<Vec<GateStatus>>,
}

/// How an event affects a node's refusal.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    Verdict,
    Refusal,
    End,
}

/// Returns the first node that an event refers to, and the event's effect on it.
fn classify(event: &Event) -> Option<(&NodeId, Effect)> {
    let node = event.node()?;
    let effect = match event.code() {
        Some(EventCode::NodeJudged) => Effect::Verdict,
        Some(EventCode::ActionWithheld) => Effect::Refusal,
        Some(
            EventCode::FailoverBegun | EventCode::OrderCancelled | EventCode::Deleted | EventCode::Adopted,
        ) => Effect::End,
        None => classify_without_code(event, node)?,
        _ => return None,
    };
    Some((node, effect))
}

/// Release 0.1 recorded no codes. Its texts no longer change, and a failover is named after the log entry that begins it.
fn classify_without_code(event: &Event, node: &NodeId) -> Option<Effect> {
    if event.text.starts_with(&format!("no action taken on {node}: ")) {
        Some(Effect::Refusal)
    } else if event.text.starts_with(&format!("{node} is judged ")) {
        Some(Effect::Verdict)
    } else {
        (event.failover() == Some(PlanId(event.index.0))).then_some(Effect::End)
    }
}

/// The record that this refusal would begin.
fn first_record(event: &Event, node: &NodeId) -> RefusalRecord {
    let (instance, evidence, reason, gates) = match event.kind() {
        Some(EventKind::ActionWithheld { instance, why, evidence, gates, .. }) => {
            (instance, Some(evidence), CodedReason::of(&why), Some(gates))
        }
        Some(_) | None => {
            let text = event.text.split_once(": ").map_or(&*event.text, |(_, waiting)| waiting);
            (None, None, CodedReason::from_text("unknown", text.to_owned()), None)
        }
    };

    RefusalRecord {
        id: format!("{}-{node}", event.index.0),
        index: event.index,
        node: node.to_string(),
        instance: instance.map(|name| name.to_string()),
        at: event.at,
        reasons: vec![RefusalReason { at: event.at, reason, gates }],
        evidence,
        verdict: None,
        end: None,
    }
}

/// Builds the records, newest first, from `events`, which are oldest first.
pub(super) fn records(events: &[Event]) -> Vec<RefusalRecord> {
    // A node has an open record for each of its instances.
    let mut open: BTreeMap<&NodeId, Vec<RefusalRecord>> = BTreeMap::new();
    let (mut ended, mut verdicts) = (vec![], BTreeMap::new());

    for event in events {
        let Some((node, effect)) = classify(event) else { continue };
        let of_node = open.entry(node).or_default();
        if effect == Effect::Refusal {
            add(of_node, RefusalRecord { verdict: verdicts.get(node).cloned(), ..first_record(event, node) });
            continue;
        }

        let moved = moved_instance(event);
        let is_neighbours =
            |it: &RefusalRecord| it.instance.is_some() && moved.is_some() && it.instance != moved;
        let over = of_node.extract_if(.., |it| !is_neighbours(it));
        ended.extend(over.map(|record| RefusalRecord { end: Some(event.clone()), ..record }));
        if effect == Effect::Verdict {
            verdicts.insert(node, event.text.clone());
        }
    }

    ended.extend(open.into_values().flatten());
    ended.sort_by_key(|record| std::cmp::Reverse(record.index));
    ended
}

/// Adds a refusal to the open records of its node.
fn add(open: &mut Vec<RefusalRecord>, mut new: RefusalRecord) {
    let is_same = |it: &&mut RefusalRecord| {
        it.instance.is_none() || new.instance.is_none() || it.instance == new.instance
    };
    if let Some(record) = open.iter_mut().find(is_same) {
        return record.reasons.extend(new.reasons);
    }

    if open.iter().any(|it| it.id == new.id) {
        new.id = format!("{}~{}", new.id, new.instance.as_deref().unwrap_or_default());
    }
    open.push(new);
}

/// The instance whose failover begins with this event.
fn moved_instance(event: &Event) -> Option<String> {
    let EventKind::FailoverBegun { instance, .. } = event.kind()? else { return None };
    instance.map(|name| name.to_string())
}

async fn read(state: &ApiState, node: Option<&str>) -> Result<Vec<RefusalRecord>, Problem> {
    let about = node.map(|node| EventSubject::from(format!("node/{node}")));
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
    let (_, subject) = id.split_once('-').unwrap_or_default();
    let node = subject.split('~').next().unwrap_or_default();
    let record = read(&state, Some(node)).await?.into_iter().find(|record| record.id == id);
    let hint = "take an id from /v1/refusals; records last as long as `history.keep`";
    record
        .map(Json)
        .ok_or_else(|| Problem::new(ErrorCode::NotThere, format!("there is no refusal {id}"), hint))
}
