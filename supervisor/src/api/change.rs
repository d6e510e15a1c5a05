//! Requests that change: each becomes one proposal in the caller's name, and the answer says what was committed.
//!
//! Why it exists: everything that an operator orders must be in the log with who ordered it and why. What it never
//! does: change anything itself, or leave half of a request done.

use super::answers::Committed;
use super::gate::{Force, propose_gated};
use super::read::parse;
use super::{ApiState, Code, Problem, tenant};
use crate::auth::{Caller, Reach};
use crate::clock;
use crate::document;
use axum::body::Bytes;
use axum::extract::{FromRequest, MatchedPath, Path, Query, Request, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use policies::text::shortened;
use policies::{ClusterState, Command, Documents, LogIndex, Millis, Object, Pause, Proposal, Wall};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::time::Instant;
use utoipa::ToSchema;

/// A request with a reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Reason {
    /// Reason, recorded in the event log.
    pub reason: String,
}

/// A request that can expire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Limited {
    /// Reason, recorded in the event log.
    pub reason: String,
    /// Expiry time, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub until: Option<Wall>,
}

/// A request to turn a setting on or off.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Switch {
    /// On or off.
    pub on: bool,
    /// Reason; required to start maintenance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// When maintenance expires, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub until: Option<Wall>,
}

/// Documents to apply. The same form as in TOML: `provider`, `node`, `instance`, `policy`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(transparent)]
pub struct Applying {
    /// The documents, with secrets in plain text.
    #[schema(value_type = Object)]
    pub documents: Documents,
}

/// The routes whose body may be as large as `api.body_bytes_max`.
const DOCUMENT_ROUTES: [&str; 3] = ["/v1/apply", "/v1/apply/dry-run", "/v1/amend"];
/// Largest body of any other route, and so the limit of each string in it. A BMC with a bundle of CAs fits.
const ORDER_BYTES_MAX: usize = 512 << 10;
/// Longest path of a key that an error shows.
const KEY_BYTES_MAX: usize = 200;

/// A JSON body whose errors name the key.
pub(super) struct Body<T>(pub(super) T);

impl<T: DeserializeOwned> FromRequest<ApiState> for Body<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &ApiState) -> Result<Self, Problem> {
        let route = request.extensions().get::<MatchedPath>();
        let has_documents = route.is_some_and(|route| DOCUMENT_ROUTES.contains(&route.as_str()));
        let bytes = Bytes::from_request(request, state).await.map_err(|error| {
            let code = if error.status() == StatusCode::PAYLOAD_TOO_LARGE {
                Code::TooLarge
            } else {
                Code::BadRequest
            };
            Problem::new(code, format!("cannot read the request body: {error}"), "nothing was changed")
        })?;
        if bytes.len() > ORDER_BYTES_MAX && !has_documents {
            let error =
                format!("the request body is too large ({} bytes, limit {ORDER_BYTES_MAX})", bytes.len());
            return Err(Problem::new(Code::TooLarge, error, "nothing was changed"));
        }
        read_json(&bytes).map(Body)
    }
}

pub(crate) fn read_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Problem> {
    let mut json = serde_json::Deserializer::from_slice(bytes);
    let read = serde_path_to_error::deserialize(&mut json).map_err(|error| {
        let key = error.path().to_string();
        bad_body(&format!("key {}: ", shortened(&key, KEY_BYTES_MAX)), &error.into_inner())
    })?;
    json.end().map(|()| read).map_err(|error| bad_body("", &error))
}

fn bad_body(key: &str, error: &serde_json::Error) -> Problem {
    let message = shortened(&error.to_string(), document::MESSAGE_BYTES_MAX).into_owned();
    let meant = document::unknown_key(&message)
        .and_then(|unknown| document::nearest(unknown, document::expected_keys(&message)));
    let hint = match meant {
        Some(meant) => format!("did you mean `{meant}`? Nothing was changed"),
        None => "/openapi.json describes the body; nothing was changed".to_owned(),
    };
    Problem::bad_request(format!("{key}{message}"), hint)
}

/// Proposes in the caller's name and says what was committed.
pub(super) async fn propose(
    state: &ApiState,
    caller: &Caller,
    command: Command,
) -> Result<Json<Committed>, Problem> {
    if caller.reach == Reach::Cluster {
        return commit(state, caller, command).await;
    }
    let _alone = state.kept.owners_order.lock().await;
    // Whose it is must be the newest that is known, or what has become another's may be moved.
    state.store.barrier().await.map_err(|_| Problem::no_quorum())?;
    state.store.read(|committed| tenant::may_order(committed, caller, &command))?;
    commit(state, caller, command).await
}

/// The same for a command that was already checked against the caller's rights.
pub(super) async fn commit(
    state: &ApiState,
    caller: &Caller,
    command: Command,
) -> Result<Json<Committed>, Problem> {
    let proposal = Proposal { at: clock::wall(), by: caller.name.clone(), command };
    let began = Instant::now();
    let answer = state.store.propose(proposal).await;
    let result = match &answer {
        Ok((_, Ok(_))) => "applied",
        Ok((_, Err(_))) => "rejected",
        Err(_) => "failed",
    };
    state.metrics.proposed(result, began.elapsed());
    match answer {
        Ok((index, Ok(applied))) => Ok(Json(Committed { index, events: applied.events })),
        Ok((_, Err(why))) => Err(Problem::rejected(&why)),
        Err(error) => Err(Problem::of_propose(&error)),
    }
}

/// An order whose body is only its reason: who gives it and why.
pub(super) struct Order {
    state: ApiState,
    caller: Caller,
    reason: String,
}

impl FromRequest<ApiState> for Order {
    type Rejection = Problem;

    async fn from_request(mut request: Request, state: &ApiState) -> Result<Self, Problem> {
        let caller = request.extensions_mut().remove::<Caller>();
        let caller = caller
            .ok_or_else(|| Problem::broken("internal error: the request has no authenticated caller"))?;
        let Body(Reason { reason }) = Body::from_request(request, state).await?;
        Ok(Order { state: state.clone(), caller, reason: checked(&reason)? })
    }
}

impl Order {
    pub(super) async fn propose(
        self,
        command: impl FnOnce(String) -> Command,
    ) -> Result<Json<Committed>, Problem> {
        propose(&self.state, &self.caller, command(self.reason)).await
    }

    async fn delete_gated(self, what: Object, force: Force) -> Result<Json<Committed>, Problem> {
        let command = Command::Delete { what, reason: self.reason };
        propose_gated(&self.state, &self.caller, command, force).await
    }
}

/// Longest reason in bytes: it is kept in the log for ever.
const REASON_BYTES_MAX: usize = 1000;

pub(super) fn checked(reason: &str) -> Result<String, Problem> {
    let reason = reason.trim();
    match reason.len() {
        1..=REASON_BYTES_MAX => Ok(policies::text::printable(reason)),
        _ => Err(Problem::bad_request(
            format!("key reason: must be 1 to {REASON_BYTES_MAX} bytes long; nothing was changed"),
            "give a short reason for the event log",
        )),
    }
}

/// An order that has ended before it begins is a slip of the pen.
pub(super) fn in_the_future(until: Wall) -> Result<Wall, Problem> {
    match until > clock::wall() {
        true => Ok(until),
        false => Err(Problem::bad_request(
            "key until: that time is in the past; nothing was changed",
            "give a time in the future, or check this member's clock",
        )),
    }
}

/// Cordons or uncordons a node.
#[utoipa::path(post, path = "/v1/nodes/{name}/cordon", params(("name" = String, Path), Force), request_body = Switch, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn cordon(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Query(force): Query<Force>,
    Body(Switch { on, .. }): Body<Switch>,
) -> Result<Json<Committed>, Problem> {
    let node = parse(&name)?;
    let command = Command::Cordon { node, on };
    // To lift it takes nothing away.
    match on {
        true => propose_gated(&state, &caller, command, force).await,
        false => propose(&state, &caller, command).await,
    }
}

/// Starts or ends maintenance of a node.
#[utoipa::path(post, path = "/v1/nodes/{name}/maintenance", params(("name" = String, Path), Force), request_body = Switch, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn maintenance(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Query(force): Query<Force>,
    Body(Switch { on, reason, until }): Body<Switch>,
) -> Result<Json<Committed>, Problem> {
    let node = parse(&name)?;
    let reason = if on { Some(checked(&reason.unwrap_or_default())?) } else { None };
    let until = until.map(in_the_future).transpose()?;
    let command = Command::Maintain { node, reason, until };
    match on {
        true => propose_gated(&state, &caller, command, force).await,
        false => propose(&state, &caller, command).await,
    }
}

/// Records that the instance of a node is starting: it does not fail over until the node is up. Powers nothing on.
#[utoipa::path(post, path = "/v1/nodes/{name}/starting", params(("name" = String, Path)), request_body = Limited, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn starting(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Body(Limited { reason, until }): Body<Limited>,
) -> Result<Json<Committed>, Problem> {
    let (node, reason, until) = (parse(&name)?, checked(&reason)?, until.map(in_the_future).transpose()?);
    propose(&state, &caller, Command::Pause { node, pause: Pause::Starting, reason, until }).await
}

/// Fences a node, even if it is healthy.
#[utoipa::path(post, path = "/v1/nodes/{name}/fence", params(("name" = String, Path)), request_body = Reason, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn fence(Path(name): Path<String>, order: Order) -> Result<Json<Committed>, Problem> {
    let node = parse(&name)?;
    order.propose(|reason| Command::Fence { node, reason }).await
}

/// A planned move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Draining {
    /// Reason, recorded in the event log.
    pub reason: String,
    /// Time allowed for the shutdown before the node is fenced, e.g. `5m`. Defaults to the policy's value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub shutdown: Option<Millis>,
}

/// Cordons a node and moves its instance. The node is shut down, unless its holder can stop the instance.
#[utoipa::path(post, path = "/v1/nodes/{name}/drain", params(("name" = String, Path), Force), request_body = Draining, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn drain(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Query(force): Query<Force>,
    Body(Draining { reason, shutdown }): Body<Draining>,
) -> Result<Json<Committed>, Problem> {
    let (node, reason) = (parse(&name)?, checked(&reason)?);
    let by_policy = |state: &ClusterState| {
        state.policy_of_node(&node).map(|(_, record)| record.policy.takeover.shutdown_deadline)
    };
    let shutdown = shutdown.or_else(|| state.store.read(by_policy)).unwrap_or_default();
    propose_gated(&state, &caller, Command::Drain { node, reason, shutdown }, force).await
}

/// Confirms manually that a node is off.
#[utoipa::path(post, path = "/v1/nodes/{name}/confirm-off", params(("name" = String, Path)), request_body = Reason, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn confirm_off(Path(name): Path<String>, order: Order) -> Result<Json<Committed>, Problem> {
    let node = parse(&name)?;
    order.propose(|reason| Command::ConfirmOff { node, reason }).await
}

/// Returns a quarantined node to the spares.
#[utoipa::path(post, path = "/v1/nodes/{name}/release", params(("name" = String, Path)), request_body = Reason, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn release(Path(name): Path<String>, order: Order) -> Result<Json<Committed>, Problem> {
    let node = parse(&name)?;
    order.propose(|reason| Command::Release { node, reason }).await
}

/// Fences an instance's node and moves the instance to a spare.
#[utoipa::path(post, path = "/v1/instances/{name}/evacuate", params(("name" = String, Path)), request_body = Reason, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn evacuate(Path(name): Path<String>, order: Order) -> Result<Json<Committed>, Problem> {
    let instance = parse(&name)?;
    order.propose(|reason| Command::Evacuate { instance, reason }).await
}

/// Takes a snapshot of each of an instance's volumes.
#[utoipa::path(post, path = "/v1/instances/{name}/backup", params(("name" = String, Path)), request_body = Reason, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn backup(Path(name): Path<String>, order: Order) -> Result<Json<Committed>, Problem> {
    let instance = parse(&name)?;
    order.propose(|reason| Command::Backup { instance, reason }).await
}

/// A request to compare a local disk with its copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VerifyDisk {
    /// First overwrite the copy where it differs from the local disk.
    #[serde(default)]
    pub repair: bool,
    /// Reason, recorded in the event log.
    pub reason: String,
}

/// Compares an instance's local disk with its copy, while the instance runs.
#[utoipa::path(post, path = "/v1/instances/{name}/verify-disk", params(("name" = String, Path)), request_body = VerifyDisk, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn verify_disk(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Body(VerifyDisk { repair, reason }): Body<VerifyDisk>,
) -> Result<Json<Committed>, Problem> {
    let (instance, reason) = (parse(&name)?, checked(&reason)?);
    propose(&state, &caller, Command::VerifyDisk { instance, repair, reason }).await
}

/// Approves an instance's pending failover.
#[utoipa::path(post, path = "/v1/instances/{name}/approve", params(("name" = String, Path)), request_body = Reason, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn approve(Path(name): Path<String>, order: Order) -> Result<Json<Committed>, Problem> {
    let instance = parse(&name)?;
    order.propose(|reason| Command::Approve { instance, reason }).await
}

/// Cancels a failover that has not taken any action yet.
#[utoipa::path(post, path = "/v1/failovers/{id}/cancel", params(("id" = String, Path)), request_body = Reason, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn cancel(Path(id): Path<String>, order: Order) -> Result<Json<Committed>, Problem> {
    let plan = parse(&id)?;
    order.propose(|reason| Command::Cancel { plan, reason }).await
}

/// A step of a failover that an operator has done by hand.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Confirming {
    /// One of the failover's `confirmable` steps.
    #[schema(value_type = u64)]
    pub step: LogIndex,
    /// How you know; recorded in the event log.
    pub reason: String,
}

/// Lets a failover go on as if a failing step had worked. If it has not, the instance may start without its data or network.
#[utoipa::path(post, path = "/v1/failovers/{id}/confirm", params(("id" = String, Path)), request_body = Confirming, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn confirm_step(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Body(Confirming { step, reason }): Body<Confirming>,
) -> Result<Json<Committed>, Problem> {
    let (plan, reason) = (parse(&id)?, checked(&reason)?);
    propose(&state, &caller, Command::ConfirmStep { plan, token: step, reason }).await
}

/// Ends a failover where it is. Nothing is undone: the instance is stopped, and its node is quarantined and powered off.
#[utoipa::path(post, path = "/v1/failovers/{id}/abort", params(("id" = String, Path)), request_body = Reason, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn abort(Path(id): Path<String>, order: Order) -> Result<Json<Committed>, Problem> {
    let plan = parse(&id)?;
    order.propose(|reason| Command::Abort { plan, reason }).await
}

/// Deletes a node, which must be a spare.
#[utoipa::path(delete, path = "/v1/nodes/{name}", params(("name" = String, Path), Force), request_body = Reason, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn delete_node(
    Path(name): Path<String>,
    Query(force): Query<Force>,
    order: Order,
) -> Result<Json<Committed>, Problem> {
    let what = Object::Node(parse(&name)?);
    order.delete_gated(what, force).await
}

/// Deletes an instance and cordons its node. One with addresses, mounts or units is stopped; any other keeps running.
#[utoipa::path(delete, path = "/v1/instances/{name}", params(("name" = String, Path), Force), request_body = Reason, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn delete_instance(
    Path(name): Path<String>,
    Query(force): Query<Force>,
    order: Order,
) -> Result<Json<Committed>, Problem> {
    let what = Object::Instance(parse(&name)?);
    order.delete_gated(what, force).await
}

/// Deletes an unused provider.
#[utoipa::path(delete, path = "/v1/providers/{name}", params(("name" = String, Path)), request_body = Reason, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn delete_provider(
    Path(name): Path<String>,
    order: Order,
) -> Result<Json<Committed>, Problem> {
    let what = Object::Provider(parse(&name)?);
    order.propose(|reason| Command::Delete { what, reason }).await
}

/// Turns automatic failover on. After a restore or recovery it is refused while `/v1/verify` finds differences, unless forced.
#[utoipa::path(post, path = "/v1/arm", params(Force), request_body = Reason, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn arm(Query(force): Query<Force>, order: Order) -> Result<Json<Committed>, Problem> {
    super::verify::before_arming(&order.state, &order.caller, force).await?;
    order.propose(|reason| Command::Arm { reason }).await
}

/// Turns automatic failover off; monitoring continues.
#[utoipa::path(post, path = "/v1/disarm", request_body = Limited, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(super) async fn disarm(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Body(Limited { reason, until }): Body<Limited>,
) -> Result<Json<Committed>, Problem> {
    let (reason, until) = (checked(&reason)?, until.map(in_the_future).transpose()?);
    propose(&state, &caller, Command::Disarm { reason, until }).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_bad_body_names_the_key() {
        let problem = read_json::<Reason>(br#"{"raeson":"x"}"#).unwrap_err();
        assert!(problem.error.contains("unknown field `raeson`"), "{problem:?}");
        assert!(problem.hint.starts_with("did you mean `reason`?"), "{problem:?}");
        let problem = read_json::<Applying>(br#"{"node":[{"name":"n1"},{"name":"N 2"}]}"#).unwrap_err();
        assert!(problem.error.starts_with("key node[1].name: "), "{problem:?}");
        assert!(read_json::<Reason>(br#"{"reason":"x"} more"#).is_err());
        assert_eq!(problem.code, Code::BadRequest);
    }

    #[test]
    fn an_error_quotes_little_of_a_long_body() {
        let (a, b) = ("a".repeat(100_000), "b".repeat(100_000));
        for body in [
            format!(r#"{{"{a}, expected `{b}":1}}"#),
            format!(r#"{{"a`, expected {}":1}}"#, "`a` ".repeat(100_000)),
            format!(r#"{{"node":"{a}"}}"#),
        ] {
            let Problem { error, hint, .. } = read_json::<Applying>(body.as_bytes()).unwrap_err();
            assert!(error.len() < 1500 && hint.starts_with("/openapi.json"), "{error}: {hint}");
        }
    }

    #[test]
    fn a_reason_is_needed() {
        assert_eq!(checked("  dead disk "), Ok("dead disk".to_owned()));
        assert!(checked("   ").is_err());
        assert_eq!(checked("a\nb\x1b[2J"), Ok(r"a\nb\u{1b}[2J".to_owned()));
        assert!(checked(&"x".repeat(REASON_BYTES_MAX + 1)).is_err());
    }

    proptest! {
        #[test]
        fn any_body_is_read_or_refused(body in proptest::collection::vec(any::<u8>(), 0..300)) {
            if let Err(problem) = read_json::<Applying>(&body) {
                prop_assert_eq!(problem.code, Code::BadRequest);
            }
        }

        #[test]
        fn any_json_is_read_or_refused(key in "[a-z_]{0,12}", text in "\\PC{0,60}", deep in 0usize..300) {
            let nested = format!("{}{}", "[".repeat(deep), "]".repeat(deep));
            let value = serde_json::json!({ "node": [{ "name": text, key: text }] }).to_string();
            for body in [nested, value] {
                if let Err(problem) = read_json::<Applying>(body.as_bytes()) {
                    prop_assert_eq!(problem.code, Code::BadRequest);
                }
            }
        }
    }
}
