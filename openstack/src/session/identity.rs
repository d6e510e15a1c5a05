//! Validates a caller's token with Keystone (Identity API v3, `GET /auth/tokens`).
//!
//! This lets cloud users work without a separate account. The token is never stored, logged, put into an error, or trusted without
//! validation.

use crate::auth::{Project, Role};
use crate::error::CallError;
use crate::exchange::parse;
use crate::ids::ProjectId;
use crate::session::Cloud;
use jiff::Timestamp;
use serde::Deserialize;
use std::collections::BTreeSet;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// The identity behind a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenSubject {
    /// The user's id.
    pub user: String,
    /// The user's name, which is unique only within its domain.
    pub user_name: String,
    /// The token's project; absent if it is domain-scoped, system-scoped or unscoped.
    pub project: Option<ProjectId>,
    /// Names of the roles in that scope, implied ones included.
    pub roles: BTreeSet<String>,
    /// When the token expires, by Keystone's clock.
    pub expires: Timestamp,
}

#[derive(Deserialize)]
struct ValidateTokenResponse {
    token: ValidatedToken,
}

#[derive(Deserialize)]
struct ValidatedToken {
    user: TokenUser,
    project: Option<Project>,
    #[serde(default)]
    roles: Vec<Role>,
    expires_at: String,
}

#[derive(Deserialize)]
struct TokenUser {
    id: String,
    name: String,
}

impl Cloud {
    /// Returns the identity behind a token; `None` if Keystone does not know it, or it has expired. Our own user needs the role
    /// `service` (or `admin`) for this call. A token that is restricted by an application credential's access rules counts as unknown:
    /// Keystone rejects it for callers that do not declare support for those rules.
    ///
    /// # Errors
    /// [`CallError`], which never contains the token.
    pub async fn subject(
        &self,
        presented: &Zeroizing<String>,
        deadline: Instant,
    ) -> Result<Option<TokenSubject>, CallError> {
        let doing = "validate a token";
        let body = match self.validate_token(doing, presented, deadline).await {
            Ok(body) => body,
            Err(error) if error.is_absent() => return Ok(None),
            Err(error) => return Err(error),
        };
        let ValidateTokenResponse { token: ValidatedToken { user, project, roles, expires_at } } =
            parse(doing.to_owned(), &body)?;
        let expires = expires_at.parse().map_err(|error| CallError::Unclear {
            doing: doing.to_owned(),
            reason: format!("invalid expiry time {expires_at:?}: {error}"),
        })?;
        Ok(Some(TokenSubject {
            user: user.id,
            user_name: user.name,
            project: project.map(|project| project.id),
            roles: roles.into_iter().map(|role| role.name).collect(),
            expires,
        }))
    }
}
