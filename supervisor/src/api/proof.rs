//! What a request shows to say who it is from, and who that is at this moment.
//!
//! Why it exists: a session and a stream outlive the request that began them. They keep the proof and not the caller, so a
//! withdrawn token or role ends them. What it never does: print a token.

use super::web::session::Session;
use super::{ApiState, Code, Problem, TENANT_PROVIDER, TENANT_TOKEN, tenant};
use crate::auth::{self, Caller};
use crate::{clock, tenants, time};
use axum::http::{HeaderMap, HeaderValue, header};
use policies::Wall;
use policies::access::{Access, Credential};
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

#[derive(Clone, Serialize, Deserialize, Zeroize, ZeroizeOnDrop)]
#[serde(rename_all = "snake_case")]
pub(super) enum Proof {
    /// The name in a certificate from the CA.
    Certificate(String),
    /// Of any other certificate whose key the client has.
    Fingerprint(String),
    Token(String),
    Keystone {
        token: String,
        provider: Option<String>,
    },
}

#[derive(Clone)]
pub(super) struct Shown {
    pub(super) proof: Proof,
    /// Set if it came in a session of the web console.
    pub(super) session_ends: Option<Wall>,
}

impl Shown {
    /// Whoever shows a token of a cloud comes as its tenant, even with a certificate: of two names the one with less rights counts.
    pub(super) fn take(
        state: &ApiState,
        headers: &mut HeaderMap,
        certificate: Option<&CertificateDer<'_>>,
    ) -> Result<Shown, Problem> {
        // What is no text names nothing.
        let text = |value: &HeaderValue| value.to_str().unwrap_or_default().to_owned();
        let directly = |proof| Ok(Shown { proof, session_ends: None });
        if let Some(token) = headers.remove(TENANT_TOKEN) {
            let provider = headers.get(TENANT_PROVIDER).map(text);
            return directly(Proof::Keystone { token: text(&token), provider });
        }
        if let Some(name) = certificate.and_then(auth::name_with_role) {
            return directly(Proof::Certificate(name));
        }
        let shown = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        match shown.and_then(|value| value.split_once(' ')) {
            Some(("Bearer", token)) => directly(Proof::Token(token.trim().to_owned())),
            Some((Session::SCHEME, sealed)) => {
                let session =
                    Session::open(&Session::seal(state), sealed, clock::wall()).ok_or_else(Session::over)?;
                Ok(Shown { session_ends: Some(session.ends()), proof: session.proof })
            }
            Some(_) | None => {
                directly(Proof::Fingerprint(auth::fingerprint(certificate.ok_or_else(unknown)?)))
            }
        }
    }

    /// Whether a stream that was opened for this caller may go on.
    pub(super) async fn is_still(&self, state: &ApiState, caller: &Caller) -> bool {
        let is_same = |now: Caller| (now.name.as_str(), now.role) == (caller.name.as_str(), caller.role);
        self.session_ends.is_none_or(|ends| clock::wall() < ends)
            && self.proof.caller(state).await.is_ok_and(is_same)
    }
}

impl Proof {
    pub(super) async fn caller(&self, state: &ApiState) -> Result<Caller, Problem> {
        let access = state.store.read(|committed| committed.access.clone());
        match self {
            Proof::Certificate(name) => unless_revoked(&access, auth::caller_named(name)),
            Proof::Fingerprint(hash) => {
                user(&access, &Credential::Certificate(hash.clone())).unwrap_or_else(|| Err(unknown()))
            }
            Proof::Token(token) => user(&access, &auth::credential_of(token)).unwrap_or_else(|| {
                let caller = state.tokens.caller(token).unwrap_or_else(|error| {
                    let error = policies::causes(&error);
                    tracing::error!(error, "no token in tokens.toml is accepted until the file is repaired");
                    None
                });
                unless_revoked(&access, caller)
            }),
            Proof::Keystone { token, provider } => {
                let denied = |why| tenant::denied(&why);
                let cloud = state.store.read(|committed| tenants::cloud(committed, provider.as_deref()));
                let token = Zeroizing::new(token.clone());
                state.tenants.caller(&cloud.map_err(denied)?, &token, clock::wall()).await.map_err(denied)
            }
        }
    }
}

/// `None` if no user has this credential.
fn user(access: &Access, credential: &Credential) -> Option<Result<Caller, Problem>> {
    let (name, user) = access.holder(credential)?;
    Some(match user.until.filter(|until| clock::wall() >= *until) {
        None => Ok(Caller::of_user(name, user)),
        Some(until) => Err(Problem::new(
            Code::NotAuthenticated,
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
            Code::NotAuthenticated,
            format!("the credentials of {} were revoked", caller.name),
            "ask an admin for new ones (`hactl user add`); a member's own member.pem is an admin's too",
        )),
    }
}

fn unknown() -> Problem {
    let hint = "send a client certificate or `Authorization: Bearer` with a token, both from `hactl user add`, \
                or `X-Auth-Token` with a Keystone token";
    Problem::new(Code::NotAuthenticated, "not authenticated: credentials are missing or invalid", hint)
}
