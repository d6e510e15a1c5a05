//! Lists, adds, changes and removes users, and revokes other credentials.

use super::invitations;
use crate::api::ApiState;
use crate::api::http::commit::propose;
use crate::api::http::request::{Call, JsonBody, parse, require_future};
use crate::api::http::table::prelude::*;
use crate::security::{auth, pki};
use axum::Json;
use axum::extract::{Path, State};
use ha_api::types::{AddUserRequest, AddUserResponse, Committed, RevokeRequest, SetUserRequest, UserLine};
use ha_api::{ErrorCode, Problem};
use policies::model::access::{AccessChange, Credential};
use policies::{Command, UserId, causes};

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(list), Reader, Closed, Leader);
    table.add(routes!(add), Admin, Closed, Leader);
    table.add(routes!(remove), Admin, Closed, Leader);
    table.add(routes!(set), Admin, Closed, Leader);
    table.add(routes!(revoke), Admin, Closed, Leader);
}

/// The maximum length of a certificate's common name (RFC 5280, ub-common-name), plus room for `token/`.
const NAME_BYTES_MAX: usize = 70;

/// Lists the users, the other credentials that the leader knows of, and the revoked names.
#[utoipa::path(get, path = "/v1/users", operation_id = "users", responses((status = 200, body = Vec<UserLine>)))]
async fn list(State(state): State<ApiState>) -> Result<Json<Vec<UserLine>>, Problem> {
    let access = state.store.read(|committed| committed.access.clone());
    let users = access.users.iter().map(|(name, user)| {
        let credential = match user.credential {
            Credential::Token(_) => "token",
            Credential::Certificate(_) => "certificate",
        };
        UserLine {
            name: name.to_string(),
            role: Some(user.role),
            project: user.project.clone(),
            credential: credential.to_owned(),
            until: user.until,
            by: Some(user.by.clone()),
        }
    });
    let in_file = state.tokens.callers().map_err(|error| Problem::internal(causes(&error)))?;
    let valid = auth::caller_named("admin").into_iter().chain(in_file).map(|it| (it.name, Some(it.role)));
    let valid = valid.filter(|(name, _)| !access.revoked.contains(name));
    let others = valid.chain(access.revoked.iter().map(|name| (name.clone(), None))).map(|(name, role)| {
        let credential = if name.starts_with("token/") { "file" } else { "ca" }.to_owned();
        UserLine { name, role, project: None, credential, until: None, by: None }
    });
    Ok(Json(users.chain(others).collect()))
}

/// Adds a user.
#[utoipa::path(post, path = "/v1/users", operation_id = "add_user", request_body = AddUserRequest, responses((status = 200, body = AddUserResponse), (status = 409, body = Problem)))]
async fn add(
    Call(state, caller): Call,
    JsonBody(AddUserRequest { name, role, project, until, certificate }): JsonBody<AddUserRequest>,
) -> Result<Json<AddUserResponse>, Problem> {
    if auth::caller_named(name.as_str()).is_some() {
        let error = format!("{name} is a name for the CA's certificates; nothing was changed");
        return Err(Problem::bad_request(error, "choose another name"));
    }
    let (credential, token) = match certificate {
        Some(pem) => (Credential::Certificate(fingerprint(&pem)?), None),
        None => {
            let token = auth::generate_token().map_err(|error| Problem::internal(causes(&error)))?;
            (auth::credential_of(&token), Some(token.to_string()))
        }
    };
    let until = until.map(require_future).transpose()?;
    let add = AccessChange::Add { name, role, project, credential, until };
    let Json(committed) = propose(&state, &caller, Command::Access(add)).await?;
    Ok(Json(AddUserResponse { committed, token }))
}

fn fingerprint(pem: &str) -> Result<String, Problem> {
    let refused = |reason: String, hint| {
        Problem::bad_request(format!("key certificate: {reason}; nothing was changed"), hint)
    };
    let cert =
        pki::from_pem(pem).map_err(|_| refused("not a certificate".to_owned(), "send it in PEM format"))?;
    match auth::name_with_role(&cert) {
        Some(name) => {
            Err(refused(format!("only the CA may use the name {name:?}"), "use another common name"))
        }
        None => Ok(auth::fingerprint(&cert)),
    }
}

/// Sets a user's role and expiry.
#[utoipa::path(put, path = "/v1/users/{name}", operation_id = "set_user", params(("name" = String, Path)), request_body = SetUserRequest, responses((status = 200, body = Committed), (status = 404, body = Problem)))]
async fn set(
    Call(state, caller): Call,
    Path(name): Path<String>,
    JsonBody(SetUserRequest { role, until }): JsonBody<SetUserRequest>,
) -> Result<Json<Committed>, Problem> {
    let (name, until) = (existing_user(&state, &name)?, until.map(require_future).transpose()?);
    propose(&state, &caller, Command::Access(AccessChange::Set { name, role, until })).await
}

/// Removes a user. Its credentials, sessions, streams and join codes stop working.
#[utoipa::path(delete, path = "/v1/users/{name}", operation_id = "remove_user", params(("name" = String, Path)), responses((status = 200, body = Committed), (status = 404, body = Problem)))]
async fn remove(Call(state, caller): Call, Path(name): Path<String>) -> Result<Json<Committed>, Problem> {
    let name = existing_user(&state, &name)?;
    propose(&state, &caller, Command::Access(AccessChange::Remove { name })).await
}

fn existing_user(state: &ApiState, text: &str) -> Result<UserId, Problem> {
    if is_revocable(text) {
        return Err(Problem::new(
            ErrorCode::NotThere,
            format!("{text} is not a user"),
            format!("use `hactl user revoke {text}`"),
        ));
    }
    let name: UserId = parse(text)?;
    let is_there = state.store.read(|committed| committed.access.users.contains_key(&name));
    is_there.then_some(name).ok_or_else(|| Problem::not_found(&format!("user {text}"), "user list"))
}

fn is_revocable(name: &str) -> bool {
    let is_token = name.strip_prefix("token/").is_some_and(|name| !name.is_empty());
    let is_certificate = auth::caller_named(name).is_some() && auth::member_named(name).is_none();
    (is_token || is_certificate) && name.len() <= NAME_BYTES_MAX
}

/// Permanently revokes all certificates from the CA, or all tokens in the members' files, that have the given name.
#[utoipa::path(post, path = "/v1/revocations", request_body = RevokeRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn revoke(
    Call(state, caller): Call,
    JsonBody(RevokeRequest { name }): JsonBody<RevokeRequest>,
) -> Result<Json<Committed>, Problem> {
    if let Some(invited) = auth::member_named(&name).filter(|id| !invitations::is_known(&state, *id)) {
        return invitations::withdraw(&state, &caller, invited, invitations::WITHDRAWAL_REASON).await;
    }
    if !is_revocable(&name) {
        let error = "only admin, operator-NAME and token/NAME can be revoked; nothing was changed";
        return Err(Problem::bad_request(
            error,
            "use `hactl user remove` for a user, `hactl member remove` for a member",
        ));
    }
    if name == caller.name {
        let error = format!("{name} cannot revoke itself; nothing was changed");
        return Err(Problem::new(
            ErrorCode::Rejected,
            error,
            "add a user with the role admin, and repeat this as that user",
        ));
    }
    propose(&state, &caller, Command::Access(AccessChange::Revoke { name })).await
}
