//! Finds what is wrong with a member's directory and does not keep the member from starting.

use crate::config::{Config, Home, host_port};
use crate::expiry::Validity;
use crate::notices::webhook::{self, WebhookError};
use policies::{Wall, causes};
use rustls::pki_types::ServerName;
use rustls::server::ParsedCertificate;
use std::os::unix::fs::MetadataExt;

/// One sentence for each finding, with the next step.
pub fn warnings(home: &Home, now: Wall) -> Vec<String> {
    let mut warnings = foreign_files(home);
    warnings.extend(open_keys(home));
    warnings.extend(uncertified_address(home));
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

fn open_keys(home: &Home) -> impl Iterator<Item = String> {
    let keys = [home.ca_key(), home.admin_key(), home.member_key(), home.seal_key(), home.webhook()];
    keys.into_iter().filter_map(|path| ha_agent::key::exposure(&path))
}

/// Files that cannot be read are reported by whoever needs them.
fn uncertified_address(home: &Home) -> Option<String> {
    let (config, der) = (Config::load(home).ok()?, crate::tls::read_cert(&home.member_cert()).ok()?);
    let (host, _) = host_port(&config.member.api_addr)?;
    let (certificate, name) = (ParsedCertificate::try_from(&der).ok()?, ServerName::try_from(host).ok()?);
    rustls::client::verify_server_name(&certificate, &name).is_err().then(|| {
        format!(
            "member.pem is not valid for {host}, the host in member.api_addr. To move a member, run `hactl member remove {}` \
             and join it under a new id",
            config.member.id
        )
    })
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
