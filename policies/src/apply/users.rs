//! Adds, changes and removes users.

use crate::apply::events::Events;
use crate::event::{EventKind, EventSubject};
use crate::model::access::{Access, AccessChange, Role, USERS_MAX, User};
use crate::model::{Actor, Rejected};
use vocabulary::UserId;

pub(super) fn change_users(
    access: &mut Access,
    events: &mut Events,
    by: &Actor,
    change: &AccessChange,
) -> Result<(), Rejected> {
    let at = events.at;
    let (name, kind, text) = match change {
        AccessChange::Add { name, role, project, credential, until } => {
            let (project, credential) = (project.clone(), credential.clone());
            let user = User { role: *role, project, credential, by: by.to_string(), at, until: *until };
            has_room_for(access, name, &user)?;
            (
                name,
                EventKind::UserAdded { by: by.clone(), user: name.clone() },
                format!("added user {name} {}", put(access, name, user)?),
            )
        }
        AccessChange::Set { name, role, until } => {
            let old = access.users.get(name).ok_or_else(|| not_there(name))?;
            let user = User { role: *role, by: by.to_string(), at, until: *until, ..old.clone() };
            (
                name,
                EventKind::UserChanged { by: by.clone(), user: name.clone() },
                format!("changed user {name} {}", put(access, name, user)?),
            )
        }
        AccessChange::Remove { name } => {
            access.users.remove(name).ok_or_else(|| not_there(name))?;
            (
                name,
                EventKind::UserRemoved { by: by.clone(), user: name.clone() },
                format!("removed user {name}"),
            )
        }
        AccessChange::Revoke { name } => {
            has_room("revoked names", access.revoked.len(), USERS_MAX)?;
            access.revoked.insert(name.clone());
            let text = format!("{by} revoked all credentials named {name}");
            events.push(&[], EventKind::Revoked { by: by.clone(), name: name.to_owned() }, text);
            return Ok(());
        }
        AccessChange::EndSessions { salt } => {
            access.session_salt.clone_from(salt);
            return Ok(());
        }
        AccessChange::Invite { .. }
        | AccessChange::Joined { .. }
        | AccessChange::Withdraw { .. }
        | AccessChange::JoinCode { .. } => return Ok(()),
    };
    events.push(&[EventSubject::User(name.clone())], kind, format!("{by} {text}"));
    Ok(())
}

fn has_room_for(access: &Access, name: &UserId, user: &User) -> Result<(), Rejected> {
    if access.users.contains_key(name) {
        let why = "it exists already; for new credentials, remove it first".to_owned();
        return Err(Rejected::BadValue { what: format!("user {name}"), why });
    }
    if let Some((other, _)) = access.user_by_credential(&user.credential) {
        let (first, second) = (format!("user {other}"), format!("user {name}"));
        return Err(Rejected::Conflict { what: "the certificate".to_owned(), first, second });
    }
    has_room("users", access.users.len(), USERS_MAX)
}

/// Stores the user, and returns a description of its rights.
fn put(access: &mut Access, name: &UserId, user: User) -> Result<String, Rejected> {
    let rights = match (&user.project, user.role) {
        (Some(_), Role::Admin) => {
            let why = "a project's user cannot be an admin; use the role operator".to_owned();
            return Err(Rejected::BadValue { what: format!("user {name}"), why });
        }
        (Some(project), role) => format!("({role} in project {project})"),
        (None, role) => format!("({role})"),
    };
    access.users.insert(name.clone(), user);
    Ok(rights)
}

fn not_there(name: &UserId) -> Rejected {
    Rejected::NotThere { what: format!("user {name}") }
}

pub(super) fn has_room(what: &str, used: usize, max: usize) -> Result<(), Rejected> {
    match used < max {
        true => Ok(()),
        false => Err(Rejected::TooMany { what: what.to_owned(), now: used as u64 + 1, max: max as u64 }),
    }
}
