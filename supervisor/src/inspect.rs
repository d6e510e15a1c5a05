//! Finds what is wrong with a member's directory and does not keep the member from starting.

use crate::config::Home;
use crate::expiry::Validity;
use crate::notices::webhook::{self, WebhookError};
use policies::{Wall, causes};
use std::os::unix::fs::MetadataExt;

/// One sentence for each finding, with the next step.
pub fn warnings(home: &Home, now: Wall) -> Vec<String> {
    let mut warnings = foreign_files(home);
    if home.admin_cert().exists() {
        warnings.extend(
            Validity::read(home, "admin").map_or_else(|error| Some(causes(&error)), |it| it.warning(now)),
        );
    }
    match webhook::url(home) {
        Ok(_) | Err(WebhookError::NotSet) => {}
        Err(error) => warnings.push(causes(&error)),
    }
    warnings
}

/// Files that root can use and the service cannot: it runs as the directory's owner. Whoever opens a missing file reports that.
fn foreign_files(home: &Home) -> Vec<String> {
    let Some(dir) = home.dir().metadata().ok().filter(|dir| dir.uid() != 0) else { return vec![] };
    let files = [
        home.config(),
        home.ca_cert(),
        home.member_cert(),
        home.member_key(),
        home.seal_key(),
        home.tokens(),
        home.console_cert(),
        home.console_key(),
        home.webhook(),
        home.store(),
        home.flight(),
    ];
    let foreign = files.iter().filter(|path| {
        path.metadata().is_ok_and(|file| {
            let rights = if file.gid() == dir.gid() { file.mode() >> 3 } else { file.mode() };
            let needed = if file.is_dir() { 0o7 } else { 0o4 };
            file.uid() != dir.uid() && rights & needed != needed
        })
    });
    let fix = format!("chown -R --reference={}", home.dir().display());
    foreign
        .map(|path| {
            format!(
                "the service cannot use {0}, which belongs to another user; run `{fix} {0}`",
                path.display()
            )
        })
        .collect()
}
