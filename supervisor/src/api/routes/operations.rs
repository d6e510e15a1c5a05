//! Lists the ledger: past and running actions on devices, each with its purpose and who ordered it.

use crate::api::http::request::Call;
use crate::api::http::table::prelude::*;
use crate::api::http::tenant::facts;
use axum::Json;
use axum::extract::Query;
use ha_api::Problem;
use ha_api::types::OperationLine;
use serde::Deserialize;
use utoipa::IntoParams;

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(operations), Reader, Closed, Leader);
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct OperationsQuery {
    /// Maximum number of operations. Default: 100.
    limit: Option<usize>,
}

/// Lists operations, newest first.
#[utoipa::path(get, path = "/v1/operations", params(OperationsQuery), responses((status = 200, body = Vec<OperationLine>)))]
async fn operations(
    Call(state, caller): Call,
    Query(OperationsQuery { limit }): Query<OperationsQuery>,
) -> Result<Json<Vec<OperationLine>>, Problem> {
    Ok(Json(facts(&state, &caller, |facts| OperationLine::newest(facts.state, limit.unwrap_or(100))).await?))
}
