//! Finds problems in a member's directory that do not prevent the member from starting.

use crate::base::config::{Config, Home};
use crate::security::expiry::{self, Validity};
use crate::setup::ownership::{self, FileOwner, UnusableCause};
use crate::setup::service;
use crate::webhook;
use crate::webhook::endpoint::WebhookError;
use ha_api::base::address::host_port;
use policies::{Wall, causes};
use std::os::unix::fs::MetadataExt;

/// One sentence for each finding, with the next step.
pub fn warnings(home: &Home, now: Wall) -> Vec<String> {
    let mut warnings = unusable_files(home);
    warnings.extend(exposed_keys(home));
    warnings.extend(uncertified_address(home));
    for name in expiry::OPTIONAL.iter().filter(|name| home.dir().join(format!("{name}.pem")).exists()) {
        warnings.extend(
            Validity::read(home, name).map_or_else(|error| Some(causes(&error)), |it| it.warning(now)),
        );
    }
    warnings.extend(refused_by_safari(home));
    match webhook::url(home) {
        Ok(_) | Err(WebhookError::NotSet) => {}
        Err(error) => warnings.push(causes(&error)),
    }
    warnings
}

/// Returns a warning if Safari would refuse `console.pem`. Ignores an unreadable file, which the check of certificate dates reports.
fn refused_by_safari(home: &Home) -> Option<String> {
    let reason = crate::security::pki::refused_by_safari(
        &ha_api::security::client_tls::read_cert(&home.console_cert()).ok()?,
    )
    .ok()??;
    Some(format!(
        "Safari refuses console.pem: {reason}; replace it, or delete it to use one from the cluster's CA"
    ))
}

fn exposed_keys(home: &Home) -> impl Iterator<Item = String> {
    let keys = [home.ca_key(), home.admin_key(), home.member_key(), home.seal_key(), home.webhook()];
    keys.into_iter().filter_map(|path| agent_protocol::key::exposure(&path))
}

/// Returns a warning if the member's certificate is not valid for its API host. Ignores unreadable files, which are reported by the code
/// that needs them.
fn uncertified_address(home: &Home) -> Option<String> {
    let (config, der) =
        (Config::load(home).ok()?, ha_api::security::client_tls::read_cert(&home.member_cert()).ok()?);
    let (host, _) = host_port(&config.member.api_addr)?;
    (!crate::security::tls::is_for(&der, host)).then(|| {
        format!(
            "member.pem is not valid for {host}, the host in member.api_addr. To move a member, run `hactl member remove {}` \
             and join it under a new id",
            config.member.id
        )
    })
}

/// Returns warnings about files that root can use and the service cannot. If `home` is not the systemd unit's directory, the member is
/// assumed to run as the directory's owner.
fn unusable_files(home: &Home) -> Vec<String> {
    let service = match service::owner_of(home) {
        Ok(service) => service,
        Err(error) => return vec![causes(&error)],
    };
    let dir = home.dir().metadata().ok().filter(|dir| dir.uid() != 0);
    let Some(owner) = service.or(dir.map(|dir| FileOwner { uid: dir.uid(), gid: dir.gid() })) else {
        return vec![];
    };
    let unusable = ownership::unusable(home, owner);
    let finding = |cause: UnusableCause| {
        let paths = unusable.iter().filter(|it| it.cause == cause).map(|it| it.path.display().to_string());
        let paths = Some(paths.collect::<Vec<_>>().join(" ")).filter(|it| !it.is_empty())?;
        let (reason, fix) = match (cause, service) {
            (UnusableCause::Mode, _) => ("mode", format!("chmod -R u+rwX {paths}")),
            (UnusableCause::Owner, Some(_)) => ("owner", "ha-supervisord fix-owner".to_owned()),
            (UnusableCause::UnfixableOwner, _) => {
                ("owner", format!("chown {}:{} {paths}", owner.uid, owner.gid))
            }
            (UnusableCause::Owner, None) => {
                ("owner", format!("chown -R --reference={} {paths}", home.dir().display()))
            }
        };
        Some(format!("the service (user id {}) cannot use {paths}: wrong {reason}; run `{fix}`", owner.uid))
    };
    [UnusableCause::Owner, UnusableCause::UnfixableOwner, UnusableCause::Mode]
        .into_iter()
        .filter_map(finding)
        .collect()
}
