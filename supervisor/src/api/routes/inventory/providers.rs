//! Lists the providers, and how many nodes and instances use each.
//!
//! A provider can be deleted only when it is unused, which this list shows. Providers' access tokens are never included, sealed or not.

use crate::api::http::commit::OrderContext;
use crate::api::http::request::{Call, parse};
use crate::api::http::table::prelude::*;
use crate::api::http::tenant::facts;
use axum::Json;
use axum::extract::Path;
use ha_api::Problem;
use ha_api::types::{Committed, ProviderLine, ReasonRequest};
use policies::{Command, Object};

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(list), Reader, Closed, Leader);
    table.add(routes!(delete_provider), Operator, Closed, Leader);
}

/// Lists providers.
#[utoipa::path(get, path = "/v1/providers", responses((status = 200, body = Vec<ProviderLine>)))]
async fn list(Call(state, caller): Call) -> Json<Vec<ProviderLine>> {
    Json(facts(&state, &caller, |facts| facts.providers()))
}

/// Deletes an unused provider.
#[utoipa::path(delete, path = "/v1/providers/{name}", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn delete_provider(Path(name): Path<String>, order: OrderContext) -> Result<Json<Committed>, Problem> {
    let what = Object::Provider(parse(&name)?);
    order.propose(|reason| Command::Delete { what, reason }).await
}
