//! Fence readiness in the API: `hactl node check`, and requests that are refused because of a fence device.
//!
//! A slow BMC can exceed the request timeout, so POST starts a check and GET reads its result.

use crate::api::ApiState;
use crate::api::http::request::parse;
use crate::api::http::table::prelude::*;
use crate::runtime::RuntimeQuery;
use crate::security::seal::{Seal, Secret};
use axum::Json;
use axum::extract::{Path, State};
use ha_api::types::NodeCheck;
use ha_api::{ErrorCode, Problem};
use policies::{FenceDevice, FenceFault, FenceReadiness, Node, NodeId, View};

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(last_check), Reader, Closed, Leader);
    table.add(routes!(start_check), Operator, Closed, Leader);
}

/// The body is read and dropped, because an unread body can close the connection before the response is delivered.
type IgnoredBody = axum::body::Bytes;

/// Returns the latest check of a node's fence devices.
#[utoipa::path(get, path = "/v1/nodes/{name}/check", params(("name" = String, Path)), responses((status = 200, body = NodeCheck), (status = 404, body = Problem)))]
async fn last_check(
    State(state): State<ApiState>,
    Path(name): Path<String>,
) -> Result<Json<NodeCheck>, Problem> {
    let name: NodeId = parse(&name)?;
    let node = state.store.read(|state| state.nodes.get(&name).map(|record| record.node.clone()));
    let node = node.ok_or_else(|| Problem::not_found(&format!("node {name}"), "node list"))?;
    let unchecked = || FenceReadiness { pending: !node.fencing.is_empty(), ..FenceReadiness::default() };
    let fence = readiness(state.view().await?.as_ref(), &name).unwrap_or_else(unchecked);
    let fenceable = !fence.levels.is_empty() && fence.blocker().is_none();
    let (guid, levels) = (node.identity.guid.clone(), fence.levels.to_vec());
    Ok(Json(NodeCheck { name, pending: fence.pending, fenceable, guid, levels }))
}

/// Starts a check of a node's fence devices. It does not switch power, but logs in even if the password was recently rejected.
#[utoipa::path(post, path = "/v1/nodes/{name}/check", params(("name" = String, Path)), responses((status = 200, body = NodeCheck), (status = 404, body = Problem)))]
async fn start_check(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    _: IgnoredBody,
) -> Result<Json<NodeCheck>, Problem> {
    let node = parse(&name)?;
    state.query_runtime(|reply| RuntimeQuery::CheckFence(node, reply)).await?;
    state.refresh_view().await?;
    last_check(State(state), Path(name)).await
}

fn readiness(view: &View, node: &NodeId) -> Option<FenceReadiness> {
    view.nodes.get(node)?.fence.clone()
}

/// Refuses a manual power command if the node shares its BMC address with another node, because the command could hit the wrong machine.
pub(crate) fn require_own_bmc(view: &View, node: &NodeId) -> Result<(), Problem> {
    let fence = readiness(view, node).unwrap_or_default();
    match fence.findings().find(|it| it.blocks && it.fault == FenceFault::SharedAddress) {
        Some(it) => Err(Problem::new(
            ErrorCode::Rejected,
            format!("{node}: {} ({})", it.fault, it.detail),
            it.fault.fix(),
        )),
        None => Ok(()),
    }
}

/// Refuses new credentials that are too long for IPMI. The state machine cannot check this, because it sees only sealed passwords.
pub(crate) fn validate_ipmi_credentials(seal: &Seal, node: &Node, old: Option<&Node>) -> Result<(), String> {
    use fencing::ipmi::{BadSettings, Settings};
    let new = node.fencing.iter().filter(|device| old.is_none_or(|old| !old.fencing.contains(device)));
    for bmc in new.filter_map(FenceDevice::bmc) {
        let FenceDevice::Ipmi { address, user, password, cipher_suite, .. } = bmc else { continue };
        let password =
            seal.open(Secret::BmcPassword(&node.name), password).map_err(|error| error.to_string())?;
        if let Err(reason @ (BadSettings::User | BadSettings::Password)) =
            Settings::new(address, user, &password, *cipher_suite)
        {
            return Err(format!("node/{}: {reason}; set a shorter one on the BMC", node.name));
        }
    }
    Ok(())
}
