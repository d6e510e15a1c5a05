//! The flight record of this member, as a stream.
//!
//! Each member serves its own record, even if it is not the leader, because a replay needs the records of all members.

use crate::api::ApiState;
use crate::api::http::streams::Download;
use crate::api::http::table::prelude::*;
use axum::Extension;
use axum::body::Body;
use axum::extract::{Query, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures::stream::{self, TryStreamExt};
use ha_api::Problem;
use policies::Wall;
use raft_store::{Blocks, Cursor, FlightReader};
use serde::Deserialize;
use std::io;

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(record), Reader, Closed, AnyMember);
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FlightQuery {
    /// Milliseconds since 1970. The response starts at the beginning of that day, where the record repeats the full state.
    since: u64,
}

/// Returns this member's observations since a given time, as a sequence of binary `policies::detect::flight` records.
#[utoipa::path(get, path = "/v1/flight", params(("since" = u64, Query)), responses((status = 200, content_type = "application/octet-stream", body = Vec<u8>)))]
async fn record(
    State(state): State<ApiState>,
    query: Result<Query<FlightQuery>, axum::extract::rejection::QueryRejection>,
) -> Result<Response, Problem> {
    let hint = "use since (milliseconds since 1970)";
    let Query(params) = query.map_err(|error| Problem::bad_request(error.body_text(), hint))?;
    let flight = state.flight.clone();
    let begin =
        tokio::task::spawn_blocking(move || flight.begin(Wall(params.since)).map_err(io::Error::other));
    let broken = |error: io::Error| Problem::internal(policies::causes(&error));
    let begin = begin.await.map_err(io::Error::other).and_then(|begin| begin).map_err(broken)?;
    let flight = state.flight.clone();
    let blocks = stream::try_unfold(begin, move |cursor| read(flight.clone(), cursor))
        .map_ok(|blocks| blocks.concat());
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], Extension(Download), Body::from_stream(blocks))
        .into_response())
}

/// Reads the next blocks and the cursor after them. An error aborts the response, so that a partial record is not mistaken for a
/// complete one.
async fn read(
    flight: FlightReader,
    cursor: Option<Cursor>,
) -> io::Result<Option<(Vec<Vec<u8>>, Option<Cursor>)>> {
    let Some(cursor) = cursor else { return Ok(None) };
    let read = tokio::task::spawn_blocking(move || flight.read(cursor)).await.map_err(io::Error::other)?;
    let Blocks { blocks, next } = read.map_err(io::Error::other)?;
    Ok(Some((blocks, next)))
}
