//! Arms and disarms the cluster. After a restore or recovery, compares its records with the servers and lets an operator correct them.

use crate::api::ApiState;
use crate::api::http::commit::{OrderContext, propose};
use crate::api::http::force::ForceQuery;
use crate::api::http::request::{Call, JsonBody, parse, require_future, validate_reason};
use crate::api::http::table::prelude::*;
use crate::api::http::tenant::facts;
use crate::security::auth::Caller;
use axum::Json;
use axum::extract::{Path, Query};
use ha_api::types::{AdoptRequest, AttentionItem, Committed, ExpiringRequest, ReasonRequest, VerifyResponse};
use ha_api::{ErrorCode, Problem};
use policies::query::record_check::{RecordDifference, differences, reported_epoch};
use policies::{Command, Epoch, first_of};

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(arm), Operator, Closed, Leader);
    table.add(routes!(disarm), Operator, Closed, Leader);
    table.add(routes!(compare), Reader, Closed, Leader);
    table.add(routes!(adopt), Operator, Closed, Leader);
}

/// Maximum number of differences listed in a refusal or an event.
const NAMED_MAX: usize = 5;

/// Refuses to arm if the servers contradict the cluster's unverified records. With `force`, logs the differences instead.
async fn before_arming(
    state: &ApiState,
    caller: &Caller,
    ForceQuery { force }: ForceQuery,
) -> Result<(), Problem> {
    // Wait for a read barrier. Other changes need only the leader's lease, which does not show that this member has applied its whole log.
    state.store.barrier().await.map_err(|_| Problem::no_quorum())?;
    let found =
        facts(state, caller, |facts| facts.state.unverified().map(|_| differences(facts.state, facts.view)))
            .await?;
    let found = found.unwrap_or_default().into_iter().map(|it| format!("{} {}", it.about, it.what));
    let found = first_of(found, NAMED_MAX).join("; ");
    if found.is_empty() {
        return Ok(());
    }
    if !force {
        let error = format!(
            "refused: the cluster's records may be out of date, and the nodes differ from them: {found}"
        );
        let hint = "nothing was changed; see `hactl verify`. If no instance runs anywhere but on its recorded node, add --force";
        return Err(Problem::new(ErrorCode::Rejected, error, hint));
    }
    propose(state, caller, Command::Note { text: format!("accepted these differences: {found}") })
        .await
        .map(drop)
}

/// Compares the cluster's records with the servers.
#[utoipa::path(get, path = "/v1/verify", operation_id = "verify", responses((status = 200, body = VerifyResponse)))]
async fn compare(Call(state, caller): Call) -> Result<Json<VerifyResponse>, Problem> {
    let item = |RecordDifference { about, what, next }| AttentionItem { about, what, next: Some(next) };
    let response = facts(&state, &caller, |facts| VerifyResponse {
        unverified: facts.state.unverified().map(|order| order.reason.clone()),
        differences: differences(facts.state, facts.view).into_iter().map(item).collect(),
    });
    response.await.map(Json)
}

/// Records that an instance runs on another node, after a restore or recovery. Touches no server.
#[utoipa::path(post, path = "/v1/instances/{name}/adopt", params(("name" = String, Path)), request_body = AdoptRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn adopt(
    Call(state, caller): Call,
    Path(name): Path<String>,
    JsonBody(AdoptRequest { node, reason }): JsonBody<AdoptRequest>,
) -> Result<Json<Committed>, Problem> {
    let (instance, node, reason) = (parse(&name)?, parse(&node)?, validate_reason(&reason)?);
    let epoch = facts(&state, &caller, |facts| reported_epoch(facts.view, &node)).await?;
    if epoch == Some(Epoch::STANDBY) {
        let error = format!("{node} waits as a hot spare and runs no instance; nothing was changed");
        return Err(Problem::new(ErrorCode::Rejected, error, "see `hactl verify`"));
    }
    propose(&state, &caller, Command::Adopt { instance, node, epoch: epoch.unwrap_or_default(), reason })
        .await
}

/// Turns automatic failover on. After a restore or recovery, the request is refused while `/v1/verify` finds differences, unless it is
/// forced.
#[utoipa::path(post, path = "/v1/arm", params(ForceQuery), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn arm(Query(force): Query<ForceQuery>, order: OrderContext) -> Result<Json<Committed>, Problem> {
    before_arming(&order.state, &order.caller, force).await?;
    order.propose(|reason| Command::Arm { reason }).await
}

/// Turns automatic failover off; monitoring continues.
#[utoipa::path(post, path = "/v1/disarm", request_body = ExpiringRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn disarm(
    Call(state, caller): Call,
    JsonBody(ExpiringRequest { reason, until }): JsonBody<ExpiringRequest>,
) -> Result<Json<Committed>, Problem> {
    let (reason, until) = (validate_reason(&reason)?, until.map(require_future).transpose()?);
    propose(&state, &caller, Command::Disarm { reason, until }).await
}
