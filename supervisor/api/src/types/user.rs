//! Users and their credentials.

use crate::types::Committed;
use policies::model::access::Role;
use policies::{TenantId, UserId, Wall};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// An API user, another credential, or a revoked name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UserLine {
    pub name: String,
    /// `reader`, `operator` or `admin`; `null` if the name is revoked.
    pub role: Option<Role>,
    /// The project that the user is limited to; `null` for the whole cluster.
    pub project: Option<TenantId>,
    /// `certificate` or `token` for a user; otherwise `ca`, or `file` for the leader's tokens.toml.
    pub credential: String,
    /// When a user's access ends, in milliseconds since 1970.
    pub until: Option<Wall>,
    /// Who last added or changed the user.
    pub by: Option<String>,
}

/// A user to be added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = NewUser)]
pub struct AddUserRequest {
    pub name: UserId,
    /// `reader`, `operator` or `admin`.
    pub role: Role,
    /// Limits the user to the instances of this tenant.
    #[serde(default)]
    pub project: Option<TenantId>,
    /// When its access ends, in milliseconds since 1970.
    #[serde(default)]
    pub until: Option<Wall>,
    /// Its client certificate in PEM, from any issuer. Without one the user gets a token.
    #[serde(default)]
    pub certificate: Option<String>,
}

/// Response to adding a user.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[schema(as = UserAdded)]
pub struct AddUserResponse {
    #[serde(flatten)]
    pub committed: Committed,
    /// The user's token. It is shown only once.
    pub token: Option<String>,
}

/// A user's new role and expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = UserRights)]
pub struct SetUserRequest {
    /// `reader`, `operator` or `admin`.
    pub role: Role,
    /// When the user's access ends, in milliseconds since 1970; `null` means never.
    #[serde(default)]
    pub until: Option<Wall>,
}

/// A request to revoke credentials that do not belong to a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Revoking)]
pub struct RevokeRequest {
    /// `admin` or `operator-NAME` for certificates from the CA, `token/NAME` for tokens in any member's tokens.toml,
    /// `member-ID` for an invited member that has not joined.
    pub name: String,
}

/// A link that signs its caller in to the web console.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConsoleLink {
    /// The link. It works once, and only at the responding member.
    pub url: String,
    /// How long it is valid, in seconds.
    pub valid_s: u64,
}
