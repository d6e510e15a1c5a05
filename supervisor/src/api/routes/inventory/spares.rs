//! Lists each spare, the instances that it would cover, and why it does not fit the others.
//!
//! Operators manage spares as a pool and need more detail than `node list` shows. This module neither selects nor changes spares; they
//! are added and removed like any other node.

use crate::api::assess::compute;
use crate::api::http::request::Call;
use crate::api::http::table::prelude::*;
use crate::api::http::tenant::facts;
use axum::Json;
use ha_api::Problem;
use ha_api::types::SpareLine;

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(list), Reader, Closed, Leader);
}

/// Lists spares.
#[utoipa::path(get, path = "/v1/spares", responses((status = 200, body = Vec<SpareLine>)))]
async fn list(Call(state, caller): Call) -> Result<Json<Vec<SpareLine>>, Problem> {
    let (view, committed) = (state.view().await?, state.store.read(Clone::clone));
    let uses = compute(move || policies::spare_uses(&committed, &view)).await?;
    facts(&state, &caller, |facts| facts.spares(&uses)).await.map(Json)
}
