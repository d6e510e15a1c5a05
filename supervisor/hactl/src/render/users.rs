//! `hactl user list`.

use super::{Screen, or_dash};
use ha_api::base::time;
use ha_api::types::UserLine;

pub(crate) fn users(users: &[UserLine], screen: &Screen) -> String {
    let row = |UserLine { name, role, project, credential, until, by }: &UserLine| {
        let credential = match credential.as_str() {
            "ca" => "certificate from the CA",
            "file" => "token in tokens.toml",
            own => own,
        };
        let expiry = until.map(|until| match until > screen.now {
            true => time::local(until, &screen.zone),
            false => "expired".to_owned(),
        });
        vec![
            name.clone(),
            role.map_or_else(|| "revoked".to_owned(), |role| role.to_string()),
            or_dash(project.as_ref().map(ToString::to_string)),
            credential.to_owned(),
            or_dash(expiry),
            or_dash(by.clone()),
        ]
    };
    let headers = ["NAME", "ROLE", "PROJECT", "CREDENTIAL", "EXPIRES", "BY"];
    screen.table(&headers, users.iter().map(row).collect(), "No users.")
}
