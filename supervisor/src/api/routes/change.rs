//! Handlers that change state. Each makes one proposal in the caller's name and responds with what was committed.
//!
//! Every operator order is recorded in the log with its author and reason. Handlers never change anything directly, and never leave a
//! request half done.

use super::read::parse;
use crate::api::ApiState;
use crate::api::http::force::{ForceQuery, propose_gated};
use crate::api::http::{problem, tenant};
use crate::base::clock;
use crate::security::auth::{Caller, Scope};
use axum::body::Bytes;
use axum::extract::{FromRequest, MatchedPath, Path, Query, Request, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use ha_api::base::document;
use ha_api::types::{
    Committed, ConfirmStepRequest, DrainRequest, ExpiringRequest, ReasonRequest, ToggleRequest,
    VerifyDiskRequest,
};
use ha_api::{ErrorCode, Problem};
use policies::util::text::shortened;
use policies::{ClusterState, Command, Object, Pause, Proposal, Wall};
use serde::de::DeserializeOwned;
use std::time::Instant;

/// The routes whose body may be as large as `api.body_bytes_max`.
const DOCUMENT_ROUTES: [&str; 3] = ["/v1/apply", "/v1/apply/dry-run", "/v1/amend"];
/// Maximum body size on all other routes, which also bounds each string in it. Large enough for a BMC with a CA bundle.
const ORDER_BYTES_MAX: usize = 512 << 10;
/// Maximum length of a key path in an error message.
const KEY_BYTES_MAX: usize = 200;

/// Extracts a JSON body; parse errors name the offending key.
pub(crate) struct JsonBody<T>(pub(crate) T);

impl<T: DeserializeOwned> FromRequest<ApiState> for JsonBody<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &ApiState) -> Result<Self, Problem> {
        let route = request.extensions().get::<MatchedPath>();
        let has_documents = route.is_some_and(|route| DOCUMENT_ROUTES.contains(&route.as_str()));
        let bytes = Bytes::from_request(request, state).await.map_err(|error| {
            let code = if error.status() == StatusCode::PAYLOAD_TOO_LARGE {
                ErrorCode::TooLarge
            } else {
                ErrorCode::BadRequest
            };
            Problem::new(code, format!("cannot read the request body: {error}"), "nothing was changed")
        })?;
        if bytes.len() > ORDER_BYTES_MAX && !has_documents {
            let error =
                format!("the request body is too large ({} bytes, limit {ORDER_BYTES_MAX})", bytes.len());
            return Err(Problem::new(ErrorCode::TooLarge, error, "nothing was changed"));
        }
        read_json(&bytes).map(JsonBody)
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
    let suggestion = document::unknown_key(&message)
        .and_then(|unknown| document::nearest(unknown, document::expected_keys(&message)));
    let hint = match suggestion {
        Some(suggestion) => format!("did you mean `{suggestion}`? Nothing was changed"),
        None => "/openapi.json describes the body; nothing was changed".to_owned(),
    };
    Problem::bad_request(format!("{key}{message}"), hint)
}

/// Checks a tenant's rights, proposes `command` in the caller's name, and returns what was committed.
pub(crate) async fn propose(
    state: &ApiState,
    caller: &Caller,
    command: Command,
) -> Result<Json<Committed>, Problem> {
    if caller.scope == Scope::Cluster {
        return commit(state, caller, command).await;
    }
    let _guard = state.cache.owner_order_lock.lock().await;
    // Check ownership against the latest state; otherwise a tenant could move an instance that now belongs to another.
    state.store.barrier().await.map_err(|_| Problem::no_quorum())?;
    state.store.read(|committed| tenant::may_order(committed, caller, &command))?;
    commit(state, caller, command).await
}

/// Like `propose`, for a command that was already checked against the caller's rights.
pub(crate) async fn commit(
    state: &ApiState,
    caller: &Caller,
    command: Command,
) -> Result<Json<Committed>, Problem> {
    let proposal = Proposal { at: clock::wall(), by: caller.name.clone(), command };
    let began = Instant::now();
    let outcome = state.store.propose(proposal).await;
    let result = match &outcome {
        Ok((_, Ok(_))) => "applied",
        Ok((_, Err(_))) => "rejected",
        Err(_) => "failed",
    };
    state.metrics.proposed(result, began.elapsed());
    match outcome {
        Ok((index, Ok(applied))) => Ok(Json(Committed { index, events: applied.events })),
        Ok((_, Err(rejection))) => Err(Problem::rejected(&rejection)),
        Err(error) => Err(problem::of_propose(&error)),
    }
}

/// Extracts the caller and the reason of a request whose body contains only a reason.
pub(crate) struct OrderContext {
    state: ApiState,
    caller: Caller,
    reason: String,
}

impl FromRequest<ApiState> for OrderContext {
    type Rejection = Problem;

    async fn from_request(mut request: Request, state: &ApiState) -> Result<Self, Problem> {
        let caller = request.extensions_mut().remove::<Caller>();
        let caller = caller
            .ok_or_else(|| Problem::internal("internal error: the request has no authenticated caller"))?;
        let JsonBody(ReasonRequest { reason }) = JsonBody::from_request(request, state).await?;
        Ok(OrderContext { state: state.clone(), caller, reason: validate_reason(&reason)? })
    }
}

impl OrderContext {
    pub(crate) async fn propose(
        self,
        command: impl FnOnce(String) -> Command,
    ) -> Result<Json<Committed>, Problem> {
        propose(&self.state, &self.caller, command(self.reason)).await
    }

    async fn delete_gated(self, what: Object, force: ForceQuery) -> Result<Json<Committed>, Problem> {
        let command = Command::Delete { what, reason: self.reason };
        propose_gated(&self.state, &self.caller, command, force).await
    }
}

/// Maximum length of a reason in bytes. Reasons stay in the log forever.
const REASON_BYTES_MAX: usize = 1000;

pub(crate) fn validate_reason(reason: &str) -> Result<String, Problem> {
    let reason = reason.trim();
    match reason.len() {
        1..=REASON_BYTES_MAX => Ok(policies::util::text::printable(reason)),
        _ => Err(Problem::bad_request(
            format!("key reason: must be 1 to {REASON_BYTES_MAX} bytes long; nothing was changed"),
            "give a short reason for the event log",
        )),
    }
}

/// Rejects an expiry time in the past, which must be a mistake.
pub(crate) fn require_future(until: Wall) -> Result<Wall, Problem> {
    match until > clock::wall() {
        true => Ok(until),
        false => Err(Problem::bad_request(
            "key until: that time is in the past; nothing was changed",
            "give a time in the future, or check this member's clock",
        )),
    }
}

/// Cordons or uncordons a node.
#[utoipa::path(post, path = "/v1/nodes/{name}/cordon", params(("name" = String, Path), ForceQuery), request_body = ToggleRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(crate) async fn cordon(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Query(force): Query<ForceQuery>,
    JsonBody(ToggleRequest { on, .. }): JsonBody<ToggleRequest>,
) -> Result<Json<Committed>, Problem> {
    let node = parse(&name)?;
    let command = Command::Cordon { node, on };
    // Uncordoning cannot reduce coverage.
    match on {
        true => propose_gated(&state, &caller, command, force).await,
        false => propose(&state, &caller, command).await,
    }
}

/// Starts or ends maintenance of a node.
#[utoipa::path(post, path = "/v1/nodes/{name}/maintenance", params(("name" = String, Path), ForceQuery), request_body = ToggleRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(crate) async fn maintenance(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Query(force): Query<ForceQuery>,
    JsonBody(ToggleRequest { on, reason, until }): JsonBody<ToggleRequest>,
) -> Result<Json<Committed>, Problem> {
    let node = parse(&name)?;
    let reason = if on { Some(validate_reason(&reason.unwrap_or_default())?) } else { None };
    let until = until.map(require_future).transpose()?;
    let command = Command::Maintain { node, reason, until };
    match on {
        true => propose_gated(&state, &caller, command, force).await,
        false => propose(&state, &caller, command).await,
    }
}

/// Records that the instance of a node is starting: it does not fail over until the node is up. Powers nothing on.
#[utoipa::path(post, path = "/v1/nodes/{name}/starting", params(("name" = String, Path)), request_body = ExpiringRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(crate) async fn starting(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    JsonBody(ExpiringRequest { reason, until }): JsonBody<ExpiringRequest>,
) -> Result<Json<Committed>, Problem> {
    let (node, reason, until) =
        (parse(&name)?, validate_reason(&reason)?, until.map(require_future).transpose()?);
    propose(&state, &caller, Command::Pause { node, pause: Pause::Starting, reason, until }).await
}

/// Fences a node, even if it is healthy.
#[utoipa::path(post, path = "/v1/nodes/{name}/fence", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(crate) async fn fence(Path(name): Path<String>, order: OrderContext) -> Result<Json<Committed>, Problem> {
    let node = parse(&name)?;
    order.propose(|reason| Command::Fence { node, reason }).await
}

/// Cordons a node and moves its instance. The node is shut down, unless its holder can stop the instance.
#[utoipa::path(post, path = "/v1/nodes/{name}/drain", params(("name" = String, Path), ForceQuery), request_body = DrainRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(crate) async fn drain(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Query(force): Query<ForceQuery>,
    JsonBody(DrainRequest { reason, shutdown }): JsonBody<DrainRequest>,
) -> Result<Json<Committed>, Problem> {
    let (node, reason) = (parse(&name)?, validate_reason(&reason)?);
    let by_policy = |state: &ClusterState| {
        state.policy_of_node(&node).map(|(_, record)| record.policy.takeover.shutdown_deadline)
    };
    let shutdown = shutdown.or_else(|| state.store.read(by_policy)).unwrap_or_default();
    propose_gated(&state, &caller, Command::Drain { node, reason, shutdown }, force).await
}

/// Confirms manually that a node is off.
#[utoipa::path(post, path = "/v1/nodes/{name}/confirm-off", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(crate) async fn confirm_off(
    Path(name): Path<String>,
    order: OrderContext,
) -> Result<Json<Committed>, Problem> {
    let node = parse(&name)?;
    order.propose(|reason| Command::ConfirmOff { node, reason }).await
}

/// Returns a quarantined node to the spares.
#[utoipa::path(post, path = "/v1/nodes/{name}/release", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(crate) async fn release(
    Path(name): Path<String>,
    order: OrderContext,
) -> Result<Json<Committed>, Problem> {
    let node = parse(&name)?;
    order.propose(|reason| Command::Release { node, reason }).await
}

/// Fences an instance's node and moves the instance to a spare.
#[utoipa::path(post, path = "/v1/instances/{name}/evacuate", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(crate) async fn evacuate(
    Path(name): Path<String>,
    order: OrderContext,
) -> Result<Json<Committed>, Problem> {
    let instance = parse(&name)?;
    order.propose(|reason| Command::Evacuate { instance, reason }).await
}

/// Takes a snapshot of each of an instance's volumes.
#[utoipa::path(post, path = "/v1/instances/{name}/backup", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(crate) async fn backup(
    Path(name): Path<String>,
    order: OrderContext,
) -> Result<Json<Committed>, Problem> {
    let instance = parse(&name)?;
    order.propose(|reason| Command::Backup { instance, reason }).await
}

/// Compares an instance's local disk with its copy, while the instance runs.
#[utoipa::path(post, path = "/v1/instances/{name}/verify-disk", params(("name" = String, Path)), request_body = VerifyDiskRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(crate) async fn verify_disk(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    JsonBody(VerifyDiskRequest { repair, reason }): JsonBody<VerifyDiskRequest>,
) -> Result<Json<Committed>, Problem> {
    let (instance, reason) = (parse(&name)?, validate_reason(&reason)?);
    propose(&state, &caller, Command::VerifyDisk { instance, repair, reason }).await
}

/// Approves an instance's pending failover.
#[utoipa::path(post, path = "/v1/instances/{name}/approve", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(crate) async fn approve(
    Path(name): Path<String>,
    order: OrderContext,
) -> Result<Json<Committed>, Problem> {
    let instance = parse(&name)?;
    order.propose(|reason| Command::Approve { instance, reason }).await
}

/// Cancels a failover that has not taken any action yet.
#[utoipa::path(post, path = "/v1/failovers/{id}/cancel", params(("id" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(crate) async fn cancel(Path(id): Path<String>, order: OrderContext) -> Result<Json<Committed>, Problem> {
    let plan = parse(&id)?;
    order.propose(|reason| Command::Cancel { plan, reason }).await
}

/// Continues a failover as if a failing step had succeeded. If it has not, the instance may start without its data or network.
#[utoipa::path(post, path = "/v1/failovers/{id}/confirm", params(("id" = String, Path)), request_body = ConfirmStepRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(crate) async fn confirm_step(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    JsonBody(ConfirmStepRequest { step, reason }): JsonBody<ConfirmStepRequest>,
) -> Result<Json<Committed>, Problem> {
    let (plan, reason) = (parse(&id)?, validate_reason(&reason)?);
    propose(&state, &caller, Command::ConfirmStep { plan, token: step, reason }).await
}

/// Aborts a failover in its current phase. Nothing is undone: the instance is stopped, and its node is quarantined and powered off.
#[utoipa::path(post, path = "/v1/failovers/{id}/abort", params(("id" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(crate) async fn abort(Path(id): Path<String>, order: OrderContext) -> Result<Json<Committed>, Problem> {
    let plan = parse(&id)?;
    order.propose(|reason| Command::Abort { plan, reason }).await
}

/// Deletes a node, which must be a spare.
#[utoipa::path(delete, path = "/v1/nodes/{name}", params(("name" = String, Path), ForceQuery), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(crate) async fn delete_node(
    Path(name): Path<String>,
    Query(force): Query<ForceQuery>,
    order: OrderContext,
) -> Result<Json<Committed>, Problem> {
    let what = Object::Node(parse(&name)?);
    order.delete_gated(what, force).await
}

/// Deletes an instance and cordons its node. One with addresses, mounts or units is stopped; any other keeps running.
#[utoipa::path(delete, path = "/v1/instances/{name}", params(("name" = String, Path), ForceQuery), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(crate) async fn delete_instance(
    Path(name): Path<String>,
    Query(force): Query<ForceQuery>,
    order: OrderContext,
) -> Result<Json<Committed>, Problem> {
    let what = Object::Instance(parse(&name)?);
    order.delete_gated(what, force).await
}

/// Deletes an unused provider.
#[utoipa::path(delete, path = "/v1/providers/{name}", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(crate) async fn delete_provider(
    Path(name): Path<String>,
    order: OrderContext,
) -> Result<Json<Committed>, Problem> {
    let what = Object::Provider(parse(&name)?);
    order.propose(|reason| Command::Delete { what, reason }).await
}

/// Turns automatic failover on. After a restore or recovery it is refused while `/v1/verify` finds differences, unless forced.
#[utoipa::path(post, path = "/v1/arm", params(ForceQuery), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(crate) async fn arm(
    Query(force): Query<ForceQuery>,
    order: OrderContext,
) -> Result<Json<Committed>, Problem> {
    super::verify::before_arming(&order.state, &order.caller, force).await?;
    order.propose(|reason| Command::Arm { reason }).await
}

/// Turns automatic failover off; monitoring continues.
#[utoipa::path(post, path = "/v1/disarm", request_body = ExpiringRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
pub(crate) async fn disarm(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    JsonBody(ExpiringRequest { reason, until }): JsonBody<ExpiringRequest>,
) -> Result<Json<Committed>, Problem> {
    let (reason, until) = (validate_reason(&reason)?, until.map(require_future).transpose()?);
    propose(&state, &caller, Command::Disarm { reason, until }).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_api::types::ApplyRequest;
    use proptest::prelude::*;

    #[test]
    fn a_bad_body_names_the_key() {
        let problem = read_json::<ReasonRequest>(br#"{"raeson":"x"}"#).unwrap_err();
        assert!(problem.error.contains("unknown field `raeson`"), "{problem:?}");
        assert!(problem.hint.starts_with("did you mean `reason`?"), "{problem:?}");
        let problem = read_json::<ApplyRequest>(br#"{"node":[{"name":"n1"},{"name":"N 2"}]}"#).unwrap_err();
        assert!(problem.error.starts_with("key node[1].name: "), "{problem:?}");
        assert!(read_json::<ReasonRequest>(br#"{"reason":"x"} more"#).is_err());
        assert_eq!(problem.code, ErrorCode::BadRequest);
    }

    #[test]
    fn an_error_quotes_little_of_a_long_body() {
        let (a, b) = ("a".repeat(100_000), "b".repeat(100_000));
        for body in [
            format!(r#"{{"{a}, expected `{b}":1}}"#),
            format!(r#"{{"a`, expected {}":1}}"#, "`a` ".repeat(100_000)),
            format!(r#"{{"node":"{a}"}}"#),
        ] {
            let Problem { error, hint, .. } = read_json::<ApplyRequest>(body.as_bytes()).unwrap_err();
            assert!(error.len() < 1500 && hint.starts_with("/openapi.json"), "{error}: {hint}");
        }
    }

    #[test]
    fn a_reason_is_needed() {
        assert_eq!(validate_reason("  dead disk "), Ok("dead disk".to_owned()));
        assert!(validate_reason("   ").is_err());
        assert_eq!(validate_reason("a\nb\x1b[2J"), Ok(r"a\nb\u{1b}[2J".to_owned()));
        assert!(validate_reason(&"x".repeat(REASON_BYTES_MAX + 1)).is_err());
    }

    proptest! {
        #[test]
        fn any_body_is_read_or_refused(body in proptest::collection::vec(any::<u8>(), 0..300)) {
            if let Err(problem) = read_json::<ApplyRequest>(&body) {
                prop_assert_eq!(problem.code, ErrorCode::BadRequest);
            }
        }

        #[test]
        fn any_json_is_read_or_refused(key in "[a-z_]{0,12}", text in "\\PC{0,60}", deep in 0usize..300) {
            let nested = format!("{}{}", "[".repeat(deep), "]".repeat(deep));
            let value = serde_json::json!({ "node": [{ "name": text, key: text }] }).to_string();
            for body in [nested, value] {
                if let Err(problem) = read_json::<ApplyRequest>(body.as_bytes()) {
                    prop_assert_eq!(problem.code, ErrorCode::BadRequest);
                }
            }
        }
    }
}
