//! Routes for `hactl node add` and `node join-code`: testing a new BMC, the members' heartbeat addresses, and join codes.

use crate::api::ApiState;
use crate::api::http::commit::propose;
use crate::api::http::request::{Call, JsonBody, parse};
use crate::api::http::table::prelude::*;
use crate::base::clock;
use agent_protocol::join::{Code, Ticket};
use axum::Json;
use axum::extract::{Path, State};
use fencing::{Bmc, check, ipmi, redfish};
use ha_api::Problem;
use ha_api::base::time;
use ha_api::types::{BmcCheckRequest, HeartbeatAddress, JoinCodeRequest, JoinCodeResponse, SLOW_REQUEST_MAX};
use policies::model::access::{AccessChange, JOIN_CODE_TTL_MAX};
use policies::{Command, DeviceCheck, FenceDevice, Identity, LevelRule, NodeId, Wall};
use std::time::Duration;
use tokio::time::Instant;

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(heartbeat_address), Reader, Closed, AnyMember);
    table.add(routes!(join_code), Operator, Closed, Leader);
    table.add(routes!(check_bmc), Operator, Closed, Leader);
}

/// Logs in to a BMC and reads its power state and GUID. Does not change power or store anything.
///
/// Of an https BMC without `ca` or `fingerprint` it reads only the fingerprint.
#[utoipa::path(post, path = "/v1/bmc-check", request_body = BmcCheckRequest, responses((status = 200, body = DeviceCheck)))]
async fn check_bmc(
    State(state): State<ApiState>,
    JsonBody(BmcCheckRequest { device, guid }): JsonBody<BmcCheckRequest>,
) -> Json<DeviceCheck> {
    let begun = Instant::now();
    let handshake_max = Duration::from_millis(state.config.api.request_time_max.0) * 3 / 4;

    let expected = Identity { guid: guid.as_deref().map(ha_api::base::guid::normalize), serial: None };
    let (password, port) = (device.password().map_or("", |it| &it.0), ipmi::Port::new());
    Json(match Bmc::from(&device, password.as_bytes(), &port) {
        Ok(bmc) => check::check(&bmc, device.place(), &expected, begun + SLOW_REQUEST_MAX).await,
        Err(reason) => {
            with_fingerprint(check::refused(device.place(), &reason), &device, begun + handshake_max).await
        }
    })
}

async fn with_fingerprint(refused: DeviceCheck, device: &FenceDevice, deadline: Instant) -> DeviceCheck {
    let FenceDevice::Redfish { url, ca: None, fingerprint: None, .. } = device else { return refused };
    if !url.starts_with("https://") {
        return refused;
    }

    match redfish::fingerprint(url, deadline).await {
        Ok(shown) => DeviceCheck { fingerprint: Some(shown), ..refused },
        Err(error) => check::failed(device.place(), error),
    }
}

/// Returns the address at which this member receives heartbeats.
#[utoipa::path(get, path = "/v1/heartbeat-address", responses((status = 200, body = HeartbeatAddress)))]
async fn heartbeat_address(State(state): State<ApiState>) -> Json<HeartbeatAddress> {
    Json(HeartbeatAddress { address: state.config.member.heartbeat_addr.clone() })
}

/// Creates a code for `ha-agent join`. The node's current key stays valid until the code is used.
#[utoipa::path(post, path = "/v1/nodes/{name}/join-code", params(("name" = String, Path)), request_body = JoinCodeRequest, responses((status = 200, body = JoinCodeResponse), (status = 404, body = Problem)))]
async fn join_code(
    Call(state, caller): Call,
    Path(name): Path<String>,
    JsonBody(JoinCodeRequest { ttl }): JsonBody<JoinCodeRequest>,
) -> Result<Json<JoinCodeResponse>, Problem> {
    let name: NodeId = parse(&name)?;
    if ttl > JOIN_CODE_TTL_MAX {
        return Err(Problem::bad_request("a join code is valid for at most 24h", "give a shorter --ttl"));
    }
    state.store.barrier().await.map_err(|_| Problem::no_quorum())?;
    let node = state.store.read(|state| state.nodes.get(&name).map(|record| record.node.clone()));
    let node = node.ok_or_else(|| Problem::not_found(&format!("node {name}"), "node list"))?;
    let (access, level) = state.store.read(|state| (state.access.clone(), state.level));
    let expires = policies::free_expiry(&access, &name, &caller.actor(), Wall(clock::wall().0 + ttl.0));
    let ticket = Ticket::new(&name, node.agent_key.as_ref(), expires);
    if level.has(LevelRule::IssuedCredentials) {
        let record = AccessChange::JoinCode { node: name.clone(), expires };
        let Json(_) = propose(&state, &caller, Command::Access(record)).await?;
    }
    let text = format!("created a join code for {name}, valid until {}", time::utc(ticket.expires()));
    let Json(_) = propose(&state, &caller, Command::Note { text }).await?;
    let code = Code::new(&state.seal.join_key(), ticket).text().to_string();
    Ok(Json(JoinCodeResponse { code, expires: ticket.expires() }))
}
