//! Lists, checks and deletes providers, and validates those whose settings `apply` does not understand.
//!
//! A provider can be deleted only when it is unused, which this list shows. Providers' access tokens are never included, sealed or not.

use crate::api::ApiState;
use crate::api::http::commit::OrderContext;
use crate::api::http::request::{Call, parse};
use crate::api::http::table::prelude::*;
use crate::api::http::tenant::facts;
use crate::execute::drivers::unsealer;
use crate::security::seal::Seal;
use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query};
use ha_api::types::{Committed, ProviderChecks, ProviderLine, ReasonRequest};
use ha_api::{ErrorCode, Problem};
use policies::{
    ClusterState, Command, Documents, Finding, InstanceRecord, Object, Provider, ProviderCapability,
    ProviderId, ProviderKind,
};
use serde::Deserialize;
use utoipa::IntoParams;

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(list), Reader, Closed, Leader);
    table.add(routes!(check), Operator, Closed, Leader);
    table.add(routes!(checks), Reader, Closed, Leader);
    table.add(routes!(delete_provider), Operator, Closed, Leader);
}

/// Lists providers.
#[utoipa::path(get, path = "/v1/providers", responses((status = 200, body = Vec<ProviderLine>)))]
async fn list(Call(state, caller): Call) -> Result<Json<Vec<ProviderLine>>, Problem> {
    Ok(Json(facts(&state, &caller, |facts| facts.providers()).await?))
}

/// Deletes an unused provider.
#[utoipa::path(delete, path = "/v1/providers/{name}", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn delete_provider(Path(name): Path<String>, order: OrderContext) -> Result<Json<Committed>, Problem> {
    let what = Object::Provider(parse(&name)?);
    order.propose(|reason| Command::Delete { what, reason }).await
}

/// Repeats the checks of the provider's objects now, and drills its reserved volumes.
#[utoipa::path(post, path = "/v1/providers/{name}/check", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 404, body = Problem)))]
async fn check(Path(name): Path<String>, order: OrderContext) -> Result<Json<Committed>, Problem> {
    let provider = parse(&name)?;
    order.propose(|reason| Command::CheckProvider { provider, reason }).await
}

#[derive(Clone, Copy, Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ChecksQuery {
    /// Returns at most this many checks, those that did not pass first.
    limit: Option<usize>,
}

/// Returns the latest checks of the provider's objects, and the drills of its reserved volumes.
#[utoipa::path(get, path = "/v1/providers/{name}/checks", params(("name" = String, Path), ChecksQuery), responses((status = 200, body = ProviderChecks), (status = 404, body = Problem)))]
async fn checks(
    Call(state, caller): Call,
    Path(name): Path<String>,
    query: Result<Query<ChecksQuery>, QueryRejection>,
) -> Result<Json<ProviderChecks>, Problem> {
    let Query(ChecksQuery { limit }) =
        query.map_err(|error| Problem::bad_request(error.body_text(), "give limit as a number"))?;
    let name: ProviderId = parse(&name)?;
    let found = facts(&state, &caller, |facts| facts.provider_checks(&name)).await?;
    let missing = || {
        Problem::new(ErrorCode::NotThere, format!("there is no provider {name}"), "see `hactl provider list`")
    };
    let mut found = found.ok_or_else(missing)?;
    if let Some(limit) = limit {
        found.checks.sort_by_key(|it| it.finding == Finding::Fine);
        found.checks.truncate(limit);
    }
    Ok(Json(found))
}

/// Validates a generic provider whose secrets are sealed, and sets its capabilities.
pub(super) fn validate_provider(seal: &Seal, Provider { name, kind }: &mut Provider) -> Result<(), Problem> {
    let ProviderKind::Generic(_) = kind else { return Ok(()) };
    let capabilities = provisioning::validate(kind, &unsealer(seal, name)).map_err(|error| {
        let reason = match error {
            provisioning::ProviderError::Configuration(reason) => reason,
            other => policies::causes(&other),
        };
        Problem::bad_request(format!("provider/{name}: {reason}"), "nothing was changed")
    })?;
    if let ProviderKind::Generic(generic) = kind {
        generic.capabilities = capabilities;
    }
    Ok(())
}

/// Refuses two generic providers for one storage, which would give one volume two names, and pointing a provider at other storage while
/// instances have its volumes.
pub(super) fn check_storage_identity(state: &ClusterState, changed: &[Provider]) -> Result<(), Problem> {
    let is_storage = |it: &&Provider| {
        matches!(it.kind, ProviderKind::Generic(_)) && it.kind.has(ProviderCapability::Volumes)
    };
    let overlap = |a: &Provider, b: &Provider| {
        let others = provisioning::addresses(&b.kind);
        a.kind.name() == b.kind.name()
            && provisioning::addresses(&a.kind).iter().any(|it| others.contains(it))
    };
    let kept = state.providers.values().filter(|old| changed.iter().all(|it| it.name != old.name));
    let all = Vec::from_iter(kept.chain(changed).filter(is_storage));
    for new in changed {
        let (name, refuse) = (&new.name, |error, hint| Err(Problem::new(ErrorCode::Rejected, error, hint)));
        if let Some(other) = all.iter().find(|it| it.name != *name && overlap(it, new)) {
            return refuse(
                format!("provider/{name} is the same storage as provider/{}", other.name),
                "use one provider for it",
            );
        }
        let is_moved = state.providers.get(name).filter(is_storage).is_some_and(|old| !overlap(old, new));
        let mut users =
            state.instances.values().filter(|it| it.instance.volumes.iter().any(|it| it.provider == *name));
        let has_mounted = |it: &&InstanceRecord| {
            let holding = state.nodes.get(&it.node).and_then(|node| node.holding_for(it));
            !it.instance.is_held() || holding.is_some_and(|it| it.reached.is_some())
        };
        if let Some(user) = users.find(has_mounted).filter(|_| is_moved) {
            let error = format!(
                "provider/{name} would be other storage, while {} uses its volumes",
                user.instance.name
            );
            return refuse(error, "keep one of its addresses in each change, or add another provider");
        }
    }
    Ok(())
}

/// The provider as an operator writes it.
pub(super) fn without_capabilities(mut provider: Provider) -> Provider {
    if let ProviderKind::Generic(generic) = &mut provider.kind {
        generic.capabilities.clear();
    }
    provider
}

/// Refuses a kind that a member has not announced, because that member could not use it as leader. A kind that is in use passes, so that its
/// settings can be corrected while a member is down.
pub(super) fn check_kinds_known(state: &ApiState, documents: &Documents) -> Result<(), Problem> {
    for Provider { name, kind } in
        documents.providers.iter().filter(|it| matches!(it.kind, ProviderKind::Generic(_)))
    {
        let kind = kind.name();
        if state.store.read(|committed| committed.providers.values().any(|it| it.kind.name() == kind)) {
            continue;
        }
        let lacking = state.store.members_without_kind(kind);
        if !lacking.is_empty() {
            let lacking = Vec::from_iter(lacking.iter().map(ToString::to_string)).join(", ");
            let error = format!("provider/{name}: the kind {kind} is not announced by {lacking}");
            return Err(Problem::new(ErrorCode::Rejected, error, "upgrade, start or remove those members"));
        }
    }
    Ok(())
}
