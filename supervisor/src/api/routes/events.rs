//! The event history, oldest first, as a list or as a live stream.
//!
//! Each member serves it from its own copy, so it stays readable without a leader.

use crate::api::ApiState;
use crate::api::http::request::Call;
use crate::api::http::table::prelude::*;
use crate::api::http::tenant;
use crate::security::auth::{Caller, Scope};
use axum::Json;
use axum::body::Body;
use axum::extract::Query;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use futures::stream::{self, StreamExt};
use ha_api::Problem;
use ha_api::types::EventList;
use policies::{Event, EventSubject, LogIndex, Wall};
use serde::Deserialize;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::broadcast;
use tokio::time::Interval;

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(list), Reader, Own, AnyMember);
    table.add(routes!(follow), Reader, Own, AnyMember);
}

/// Interval of the keep-alive events sent to browsers.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct EventsQuery {
    /// Earliest time, in milliseconds since 1970.
    since: Option<u64>,
    /// Latest time, in milliseconds since 1970.
    until: Option<u64>,
    /// Only events about this object: `node/n1`, `instance/web`, `failover/f12`.
    about: Option<EventSubject>,
    /// Maximum number of events; the newest are returned.
    limit: Option<usize>,
    /// Only events with a higher log index; used to resume a stream.
    after: Option<u64>,
    /// Words that must all occur in the text, ignoring case.
    q: Option<String>,
}

impl EventsQuery {
    fn query(&self) -> raft_store::Query {
        raft_store::Query {
            since: self.since.map(Wall),
            until: self.until.map(Wall),
            about: self.about.clone(),
            limit: self.limit,
        }
    }

    fn is_new(&self, event: &Event) -> bool {
        self.after.is_none_or(|after| event.index > LogIndex(after))
    }

    fn matches(&self, event: &Event) -> bool {
        let about = |filter: &EventSubject| event.about.contains(filter);
        let contains_terms = |terms: &String| {
            let text = event.text.to_lowercase();
            terms.split_whitespace().all(|word| text.contains(&word.to_lowercase()))
        };
        self.is_new(event)
            && self.about.as_ref().is_none_or(about)
            && self.q.as_ref().is_none_or(contains_terms)
    }
}

/// Maximum length of `q`. Every term is searched for in every event.
const SEARCH_BYTES_MAX: usize = 256;

/// Parses the query parameters. The error names any unknown parameter.
fn parse_query(
    query: Result<Query<EventsQuery>, axum::extract::rejection::QueryRejection>,
) -> Result<EventsQuery, Problem> {
    let hint = "use since, until (milliseconds since 1970), about, limit, after, q";
    let Query(filter) = query.map_err(|error| Problem::bad_request(error.body_text(), hint))?;
    match filter.q.as_ref().map_or(0, String::len) {
        0..=SEARCH_BYTES_MAX => Ok(filter),
        bytes => {
            let error = format!("q is too long ({bytes} bytes, limit {SEARCH_BYTES_MAX})");
            Err(Problem::bad_request(error, "search for fewer words"))
        }
    }
}

async fn past_events(state: &ApiState, caller: &Caller, filter: &EventsQuery) -> Result<Vec<Event>, Problem> {
    let (owned_state, by) = (state.clone(), caller.clone());
    // Leave `after` out of the history search, so that the search reaches its limit and stops. Filter the results instead.
    let without_after = EventsQuery { after: None, ..filter.clone() };
    let is_visible = move |event: &Event| is_selected(&owned_state, &by, &without_after, event);
    let found = state.store.history().query_visible(filter.query(), is_visible).await;
    let mut events = found.map_err(|error| Problem::internal(policies::causes(&error)))?;
    events.retain(|event| filter.is_new(event));
    Ok(events.into_iter().filter_map(|event| tenant::event_for(caller, event)).collect())
}

/// Whether the caller may see the event, and the filter selects it. An owner searches the text that it reads: a search of the original
/// would reveal what is hidden, letter by letter.
fn is_selected(state: &ApiState, caller: &Caller, filter: &EventsQuery, event: &Event) -> bool {
    if caller.scope == Scope::Cluster {
        return filter.matches(event);
    }
    let is_own = state.store.read(|committed| tenant::may_see(committed, caller, event));
    is_own && tenant::event_for(caller, event.clone()).is_some_and(|shown| filter.matches(&shown))
}

/// Lists the latest events, oldest first.
#[utoipa::path(get, path = "/v1/events", params(("since" = Option<u64>, Query), ("until" = Option<u64>, Query), ("about" = Option<String>, Query), ("limit" = Option<usize>, Query), ("after" = Option<u64>, Query), ("q" = Option<String>, Query)), responses((status = 200, body = EventList)))]
async fn list(
    Call(state, caller): Call,
    query: Result<Query<EventsQuery>, axum::extract::rejection::QueryRejection>,
) -> Result<Json<EventList>, Problem> {
    let filter = parse_query(query)?;
    Ok(Json(EventList { events: past_events(&state, &caller, &filter).await? }))
}

/// Streams the latest events and then new ones, one JSON object per line.
///
/// A client is disconnected if it is too slow or loses its access. Resume with `after`.
///
/// With `Accept: text/event-stream`, events are sent as server-sent events whose id is the log index, with an `alive` event every 5 s. The
/// `Last-Event-ID` header then acts as `after`.
#[utoipa::path(get, path = "/v1/events/follow", params(("about" = Option<String>, Query), ("limit" = Option<usize>, Query), ("after" = Option<u64>, Query)), responses((status = 200, content_type = "application/x-ndjson", body = String)))]
async fn follow(
    Call(state, caller): Call,
    headers: HeaderMap,
    query: Result<Query<EventsQuery>, axum::extract::rejection::QueryRejection>,
) -> Result<Response, Problem> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let mut filter = parse_query(query)?;
    filter.after = text("last-event-id").and_then(|id| id.parse().ok()).or(filter.after);
    // Subscribe before querying, so that no event is missed. Duplicates are filtered by log index.
    let live = state.store.history().subscribe();
    let past = past_events(&state, &caller, &filter).await?;
    let last = past.last().map(|event| event.index);
    let follower =
        EventFollower { state, caller, live, filter, last, tick: tokio::time::interval(KEEP_ALIVE_INTERVAL) };
    let items = stream::iter(past).map(Some).chain(stream::unfold(follower, next));
    let (kind, written): (_, fn(Option<&Event>) -> String) = match text("accept") {
        Some("text/event-stream") => ("text/event-stream", server_sent),
        Some(_) | None => ("application/x-ndjson", |event| event.map(line).unwrap_or_default()),
    };
    let texts =
        items.map(move |item| written(item.as_ref())).filter(|text| std::future::ready(!text.is_empty()));
    Ok(([(header::CONTENT_TYPE, kind)], Body::from_stream(texts.map(Ok::<_, Infallible>))).into_response())
}

/// Formats a server-sent event. Keep-alives are events rather than comments, because scripts cannot observe comments.
fn server_sent(event: Option<&Event>) -> String {
    match event {
        Some(event) => format!("id: {}\ndata: {}\n", event.index.0, line(event)),
        None => "event: alive\ndata: {}\n\n".to_owned(),
    }
}

struct EventFollower {
    state: ApiState,
    caller: Caller,
    tick: Interval,
    live: broadcast::Receiver<Event>,
    filter: EventsQuery,
    last: Option<LogIndex>,
}

impl EventFollower {
    fn accepts(&self, event: &Event) -> bool {
        self.last.is_none_or(|last| event.index > last)
            && is_selected(&self.state, &self.caller, &self.filter, event)
    }
}

/// Returns the next event; an inner `None` means that a keep-alive is due.
async fn next(mut follower: EventFollower) -> Option<(Option<Event>, EventFollower)> {
    loop {
        let event = tokio::select! {
            // A lagging client has missed events. End its stream, so that it resumes with `after`.
            event = follower.live.recv() => Some(event.ok()?),
            _ = follower.tick.tick() => None,
        };
        if event.as_ref().is_none_or(|event| follower.accepts(event)) {
            return Some((event.and_then(|event| tenant::event_for(&follower.caller, event)), follower));
        }
    }
}

fn line(event: &Event) -> String {
    // An `Event` holds only numbers and strings, so serialization cannot fail.
    serde_json::to_string(event).map_or_else(|_| String::new(), |json| json + "\n")
}
