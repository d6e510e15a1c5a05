//! What is done to a node by hand: its power is looked at, switched on and off, its kernel interrupted.
//!
//! Why it exists: a machine that is being repaired must be switched by somebody, and better so that the log says who and why,
//! and that no failover is crossed, than past the cluster. What it never does: act. A look changes nothing; all else is one
//! proposal, which the leader carries out if the state machine takes it.

use super::answers::{Committed, LevelPower, NodePower};
use super::change::{Body, Order, Reason, checked, propose};
use super::fence_check::has_own_bmc;
use super::read::parse;
use super::{ApiState, Problem};
use crate::auth::Caller;
use crate::runtime::Question;
use axum::extract::{Path, State};
use axum::{Extension, Json};
use fencing::{Look, Weight};
use policies::{Command, Hand, Identity, NodeId, Power, Refusal};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;
use utoipa::ToSchema;

/// A request to power a node on or off.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Powering {
    /// True to power on, false to power off.
    pub on: bool,
    /// Reason, recorded in the event log.
    pub reason: String,
}

/// Reads a node's power state from each fence device.
#[utoipa::path(get, path = "/v1/nodes/{name}/power", params(("name" = String, Path)), responses((status = 200, body = NodePower), (status = 404, body = Problem)))]
pub(super) async fn look(
    State(state): State<ApiState>,
    Path(name): Path<String>,
) -> Result<Json<NodePower>, Problem> {
    let name: NodeId = parse(&name)?;
    let record = state.store.read(|state| state.nodes.get(&name).cloned());
    let record = record.ok_or_else(|| Problem::not_there(&format!("node {name}"), "node list"))?;
    // A BMC that hangs is reported beside the others, before the request itself times out.
    let deadline = Instant::now() + Duration::from_millis(state.config.api.request_time_max.0) * 3 / 4;
    let looks = state.answer(|answer| Question::Power(name.clone(), deadline, answer)).await?;
    let levels = record.node.fencing.iter().zip(looks).enumerate().map(|(at, (device, look))| {
        let told = level(&record.node.identity_at(at), device.place(), look);
        LevelPower { trouble: told.trouble.or_else(|| record.distrust(at, crate::clock::wall())), ..told }
    });
    Ok(Json(NodePower { name, levels: levels.collect() }))
}

fn level(expected: &Identity, device: String, look: Result<Look, Refusal>) -> LevelPower {
    let Look { power, identity, weight } = match look {
        Ok(look) => look,
        Err(why) => return LevelPower { device, power: None, guid: None, trouble: Some(why.to_string()) },
    };
    let power = match power {
        Power::On => "on",
        Power::Off => "off",
    };
    let stranger = expected.admits(&identity).err().map(|why| why.to_string());
    let noted = "this is a cached value, not a BMC reading; set the device's `bmc` to read it directly";
    let trouble = stranger.or_else(|| (weight == Weight::Noted).then(|| noted.to_owned()));
    LevelPower { device, power: Some(power.to_owned()), guid: identity.guid, trouble }
}

/// Powers a free spare or a node in maintenance on or off.
#[utoipa::path(post, path = "/v1/nodes/{name}/power", params(("name" = String, Path)), request_body = Powering, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn switch(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Body(Powering { on, reason }): Body<Powering>,
) -> Result<Json<Committed>, Problem> {
    let (node, reason) = (parse(&name)?, checked(&reason)?);
    has_own_bmc(&state, &node)?;
    let hand = if on { Hand::PowerOn } else { Hand::PowerOff };
    propose(&state, &caller, Command::ByHand { node, hand, reason }).await
}

/// Shuts down the operating system of a free spare or a node in maintenance (ACPI). Never cuts the power.
#[utoipa::path(post, path = "/v1/nodes/{name}/shutdown", params(("name" = String, Path)), request_body = Reason, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn shut_down(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    order: Order,
) -> Result<Json<Committed>, Problem> {
    let node = parse(&name)?;
    has_own_bmc(&state, &node)?;
    order.propose(|reason| Command::ByHand { node, hand: Hand::ShutDown, reason }).await
}

/// Sends an NMI to crash a node's kernel and get a dump.
#[utoipa::path(post, path = "/v1/nodes/{name}/nmi", params(("name" = String, Path)), request_body = Reason, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn interrupt(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    order: Order,
) -> Result<Json<Committed>, Problem> {
    let node = parse(&name)?;
    has_own_bmc(&state, &node)?;
    order.propose(|reason| Command::ByHand { node, hand: Hand::Interrupt, reason }).await
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Offering {
    /// IP address of the one host that may read the disk.
    #[schema(value_type = String)]
    pub to: IpAddr,
    /// Reason, recorded in the event log.
    pub reason: String,
}

/// Powers a quarantined node on to serve its old disk read-only over NBD, until it is powered off or released.
#[utoipa::path(post, path = "/v1/nodes/{name}/offer-disk", params(("name" = String, Path)), request_body = Offering, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn offer_disk(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Body(Offering { to, reason }): Body<Offering>,
) -> Result<Json<Committed>, Problem> {
    let (node, reason) = (parse(&name)?, checked(&reason)?);
    has_own_bmc(&state, &node)?;
    propose(&state, &caller, Command::OfferDisk { node, to: to.to_canonical(), reason }).await
}

/// Tests a free spare: powers it on, waits for it to respond, and powers it off. The result is in the node's `record.drill`.
#[utoipa::path(post, path = "/v1/nodes/{name}/drill", params(("name" = String, Path)), request_body = Reason, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn drill(Path(name): Path<String>, order: Order) -> Result<Json<Committed>, Problem> {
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
        let look = |guid: Option<&str>| {
            let identity = Identity { guid: guid.map(ToOwned::to_owned), ..Identity::default() };
            level(
                &node.identity,
                "ipmi:bmc".to_owned(),
                Ok(Look { power: Power::On, identity, weight: Weight::Lasts }),
            )
        };
        assert_eq!(look(Some("0a0b")).trouble, None);
        assert_eq!(look(Some("0a0b")).power.as_deref(), Some("on"));
        for other in [Some("ff"), None] {
            let trouble = look(other).trouble.unwrap();
            assert!(trouble.starts_with("the BMC is another machine's"), "{trouble}");
        }
        let noted = Look { power: Power::Off, identity: Identity::default(), weight: Weight::Noted };
        let noted = level(&Identity::default(), "ironic:cloud/n1".to_owned(), Ok(noted));
        assert!(noted.trouble.unwrap().contains("cached value"));
        let mute =
            level(&node.identity, "ipmi:bmc".to_owned(), Err(Refusal::Unreachable("no answer".to_owned())));
        assert_eq!((mute.power, mute.trouble), (None, Some("unreachable: no answer".to_owned())));
    }
}
