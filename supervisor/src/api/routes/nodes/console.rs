//! Reads and writes a node's serial console.
//!
//! Operators use it to see a kernel panic, or to watch a machine boot and log in. The `reader` role has no access, because console output
//! may contain secrets. Input is never logged.

use crate::api::ApiState;
use crate::api::http::request::{Call, JsonBody, parse};
use crate::api::http::table::prelude::*;
use crate::api::views::owner::DETAILS_HIDDEN;
use crate::runtime::RuntimeQuery;
use crate::security::auth::{Caller, Scope};
use axum::body::{Body, Bytes};
use axum::extract::{Path, Query};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use fencing::{Console, ConsoleInputError};
use futures::stream;
use ha_api::types::{CONSOLE_STATUS, ConsoleInputRequest};
use ha_api::{ErrorCode, Problem};
use policies::NodeId;
use raft_store::Store;
use serde::Deserialize;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use utoipa::IntoParams;

pub(super) fn register(table: &mut RouteTable) {
    // The handler checks for the operator role, so that it can explain a refusal.
    table.add(routes!(read), Reader, Closed, Leader);
    table.add(routes!(type_in), Operator, Closed, Leader);
}

/// How often an idle console stream checks that this member is still the leader. Only the leader captures consoles.
pub(crate) const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConsoleQuery {
    /// If true, streams new output after the buffer, until the leader changes.
    #[serde(default)]
    follow: bool,
}

/// Returns a node's raw console output since this member became the leader, up to 64 KiB.
#[utoipa::path(get, path = "/v1/nodes/{name}/console", params(("name" = String, Path), ConsoleQuery), responses((status = 200, content_type = "application/octet-stream", body = String), (status = 404, body = Problem)))]
async fn read(
    Call(state, caller): Call,
    Path(name): Path<String>,
    query: Result<Query<ConsoleQuery>, axum::extract::rejection::QueryRejection>,
) -> Result<Response, Problem> {
    let Query(ConsoleQuery { follow }) =
        query.map_err(|error| Problem::bad_request(error.body_text(), "use follow=true"))?;
    may_read(&caller)?;
    let console = find(&state, &parse(&name)?).await?;
    let status =
        HeaderValue::from_str(&console.connection_status()).unwrap_or_else(|_| HeaderValue::from_static("?"));
    let body = match follow {
        false => Body::from(console.since(0).0),
        true => Body::from_stream(stream::unfold((console.subscribe(), console, 0, state.store), next)),
    };
    let kind = HeaderValue::from_static("application/octet-stream");
    Ok(([(header::CONTENT_TYPE, kind), (CONSOLE_STATUS, status)], body).into_response())
}

pub(crate) fn may_read(caller: &Caller) -> Result<(), Problem> {
    if !caller.reads_consoles() {
        let error = format!(
            "{} has the role {} and may not read consoles, which can show secrets",
            caller.name, caller.role
        );
        return Err(Problem::new(ErrorCode::NotAllowed, error, "use credentials with the role operator"));
    }
    Ok(())
}

/// A console's connection status as the caller reads it. Why it is not connected is the BMC's error, which an owner does not get.
pub(crate) fn status_for(caller: &Caller, status: String) -> String {
    if caller.scope == Scope::Cluster || status.starts_with("connected since ") {
        return status;
    }
    format!("not connected: {DETAILS_HIDDEN}")
}

pub(crate) fn send_input(
    input: &ConsoleInputRequest,
    console: &Console,
    node: &NodeId,
    caller: &Caller,
) -> Result<StatusCode, Problem> {
    let later = |error: ConsoleInputError| {
        let error = match error {
            ConsoleInputError::NotConnected(status) => {
                ConsoleInputError::NotConnected(status_for(caller, status))
            }
            ConsoleInputError::Full => ConsoleInputError::Full,
        };
        Problem::new(ErrorCode::NotYet, error.to_string(), "try again in a moment")
    };
    console.type_in(input.text.as_bytes()).map_err(later)?;
    tracing::info!(%node, by = caller.name, bytes = input.text.len(), "console input sent");
    Ok(StatusCode::NO_CONTENT)
}

/// Sends input to a node's console. Delivery is not confirmed; read the console to see the result.
#[utoipa::path(post, path = "/v1/nodes/{name}/console", params(("name" = String, Path)), request_body = ConsoleInputRequest, responses((status = 204), (status = 404, body = Problem), (status = 503, body = Problem)))]
async fn type_in(
    Call(state, caller): Call,
    Path(name): Path<String>,
    JsonBody(input): JsonBody<ConsoleInputRequest>,
) -> Result<StatusCode, Problem> {
    let name = parse(&name)?;
    send_input(&input, &*find(&state, &name).await?, &name, &caller)
}

/// Returns a node's console, if this member is capturing it.
pub(crate) async fn find(state: &ApiState, name: &NodeId) -> Result<Arc<Console>, Problem> {
    let has_console = |record: &policies::NodeRecord| record.node.has_console();
    match state.store.read(|state| state.nodes.get(name).map(has_console)) {
        None => return Err(Problem::not_found(&format!("node {name}"), "node list")),
        Some(false) => {
            let error = format!("console capture is not enabled for {name}");
            return Err(Problem::new(
                ErrorCode::NotThere,
                error,
                "set `console = true` in its first `fencing` device",
            ));
        }
        Some(true) => {}
    }
    let console = state.query_runtime(|reply| RuntimeQuery::Console(name.clone(), reply)).await;
    console.map_err(|_| {
        Problem::new(ErrorCode::NotYet, "this member has not connected to the console yet", "try again")
    })
}

type ConsoleStreamState = (watch::Receiver<u64>, Arc<Console>, u64, Store);

async fn next(
    (mut more, console, from, store): ConsoleStreamState,
) -> Option<(Result<Bytes, Infallible>, ConsoleStreamState)> {
    while store.is_leader() {
        more.mark_unchanged();
        let (bytes, offset) = console.since(from);
        if !bytes.is_empty() {
            return Some((Ok(Bytes::from(bytes)), (more, console, offset, store)));
        }
        // The result does not matter: the next iteration reads the console again.
        drop(tokio::time::timeout(LEADER_CHECK_INTERVAL, more.changed()).await);
    }
    None
}
