//! Lists the spares, the instances that each would cover, and why it does not fit the others.
//!
//! Operators manage spares as a pool and need more detail than `node list` shows. This module neither selects nor changes spares; they
//! are added and removed like any other node.

use crate::api::ApiState;
use crate::api::http::table::prelude::*;
use crate::api::http::tenant::facts;
use crate::api::views::facts::Facts;
use crate::security::auth::Caller;
use axum::extract::State;
use axum::{Extension, Json};
use ha_api::Problem;
use ha_api::types::{HolderState, SpareLine};
use policies::{NodeId, NodeRecord, NodeState, NodeView, SpareUse};
use std::collections::BTreeMap;

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(list), Reader, Closed, Leader);
}

/// Lists spares.
#[utoipa::path(get, path = "/v1/spares", responses((status = 200, body = Vec<SpareLine>)))]
async fn list(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<Vec<SpareLine>>, Problem> {
    let view = state.view.borrow().clone();
    let committed = state.store.read(Clone::clone);
    let uses = tokio::task::spawn_blocking(move || policies::spare_uses(&committed, &view)).await;
    let uses =
        uses.map_err(|error| Problem::internal(format!("cannot match spares to instances: {error}")))?;
    Ok(Json(facts(&state, &caller, |facts| facts.spares(&uses))))
}

impl Facts<'_> {
    /// `spare list`.
    pub fn spares(&self, uses: &BTreeMap<NodeId, SpareUse>) -> Vec<SpareLine> {
        let spares = self.state.nodes.iter().filter(|(_, record)| record.state == NodeState::Spare);
        let line = |(name, record): (&NodeId, &NodeRecord)| {
            let SpareUse { covers, fits, misses } = uses.get(name).cloned().unwrap_or_default();
            let capabilities = record.capabilities();
            let is_alive = self.view.nodes.get(name).is_some_and(|node| node.heartbeat_epoch().is_some());
            let holder = record.holder.as_ref().map(|holder| match (holder.is_silent, is_alive) {
                (true, _) => HolderState::Silent,
                (false, true) => HolderState::Warm,
                (false, false) => HolderState::Cold,
            });
            SpareLine {
                holder,
                name: name.clone(),
                power: self.power_of(name),
                waits_hot: self.view.nodes.get(name).is_some_and(NodeView::is_hot_standby),
                takeover: record.takeover,
                cordoned: record.cordoned,
                maintenance: record.maintenance.is_some(),
                serial: record.node.identity.serial.clone(),
                cpus: capabilities.cpus,
                memory: capabilities.memory,
                hardware: capabilities.lines(),
                strikes: record.strikes.clone(),
                domains: record.node.domains.clone(),
                covers,
                fits,
                misses,
            }
        };
        spares.map(line).collect()
    }
}
