//! Keystone authentication: exchanges credentials for a token and the catalog (Identity API v3).
//!
//! Every call needs a valid token, and tokens last an hour. The lifetime is computed from Keystone's own two timestamps, so its clock
//! and ours need not agree. Passwords, secrets and tokens are never printed.

use crate::catalog::Catalog;
use crate::ids::ProjectId;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// A token is renewed when this much of its lifetime is left, or half of its lifetime if that is less. The margin covers the minutes that a
/// service needs to write an image with our token, and any Keystone outage that is shorter than the margin.
const RENEW_BEFORE: Duration = Duration::from_secs(300);
/// Upper limit on a token's lifetime. Keystone's default is an hour; a day is common.
const LIFE_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

#[derive(Clone)]
pub enum Credentials {
    Password {
        user: Reference,
        password: Zeroizing<String>,
        scope: TokenScope,
    },
    /// An application credential, whose project and roles were fixed when it was made.
    Application {
        id: String,
        secret: Zeroizing<String>,
    },
    /// An existing token, exchanged for one with another scope.
    Token {
        token: Zeroizing<String>,
        scope: TokenScope,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reference {
    Id(String),
    /// By its name within a domain.
    Name {
        name: String,
        domain: Domain,
    },
}

/// A Keystone domain: the namespace of user and project names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Domain {
    /// By its id; the first domain of most clouds has the id `default`.
    Id(String),
    Name(String),
}

impl Domain {
    fn json(&self) -> Value {
        match self {
            Domain::Id(id) => json!({ "id": id }),
            Domain::Name(name) => json!({ "name": name }),
        }
    }
}

impl Reference {
    fn json(&self) -> Value {
        match self {
            Reference::Id(id) => json!({ "id": id }),
            Reference::Name { name, domain } => json!({ "name": name, "domain": domain.json() }),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenScope {
    Project(Reference),
    /// The whole system (with the system role `admin`). Ironic and Cinder accept it, Neutron does not.
    System,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Credentials::Password { user, password: _, scope } => {
                write!(f, "Password({user:?}, {scope:?})")
            }
            Credentials::Application { id, secret: _ } => write!(f, "Application({id})"),
            Credentials::Token { token: _, scope } => write!(f, "Token({scope:?})"),
        }
    }
}

impl Credentials {
    /// The body of `POST /v3/auth/tokens`.
    pub(crate) fn body(&self) -> Zeroizing<Vec<u8>> {
        let body = match self {
            Credentials::Password { user, password, scope } => {
                let mut user = user.json();
                if let Some(user) = user.as_object_mut() {
                    user.insert("password".to_owned(), json!(password.as_str()));
                }
                let identity = json!({ "methods": ["password"], "password": { "user": user } });
                json!({ "auth": { "identity": identity, "scope": scope.json() } })
            }
            Credentials::Application { id, secret } => json!({ "auth": { "identity": {
                "methods": ["application_credential"],
                "application_credential": { "id": id, "secret": secret.as_str() },
            } } }),
            Credentials::Token { token, scope } => json!({ "auth": {
                "identity": { "methods": ["token"], "token": { "id": token.as_str() } },
                "scope": scope.json(),
            } }),
        };
        let bytes = Zeroizing::new(body.to_string().into_bytes());
        wipe(body);
        bytes
    }
}

impl TokenScope {
    fn json(&self) -> Value {
        match self {
            TokenScope::Project(project) => json!({ "project": project.json() }),
            TokenScope::System => json!({ "system": { "all": true } }),
        }
    }
}

/// Zeroizes the strings, which JSON values do not do on drop.
fn wipe(value: Value) {
    match value {
        Value::String(text) => drop(Zeroizing::new(text)),
        Value::Array(items) => items.into_iter().for_each(wipe),
        Value::Object(fields) => fields.into_iter().for_each(|(_, value)| wipe(value)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// A token with its lifetime, project, roles and catalog.
pub(crate) struct Token {
    pub(crate) secret: Zeroizing<String>,
    pub(crate) renew: Instant,
    /// When the token expires.
    pub(crate) end: Instant,
    pub(crate) project: Option<ProjectId>,
    pub(crate) roles: BTreeSet<String>,
    pub(crate) catalog: Catalog,
}

#[derive(Deserialize)]
struct TokenResponse {
    token: TokenDetails,
}

#[derive(Deserialize)]
struct TokenDetails {
    issued_at: String,
    expires_at: String,
    project: Option<Project>,
    #[serde(default)]
    roles: Vec<Role>,
    #[serde(default)]
    catalog: Catalog,
}

#[derive(Deserialize)]
pub(crate) struct Project {
    pub(crate) id: ProjectId,
}

#[derive(Deserialize)]
pub(crate) struct Role {
    pub(crate) name: String,
}

impl Token {
    /// Parses Keystone's response. The lifetime is counted from `requested_at`, which errs on the safe side.
    ///
    /// # Errors
    /// Why the response is invalid.
    pub(crate) fn read(
        secret: Zeroizing<String>,
        body: &[u8],
        requested_at: Instant,
    ) -> Result<Token, String> {
        let TokenResponse { token } = serde_json::from_slice(body).map_err(|error| error.to_string())?;
        let time = |text: &str| {
            text.parse::<Timestamp>().map_err(|error| format!("invalid timestamp {text:?}: {error}"))
        };
        let life = Duration::try_from(time(&token.expires_at)?.duration_since(time(&token.issued_at)?))
            .map_err(|_| "the token's expiry is before its issue time; check Keystone's clock".to_owned())?
            .min(LIFE_MAX);
        Ok(Token {
            secret,
            renew: requested_at + life.saturating_sub(RENEW_BEFORE.min(life / 2)),
            end: requested_at + life,
            project: token.project.map(|project| project.id),
            roles: token.roles.into_iter().map(|role| role.name).collect(),
            catalog: token.catalog,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(issued: &str, expires: &str) -> Result<Token, String> {
        let body = json!({ "token": { "issued_at": issued, "expires_at": expires } }).to_string();
        Token::read(Zeroizing::default(), body.as_bytes(), Instant::now())
    }

    #[tokio::test(start_paused = true)]
    async fn a_token_is_renewed_before_its_end() {
        let now = Instant::now();
        let hour = read("2026-11-29T20:00:00.000000Z", "2026-11-29T21:00:00.000000Z").unwrap();
        assert_eq!(
            (hour.renew - now, hour.end - now),
            (Duration::from_secs(3300), Duration::from_secs(3600))
        );
        let minute = read("2026-11-29T20:00:00Z", "2026-11-29T20:01:00Z").unwrap();
        assert_eq!(minute.renew - now, Duration::from_secs(30));
        let age = read("2000-01-01T00:00:00Z", "9999-01-01T00:00:00Z").unwrap();
        assert_eq!(age.end - now, LIFE_MAX);
        assert!(read("2026-11-29T20:00:00Z", "2026-11-29T19:00:00Z").is_err());
        assert!(read("yesterday", "2026-11-29T19:00:00Z").is_err());
    }

    #[test]
    fn secrets_are_shown_by_nothing() {
        let secret = || Zeroizing::new("open sesame".to_owned());
        let scope = || TokenScope::Project(Reference::Id("b0b".to_owned()));
        let domain = Domain::Name("Default".to_owned());
        let user = Reference::Name { name: "failover".to_owned(), domain };
        let password = Credentials::Password { user, password: secret(), scope: scope() };
        let application = Credentials::Application { id: "abc".to_owned(), secret: secret() };
        let token = Credentials::Token { token: secret(), scope: scope() };
        for credentials in [password, application, token] {
            assert!(!format!("{credentials:?}").contains("sesame"));
            assert!(String::from_utf8_lossy(&credentials.body()).contains("open sesame"));
        }
    }
}
