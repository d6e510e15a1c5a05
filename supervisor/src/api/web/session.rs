//! A browser session: a credential and two timestamps, sealed into a cookie.
//!
//! Every member can decrypt the cookie, so a session outlives the member that created it. The session does not store the caller's identity;
//! the credential is resolved for each request.

use crate::api::ApiState;
use crate::api::http::credential::ClientCredential;
use crate::security::seal::{Seal, Secret};
use axum::http::{HeaderMap, HeaderValue, header};
use ha_api::{ErrorCode, Problem};
use policies::{Millis, Sealed, Wall};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// Maximum session lifetime: one work shift.
const LIFE_MAX: Millis = Millis(8 * 3_600_000);
/// Idle timeout. A visible page sends a request every few seconds.
const IDLE_MAX: Millis = Millis(30 * 60_000);
/// The cookie is reissued once its last-use time is this old.
const RENEW_AFTER: Millis = Millis(60_000);
/// Browsers silently drop longer cookies (RFC 6265 §6.1).
const COOKIE_BYTES_MAX: usize = 4096;
const NAME: &str = "__Host-ha=";
const FLAGS: &str = "Secure; HttpOnly; SameSite=Strict; Path=/";

#[derive(Serialize, Deserialize)]
pub(in crate::api) struct WebSession {
    pub(in crate::api) proof: ClientCredential,
    began: Wall,
    used: Wall,
}

impl WebSession {
    /// The `Authorization` scheme with which the console's listener passes a session to the API, locally or at the leader.
    pub(in crate::api) const SCHEME: &str = "Session";

    /// Returns the current key for sealing sessions. It changes when a member is removed.
    pub(in crate::api) fn seal(state: &ApiState) -> Seal {
        state.store.read(|committed| state.seal.salted(&committed.access.session_salt))
    }

    pub(super) fn begin(proof: ClientCredential, now: Wall) -> WebSession {
        WebSession { proof, began: now, used: now }
    }

    /// Decrypts a session. Returns `None` if it is from another cluster or has expired.
    pub(in crate::api) fn open(seal: &Seal, sealed: &str, now: Wall) -> Option<WebSession> {
        let plain = seal.open(Secret::Session, &Sealed(sealed.to_owned())).ok()?;
        let session: WebSession = serde_json::from_slice(&plain).ok()?;
        (now < session.ends() && now.since(session.used) < IDLE_MAX).then_some(session)
    }

    pub(in crate::api) fn ends(&self) -> Wall {
        Wall(self.began.0.saturating_add(LIFE_MAX.0))
    }

    pub(in crate::api) fn expired_error() -> Problem {
        Problem::new(ErrorCode::NotAuthenticated, "your session has ended", "sign in again")
    }

    /// Returns the session with its last use set to `now`, if a new cookie is due.
    pub(super) fn renewed(self, now: Wall) -> Option<WebSession> {
        (now.since(self.used) >= RENEW_AFTER).then_some(WebSession { used: now, ..self })
    }

    /// Returns the `Set-Cookie` value for this session.
    pub(super) fn cookie(&self, seal: &Seal) -> Result<HeaderValue, Problem> {
        let broken =
            |error: &dyn std::error::Error| Problem::internal(format!("cannot seal the session: {error}"));
        let plain = Zeroizing::new(serde_json::to_vec(self).map_err(|error| broken(&error))?);
        let Sealed(sealed) = &seal.seal(Secret::Session, &plain).map_err(|error| broken(&error))?;
        let cookie = format!("{NAME}{sealed}; {FLAGS}");
        if cookie.len() > COOKIE_BYTES_MAX {
            let hint = "use hactl, or ask an operator for a project token";
            return Err(Problem::new(
                ErrorCode::TooLarge,
                "your Keystone token is too long for a cookie",
                hint,
            ));
        }
        HeaderValue::try_from(cookie).map_err(|error| broken(&error))
    }
}

/// Finds the sealed session in a request's cookies.
pub(super) fn sealed_in(headers: &HeaderMap) -> Option<&str> {
    let lines = headers.get_all(header::COOKIE).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(';')).find_map(|cookie| cookie.trim().strip_prefix(NAME))
}

/// Returns the `Set-Cookie` value that deletes the cookie.
pub(super) fn removal_cookie() -> String {
    format!("{NAME}; {FLAGS}; Max-Age=0")
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000;

    fn seal(key: u8) -> Seal {
        Seal::new(&[key; 32], "cluster").unwrap()
    }

    fn sealed(session: &WebSession) -> String {
        let cookie = session.cookie(&seal(1)).unwrap();
        let sent = format!("other=1; {}", cookie.to_str().unwrap().split(';').next().unwrap());
        sealed_in(&HeaderMap::from_iter([(header::COOKIE, sent.parse().unwrap())])).unwrap().to_owned()
    }

    fn begun() -> String {
        sealed(&WebSession::begin(ClientCredential::Token("hat_secret".to_owned()), Wall(0)))
    }

    #[test]
    fn a_session_ends_unused_after_half_an_hour_and_used_after_eight() {
        let open = |cookie: &str, minutes| WebSession::open(&seal(1), cookie, Wall(minutes * MINUTE));
        let mut cookie = begun();
        assert!(open(&cookie, 30).is_none());
        assert!(open(&cookie, 0).unwrap().renewed(Wall(MINUTE - 1)).is_none());
        for minutes in (29..480).step_by(29) {
            cookie = sealed(&open(&cookie, minutes).unwrap().renewed(Wall(minutes * MINUTE)).unwrap());
        }
        assert!(open(&cookie, 479).is_some() && open(&cookie, 480).is_none());
    }

    #[test]
    fn only_what_this_cluster_sealed_as_a_session_opens() {
        let (cookie, node) = (begun(), "n1".parse().unwrap());
        assert!(!cookie.contains("hat_secret"));
        assert!(WebSession::open(&seal(2), &cookie, Wall(0)).is_none());
        let plain = seal(1).open(Secret::Session, &Sealed(cookie.clone())).unwrap();
        let password = seal(1).seal(Secret::BmcPassword(&node), &plain).unwrap();
        for other in ["", "sealed:v1:", "sealed:v1:é", &cookie[..cookie.len() - 2], &password.0] {
            assert!(WebSession::open(&seal(1), other, Wall(0)).is_none(), "{other}");
        }
    }

    #[test]
    fn a_token_that_no_browser_would_keep_is_refused() {
        let proof = ClientCredential::Keystone { token: "x".repeat(2100), provider: None };
        assert_eq!(WebSession::begin(proof, Wall(0)).cookie(&seal(1)).unwrap_err().code, ErrorCode::TooLarge);
    }
}
