//! `hactl user`. A user's private key is generated locally and never sent.

use crate::args::{UserAdd, UserVerb};
use crate::output::print_stdout;
use crate::render;
use crate::session::follow::wait::ProgressLog;
use crate::session::inventory::with_upgrade_hint;
use crate::session::{CliError, CliResult, Session, segment};
use ha_api::base::files::{self, Access};
use ha_api::client::ClientError;
use ha_api::client::context::{Context, context_text};
use ha_api::security::certificate::{self, IssuedCert};
use ha_api::types::{
    AddUserRequest, AddUserResponse, Committed, MemberList, RevokeRequest, SetUserRequest, UserLine,
};
use ha_api::{ErrorCode, Problem};
use policies::causes;
use reqwest::Method;
use serde::Serialize;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

impl Session {
    pub(crate) async fn user(&self, verb: UserVerb) -> CliResult {
        match verb {
            UserVerb::List => {
                self.print(&self.users().await?, |list| render::users(list, &self.printer.screen()))
            }
            UserVerb::Add(add) => self.add_user(add).await,
            UserVerb::Set { name, role, until, no_expiry } => {
                let old = self.users().await?.into_iter().find(|it| it.name == name.as_str());
                let Some(UserLine { role: Some(old_role), until: old_until, .. }) = old else {
                    return Err(ClientError::Refused(Problem::not_found(
                        &format!("user {name}"),
                        "user list",
                    ))
                    .into());
                };
                let until = until.or(old_until).filter(|_| !no_expiry);
                let rights = SetUserRequest { role: role.map_or(old_role, Into::into), until };
                self.change_user(Method::PUT, &format!("/v1/users/{name}"), &rights).await?;
                self.print_deadline("its access ends", until)
            }
            UserVerb::Remove { name } => {
                self.change_user(Method::DELETE, &format!("/v1/users/{}", segment(&name)), &()).await
            }
            UserVerb::Revoke { name, yes } => {
                self.confirm_name(&name, yes, "No certificate or token with this name will ever work again")?;
                self.change_user(Method::POST, "/v1/revocations", &RevokeRequest { name }).await
            }
        }
    }

    async fn users(&self) -> Result<Vec<UserLine>, CliError> {
        self.client.get("/v1/users").await.map_err(with_upgrade_hint)
    }

    async fn change_user(&self, method: Method, path: &str, body: &impl Serialize) -> CliResult {
        let committed: Committed = self.client.order(method, path, body).await.map_err(with_upgrade_hint)?;
        self.print(&committed, render::committed)
    }

    async fn add_user(&self, UserAdd { name, role, project, until, token, out }: UserAdd) -> CliResult {
        let dir = (!token).then(|| out.unwrap_or_else(|| name.as_str().into()));
        let mut new = AddUserRequest { name, role: role.into(), project, until, certificate: None };
        // Write the key first, so that no user is added whose key could not be saved.
        if let Some(dir) = &dir {
            let own = certificate::make_user(&new.name).map_err(|error| CliError::Local(causes(&error)))?;
            self.write_context(dir, &own).await?;
            new.certificate = Some(own.cert);
        }
        let added = self.client.order::<AddUserResponse>(Method::POST, "/v1/users", &new).await;
        if let (Err(error), Some(dir)) = (&added, &dir)
            && !matches!(error, ClientError::Refused(Problem { code: ErrorCode::OutcomeUnknown, .. }))
        {
            std::fs::remove_dir_all(dir).map_err(|error| CliError::local("remove the unused key", &error))?;
        }
        let added = added.map_err(with_upgrade_hint)?;
        match (&added.token, &dir) {
            (Some(token), _) if self.printer.is_human_readable() => {
                let events = added.committed.events.iter().map(|event| event.text.clone());
                ProgressLog::default().print(events.chain(["the token is shown only once".to_owned()]).collect())?;
                print_stdout(&format!("{token}\n"))?
            }
            (_, None) => self.print(&added, |added| render::committed(&added.committed))?,
            (_, Some(dir)) => self.print(&added, |added| {
                let dir = dir.display();
                let next = format!("Give {dir}/ to the user; it contains a key. To use it:\n  export HACTL_CONFIG={dir}/hactl.toml\n");
                render::committed(&added.committed) + &next
            })?,
        };
        self.print_deadline("its access ends", until)
    }

    async fn write_context(&self, dir: &Path, own: &IssuedCert) -> Result<(), CliError> {
        let MemberList { members, .. } = self.client.get("/v1/members").await?;
        let endpoints = members.iter().map(|member| format!("https://{}", member.api)).collect();
        let context = context_text(&Context::with_certificate("user", endpoints));
        let context = context.map_err(|error| CliError::Local(causes(&error)))?;
        let failed = |error: files::FileError| CliError::Local(causes(&error));
        let ca = files::read_text(self.ca()).map_err(failed)?;
        std::fs::DirBuilder::new().mode(0o700).create(dir).map_err(|error| {
            CliError::Usage(format!(
                "cannot create {}: {error}; choose a new directory with --out",
                dir.display()
            ))
        })?;
        [("user.key", &*own.key), ("user.pem", &own.cert), ("ca.pem", &ca), ("hactl.toml", &context)]
            .into_iter()
            .try_for_each(|(file, text)| files::create(&dir.join(file), text.as_bytes(), Access::Private))
            .map_err(failed)
    }
}
