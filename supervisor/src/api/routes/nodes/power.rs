//! Manual power control of a node: read the power state, power on or off, send an NMI.
//!
//! Going through the cluster instead of the BMC records who acted and why, and avoids interfering with a failover. Handlers never
//! change power themselves: each change is one proposal, which the leader executes if the state machine accepts it.

use super::fence_check::require_own_bmc;
use crate::api::ApiState;
use crate::api::http::commit::{OrderContext, propose};
use crate::api::http::request::{Call, JsonBody, parse, validate_reason};
use crate::api::http::table::prelude::*;
use crate::runtime::RuntimeQuery;
use axum::Json;
use axum::extract::{Path, State};
use fencing::{Confidence, PowerStatus};
use ha_api::Problem;
use ha_api::types::{Committed, LevelPower, NodePower, OfferDiskRequest, PowerRequest, ReasonRequest};
use policies::{Command, Identity, NodeId, Power, PowerAction, Refusal};
use std::time::Duration;
use tokio::time::Instant;

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(drill), Operator, Closed, Leader);
    table.add(routes!(look), Reader, Closed, Leader);
    table.add(routes!(switch), Operator, Closed, Leader);
    table.add(routes!(shut_down), Operator, Closed, Leader);
    table.add(routes!(interrupt), Operator, Closed, Leader);
    table.add(routes!(offer_disk), Operator, Closed, Leader);
}

/// Reads a node's power state from each fence device.
#[utoipa::path(get, path = "/v1/nodes/{name}/power", params(("name" = String, Path)), responses((status = 200, body = NodePower), (status = 404, body = Problem)))]
async fn look(State(state): State<ApiState>, Path(name): Path<String>) -> Result<Json<NodePower>, Problem> {
    let name: NodeId = parse(&name)?;
    let record = state.store.read(|state| state.nodes.get(&name).cloned());
    let record = record.ok_or_else(|| Problem::not_found(&format!("node {name}"), "node list"))?;
    // Time out early, so that a hanging BMC is reported along with the others before the request times out.
    let deadline = Instant::now() + Duration::from_millis(state.config.api.request_time_max.0) * 3 / 4;
    let readings = state.query_runtime(|reply| RuntimeQuery::Power(name.clone(), deadline, reply)).await?;
    let levels = record.node.fencing.iter().zip(readings).enumerate().map(|(at, (device, reading))| {
        let level_power = level(&record.node.identity_at(at), device.place(), reading);
        LevelPower {
            trouble: level_power.trouble.or_else(|| record.untrusted_reason(at, crate::base::clock::wall())),
            ..level_power
        }
    });
    Ok(Json(NodePower { name, levels: levels.collect() }))
}

fn level(expected: &Identity, device: String, reading: Result<PowerStatus, Refusal>) -> LevelPower {
    let PowerStatus { power, identity, confidence } = match reading {
        Ok(reading) => reading,
        Err(reason) => {
            return LevelPower { device, power: None, guid: None, trouble: Some(reason.to_string()) };
        }
    };
    let power = match power {
        Power::On => "on",
        Power::Off => "off",
    };
    let mismatch = expected.verify(&identity).err().map(|reason| reason.to_string());
    let noted = "this is a cached value, not a BMC reading; set the device's `bmc` to read it directly";
    let trouble = mismatch.or_else(|| (confidence == Confidence::Cached).then(|| noted.to_owned()));
    LevelPower { device, power: Some(power.to_owned()), guid: identity.guid, trouble }
}

/// Powers a free spare or a node in maintenance on or off.
#[utoipa::path(post, path = "/v1/nodes/{name}/power", params(("name" = String, Path)), request_body = PowerRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn switch(
    Call(state, caller): Call,
    Path(name): Path<String>,
    JsonBody(PowerRequest { on, reason }): JsonBody<PowerRequest>,
) -> Result<Json<Committed>, Problem> {
    let (node, reason) = (parse(&name)?, validate_reason(&reason)?);
    require_own_bmc(state.view().await?.as_ref(), &node)?;
    let action = if on { PowerAction::PowerOn } else { PowerAction::PowerOff };
    propose(&state, &caller, Command::ManualPower { node, action, reason }).await
}

/// Shuts down the operating system of a free spare or a node in maintenance (ACPI). Never cuts the power.
#[utoipa::path(post, path = "/v1/nodes/{name}/shutdown", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn shut_down(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    order: OrderContext,
) -> Result<Json<Committed>, Problem> {
    let node = parse(&name)?;
    require_own_bmc(state.view().await?.as_ref(), &node)?;
    order.propose(|reason| Command::ManualPower { node, action: PowerAction::ShutDown, reason }).await
}

/// Sends an NMI to crash a node's kernel and get a dump.
#[utoipa::path(post, path = "/v1/nodes/{name}/nmi", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn interrupt(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    order: OrderContext,
) -> Result<Json<Committed>, Problem> {
    let node = parse(&name)?;
    require_own_bmc(state.view().await?.as_ref(), &node)?;
    order.propose(|reason| Command::ManualPower { node, action: PowerAction::Interrupt, reason }).await
}

/// Powers a quarantined node on to serve its old disk read-only over NBD, until the node is powered off or released from quarantine.
#[utoipa::path(post, path = "/v1/nodes/{name}/offer-disk", params(("name" = String, Path)), request_body = OfferDiskRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn offer_disk(
    Call(state, caller): Call,
    Path(name): Path<String>,
    JsonBody(OfferDiskRequest { to, reason }): JsonBody<OfferDiskRequest>,
) -> Result<Json<Committed>, Problem> {
    let (node, reason) = (parse(&name)?, validate_reason(&reason)?);
    require_own_bmc(state.view().await?.as_ref(), &node)?;
    propose(&state, &caller, Command::OfferDisk { node, to: to.to_canonical(), reason }).await
}

/// Tests a free spare: powers it on, waits for it to respond, and powers it off. The result is in the node's `record.drill`.
#[utoipa::path(post, path = "/v1/nodes/{name}/drill", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn drill(Path(name): Path<String>, order: OrderContext) -> Result<Json<Committed>, Problem> {
    let node = parse(&name)?;
    order.propose(|reason| Command::Drill { node, reason }).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use policies::Documents;

    #[test]
    fn a_look_at_another_machine_is_told_as_such() {
        let text = "[[node]]\nname = \"n1\"\nidentity = { guid = \"0A0B\" }\n";
        let documents: Documents = toml::from_str(text).unwrap();
        let node = documents.nodes.first().unwrap();
        let reading = |guid: Option<&str>| {
            let identity = Identity { guid: guid.map(ToOwned::to_owned), ..Identity::default() };
            level(
                &node.identity,
                "ipmi:bmc".to_owned(),
                Ok(PowerStatus { power: Power::On, identity, confidence: Confidence::Stable }),
            )
        };
        assert_eq!(reading(Some("0a0b")).trouble, None);
        assert_eq!(reading(Some("0a0b")).power.as_deref(), Some("on"));
        for other in [Some("ff"), None] {
            let trouble = reading(other).trouble.unwrap();
            assert!(trouble.starts_with("the BMC is another machine's"), "{trouble}");
        }
        let noted =
            PowerStatus { power: Power::Off, identity: Identity::default(), confidence: Confidence::Cached };
        let noted = level(&Identity::default(), "ironic:cloud/n1".to_owned(), Ok(noted));
        assert!(noted.trouble.unwrap().contains("cached value"));
        let mute =
            level(&node.identity, "ipmi:bmc".to_owned(), Err(Refusal::Unreachable("no answer".to_owned())));
        assert_eq!((mute.power, mute.trouble), (None, Some("unreachable: no answer".to_owned())));
    }
}
