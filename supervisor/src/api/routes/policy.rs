//! Routes that read, preview and change policies, and list their history.
//!
//! A policy determines which nodes may be powered off, so each version has an author and a reason, and can be previewed before it takes
//! effect. Values are validated by `Policy`, not here.

use super::dashboard::CodedReason;
use crate::api::ApiState;
use crate::api::http::force::{ForceQuery, propose_gated};
use crate::api::http::request::{Call, JsonBody, parse, validate_reason};
use crate::api::http::table::prelude::*;
use crate::api::http::tenant::facts;
use crate::base::clock;
use crate::runtime::RuntimeQuery;
use axum::Json;
use axum::extract::{Path, Query, State};
use ha_api::Problem;
use ha_api::types::{
    Committed, DeletePolicyRequest, EffectivePolicy, PolicyDetail, PolicyVersion, SetPolicyRequest,
};
use policies::{ClusterState, Command, Cover, InstanceId, LintFinding, LogIndex, Policy, PolicyId, Preview};
use serde::Serialize;
use std::collections::BTreeMap;
use utoipa::ToSchema;

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(effective), Reader, Own, Leader);
    table.add(routes!(list), Reader, Closed, Leader);
    table.add(routes!(get), Reader, Closed, Leader);
    table.add(routes!(set), Operator, Closed, Leader);
    table.add(routes!(delete), Operator, Closed, Leader);
    table.add(routes!(history), Reader, Closed, Leader);
    table.add(routes!(plan), Operator, Closed, Leader);
    table.add(routes!(lint), Reader, Closed, Leader);
}

/// Lists policies.
#[utoipa::path(get, path = "/v1/policies", responses((status = 200, body = Vec<PolicyDetail>)))]
async fn list(Call(state, caller): Call) -> Result<Json<Vec<PolicyDetail>>, Problem> {
    Ok(Json(facts(&state, &caller, |facts| facts.policies()).await?))
}

/// Returns a policy.
#[utoipa::path(get, path = "/v1/policies/{name}", params(("name" = String, Path)), responses((status = 200, body = PolicyDetail), (status = 404, body = Problem)))]
async fn get(Call(state, caller): Call, Path(name): Path<String>) -> Result<Json<PolicyDetail>, Problem> {
    let id: PolicyId = parse(&name)?;
    let found = facts(&state, &caller, |facts| facts.policy(&id)).await?;
    found.map(Json).ok_or_else(|| Problem::not_found(&format!("policy {id}"), "policy list"))
}

/// Lists the stored versions of a policy, newest first. Also works for deleted policies.
#[utoipa::path(get, path = "/v1/policies/{name}/history", params(("name" = String, Path)), responses((status = 200, body = Vec<PolicyVersion>), (status = 404, body = Problem)))]
async fn history(
    Call(state, caller): Call,
    Path(name): Path<String>,
) -> Result<Json<Vec<PolicyVersion>>, Problem> {
    let id: PolicyId = parse(&name)?;
    let versions = facts(&state, &caller, |facts| facts.policy_versions(&id)).await?;
    match versions.is_empty() {
        true => Err(Problem::not_found(&format!("policy {id}"), "policy list")),
        false => Ok(Json(versions)),
    }
}

/// Returns the policy that protects an instance, and why.
#[utoipa::path(get, path = "/v1/instances/{name}/policy", params(("name" = String, Path)), responses((status = 200, body = EffectivePolicy), (status = 404, body = Problem)))]
async fn effective(
    Call(state, caller): Call,
    Path(name): Path<String>,
) -> Result<Json<EffectivePolicy>, Problem> {
    let id: InstanceId = parse(&name)?;
    let found = facts(&state, &caller, |facts| facts.effective_policy(&id)).await?;
    found.map(Json).ok_or_else(|| Problem::not_found(&format!("instance {id}"), "instance list"))
}

/// Lists snapshots and backups that policies require but the storage does not support.
#[utoipa::path(get, path = "/v1/lint", responses((status = 200, body = Vec<LintFinding>)))]
async fn lint(Call(state, caller): Call) -> Result<Json<Vec<LintFinding>>, Problem> {
    Ok(Json(facts(&state, &caller, |facts| LintFinding::all(facts.state, &facts.view.checks)).await?))
}

/// What a policy change would do now.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct PolicyPlan {
    /// `changes`, and `before` and `after` for each object in `protected`, `verdicts`, `fences`, `covers` and `losses`.
    #[serde(flatten)]
    preview: Preview,
    /// The instances in `covers` that would lose their protection, grouped by reason.
    unprotected: Vec<ReasonGroup>,
}

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = SameReason)]
struct ReasonGroup {
    reason: CodedReason,
    instances: Vec<InstanceId>,
}

impl PolicyPlan {
    fn of(preview: Preview) -> PolicyPlan {
        let mut groups: BTreeMap<String, ReasonGroup> = BTreeMap::new();
        for (name, cover) in preview.covers.iter().filter(|(_, it)| !matches!(it.before, Cover::Uncovered(_)))
        {
            if let Cover::Uncovered(cause) = &cover.after {
                let reason = CodedReason::of(cause);
                let group =
                    groups.entry(reason.text.clone()).or_insert(ReasonGroup { reason, instances: vec![] });
                group.instances.push(name.clone());
            }
        }
        PolicyPlan { preview, unprotected: groups.into_values().collect() }
    }
}

/// Previews a policy change without applying it.
#[utoipa::path(post, path = "/v1/policies/{name}/plan", params(("name" = String, Path)), request_body = SetPolicyRequest, responses((status = 200, body = PolicyPlan), (status = 409, body = Problem)))]
async fn plan(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<SetPolicyRequest>,
) -> Result<Json<PolicyPlan>, Problem> {
    let name: PolicyId = parse(&name)?;
    let engine = state.query_runtime(RuntimeQuery::Engine).await?;
    let (policy, check) = new_policy(engine.state(), &name, request)?;
    engine.state().check_version(&name, check).map_err(|cause| Problem::rejected(&cause))?;
    let preview = tokio::task::spawn_blocking(move || {
        policies::preview(&engine, clock::now(), &name, &policy).map(PolicyPlan::of)
    })
    .await;
    let preview =
        preview.map_err(|error| Problem::internal(format!("cannot compute the preview: {error}")))?;
    preview.map(Json).map_err(|cause| Problem::rejected(&cause))
}

/// Changes a policy.
#[utoipa::path(put, path = "/v1/policies/{name}", params(("name" = String, Path), ForceQuery), request_body = SetPolicyRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn set(
    Call(state, caller): Call,
    Path(name): Path<String>,
    Query(force): Query<ForceQuery>,
    JsonBody(request): JsonBody<SetPolicyRequest>,
) -> Result<Json<Committed>, Problem> {
    let name: PolicyId = parse(&name)?;
    let reason = validate_reason(&request.reason)?;
    let (policy, check) = state.store.read(|committed| new_policy(committed, &name, request))?;
    let command = Command::SetPolicy { name, policy: Box::new(policy), check, reason };
    propose_gated(&state, &caller, command, force).await
}

/// Returns the complete new policy, and the version that it is based on.
fn new_policy(
    state: &ClusterState,
    name: &PolicyId,
    request: SetPolicyRequest,
) -> Result<(Policy, Option<LogIndex>), Problem> {
    let bad = |cause: &dyn std::fmt::Display| Problem::bad_request(cause.to_string(), "nothing was changed");
    let SetPolicyRequest { changes, policy, check, reason: _ } = request;
    match (policy, changes.is_empty()) {
        (Some(policy), true) => {
            policy.validate().map_err(|cause| bad(&cause))?;
            Ok((policy, check))
        }
        (None, false) => {
            let default = || Policy::presets().into_iter().next().map(|(_, policy)| (policy, None));
            let old = state.policies.get(name).map(|record| (record.policy.clone(), Some(record.version)));
            let (old, version) = old.or_else(default).ok_or_else(|| bad(&"there is no policy to change"))?;
            let changes = changes.iter().map(|(key, value)| (key.as_str(), value.as_str()));
            let policy = old.with(changes).map_err(|cause| bad(&cause))?;
            // By default, require the version that was just read, so that two operators who change different keys at once do not undo each
            // other's change.
            Ok((policy, check.or(version)))
        }
        (Some(_), false) | (None, true) => Err(bad(&"give either `policy` or at least one of `changes`")),
    }
}

/// Deletes an unused policy.
#[utoipa::path(delete, path = "/v1/policies/{name}", params(("name" = String, Path), ForceQuery), request_body = DeletePolicyRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn delete(
    Call(state, caller): Call,
    Path(name): Path<String>,
    Query(force): Query<ForceQuery>,
    JsonBody(DeletePolicyRequest { check, reason }): JsonBody<DeletePolicyRequest>,
) -> Result<Json<Committed>, Problem> {
    let (name, reason) = (parse(&name)?, validate_reason(&reason)?);
    propose_gated(&state, &caller, Command::DeletePolicy { name, check, reason }, force).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_api::ErrorCode;

    #[test]
    fn single_keys_change_the_version_that_was_read() {
        let state = ClusterState::default();
        let name: PolicyId = "quick".parse().unwrap();
        let change = |key: &str, value: &str| SetPolicyRequest {
            changes: vec![(key.into(), value.into())],
            policy: None,
            check: None,
            reason: "tried".into(),
        };
        let (policy, check) = new_policy(&state, &name, change("detection.suspect_after", "1s")).unwrap();
        assert_eq!(policy.detection.suspect_after, policies::Millis::secs(1));
        assert_eq!(check, Some(LogIndex(0)));
        let problem = new_policy(&state, &name, change("detection.suspect_afetr", "1s")).unwrap_err();
        assert!(problem.error.contains("detection.suspect_after"), "{problem:?}");
        let nothing = SetPolicyRequest { changes: vec![], policy: None, check: None, reason: String::new() };
        assert_eq!(new_policy(&state, &name, nothing).unwrap_err().code, ErrorCode::BadRequest);
        let new: PolicyId = "mine".parse().unwrap();
        assert_eq!(new_policy(&state, &new, change("detection.reprobe_count", "5")).unwrap().1, None);
    }
}
