//! The credential that a request presents, and the caller that it currently resolves to.
//!
//! Sessions and streams outlive the request that started them. They store the credential instead of the caller, so revoking a bearer token
//! or role ends them. Tokens are never printed.

use super::tenant;
use crate::api::ApiState;
use crate::api::routes::cluster::invitations;
use crate::api::web::session::WebSession;
use crate::base::clock;
use crate::security::auth::{self, Caller};
use crate::security::tenants;
use axum::http::{HeaderMap, HeaderValue, header};
use ha_api::base::time;
use ha_api::client::{TENANT_PROVIDER, TENANT_TOKEN};
use ha_api::{ErrorCode, Problem};
use policies::model::access::{Access, Credential};
use policies::{MemberId, Wall};
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

#[derive(Clone, Serialize, Deserialize, Zeroize, ZeroizeOnDrop)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ClientCredential {
    /// The name in a certificate from the CA.
    Certificate(String),
    /// The fingerprint of any other client certificate.
    Fingerprint(String),
    Token(String),
    Keystone {
        token: String,
        provider: Option<String>,
    },
}

#[derive(Clone)]
pub(crate) struct PresentedCredential {
    pub(crate) credential: ClientCredential,
    /// Set if the credential came from a web console session.
    pub(crate) session: Option<SessionValidity>,
    /// Set if the credential is the name in this certificate. It counts only while its CA is the cluster's.
    certificate: Option<CertificateDer<'static>>,
}

/// A web console session is valid until `ends`, or until the cluster's session salt differs from `salt`.
#[derive(Clone)]
pub(crate) struct SessionValidity {
    ends: Wall,
    salt: String,
}

impl PresentedCredential {
    /// Extracts the credential from a request. A Keystone token takes precedence over a certificate, because a tenant has fewer rights.
    pub(crate) fn take(
        state: &ApiState,
        headers: &mut HeaderMap,
        certificate: Option<&CertificateDer<'_>>,
    ) -> Result<PresentedCredential, Problem> {
        // A header that is not valid text is treated as empty.
        let text = |value: &HeaderValue| value.to_str().unwrap_or_default().to_owned();
        let directly =
            |proof| Ok(PresentedCredential { credential: proof, session: None, certificate: None });
        if let Some(token) = headers.remove(TENANT_TOKEN) {
            let provider = headers.get(TENANT_PROVIDER).map(text);
            return directly(ClientCredential::Keystone { token: text(&token), provider });
        }
        if let Some(certificate) = certificate
            && let Some(name) = auth::name_with_role(certificate)
        {
            if !state.certificates.credentials.accepts_client(certificate) {
                return Err(unknown());
            }
            let certificate = Some(certificate.clone().into_owned());
            return Ok(PresentedCredential {
                credential: ClientCredential::Certificate(name),
                session: None,
                certificate,
            });
        }
        let authorization = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        match authorization.and_then(|value| value.split_once(' ')) {
            Some(("Bearer", token)) => directly(ClientCredential::Token(token.trim().to_owned())),
            Some((WebSession::SCHEME, sealed)) => {
                let salt = state.store.read(|committed| committed.access.session_salt.clone());
                let session = WebSession::open(&state.seal.salted(&salt), sealed, clock::wall())
                    .ok_or_else(WebSession::expired_error)?;
                Ok(PresentedCredential {
                    session: Some(SessionValidity { ends: session.ends(), salt }),
                    credential: session.proof,
                    certificate: None,
                })
            }
            Some(_) | None => {
                directly(ClientCredential::Fingerprint(auth::fingerprint(certificate.ok_or_else(unknown)?)))
            }
        }
    }

    /// Whether the credential still resolves to `caller`, so that an open stream may continue.
    pub(crate) async fn still_resolves_to(&self, state: &ApiState, caller: &Caller) -> bool {
        let is_same = |now: Caller| (now.name.as_str(), now.role) == (caller.name.as_str(), caller.role);
        let is_valid = |SessionValidity { ends, salt }: &SessionValidity| {
            clock::wall() < *ends && state.store.read(|committed| committed.access.session_salt == *salt)
        };
        let is_from_ca = |it: &CertificateDer<'_>| state.certificates.credentials.accepts_client(it);

        self.session.as_ref().is_none_or(is_valid)
            && self.certificate.as_ref().is_none_or(is_from_ca)
            && self.credential.caller(state).await.is_ok_and(is_same)
    }
}

impl ClientCredential {
    pub(crate) async fn caller(&self, state: &ApiState) -> Result<Caller, Problem> {
        let access = state.store.read(|committed| committed.access.clone());
        match self {
            ClientCredential::Certificate(name) => {
                auth::member_named(name).map_or(Ok(()), |id| is_member(state, &access, id))?;
                unless_revoked(&access, auth::caller_named(name))
            }
            ClientCredential::Fingerprint(hash) => {
                user(&access, &Credential::Certificate(hash.clone())).unwrap_or_else(|| Err(unknown()))
            }
            ClientCredential::Token(token) => {
                user(&access, &auth::credential_of(token)).unwrap_or_else(|| {
                    let caller = state.tokens.caller(token).unwrap_or_else(|error| {
                        let error = policies::causes(&error);
                        tracing::error!(
                            error,
                            "no token in tokens.toml is accepted until the file is repaired"
                        );
                        None
                    });
                    unless_revoked(&access, caller)
                })
            }
            ClientCredential::Keystone { token, provider } => {
                let denied = |reason| tenant::denied(&reason);
                let cloud = state.store.read(|committed| tenants::cloud(committed, provider.as_deref()));
                let token = Zeroizing::new(token.clone());
                state.tenants.caller(&cloud.map_err(denied)?, &token, clock::wall()).await.map_err(denied)
            }
        }
    }
}

/// Checks that `id` still belongs to the cluster, because a member's certificate grants admin rights only while it does.
fn is_member(state: &ApiState, access: &Access, id: MemberId) -> Result<(), Problem> {
    if !state.store.is_removed(id) {
        return invitations::is_known(state, id).then_some(()).ok_or_else(|| invitations::not_a_member(id));
    }
    let (reason, hint) = match access.withdrawn.contains(&id) {
        true => (format!("the invitation of {id} has expired or was withdrawn"), invitations::INVITE_AGAIN),
        false => (
            format!("{id} was removed from the cluster"),
            "use hactl on a current member, or an operator's credentials",
        ),
    };
    Err(Problem::new(ErrorCode::NotAllowed, format!("{reason}, so its certificate is not accepted"), hint))
}

/// `None` if no user has this credential.
fn user(access: &Access, credential: &Credential) -> Option<Result<Caller, Problem>> {
    let (name, user) = access.user_by_credential(credential)?;
    Some(match user.until.filter(|until| clock::wall() >= *until) {
        None => Ok(Caller::of_user(name, user)),
        Some(until) => Err(Problem::new(
            ErrorCode::NotAuthenticated,
            format!("the access of user {name} expired on {}", time::utc(until)),
            format!("ask an admin to extend it: hactl user set {name} --until TIME"),
        )),
    })
}

fn unless_revoked(access: &Access, caller: Option<Caller>) -> Result<Caller, Problem> {
    let caller = caller.ok_or_else(unknown)?;
    match access.revoked.contains(&caller.name) {
        false => Ok(caller),
        true => Err(Problem::new(
            ErrorCode::NotAuthenticated,
            format!("the credentials of {} were revoked", caller.name),
            "ask an admin for new ones (`hactl user add`); a member's own member.pem is an admin's too",
        )),
    }
}

fn unknown() -> Problem {
    let hint = "send a client certificate or `Authorization: Bearer` with a token, both from `hactl user add`, \
                or `X-Auth-Token` with a Keystone token";
    Problem::new(ErrorCode::NotAuthenticated, "not authenticated: credentials are missing or invalid", hint)
}
