//! Who may use the API: the cluster's users, and the revoked credentials of other kinds.
//!
//! It holds no secret: a token and a certificate are known by their hashes.

use crate::apply::Story;
use crate::command::Rejected;
use crate::state::Order;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use vocabulary::{Millis, TenantId, UserId, Wall};

/// Users, and also revoked names. Each request with a token is compared with all users.
pub const USERS_MAX: usize = 1000;
/// How long before its end a user's expiry is reported. `HaUserExpiring` in docs/alerts.yml uses the same.
const WARN_BEFORE: Millis = Millis(7 * 86_400_000);
/// Access for less than this is meant to end, so its end is not reported.
const LASTING_MIN: Millis = Millis(30 * 86_400_000);

/// Each role may do all that the ones before it may.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Read everything but secrets.
    Reader,
    /// Change everything but users.
    Operator,
    Admin,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Role::Reader => "reader",
            Role::Operator => "operator",
            Role::Admin => "admin",
        })
    }
}

/// By its hash, in hexadecimal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Credential {
    Token(String),
    Certificate(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    pub role: Role,
    /// Limits the user to the instances of this tenant.
    pub project: Option<TenantId>,
    pub credential: Credential,
    /// Who last added or changed the user; `until` ends its access.
    pub order: Order,
}

impl User {
    /// When its access ends, if that may come as a surprise.
    pub fn lasting_until(&self) -> Option<Wall> {
        self.order.until.filter(|until| until.since(self.order.at) >= LASTING_MIN)
    }

    /// The same, if that is near.
    pub fn expires_soon(&self, now: Wall) -> Option<Wall> {
        self.lasting_until().filter(|until| now < *until && until.since(now) < WARN_BEFORE)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    pub users: BTreeMap<UserId, User>,
    /// Names of certificates from the CA and of tokens in files, as the event log has them.
    pub revoked: BTreeSet<String>,
    /// Part of every web session's seal. A former member has the sealing key, but not this.
    pub session_salt: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessChange {
    Add { name: UserId, role: Role, project: Option<TenantId>, credential: Credential, until: Option<Wall> },
    Set { name: UserId, role: Role, until: Option<Wall> },
    Remove { name: UserId },
    Revoke { name: String },
    EndSessions { salt: String },
}

impl Access {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Access::default()
    }

    /// Whose credential this is, even if it has expired.
    pub fn holder(&self, credential: &Credential) -> Option<(&UserId, &User)> {
        self.users.iter().find(|(_, user)| user.credential == *credential)
    }

    pub(crate) fn change(
        &mut self,
        story: &mut Story,
        by: &str,
        change: &AccessChange,
    ) -> Result<(), Rejected> {
        let order = |until: &Option<Wall>| Order { until: *until, ..Order::new(by, "", story.at) };
        let (name, code, text) = match change {
            AccessChange::Add { name, role, project, credential, until } => {
                let (project, credential) = (project.clone(), credential.clone());
                let user = User { role: *role, project, credential, order: order(until) };
                self.has_room_for(name, &user)?;
                (name, "user_added", format!("added user {name} {}", self.put(name, user)?))
            }
            AccessChange::Set { name, role, until } => {
                let old = self.users.get(name).ok_or_else(|| not_there(name))?;
                let user = User { role: *role, order: order(until), ..old.clone() };
                (name, "user_changed", format!("changed user {name} {}", self.put(name, user)?))
            }
            AccessChange::Remove { name } => {
                self.users.remove(name).ok_or_else(|| not_there(name))?;
                (name, "user_removed", format!("removed user {name}"))
            }
            AccessChange::Revoke { name } => {
                has_room("revoked names", self.revoked.len())?;
                self.revoked.insert(name.clone());
                let text = format!("{by} revoked all credentials named {name}");
                story.tell(&[], "revoked", json!({ "by": by, "name": name }), text);
                return Ok(());
            }
            AccessChange::EndSessions { salt } => {
                self.session_salt.clone_from(salt);
                return Ok(());
            }
        };
        story.tell(
            &[format!("user/{name}")],
            code,
            json!({ "by": by, "user": name }),
            format!("{by} {text}"),
        );
        Ok(())
    }

    fn has_room_for(&self, name: &UserId, user: &User) -> Result<(), Rejected> {
        if self.users.contains_key(name) {
            let why = "it exists already; for new credentials, remove it first".to_owned();
            return Err(Rejected::BadValue { what: format!("user {name}"), why });
        }
        if let Some((other, _)) = self.holder(&user.credential) {
            let (first, second) = (format!("user {other}"), format!("user {name}"));
            return Err(Rejected::Conflict { what: "the certificate".to_owned(), first, second });
        }
        has_room("users", self.users.len())
    }

    /// Returns the user's rights in words.
    fn put(&mut self, name: &UserId, user: User) -> Result<String, Rejected> {
        let rights = match (&user.project, user.role) {
            (Some(_), Role::Admin) => {
                let why = "a project's user cannot be an admin; use the role operator".to_owned();
                return Err(Rejected::BadValue { what: format!("user {name}"), why });
            }
            (Some(project), role) => format!("({role} in project {project})"),
            (None, role) => format!("({role})"),
        };
        self.users.insert(name.clone(), user);
        Ok(rights)
    }
}

fn not_there(name: &UserId) -> Rejected {
    Rejected::NotThere { what: format!("user {name}") }
}

fn has_room(what: &str, used: usize) -> Result<(), Rejected> {
    match used < USERS_MAX {
        true => Ok(()),
        false => {
            Err(Rejected::TooMany { what: what.to_owned(), now: used as u64 + 1, max: USERS_MAX as u64 })
        }
    }
}
