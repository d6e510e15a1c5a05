//! When a failed node was left alone, why, on what evidence, and how that ended.
//!
//! Why it exists: the state forgets a refusal with the next verdict, and the questions come the morning after. The records
//! are read from the event history, and last as long as it does.

use crate::api::{ApiState, Problem};
use axum::Json;
use axum::extract::State;
use policies::{Event, LogIndex, Wall};
use serde::Serialize;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Verdicts, refusals and beginnings of failovers that are read, the newest ones.
const EVENTS_MAX: usize = 5000;
const RECORDS_MAX: usize = 200;

/// One time that a failed node was not acted on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub(in crate::api) struct RefusalRecord {
    /// The log index of the refusal. One entry may hold those of several nodes.
    #[schema(value_type = u64)]
    pub(super) index: LogIndex,
    pub(super) node: String,
    #[schema(value_type = u64)]
    at: Wall,
    /// Each reason that was recorded, in order.
    pub(super) reasons: Vec<String>,
    /// The verdict before it, with what each member saw.
    pub(super) verdict: Option<String>,
    /// The verdict or failover that ended it; `null` while it lasts.
    #[schema(value_type = Option<Object>)]
    pub(super) end: Option<Event>,
}

enum Told<'a> {
    Verdict,
    Refusal(&'a str),
    Failover,
}

/// Events have no codes. These texts are part of what `apply` does, so they do not change within a cluster level.
fn told(event: &Event) -> Option<(&str, Told<'_>)> {
    let node = event.about.iter().find_map(|about| about.strip_prefix("node/"))?;
    let refused = event.text.strip_prefix("no action taken on ").and_then(|rest| rest.strip_prefix(node));
    if let Some(why) = refused.and_then(|rest| rest.strip_prefix(": ")) {
        return Some((node, Told::Refusal(why)));
    }
    if event.text.strip_prefix(node).is_some_and(|rest| rest.starts_with(" is judged ")) {
        return Some((node, Told::Verdict));
    }
    // A failover is named after the entry that begins it, and names the failed node first.
    let begins = event.about.contains(&format!("failover/f{}", event.index.0));
    begins.then_some((node, Told::Failover))
}

/// Newest first, of events that are oldest first.
pub(super) fn records(events: &[Event]) -> Vec<RefusalRecord> {
    let (mut ended, mut open, mut verdicts) = (vec![], BTreeMap::new(), BTreeMap::new());
    for (event, (node, told)) in events.iter().filter_map(|event| Some((event, told(event)?))) {
        if let Told::Refusal(why) = told {
            let verdict = verdicts.get(node).cloned();
            let (index, at) = (event.index, event.at);
            let new =
                || RefusalRecord { index, node: node.to_owned(), at, reasons: vec![], verdict, end: None };
            open.entry(node).or_insert_with(new).reasons.push(why.to_owned());
            continue;
        }
        ended.extend(open.remove(node).map(|record| RefusalRecord { end: Some(event.clone()), ..record }));
        if let Told::Verdict = told {
            verdicts.insert(node, event.text.clone());
        }
    }
    ended.extend(open.into_values());
    ended.sort_by_key(|record| std::cmp::Reverse(record.index));
    ended.truncate(RECORDS_MAX);
    ended
}

/// Lists the last 200 times that a failed node was not acted on, newest first, from this member's event history.
#[utoipa::path(get, operation_id = "refusals", path = "/v1/refusals", responses((status = 200, body = Vec<RefusalRecord>)))]
pub(in crate::api) async fn list(State(state): State<ApiState>) -> Result<Json<Vec<RefusalRecord>>, Problem> {
    let newest = raft_store::Query { limit: Some(EVENTS_MAX), ..Default::default() };
    let events = state.store.history().query_seen(newest, |event| told(event).is_some()).await;
    Ok(Json(records(&events.map_err(|error| Problem::broken(policies::causes(&error)))?)))
}
