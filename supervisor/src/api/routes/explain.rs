//! The route of `hactl explain`.

use crate::api::http::request::Call;
use crate::api::http::table::prelude::*;
use crate::api::http::tenant::facts;
use crate::api::views::explain::explain;
use axum::Json;
use axum::extract::Path;
use ha_api::types::Explanation;
use ha_api::{ErrorCode, Problem};

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(explanation), Reader, Own, Leader);
}

/// Explains why the cluster acted on a node, instance or failover, or what it is waiting for.
#[utoipa::path(get, path = "/v1/explain/{target}", params(("target" = String, Path)), responses((status = 200, body = Explanation), (status = 404, body = Problem)))]
async fn explanation(
    Call(state, caller): Call,
    Path(target): Path<String>,
) -> Result<Json<Explanation>, Problem> {
    let found = facts(&state, &caller, |facts| explain(facts, &target)).await?;
    let hint = "check the name with `hactl node list`, `hactl instance list` or `hactl failover list`";
    let mut found = found.map_err(|error| Problem::new(ErrorCode::NotThere, error.to_string(), hint))?;
    let lines = found.sections.iter_mut().flat_map(|section| &mut section.lines).map(|line| &mut line.text);
    lines.chain(&mut found.waiting).chain([&mut found.answer]).for_each(|text| caller.shorten_names(text));
    Ok(Json(found))
}
