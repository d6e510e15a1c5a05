//! When a failed node was left alone, why, on what evidence, and how that ended.
//!
//! Why it exists: the state forgets a refusal with the next verdict, and the questions come the morning after. The records
//! are read from the event history, and last as long as it does.

use super::Why;
use crate::api::{ApiState, Code, Problem};
use axum::Json;
use axum::extract::{Path, Query, State};
use policies::{Event, LogIndex, Waiting, Wall};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Verdicts, refusals and beginnings of failovers that are read, the newest ones.
const EVENTS_MAX: usize = 5000;
const RECORDS_MAX: usize = 200;

/// One time that a failed node was not acted on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub(in crate::api) struct RefusalRecord {
    /// The log index and the node, such as `52-n1`. It is the same at every member.
    pub(super) id: String,
    #[serde(skip)]
    index: LogIndex,
    node: String,
    instance: Option<String>,
    #[schema(value_type = u64)]
    at: Wall,
    /// Each reason that was recorded, in order.
    pub(super) reasons: Vec<Refused>,
    /// What each member saw, as in a failover's decision; `null` if release f055d52 recorded it.
    #[schema(value_type = Option<Object>)]
    pub(super) evidence: Value,
    /// The verdict before it as a sentence, if the history still has it.
    pub(super) verdict: Option<String>,
    /// The verdict, failover or order that ended it; `null` while it lasts.
    #[schema(value_type = Option<crate::api::answers::EventSchema>)]
    pub(super) end: Option<Event>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub(in crate::api) struct Refused {
    #[schema(value_type = u64)]
    at: Wall,
    pub(super) reason: Why,
    /// Every gate before a failover, in order: `name`, `open` (`null`: not checked) and `limit`. `null` if release f055d52 recorded it.
    #[schema(value_type = Option<Vec<Object>>)]
    pub(super) gates: Value,
}

enum Told {
    Verdict,
    Refusal,
    End,
}

/// The node that an event is about first, and what the event means for its refusal.
fn told(event: &Event) -> Option<(&str, Told)> {
    let node = event.about.iter().find_map(|about| about.strip_prefix("node/"))?;
    let told = match event.code.as_str() {
        "node_judged" => Told::Verdict,
        "action_withheld" => Told::Refusal,
        "failover_begun" | "order_cancelled" | "deleted" | "adopted" => Told::End,
        // Release f055d52 recorded no codes. A failover is named after the entry that begins it.
        "" if event.text.starts_with(&format!("no action taken on {node}: ")) => Told::Refusal,
        "" if event.text.starts_with(&format!("{node} is judged ")) => Told::Verdict,
        "" if event.about.contains(&format!("failover/f{}", event.index.0)) => Told::End,
        _ => return None,
    };
    Some((node, told))
}

fn value(event: &Event, key: &str) -> Value {
    event.values.get(key).unwrap_or_default()
}

fn refused(event: &Event) -> Refused {
    let reason = match event.values.get("why").map(Waiting::deserialize) {
        Some(Ok(why)) => Why::of(&why),
        Some(Err(_)) | None => Why::sentence(
            "unknown",
            event.text.split_once(": ").map_or(&*event.text, |(_, why)| why).to_owned(),
        ),
    };
    Refused { at: event.at, reason, gates: value(event, "gates") }
}

/// Newest first, of events that are oldest first.
pub(super) fn records(events: &[Event]) -> Vec<RefusalRecord> {
    let (mut ended, mut open, mut verdicts) = (vec![], BTreeMap::new(), BTreeMap::new());
    for (event, (node, told)) in events.iter().filter_map(|event| Some((event, told(event)?))) {
        if let Told::Refusal = told {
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
            open.entry(node).or_insert_with(new).reasons.push(refused(event));
            continue;
        }
        ended.extend(open.remove(node).map(|record| RefusalRecord { end: Some(event.clone()), ..record }));
        if let Told::Verdict = told {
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
    let events = state.store.history().query_seen(newest, |event| told(event).is_some()).await;
    Ok(records(&events.map_err(|error| Problem::broken(policies::causes(&error)))?))
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
pub(in crate::api) struct OfNode {
    /// Only those of this node.
    node: Option<String>,
}

/// Lists the last 200 times that a failed node was not acted on, newest first, from this member's event history.
#[utoipa::path(get, operation_id = "refusals", path = "/v1/refusals", params(OfNode), responses((status = 200, body = Vec<RefusalRecord>)))]
pub(in crate::api) async fn list(
    State(state): State<ApiState>,
    Query(OfNode { node }): Query<OfNode>,
) -> Result<Json<Vec<RefusalRecord>>, Problem> {
    Ok(Json(read(&state, node.as_deref()).await?.into_iter().take(RECORDS_MAX).collect()))
}

/// Returns one such record, for as long as this member's event history has it.
#[utoipa::path(get, operation_id = "refusal", path = "/v1/refusals/{id}", params(("id" = String, Path)), responses((status = 200, body = RefusalRecord), (status = 404, body = Problem)))]
pub(in crate::api) async fn one(
    State(state): State<ApiState>,
    Path(id): Path<String>,
) -> Result<Json<RefusalRecord>, Problem> {
    let (_, node) = id.split_once('-').unwrap_or_default();
    let record = read(&state, Some(node)).await?.into_iter().find(|record| record.id == id);
    let hint = "take an id from /v1/refusals; records last as long as `history.keep`";
    record.map(Json).ok_or_else(|| Problem::new(Code::NotThere, format!("there is no refusal {id}"), hint))
}
