//! What a request shows to say who it is from, and who that is at this moment.
//!
//! Why it exists: a session and a stream outlive the request that began them. They keep the proof and not the caller, so a
//! withdrawn token or role ends them. What it never does: print a token.

use super::web::session::Session;
use super::{ApiState, Code, Problem, TENANT_PROVIDER, TENANT_TOKEN, tenant};
use crate::auth::{Caller, caller_named};
use crate::{clock, tenants};
use axum::http::{HeaderMap, HeaderValue, header};
use policies::Wall;
use serde::{Deserialize, Serialize};
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

#[derive(Clone, Serialize, Deserialize, Zeroize, ZeroizeOnDrop)]
#[serde(rename_all = "snake_case")]
pub(super) enum Proof {
    /// The name in a certificate that the handshake has accepted.
    Certificate(String),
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
        certified: Option<Caller>,
    ) -> Result<Shown, Problem> {
        // What is no text names nothing.
        let text = |value: &HeaderValue| value.to_str().unwrap_or_default().to_owned();
        let directly = |proof| Ok(Shown { proof, session_ends: None });
        if let Some(token) = headers.remove(TENANT_TOKEN) {
            let provider = headers.get(TENANT_PROVIDER).map(text);
            return directly(Proof::Keystone { token: text(&token), provider });
        }
        if let Some(caller) = certified {
            return directly(Proof::Certificate(caller.name));
        }
        let shown = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        match shown.and_then(|value| value.split_once(' ')) {
            Some(("Bearer", token)) => directly(Proof::Token(token.trim().to_owned())),
            Some((Session::SCHEME, sealed)) => {
                let session = Session::open(&state.seal, sealed, clock::wall()).ok_or_else(Session::over)?;
                Ok(Shown { session_ends: Some(session.ends()), proof: session.proof })
            }
            Some(_) | None => Err(unknown()),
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
        match self {
            Proof::Certificate(name) => caller_named(name).ok_or_else(unknown),
            Proof::Token(token) => match state.tokens.caller(token) {
                Ok(caller) => caller.ok_or_else(unknown),
                Err(error) => {
                    tracing::error!(
                        error = policies::causes(&error),
                        "no token is accepted until the tokens file is repaired"
                    );
                    Err(unknown())
                }
            },
            Proof::Keystone { token, provider } => {
                let denied = |why| tenant::denied(&why);
                let cloud = state.store.read(|committed| tenants::cloud(committed, provider.as_deref()));
                let token = Zeroizing::new(token.clone());
                state.tenants.caller(&cloud.map_err(denied)?, &token, clock::wall()).await.map_err(denied)
            }
        }
    }
}

fn unknown() -> Problem {
    let hint = "send a client certificate signed by the cluster's CA, `Authorization: Bearer` with a token from \
                `ha-supervisord token create`, or `X-Auth-Token` with a Keystone token";
    Problem::new(Code::NotAuthenticated, "not authenticated: credentials are missing or invalid", hint)
}
