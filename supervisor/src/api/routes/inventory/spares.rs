//! Lists the spares, the instances that each would cover, and why it does not fit the others.
//!
//! Operators manage spares as a pool and need more detail than `node list` shows. This module neither selects nor changes spares; they
//! are added and removed like any other node.

use crate::api::routes::read::facts;
use crate::api::views::facts::Facts;
use crate::api::{ApiState, Problem};
use crate::security::auth::Caller;
use axum::extract::State;
use axum::{Extension, Json};
use policies::{Bytes, InstanceId, LastTakeover, NodeId, NodeRecord, NodeState, NodeView, SpareUse, Wall};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// How a spare with a holder would take over a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum HolderState {
    /// It is running, and needs no boot.
    Warm,
    /// It sends no heartbeats, and is powered on first.
    Cold,
    /// Its holder has stopped reporting, so it cannot take over a service.
    Silent,
}

/// A spare in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SpareLine {
    /// Its name.
    #[schema(value_type = String)]
    pub name: NodeId,
    /// The last BMC reading: `on`, `off`, `no answer`; `null` if this member has not queried it.
    pub power: Option<String>,
    /// True for a hot spare: powered on, with its agent waiting for an instance.
    pub waits_hot: bool,
    /// Its last takeover: the start method, and the time from the completed fence until the instance was running; `null` if there
    /// was none.
    #[schema(value_type = Option<Object>)]
    pub takeover: Option<LastTakeover>,
    /// True if it is excluded as a failover target.
    pub cordoned: bool,
    /// True if automatic fencing is suspended for it.
    pub maintenance: bool,
    /// Chassis serial number.
    pub serial: Option<String>,
    /// Number of logical CPUs, if known.
    pub cpus: Option<u32>,
    /// Its memory, if known.
    #[schema(value_type = Option<String>)]
    pub memory: Option<Bytes>,
    /// Its declared and detected hardware, one kind per line.
    pub hardware: Vec<String>,
    /// The recorded times at which it was fenced after a failure or a failed start.
    #[schema(value_type = Vec<u64>)]
    pub strikes: Vec<Wall>,
    /// Its failure domains.
    pub domains: BTreeMap<String, String>,
    /// Instances that would move to it if their node were lost now.
    #[schema(value_type = Vec<String>)]
    pub covers: Vec<InstanceId>,
    /// Number of instances whose requirements it meets.
    pub fits: u64,
    /// Why it does not fit the other instances.
    pub misses: Vec<String>,
    /// Absent if no holder has reported from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<HolderState>,
}

/// Lists spares.
#[utoipa::path(get, path = "/v1/spares", responses((status = 200, body = Vec<SpareLine>)))]
pub(crate) async fn list(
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
