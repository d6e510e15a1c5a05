//! Web console sign-in and sign-out, and the caller's identity.
//!
//! Passwords, tokens and codes are never retained or logged here.

use super::session::{self, WebSession};
use super::sign_in_tracker::{AttemptSource, CODE_TTL};
use crate::api::http::credential::{ClientCredential, PresentedCredential};
use crate::api::http::request::{Call, JsonBody};
use crate::api::http::table::prelude::*;
use crate::api::http::tenant;
use crate::api::{ApiPeer, ApiState};
use crate::base::clock;
use crate::security::auth::{Caller, Role, Scope};
use crate::security::tenants;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::IntoResponse;
use axum::{Extension, Json};
use ha_api::security::secrets::hex;
use ha_api::types::ConsoleLink;
use ha_api::{ErrorCode, Problem};
use openstack::{CallError, Cloud, Credentials, Domain, Reference, Settings, TokenScope};
use policies::{MemberId, ProviderId, ProviderKind, TenantId};
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use zeroize::Zeroizing;

pub(in crate::api) fn register(table: &mut RouteTable) {
    table.add(routes!(me), Reader, Own, AnyMember);
    table.add(routes!(link), Reader, Own, AnyMember);
}

/// The routes that only the web console's listener serves, without authentication.
pub(in crate::api) fn session_routes() -> OpenApiRouter<ApiState> {
    OpenApiRouter::new().routes(routes!(welcome, sign_in, sign_out))
}

/// Time limit for a password sign-in at Keystone. Hashing the password takes Keystone a few hundred milliseconds.
const KEYSTONE_WAIT_MAX: Duration = Duration::from_secs(5);
/// Keystone's own limit on names.
const USER_CHARS_MAX: usize = 255;
/// Keystone's `max_password_length`.
const PASSWORD_CHARS_MAX: usize = 4096;

/// The caller, as this member knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Me)]
struct CallerIdentity {
    /// The name that goes into the event log.
    name: String,
    /// `reader`, `operator` or `admin`.
    role: Role,
    /// The project that the caller is limited to; `null` for the whole cluster.
    project: Option<TenantId>,
    cluster: String,
    /// The responding member.
    member: MemberId,
    /// The addresses of the other members' web consoles.
    others: Vec<String>,
}

impl CallerIdentity {
    fn of(state: &ApiState, caller: Caller) -> CallerIdentity {
        let project = match caller.scope {
            Scope::Cluster => None,
            Scope::Tenant { tenant, .. } => Some(tenant),
        };
        let (cluster, others) = (state.config.cluster.name.clone(), state.config.console.others.clone());
        CallerIdentity {
            name: caller.name,
            role: caller.role,
            project,
            cluster,
            member: state.config.me(),
            others,
        }
    }
}

/// Returns the caller's name, role and project.
#[utoipa::path(get, path = "/v1/me", responses((status = 200, body = CallerIdentity)))]
async fn me(Call(state, caller): Call) -> Json<CallerIdentity> {
    Json(CallerIdentity::of(&state, caller))
}

/// Creates a one-time link that signs the caller in to this member's web console.
#[utoipa::path(post, path = "/v1/console-link", responses((status = 200, body = ConsoleLink), (status = 404, body = Problem)))]
async fn link(
    Call(state, caller): Call,
    Extension(presented): Extension<PresentedCredential>,
) -> Result<Json<ConsoleLink>, Problem> {
    // A session must not create sign-in links, or it could extend itself forever.
    if presented.session.is_some() {
        return Err(Problem::new(
            ErrorCode::NotAllowed,
            "a session cannot create sign-in links",
            "run `hactl console`",
        ));
    }
    let Some(url) = state.config.console.address(&state.config.member) else {
        let hint = "set `listen` under `[console]` in a member's config.toml, and restart that member";
        return Err(Problem::new(ErrorCode::NotThere, "the web console is not enabled", hint));
    };
    let code = hex(&rand::random::<[u8; 16]>());
    state.cache.sign_ins().issue(&code, &caller.name, presented.credential, Instant::now());
    Ok(Json(ConsoleLink { url: format!("{url}/#code={code}"), valid_s: CODE_TTL.as_secs() }))
}

/// The signed-in caller, and the available sign-in methods.
#[derive(Serialize, ToSchema)]
#[schema(as = Welcome)]
struct SessionResponse {
    /// `null` without a session.
    me: Option<CallerIdentity>,
    /// Clouds whose users can sign in with a password.
    clouds: Vec<ProviderId>,
}

/// Returns the session's caller. Only on the web console's listener; needs no credentials.
#[utoipa::path(get, path = "/v1/session", responses((status = 200, body = SessionResponse)))]
async fn welcome(
    State(state): State<ApiState>,
    headers: HeaderMap,
) -> Result<Json<SessionResponse>, Problem> {
    let session = session::sealed_in(&headers)
        .and_then(|it| WebSession::open(&WebSession::seal(&state), it, clock::wall()));
    let me = match session {
        None => None,
        Some(session) => match session.proof.caller(&state).await {
            Ok(caller) => Some(CallerIdentity::of(&state, caller)),
            Err(problem) if problem.code == ErrorCode::NotYet => return Err(problem),
            Err(_) => None,
        },
    };
    let clouds = state.store.read(|committed| {
        let clouds =
            committed.providers.values().filter(|it| matches!(it.kind, ProviderKind::Openstack { .. }));
        clouds.map(|cloud| cloud.name.clone()).collect()
    });
    Ok(Json(SessionResponse { me, clouds }))
}

/// The credentials for one sign-in method.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = SignIn)]
enum SignInRequest {
    /// From a link of `hactl console`.
    Code(String),
    /// From `hactl user add --token`.
    Token(String),
    Keystone(CloudLogin),
}

/// An account in a cloud.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CloudLogin {
    user: String,
    password: String,
    project: String,
    /// The name of the user's and the project's domain.
    domain: String,
    /// Which cloud, if there are several.
    #[serde(default)]
    provider: Option<String>,
}

/// Signs in and sets the session's cookie. Only on the web console's listener.
#[utoipa::path(post, path = "/v1/session", request_body = SignInRequest, responses((status = 200, body = CallerIdentity), (status = 401, body = Problem), (status = 403, body = Problem)))]
async fn sign_in(
    State(state): State<ApiState>,
    Extension(peer): Extension<ApiPeer>,
    JsonBody(request): JsonBody<SignInRequest>,
) -> Result<impl IntoResponse, Problem> {
    let from = peer.address.ip();
    let (by, user) = match &request {
        SignInRequest::Code(_) => ("link", None),
        SignInRequest::Token(_) => ("token", None),
        SignInRequest::Keystone(login) => (
            "password",
            Some(login.user.trim().to_lowercase().chars().take(USER_CHARS_MAX).collect::<String>()),
        ),
    };
    let sources: Vec<AttemptSource> =
        user.iter().cloned().map(AttemptSource::User).chain([AttemptSource::address(from)]).collect();
    state.cache.sign_ins().attempt(&sources, Instant::now()).map_err(|wait| {
        let hint = format!("try again in {} min", wait.as_secs().div_ceil(60));
        Problem::new(ErrorCode::NotAllowed, "too many failed sign-ins", hint)
    })?;
    let (credential, caller) = identify(&state, request).await.inspect_err(|problem| {
        // Do not log the user name: it is untrusted input, and often a password typed into the wrong field.
        tracing::warn!(%from, by, why = problem.error, "web console sign-in failed");
    })?;
    state.cache.sign_ins().succeeded(&sources);
    let cookie = WebSession::begin(credential, clock::wall()).cookie(&WebSession::seal(&state))?;
    tracing::info!(%from, by, who = caller.name, "signed in to the web console");
    Ok(([(header::SET_COOKIE, cookie)], Json(CallerIdentity::of(&state, caller))))
}

async fn identify(state: &ApiState, request: SignInRequest) -> Result<(ClientCredential, Caller), Problem> {
    let refused = |error, hint| Problem::new(ErrorCode::NotAuthenticated, error, hint);
    let credential = match request {
        SignInRequest::Code(code) => {
            let credential = state.cache.sign_ins().redeem(&code, Instant::now());
            credential.ok_or_else(|| {
                refused("this link has expired or was already used", "run `hactl console` again")
            })?
        }
        SignInRequest::Token(token) => ClientCredential::Token(Zeroizing::new(token).trim().to_owned()),
        SignInRequest::Keystone(login) => keystone_login(state, login).await?,
    };
    match (credential.caller(state).await, &credential) {
        (Ok(caller), _) => Ok((credential, caller)),
        (Err(_), ClientCredential::Token(_)) => Err(refused(
            "that token is unknown, expired or revoked",
            "check it, or ask an admin for a new one",
        )),
        (
            Err(problem),
            ClientCredential::Certificate(_)
            | ClientCredential::Fingerprint(_)
            | ClientCredential::Keystone { .. },
        ) => Err(problem),
    }
}

async fn keystone_login(state: &ApiState, login: CloudLogin) -> Result<ClientCredential, Problem> {
    let CloudLogin { user, password, project, domain, provider } = login;
    let password = Zeroizing::new(password);
    let is_long = |name: &&String| name.chars().count() > USER_CHARS_MAX;
    if [&user, &project, &domain].iter().any(is_long) || password.chars().count() > PASSWORD_CHARS_MAX {
        let error = format!(
            "a name has more than {USER_CHARS_MAX} characters, or the password more than {PASSWORD_CHARS_MAX}"
        );
        return Err(Problem::bad_request(error, "use the same values as in the cloud's dashboard"));
    }
    let cloud = state.store.read(|committed| tenants::cloud(committed, provider.as_deref()));
    let cloud = cloud.map_err(|reason| tenant::denied(&reason))?;
    let ProviderKind::Openstack { cloud: access, .. } = cloud.kind else {
        return Err(tenant::denied(&tenants::TenantAuthError::UnknownCloud));
    };
    let named = |name| Reference::Name { name, domain: Domain::Name(domain.clone()) };
    let credentials =
        Credentials::Password { user: named(user), password, scope: TokenScope::Project(named(project)) };
    let (keystone, ca, region, interface) = (access.keystone, access.ca, access.region, access.interface);
    let token_request = async {
        let keystone = Cloud::new(Settings { keystone, ca, region, interface, credentials })?;
        keystone.own_token(tokio::time::Instant::now() + KEYSTONE_WAIT_MAX).await
    };
    match token_request.await {
        Ok(token) => Ok(ClientCredential::Keystone {
            token: token.to_string(),
            provider: Some(cloud.name.to_string()),
        }),
        Err(CallError::Refused { .. }) => Err(Problem::new(
            ErrorCode::NotAuthenticated,
            "Keystone refused this user, password or project",
            "use the same values as in the cloud's dashboard",
        )),
        Err(error) => {
            tracing::warn!(provider = %cloud.name, error = policies::causes(&error), "cannot reach Keystone");
            Err(tenant::denied(&tenants::TenantAuthError::Unavailable(cloud.name)))
        }
    }
}

/// Signs out by removing the cookie. Only on the web console's listener.
#[utoipa::path(delete, path = "/v1/session", responses((status = 204)))]
async fn sign_out() -> impl IntoResponse {
    (StatusCode::NO_CONTENT, [(header::SET_COOKIE, session::removal_cookie())])
}
