//! Reads a cloud's current inventory and compares it with the cluster's.
//!
//! Operators use it to preview an import and to detect later drift. It changes nothing: the resulting documents go through `apply` like
//! any others.

use crate::api::ApiState;
use crate::api::http::request::parse;
use crate::api::http::table::prelude::*;
use crate::runtime::RuntimeQuery;
use crate::security::seal::hide_node;
use axum::Json;
use axum::extract::{Path, Query, State};
use ha_api::types::{DifferenceLine, ProviderInventory, RemarkLine, SLOW_REQUEST_MAX};
use ha_api::{ErrorCode, Problem};
use policies::{
    ClusterState, Command, Differences, Documents, Provider, ProviderCapability, ProviderId, Remark, first_of,
};
use provisioning::inventory::{CloudInventory, SpareRule, survey};
use serde::Deserialize;
use std::collections::BTreeMap;
use tokio::time::Instant;
use utoipa::IntoParams;

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(compare), Reader, Closed, Leader);
}

pub(crate) const ROUTE: &str = "/v1/providers/{name}/inventory";

/// Options for the comparison.
#[derive(Clone, Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct InventoryQuery {
    /// Which of the cloud's free nodes become spares: `none` (default), `available`, `resource-class=CLASS`, `trait=TRAIT`.
    spares: Option<String>,
}

/// Compares a cloud with the inventory.
#[utoipa::path(get, path = "/v1/providers/{name}/inventory", params(("name" = String, Path), InventoryQuery), responses((status = 200, body = ProviderInventory), (status = 400, body = Problem), (status = 404, body = Problem), (status = 409, body = Problem)))]
async fn compare(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    Query(InventoryQuery { spares }): Query<InventoryQuery>,
) -> Result<Json<ProviderInventory>, Problem> {
    let name: ProviderId = parse(&name)?;
    let rule = spares.as_deref().unwrap_or("none").parse::<SpareRule>();
    let rule =
        rule.map_err(|error| Problem::bad_request(error.to_string(), "correct `spares` and try again"))?;
    let provider = state.store.read(|committed| committed.providers.get(&name).cloned());
    let provider =
        provider.ok_or_else(|| Problem::not_found(&format!("provider {name}"), "provider list"))?;
    if !provider.kind.has(ProviderCapability::Nodes) {
        let message = format!("provider {name} is not of kind `openstack`");
        return Err(Problem::bad_request(
            message,
            "choose an `openstack` provider from `hactl provider list`",
        ));
    }
    let cloud_inventory = read_cloud_inventory(&state, &name).await?;
    // Work on a copy, so that the state lock is not held during the computation.
    let committed = state.store.read(Clone::clone);
    let found =
        tokio::task::spawn_blocking(move || build_response(&provider, &rule, &cloud_inventory, &committed))
            .await;
    found
        .map(Json)
        .map_err(|error| Problem::internal(format!("cannot compare the cloud with the inventory: {error}")))
}

async fn read_cloud_inventory(state: &ApiState, name: &ProviderId) -> Result<CloudInventory, Problem> {
    let deadline = Instant::now() + SLOW_REQUEST_MAX;
    let cloud_inventory =
        state.query_runtime(|reply| RuntimeQuery::CloudInventory(name.clone(), deadline, reply)).await?;
    cloud_inventory.map_err(|message| {
        let hint = "nothing was changed; docs/openstack.md lists the required permissions";
        Problem::new(ErrorCode::Rejected, format!("cannot read the inventory of {name}: {message}"), hint)
    })
}

fn build_response(
    provider: &Provider,
    rule: &SpareRule,
    cloud_inventory: &CloudInventory,
    state: &ClusterState,
) -> ProviderInventory {
    let found = Differences::between(&survey(provider, rule, cloud_inventory), state);
    let refused = refusal(state, &found.additions);
    let Differences { lines, additions, mut changes, left_out, notes } = found;
    changes.nodes.iter_mut().for_each(hide_node);
    ProviderInventory {
        provider: provider.name.clone(),
        nodes: cloud_inventory.everything.nodes.len() as u64,
        differences: lines.into_iter().map(DifferenceLine::from).collect(),
        left_out: group_remarks(left_out),
        notes: group_remarks(notes),
        additions,
        changes,
        refused,
    }
}

/// Applies the additions to a copy of the state, to find conflicts between objects, such as two nodes with the same initiator.
fn refusal(state: &ClusterState, additions: &Documents) -> Option<String> {
    let command = Command::ApplyInventory(Box::new(additions.clone()));
    super::documents::rejection(state.clone(), command).map(|message| message.to_string())
}

/// Maximum number of objects listed in a remark; the rest are counted.
const NAMED_MAX: usize = 5;

/// Merges remarks with the same text into one line.
fn group_remarks(remarks: Vec<Remark>) -> Vec<RemarkLine> {
    let mut about: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for remark in remarks {
        about.entry(remark.text).or_default().push(remark.about);
    }
    let line = |(text, about): (String, Vec<String>)| RemarkLine {
        about: first_of(about, NAMED_MAX).join(", "),
        text,
    };
    about.into_iter().map(line).collect()
}
