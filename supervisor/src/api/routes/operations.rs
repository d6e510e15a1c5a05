//! Lists the ledger for operators: past and running actions on devices, with their purpose and who ordered them.

use super::read::facts;
use crate::api::ApiState;
use crate::security::auth::Caller;
use axum::extract::{Query, State};
use axum::{Extension, Json};
use ha_api::types::OperationLine;
use serde::Deserialize;
use utoipa::IntoParams;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct OperationsQuery {
    /// Maximum number of operations. Default: 100.
    limit: Option<usize>,
}

/// Lists operations, newest first.
#[utoipa::path(get, path = "/v1/operations", params(OperationsQuery), responses((status = 200, body = Vec<OperationLine>)))]
pub(crate) async fn operations(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Query(OperationsQuery { limit }): Query<OperationsQuery>,
) -> Json<Vec<OperationLine>> {
    Json(facts(&state, &caller, |facts| OperationLine::newest(facts.state, limit.unwrap_or(100))))
}
