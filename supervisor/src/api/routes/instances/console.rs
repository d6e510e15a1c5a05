//! An instance's console: its node's console output since the instance was placed there.
//!
//! Output from an earlier instance or owner of the node is never shown.

use crate::api::ApiState;
use crate::api::http::request::{Call, JsonBody, parse};
use crate::api::http::table::prelude::*;
use crate::api::http::tenant;
use crate::api::routes::nodes::console::{LEADER_CHECK_INTERVAL, find, may_read, send_input, status_for};
use crate::execute::consoles::occupant;
use crate::security::auth::Caller;
use axum::body::{Body, Bytes};
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use fencing::Console;
use futures::stream;
use ha_api::types::{CONSOLE_STATUS, ConsoleInputRequest};
use ha_api::{ErrorCode, Problem};
use policies::{InstanceId, NodeId};
use serde::Deserialize;
use std::convert::Infallible;
use std::sync::Arc;
use utoipa::IntoParams;

pub(super) fn register(table: &mut RouteTable) {
    // The handler checks for the operator role, so that it can explain a refusal.
    table.add(routes!(read), Reader, Own, Leader);
    table.add(routes!(type_in), Operator, Own, Leader);
}

#[derive(Clone, Copy, Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct InstanceConsoleQuery {
    /// If true, streams raw output after the buffer, until the instance moves or the leader changes.
    follow: bool,
    /// If true, returns the buffer as text without control sequences, and does not follow.
    plain: bool,
}

struct InstanceConsoleReader {
    state: ApiState,
    caller: Caller,
    name: InstanceId,
    node: NodeId,
    console: Arc<Console>,
    /// Offset of the next console byte to send.
    from: u64,
}

impl InstanceConsoleReader {
    async fn open(state: ApiState, caller: Caller, name: &str) -> Result<InstanceConsoleReader, Problem> {
        may_read(&caller)?;
        let name = parse(name)?;
        let (node, occupant) = state.store.read(|committed| {
            tenant::instance(committed, &caller, &name)
                .map(|it| (it.node.clone(), occupant(committed, &it.node)))
        })?;
        let console = find(&state, &node).await?;
        let moved = || {
            Problem::new(
                ErrorCode::NotYet,
                format!("{name} has only just been assigned to its node"),
                "try again",
            )
        };
        let from = occupant.and_then(|it| console.start_offset_for(&it)).ok_or_else(moved)?;
        Ok(InstanceConsoleReader { state, caller, name, node, console, from })
    }

    async fn next(mut self) -> Option<(Result<Bytes, Infallible>, InstanceConsoleReader)> {
        let mut more = self.console.subscribe();
        loop {
            more.mark_unchanged();
            // Read the output first, then check placement and leadership, so that no output from after a change of either is sent.
            let (bytes, offset) = self.console.since(self.from);
            let is_there = self.state.store.read(|committed| {
                tenant::instance(committed, &self.caller, &self.name).is_ok_and(|it| it.node == self.node)
            });
            if !(is_there && self.state.store.is_leader()) {
                return None;
            }
            if !bytes.is_empty() {
                self.from = offset;
                return Some((Ok(Bytes::from(bytes)), self));
            }
            // The result does not matter: the next iteration reads the console again.
            drop(tokio::time::timeout(LEADER_CHECK_INTERVAL, more.changed()).await);
        }
    }
}

/// Returns an instance's console output on its current node since this member became the leader, up to 64 KiB.
#[utoipa::path(get, operation_id = "read_instance_console", path = "/v1/instances/{name}/console", params(("name" = String, Path), InstanceConsoleQuery), responses((status = 200, content_type = "application/octet-stream", body = String), (status = 404, body = Problem)))]
async fn read(
    Call(state, caller): Call,
    Path(name): Path<String>,
    query: Result<Query<InstanceConsoleQuery>, QueryRejection>,
) -> Result<Response, Problem> {
    let Query(InstanceConsoleQuery { follow, plain }) =
        query.map_err(|error| Problem::bad_request(error.body_text(), "use follow=true or plain=true"))?;
    let reader = InstanceConsoleReader::open(state, caller, &name).await?;
    let capture_status =
        HeaderValue::from_str(&status_for(&reader.caller, reader.console.connection_status()))
            .unwrap_or_else(|_| HeaderValue::from_static("?"));
    let raw = "application/octet-stream";
    let (kind, body) = match (plain, follow) {
        (true, _) => ("text/plain; charset=utf-8", Body::from(reader.console.text_since(reader.from))),
        (false, false) => (raw, Body::from(reader.console.since(reader.from).0)),
        (false, true) => (raw, Body::from_stream(stream::unfold(reader, InstanceConsoleReader::next))),
    };
    Ok(([(header::CONTENT_TYPE, HeaderValue::from_static(kind)), (CONSOLE_STATUS, capture_status)], body)
        .into_response())
}

/// Sends input to an instance's console. Delivery is not confirmed; read the console to see the result.
#[utoipa::path(post, operation_id = "type_at_instance", path = "/v1/instances/{name}/console", params(("name" = String, Path)), request_body = ConsoleInputRequest, responses((status = 204), (status = 404, body = Problem), (status = 503, body = Problem)))]
async fn type_in(
    Call(state, caller): Call,
    Path(name): Path<String>,
    JsonBody(input): JsonBody<ConsoleInputRequest>,
) -> Result<StatusCode, Problem> {
    let InstanceConsoleReader { console, node, caller, .. } =
        InstanceConsoleReader::open(state, caller, &name).await?;
    send_input(&input, &console, &node, &caller)
}
